//! Authentication errors, and their mapping to AWS's error codes.

use holdfast_model::timestamp::Timestamp;

use super::credential::CredentialStoreError;
use crate::error::{ErrorCode, S3Error};

/// The reason why a request was not authenticated. The message is sent to the client and contains
/// no secret.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AuthError {
    /// The request is not signed.
    #[error("Access Denied")]
    Anonymous,
    /// The request is signed both in the header and in the query, or in two headers.
    #[error(
        "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature \
         query string parameter or the Authorization header should be specified"
    )]
    SeveralMechanisms,
    /// Signature Version 2, which is not enabled for this request.
    #[error(
        "The authorization mechanism you have provided is not supported. Please use \
         AWS4-HMAC-SHA256. In boto3, pass config=Config(signature_version='s3v4'). For the aws CLI, \
         run `aws configure set s3.signature_version s3v4`. To accept Signature Version 2 for all \
         S3 requests, start the server with --signature-v2."
    )]
    SignatureV2,
    /// A request with Signature Version 2 is malformed or ambiguous.
    #[error("{0}")]
    Version2Malformed(String),
    /// The signature is valid only without a query parameter that selects the operation.
    #[error(
        "The Signature Version 2 signature does not cover the query parameter `{0}`. Please use \
         AWS4-HMAC-SHA256 for this request."
    )]
    ParameterNotSigned(String),
    /// A URL with Signature Version 2 has expired.
    #[error("Request has expired")]
    Version2Expired {
        /// The URL's `Expires`, in milliseconds since 1970.
        expires_ms: u64,
        /// The server's time, in milliseconds since 1970.
        server_time_ms: u64,
    },
    /// Signed chunks in a request that has no Signature Version 4 to chain them to.
    #[error("A body with signed chunks requires a request that is signed with AWS4-HMAC-SHA256.")]
    ChunksNeedVersion4,
    /// Signature Version 4A, or another AWS algorithm that is not implemented.
    #[error("The signature algorithm `{0}` is not implemented. Please use AWS4-HMAC-SHA256.")]
    AlgorithmNotImplemented(String),
    /// The `Authorization` header has an unknown scheme.
    #[error("Unsupported Authorization Type")]
    UnsupportedType,
    /// The `Authorization` header is malformed, or its credential scope is wrong.
    #[error("The authorization header is malformed; {reason}")]
    HeaderMalformed {
        /// A description of the problem.
        reason: String,
        /// The correct region, if the region is wrong.
        expected_region: Option<String>,
    },
    /// The query parameters of a presigned request are malformed, or their credential scope is
    /// wrong.
    #[error("{reason}")]
    QueryMalformed {
        /// A description of the problem.
        reason: String,
        /// The correct region, if the region is wrong.
        expected_region: Option<String>,
    },
    /// A signature field of a form is missing or malformed, or its credential scope is wrong.
    #[error("{reason}")]
    FormMalformed {
        /// A description of the problem.
        reason: String,
        /// The field's name.
        field: &'static str,
        /// The field's value.
        value: String,
        /// The correct region, if the region is wrong.
        expected_region: Option<String>,
    },
    /// The request has no valid `x-amz-date` or `Date`.
    #[error("AWS authentication requires a valid Date or x-amz-date header")]
    DateMissing,
    /// The request's date is too far in the past or the future.
    #[error("The difference between the request time and the current time is too large.")]
    TimeTooSkewed {
        /// The request's date, as the client wrote it.
        request_time: String,
        /// The server's time, in milliseconds since 1970.
        server_time_ms: u64,
        /// The maximum allowed difference in milliseconds.
        max_skew_ms: u64,
    },
    /// A presigned request has expired.
    #[error("Request has expired")]
    Expired {
        /// The validity period in seconds.
        expires_secs: u64,
        /// The expiry time, in seconds since 1970.
        expired_at_secs: u64,
        /// The server's time, in milliseconds since 1970.
        server_time_ms: u64,
    },
    /// A presigned request is dated in the future.
    #[error("Request is not valid yet")]
    NotYetValid,
    /// The request has unsigned headers that must be signed.
    #[error("There were headers present in the request which were not signed")]
    HeadersNotSigned {
        /// Their names, joined with `, `.
        headers: String,
    },
    /// The access key does not exist or is disabled.
    #[error("The AWS Access Key Id you provided does not exist in our records.")]
    UnknownAccessKey {
        /// The access key that the request names.
        access_key: String,
    },
    /// The request was signed with a different secret, or was changed after signing.
    #[error(
        "The request signature we calculated does not match the signature you provided. Check \
         your key and signing method."
    )]
    SignatureMismatch {
        /// The access key that the request names.
        access_key: String,
        /// The texts that the server signed, with secrets removed, each with the name of its
        /// element in the error document.
        signed: Vec<(&'static str, String)>,
    },
    /// The token does not belong to the access key, or the session was revoked.
    #[error(
        "The provided token is malformed or otherwise invalid. Its session may have been revoked; \
         a permanent key takes no token."
    )]
    InvalidToken,
    /// The session has expired.
    #[error("The provided token has expired.")]
    ExpiredToken,
    /// `x-amz-content-sha256` is missing.
    #[error("Missing required header for this request: x-amz-content-sha256")]
    ContentSha256Missing,
    /// `x-amz-content-sha256` has an invalid value.
    #[error(
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, \
         STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, STREAMING-UNSIGNED-PAYLOAD-TRAILER or a \
         valid sha256 value."
    )]
    ContentSha256Invalid,
    /// The credential store is unavailable.
    #[error(transparent)]
    Store(#[from] CredentialStoreError),
}

