//! Responses about access control, warning headers, and fixed responses for bucket configurations
//! that Holdfast does not support.

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::headers::HeadersExt;
use super::{ResponseBody, bare, document};
use crate::error::{ErrorCode, S3Error};
use crate::op::{
    AccessControlPolicy, BucketPolicyText, OperationKind, PolicyWarnings, PutObjectAclOutput,
};
use crate::xml::acl::access_control_policy_document;
use crate::xml::configuration::{empty, request_payment};

/// Maximum number of warning headers. With the limit on their length below, it keeps the warnings
/// under the 4 KiB that proxies allow for response headers by default.
const MAX_HEADERS: usize = 5;
const MAX_HEADER_CHARS: usize = 400;

/// Adds the first few warnings as headers, because AWS's responses have no element for them.
pub fn add_warning_headers(headers: &mut HeaderMap, warnings: &[String]) {
    for warning in warnings.iter().take(MAX_HEADERS) {
        let ascii = warning.chars().map(|c| if c.is_ascii() { c } else { '?' });
        if let Ok(value) = HeaderValue::try_from(ascii.take(MAX_HEADER_CHARS).collect::<String>()) {
            headers.append("x-holdfast-warning", value);
        }
    }
}

/// The response of PutBucketPolicy.
pub fn put_bucket_policy(warnings: &PolicyWarnings) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::NO_CONTENT);
    add_warning_headers(response.headers_mut(), &warnings.0);
    response
}

/// The response of PutBucketNotificationConfiguration.
pub fn ok_with_warnings(warnings: &PolicyWarnings) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    add_warning_headers(response.headers_mut(), &warnings.0);
    response
}

/// The response of GetBucketPolicy.
pub fn bucket_policy(policy: BucketPolicyText) -> Response<ResponseBody> {
    let mut response = document(policy.0);
    response.headers_mut().put(CONTENT_TYPE, "application/json");
    response
}

/// The response of GetBucketAcl and GetObjectAcl.
pub fn access_control_policy(acl: &AccessControlPolicy) -> Response<ResponseBody> {
    let mut response = document(access_control_policy_document(acl));
    response.headers_mut().put_version(acl.version_id.as_ref());
    response
}

/// The response of PutObjectAcl.
pub fn put_object_acl(output: &PutObjectAclOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    let version = output.version_id.as_ref();
    response.headers_mut().put_version(version);
    response
}

/// Returns AWS's default for a configuration that Holdfast does not support: logging, acceleration
/// or request payment. Terraform reads all three for every bucket.
///
/// # Errors
/// `NotImplemented` for any other operation.
pub fn not_configured(kind: OperationKind) -> Result<Response<ResponseBody>, S3Error> {
    Ok(document(match kind {
        OperationKind::GetBucketLogging => empty("BucketLoggingStatus"),
        OperationKind::GetBucketAccelerateConfiguration => empty("AccelerateConfiguration"),
        OperationKind::GetBucketRequestPayment => request_payment(),
        _ => return Err(S3Error::new(ErrorCode::NotImplemented)),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_configurations_have_a_fixed_response() {
        let kinds = OperationKind::ALL.iter();
        let answered = kinds.filter(|kind| not_configured(**kind).is_ok());
        assert_eq!(answered.count(), 3);
    }
}
