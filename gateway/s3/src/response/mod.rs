//! Converts the outputs of operations into HTTP responses.

mod archive;
mod configuration;
mod headers;
mod object;
mod object_lock;

use bytes::Bytes;
use holdfast_net::server::ReasonPhrase;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED, LOCATION};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full};

use self::headers::HeadersExt;
use super::error::{ErrorCode, S3Error};
use super::header;
use super::op::{
    CompleteMultipartUploadOutput, CopyObjectOutput, CreateBucketOutput,
    CreateMultipartUploadOutput, DeleteObjectOutput, DeleteObjectsOutput, GetObjectAttributesInput,
    GetObjectAttributesOutput, HeadBucketOutput, LifecycleConfiguration, ListPartsInput,
    ListPartsOutput, ObjectTaggingOutput, PutObjectOutput, TransitionMinimum, UploadPartCopyOutput,
    UploadPartOutput,
};
use super::xml;

pub use archive::get_objects;
pub use configuration::{
    access_control_policy, add_warning_headers, bucket_policy, not_configured, ok_with_warnings,
    put_bucket_policy, put_object_acl,
};
pub use object::{get_object, head_object};
pub use object_lock::{get_object_legal_hold, get_object_retention};

/// A response body: object data, a document, or nothing. An `Err` in it aborts the connection.
pub type ResponseBody = UnsyncBoxBody<Bytes, S3Error>;

/// Returns an empty body.
pub fn empty() -> ResponseBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body with these bytes.
pub fn full(bytes: impl Into<Bytes>) -> ResponseBody {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// Returns a response without a body.
pub fn bare(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response
}

/// Returns a 200 response with an XML document.
pub fn document(text: String) -> Response<ResponseBody> {
    let mut response = Response::new(full(text));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

/// A 200 response with a JSON document, which some of Holdfast's own operations have.
pub fn json(value: &impl serde::Serialize) -> Response<ResponseBody> {
    let mut response =
        document(serde_json::to_string(value).expect("an output's maps have text keys"));
    response.headers_mut().put(CONTENT_TYPE, "application/json");
    response
}

/// The response of CreateBucket.
pub fn create_bucket(output: &CreateBucketOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    response
        .headers_mut()
        .put(LOCATION, &format!("/{}", output.bucket));
    response
}

/// The response of HeadBucket.
pub fn head_bucket(output: &HeadBucketOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    response
        .headers_mut()
        .put(header::BUCKET_REGION, &output.region);
    response.headers_mut().put(CONTENT_TYPE, "application/xml");
    response
}

/// The response of PutObject.
pub fn put_object(output: &PutObjectOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    let headers = response.headers_mut();
    headers.put(ETAG, &output.etag.quoted());
    headers.put_new_version(output.version_id.as_ref());
    headers.put_object_checksum(output.checksum.as_ref());
    headers.put_encryption(output.encryption.as_ref());
    headers.put_expiration(output.expiration.as_ref());
    response
}

/// The response of DeleteObject.
pub fn delete_object(output: &DeleteObjectOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.put_version(output.version_id.as_ref());
    if output.delete_marker {
        headers.put(header::DELETE_MARKER, "true");
    }
    response
}

/// The response of DeleteObjects.
pub fn delete_objects(output: &DeleteObjectsOutput, quiet: bool) -> Response<ResponseBody> {
    document(xml::delete_objects(output, quiet))
}

/// The response of CopyObject.
pub fn copy_object(output: &CopyObjectOutput) -> Response<ResponseBody> {
    let mut response = document(xml::copy_object(output));
    let headers = response.headers_mut();
    headers.put_version(output.version_id.as_ref());
    if let Some(version) = &output.source_version_id {
        headers.put(header::COPY_SOURCE_VERSION_ID, version.as_str());
    }
    headers.put_encryption(output.encryption.as_ref());
    headers.put_expiration(output.expiration.as_ref());
    response
}

/// The response of CreateMultipartUpload.
pub fn create_multipart_upload(output: &CreateMultipartUploadOutput) -> Response<ResponseBody> {
    let mut response = document(xml::create_multipart_upload(output));
    if let Some((algorithm, kind)) = output.checksum {
        response
            .headers_mut()
            .put(header::CHECKSUM_ALGORITHM, algorithm.as_str());
        response
            .headers_mut()
            .put(header::CHECKSUM_TYPE, kind.as_str());
    }
    let headers = response.headers_mut();
    headers.put_encryption(output.encryption.as_ref());
    headers.put_abort(output.abort.as_ref());
    response
}

/// The response of ListParts.
pub fn list_parts(input: &ListPartsInput, output: &ListPartsOutput) -> Response<ResponseBody> {
    let mut response = document(xml::list_parts(input, output));
    response.headers_mut().put_abort(output.abort.as_ref());
    response
}

/// The response of UploadPart.
pub fn upload_part(output: &UploadPartOutput) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    let headers = response.headers_mut();
    headers.put(ETAG, &output.etag.quoted());
    if let Some(checksum) = &output.checksum {
        headers.put(checksum.algorithm.header(), &checksum.text());
    }
    headers.put_encryption(output.encryption.as_ref());
    response
}

/// The response of CompleteMultipartUpload.
pub fn complete_multipart_upload(
    output: &CompleteMultipartUploadOutput,
    location: &str,
) -> Response<ResponseBody> {
    let mut response = document(xml::complete_multipart_upload(output, location));
    let headers = response.headers_mut();
    headers.put_new_version(output.version_id.as_ref());
    headers.put_encryption(output.encryption.as_ref());
    headers.put_expiration(output.expiration.as_ref());
    response
}

/// The response of UploadPartCopy.
pub fn upload_part_copy(output: &UploadPartCopyOutput) -> Response<ResponseBody> {
    let mut response = document(xml::upload_part_copy(output));
    if let Some(version) = &output.source_version_id {
        response
            .headers_mut()
            .put(header::COPY_SOURCE_VERSION_ID, version.as_str());
    }
    response
        .headers_mut()
        .put_encryption(output.encryption.as_ref());
    response
}

/// The response of GetObjectAttributes.
pub fn get_object_attributes(
    input: &GetObjectAttributesInput,
    output: &GetObjectAttributesOutput,
) -> Response<ResponseBody> {
    let mut response = document(xml::get_object_attributes(input, output));
    let headers = response.headers_mut();
    headers.put(LAST_MODIFIED, &output.last_modified.http_date());
    headers.put_version(output.version_id.as_ref());
    response
}

/// The response of PutObjectTagging.
pub fn put_object_tagging(output: &ObjectTaggingOutput) -> Response<ResponseBody> {
    with_version_id(bare(StatusCode::OK), output)
}

/// The response of GetObjectTagging.
pub fn get_object_tagging(output: &ObjectTaggingOutput) -> Response<ResponseBody> {
    with_version_id(document(xml::tags::tagging_document(&output.tags)), output)
}

/// The response of DeleteObjectTagging.
pub fn delete_object_tagging(output: &ObjectTaggingOutput) -> Response<ResponseBody> {
    with_version_id(bare(StatusCode::NO_CONTENT), output)
}

fn with_version_id(
    mut response: Response<ResponseBody>,
    output: &ObjectTaggingOutput,
) -> Response<ResponseBody> {
    response
        .headers_mut()
        .put_version(output.version_id.as_ref());
    response
}

/// The response of PutBucketLifecycleConfiguration.
pub fn put_lifecycle(minimum: TransitionMinimum) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    let header = header::TRANSITION_DEFAULT_MINIMUM_OBJECT_SIZE;
    response.headers_mut().put(header, minimum.as_str());
    response
}