impl From<AuthError> for S3Error {
    fn from(error: AuthError) -> Self {
        let s3_error = Self::message(code(&error), error.to_string());
        match error {
            AuthError::HeaderMalformed {
                expected_region: Some(region),
                ..
            }
            | AuthError::QueryMalformed {
                expected_region: Some(region),
                ..
            } => s3_error.with("Region", region),
            AuthError::FormMalformed {
                field,
                value,
                expected_region,
                ..
            } => {
                let s3_error = s3_error
                    .with("ArgumentName", field)
                    .with("ArgumentValue", value);
                match expected_region {
                    Some(region) => s3_error.with("Region", region),
                    None => s3_error,
                }
            }
            AuthError::TimeTooSkewed {
                request_time,
                server_time_ms,
                max_skew_ms,
            } => s3_error
                .with("RequestTime", request_time)
                .with("ServerTime", Timestamp::from_ms(server_time_ms).iso8601())
                .with("MaxAllowedSkewMilliseconds", max_skew_ms.to_string()),
            AuthError::Expired {
                expires_secs,
                expired_at_secs,
                server_time_ms,
            } => s3_error
                .with("X-Amz-Expires", expires_secs.to_string())
                .with(
                    "Expires",
                    Timestamp::from_ms(expired_at_secs * 1000).iso8601(),
                )
                .with("ServerTime", Timestamp::from_ms(server_time_ms).iso8601()),
            AuthError::Version2Expired {
                expires_ms,
                server_time_ms,
            } => s3_error
                .with("Expires", Timestamp::from_ms(expires_ms).iso8601())
                .with("ServerTime", Timestamp::from_ms(server_time_ms).iso8601()),
            AuthError::HeadersNotSigned { headers } => s3_error.with("HeadersNotSigned", headers),
            AuthError::SignatureMismatch { access_key, signed } => signed.into_iter().fold(
                s3_error.with("AWSAccessKeyId", access_key),
                |s3_error, (element, text)| s3_error.with(element, text),
            ),
            AuthError::UnknownAccessKey { access_key } => {
                s3_error.with("AWSAccessKeyId", access_key)
            }
            AuthError::Store(cause) => Self::new(ErrorCode::ServiceUnavailable).because(cause),
            _ => s3_error,
        }
    }
}

fn code(error: &AuthError) -> ErrorCode {
    match error {
        AuthError::Anonymous
        | AuthError::DateMissing
        | AuthError::Expired { .. }
        | AuthError::Version2Expired { .. }
        | AuthError::ParameterNotSigned(_)
        | AuthError::NotYetValid
        | AuthError::HeadersNotSigned { .. } => ErrorCode::AccessDenied,
        AuthError::SeveralMechanisms
        | AuthError::UnsupportedType
        | AuthError::Version2Malformed(_)
        | AuthError::FormMalformed { .. }
        | AuthError::ContentSha256Invalid => ErrorCode::InvalidArgument,
        AuthError::SignatureV2
        | AuthError::ChunksNeedVersion4
        | AuthError::ContentSha256Missing => ErrorCode::InvalidRequest,
        AuthError::AlgorithmNotImplemented(_) => ErrorCode::NotImplemented,
        AuthError::HeaderMalformed { .. } => ErrorCode::AuthorizationHeaderMalformed,
        AuthError::QueryMalformed { .. } => ErrorCode::AuthorizationQueryParametersError,
        AuthError::TimeTooSkewed { .. } => ErrorCode::RequestTimeTooSkewed,
        AuthError::UnknownAccessKey { .. } => ErrorCode::InvalidAccessKeyId,
        AuthError::SignatureMismatch { .. } => ErrorCode::SignatureDoesNotMatch,
        AuthError::InvalidToken => ErrorCode::InvalidToken,
        AuthError::ExpiredToken => ErrorCode::ExpiredToken,
        AuthError::Store(_) => ErrorCode::ServiceUnavailable,
    }
}