/// The response of GetBucketLifecycleConfiguration.
pub fn get_lifecycle(configuration: &LifecycleConfiguration) -> Response<ResponseBody> {
    let mut response = document(xml::lifecycle::lifecycle_document(configuration));
    let header = header::TRANSITION_DEFAULT_MINIMUM_OBJECT_SIZE;
    let minimum = configuration.transition_minimum;
    response.headers_mut().put(header, minimum.as_str());
    response
}

/// Builds an error response. The response to a HEAD and a 304 response never have a body.
pub fn error(
    error: &S3Error,
    is_head: bool,
    resource: &str,
    request_id: &str,
    host_id: &str,
) -> Response<ResponseBody> {
    let has_body = !is_head && error.status() != StatusCode::NOT_MODIFIED;
    let mut response = if has_body {
        document(xml::error_document(error, resource, request_id, host_id))
    } else {
        bare(error.status())
    };
    *response.status_mut() = error.status();
    if let Some(phrase) = reason_phrase(error) {
        response.extensions_mut().insert(phrase);
    }
    for (name, value) in error.headers() {
        response.headers_mut().insert(name, value.clone());
    }
    if is_head && error.status() != StatusCode::NOT_MODIFIED {
        response.headers_mut().put(CONTENT_TYPE, "application/xml");
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    if error.must_close() {
        response
            .headers_mut()
            .put(http::header::CONNECTION, "close");
    }
    response
}

/// Returns AWS's reason phrase, if it differs from that of RFC 9110.
pub(crate) fn reason_phrase(error: &S3Error) -> Option<ReasonPhrase> {
    let text: &[u8] = match (error.status(), error.code()) {
        (StatusCode::RANGE_NOT_SATISFIABLE, _) => b"Requested Range Not Satisfiable",
        (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::SlowDown) => b"Slow Down",
        _ => return None,
    };
    Some(ReasonPhrase::from_static(text))
}

#[cfg(test)]
mod tests;
