//! S3 error responses, with AWS's codes, statuses and messages.
//!
//! One enum lists every code in use, with its status and AWS's message. An [`S3Error`] adds the
//! extra elements that AWS puts next to the message (`BucketName`, `Condition`, `MinSizeAllowed`,
//! ...) and response headers (`Content-Range` for a 416, `Allow` for a 405). `xml::write_error`
//! writes it as XML. The internal cause is only logged and is never sent.

use std::borrow::Cow;
use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::AbortReason;
use http::header::{ALLOW, CONTENT_RANGE, ETAG, LAST_MODIFIED, RETRY_AFTER};
use http::{HeaderName, HeaderValue, StatusCode};

use super::header;
use super::name::{BucketName, ObjectKey, UploadId, VersionId};
use super::op::ETag;

macro_rules! codes {
    ($($name:ident $status:literal $message:literal)*) => {
        /// AWS's error codes.
        #[allow(missing_docs, reason = "each is documented by its message")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum ErrorCode {
            $(#[doc = $message] $name,)*
        }

        impl ErrorCode {
            /// All error codes.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the code as AWS writes it.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// Returns the HTTP status.
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status,)*
                }
            }

            /// Returns AWS's default message.
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$name => $message,)*
                }
            }
        }
    };
}

codes! {
    AccessDenied 403 "Access Denied"
    AccessForbidden 403 "Access Forbidden"
    AccessControlListNotSupported 400 "The bucket does not allow ACLs"
    AuthorizationHeaderMalformed 400 "The authorization header that you provided is not valid."
    AuthorizationQueryParametersError 400 "The authorization query parameters that you provided are not valid."
    BadDigest 400 "The Content-MD5 or checksum value that you specified did not match what the server received."
    BadRequest 400 "Bad Request"
    BucketAlreadyExists 409 "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please select a different name and try again."
    BucketAlreadyOwnedByYou 409 "Your previous request to create the named bucket succeeded and you already own it."
    BucketNotEmpty 409 "The bucket you tried to delete is not empty"
    ConditionalRequestConflict 409 "The conditional request cannot succeed due to a conflicting operation against this resource."
    CredentialsNotSupported 400 "This request does not support credentials."
    CursorTooOld 410 "The change feed no longer has all changes after the cursor."
    EntityTooLarge 400 "Your proposed upload exceeds the maximum allowed object size."
    EntityTooSmall 400 "Your proposed upload is smaller than the minimum allowed size"
    ExpiredToken 400 "The provided token has expired."
    IdempotencyParameterMismatch 400 "The client token was used before, for a request with other parameters. Use a new token."
    IllegalLocationConstraintException 400 "The specified location-constraint is not valid for the region this request was sent to."
    IllegalVersioningConfigurationException 400 "The versioning configuration specified in the request is invalid."
    IncompleteBody 400 "You did not provide the number of bytes specified by the Content-Length HTTP header"
    InternalError 500 "We encountered an internal error. Please try again."
    InvalidAccessKeyId 403 "The AWS Access Key Id you provided does not exist in our records."
    InvalidArgument 400 "Invalid Argument"
    InvalidBucketAclWithBlockPublicAccessError 400 "Bucket cannot have public ACLs set with BlockPublicAccess enabled"
    InvalidBucketAclWithObjectOwnership 400 "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
    InvalidBucketName 400 "The specified bucket is not valid."
    InvalidBucketState 409 "The request is not valid with the current state of the bucket."
    InvalidChunkSizeError 403 "Only the last chunk is allowed to have a size less than 8192 bytes"
    InvalidDigest 400 "The Content-MD5 you specified was invalid."
    InvalidEncryptionAlgorithmError 400 "The encryption request that you specified is not valid. The valid value is AES256."
    InvalidLocationConstraint 400 "The specified location-constraint is not valid"
    InvalidObjectState 403 "The operation is not valid for the object's storage class"
    InvalidPart 400 "One or more of the specified parts could not be found.  The part may not have been uploaded, or the specified entity tag may not match the part's entity tag."
    InvalidPartNumber 416 "The requested partnumber is not satisfiable"
    InvalidPartOrder 400 "The list of parts was not in ascending order. Parts must be ordered by part number."
    InvalidPolicyDocument 400 "The content of the form does not meet the conditions specified in the policy document."
    InvalidRange 416 "The requested range is not satisfiable"
    InvalidRedirectLocation 400 "The website redirect location must have a prefix of 'http://' or 'https://' or '/'."
    InvalidRequest 400 "Invalid Request"
    InvalidRetentionPeriod 400 "The retention period that you specified is not valid."
    InvalidSecurity 403 "The provided security credentials are not valid."
    InvalidStorageClass 400 "The storage class you specified is not valid"
    InvalidTag 400 "The tag provided was not a valid tag."
    InvalidToken 400 "The provided token is malformed or otherwise invalid."
    InvalidURI 400 "Couldn't parse the specified URI."
    KeyTooLongError 400 "Your key is too long"
    MalformedACLError 400 "The XML you provided was not well-formed or did not validate against our published schema"
    MalformedPolicy 400 "The policy is not valid."
    MalformedPOSTRequest 400 "The body of your POST request is not well-formed multipart/form-data."
    MalformedTrailerError 400 "The request contained trailing data that was not well-formed or did not conform to our published schema."
    MalformedXML 400 "The XML you provided was not well-formed or did not validate against our published schema"
    MaxMessageLengthExceeded 400 "Your request was too big."
    MaxPostPreDataLengthExceeded 400 "Your POST request fields preceding the upload file were too large."
    MetadataTooLarge 400 "Your metadata headers exceed the maximum allowed metadata size"
    MethodNotAllowed 405 "The specified method is not allowed against this resource."
    MissingContentLength 411 "You must provide the Content-Length HTTP header."
    MissingRequestBodyError 400 "Request Body is empty"
    MissingSecurityHeader 400 "Your request was missing a required header"
    NoSuchBucket 404 "The specified bucket does not exist"
    NoSuchBucketPolicy 404 "The bucket policy does not exist"
    NoSuchCORSConfiguration 404 "The CORS configuration does not exist"
    NoSuchGroup 404 "The specified group does not exist in this bucket, or it was committed, aborted or has expired."
    NoSuchKey 404 "The specified key does not exist."
    NoSuchLifecycleConfiguration 404 "The lifecycle configuration does not exist"
    NoSuchObjectLockConfiguration 404 "The specified object does not have a ObjectLock configuration"
    NoSuchPublicAccessBlockConfiguration 404 "The public access block configuration was not found"
    NoSuchPin 404 "The specified pin does not exist."
    NoSuchSnapshot 404 "The specified snapshot does not exist."
    NoSuchTagSet 404 "The TagSet does not exist"
    NoSuchUpload 404 "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed."
    NoSuchVersion 404 "The specified version does not exist."
    NoSuchWebsiteConfiguration 404 "The specified bucket does not have a website configuration"
    NotImplemented 501 "A header you provided implies functionality that is not implemented"
    NotModified 304 "Not Modified"
    ObjectLockConfigurationNotFoundError 404 "Object Lock configuration does not exist for this bucket"
    OperationAborted 409 "A conflicting conditional operation is currently in progress against this resource. Please try again."
    OwnershipControlsNotFoundError 404 "The bucket ownership controls were not found"
    PermanentRedirect 301 "The bucket you are attempting to access must be addressed using the specified endpoint. Please send all future requests to this endpoint."
    PreconditionFailed 412 "At least one of the pre-conditions you specified did not hold"
    ObjectLost 410 "Data of this object was lost with the region that held it."
    QuotaExceeded 403 "The quota of the bucket does not allow this request."
    ReplicationConfigurationNotFoundError 404 "The replication configuration was not found"
    RequestHeaderSectionTooLarge 400 "Your request header section exceeds the maximum allowed size."
    RequestTimeTooSkewed 403 "The difference between the request time and the current time is too large."
    RequestTimeout 400 "Your socket connection to the server was not read from or written to within the timeout period."
    ServerSideEncryptionConfigurationNotFoundError 404 "The server side encryption configuration was not found"
    ServiceUnavailable 503 "Service is unable to handle request."
    SignatureDoesNotMatch 403 "The request signature we calculated does not match the signature you provided. Check your key and signing method."
    SlowDown 503 "Please reduce your request rate."
    SnapshotAlreadyExists 409 "The bucket already has a snapshot of this name."
    TooManyBuckets 400 "You have attempted to create more buckets than allowed"
    UnexpectedContent 400 "This request does not support content"
    UnresolvableGrantByEmailAddress 400 "Accounts have no e-mail address here. Name the account by its canonical id."
    UnsupportedArgument 400 "The request contained an unsupported argument."
    XAmzContentChecksumMismatch 400 "The provided 'x-amz-checksum' header does not match what was computed."
    XAmzContentSHA256Mismatch 400 "The provided 'x-amz-content-sha256' header does not match what was computed."
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reason why a request failed, in AWS's terms.
///
/// It is cheap to move, because the rarely used details are boxed.
#[derive(Debug, Clone)]
pub struct S3Error {
    code: ErrorCode,
    message: Cow<'static, str>,
    detail: Option<Box<Detail>>,
}

#[derive(Debug, Clone, Default)]
struct Detail {
    extras: Vec<(&'static str, String)>,
    headers: Vec<(HeaderName, HeaderValue)>,
    cause: Option<Arc<dyn StdError + Send + Sync>>,
    must_close: bool,
    is_for_control_api: bool,
    abort_reason: Option<AbortReason>,
}

impl S3Error {
    /// Creates an error with AWS's default message for the code.
    pub const fn new(code: ErrorCode) -> Self {
        Self {
            code,
            message: Cow::Borrowed(code.message()),
            detail: None,
        }
    }

    /// Creates an error with a custom message.
    pub fn message(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
            detail: None,
        }
    }

    /// Adds an extra element to the error document. The client sees it, so it must contain no path
    /// or internal name.
    #[must_use]
    pub fn with(mut self, element: &'static str, text: impl Into<String>) -> Self {
        self.detail().extras.push((element, text.into()));
        self
    }

    /// Adds a response header.
    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.detail().headers.push((name, value));
        self
    }

    /// Adds the internal cause, for the log. It is never sent.
    #[must_use]
    pub fn because(mut self, cause: impl StdError + Send + Sync + 'static) -> Self {
        self.detail().cause = Some(Arc::new(cause));
        self
    }

    /// Marks that the connection must be closed after this response, because the rest of the
    /// request body is unread or unreadable.
    #[must_use]
    pub fn closing(mut self) -> Self {
        self.detail().must_close = true;
        self
    }

    /// Marks the error as a response to the S3 Control API, whose error document differs.
    #[must_use]
    pub(crate) fn for_control_api(mut self) -> Self {
        self.detail().is_for_control_api = true;
        self
    }

    pub(crate) fn is_for_control_api(&self) -> bool {
        self.detail.as_ref().is_some_and(|it| it.is_for_control_api)
    }

    fn detail(&mut self) -> &mut Detail {
        self.detail.get_or_insert_default()
    }

    /// Returns the error code.
    pub const fn code(&self) -> ErrorCode {
        self.code
    }

    /// Returns the HTTP status.
    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Returns the message.
    pub fn text(&self) -> &str {
        &self.message
    }

    /// Returns the extra elements, in order.
    pub fn extras(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.detail
            .iter()
            .flat_map(|detail| &detail.extras)
            .map(|(name, text)| (*name, &**text))
    }

    /// Returns the text of one extra element.
    pub fn extra(&self, element: &str) -> Option<&str> {
        self.extras()
            .find(|(name, _)| *name == element)
            .map(|(_, text)| text)
    }

    /// Returns the response headers.
    pub fn headers(&self) -> impl Iterator<Item = &(HeaderName, HeaderValue)> {
        self.detail.iter().flat_map(|detail| &detail.headers)
    }

    /// Returns the internal cause, for the log.
    pub fn cause(&self) -> Option<&(dyn StdError + Send + Sync)> {
        self.detail
            .as_ref()
            .and_then(|detail| detail.cause.as_deref())
    }

    /// Returns why the request was refused, if the client may retry it unchanged. A `SlowDown`
    /// without an explicit reason is reported as a shortage of memory.
    pub fn abort_reason(&self) -> Option<AbortReason> {
        let named = self.detail.as_ref().and_then(|detail| detail.abort_reason);
        named.or(match self.code {
            ErrorCode::SlowDown => Some(AbortReason::Memory),
            ErrorCode::ServiceUnavailable => Some(AbortReason::Unavailable),
            _ => None,
        })
    }

    /// Returns whether the connection must be closed after the response.
    pub fn must_close(&self) -> bool {
        self.detail.as_ref().is_some_and(|detail| detail.must_close)
    }
}

/// Constructors for common errors.
impl S3Error {
    /// `InvalidArgument`, naming the argument and its value.
    pub fn invalid_argument(
        message: impl Into<Cow<'static, str>>,
        name: &str,
        value: &str,
    ) -> Self {
        Self::message(ErrorCode::InvalidArgument, message)
            .with("ArgumentName", name)
            .with("ArgumentValue", value)
    }

    /// `InvalidRequest` with a message.
    pub fn invalid_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::message(ErrorCode::InvalidRequest, message)
    }

    /// `NotImplemented` for a header of an unsupported feature.
    pub fn header_not_implemented(header: &str, value: &str) -> Self {
        Self::new(ErrorCode::NotImplemented)
            .with("Header", header)
            .with("Value", value)
    }

    /// `NotImplemented` for an unsupported operation, sub-resource or feature.
    pub fn not_implemented(what: impl Into<Cow<'static, str>>) -> Self {
        Self::message(ErrorCode::NotImplemented, what)
    }

    /// `NoSuchBucket`.
    pub fn no_such_bucket(bucket: &BucketName) -> Self {
        Self::new(ErrorCode::NoSuchBucket).with("BucketName", bucket.addressed())
    }

    /// `NoSuchKey`.
    pub fn no_such_key(key: &ObjectKey) -> Self {
        Self::new(ErrorCode::NoSuchKey).with("Key", key.as_str())
    }

    /// `NoSuchKey` for a key whose current version is a delete marker.
    pub fn deleted(key: &ObjectKey, marker: &VersionId) -> Self {
        Self::no_such_key(key).with_delete_marker(marker)
    }

    /// `MethodNotAllowed` for a requested version that is a delete marker.
    pub fn version_is_delete_marker(marker: &VersionId, last_modified: Timestamp) -> Self {
        Self::new(ErrorCode::MethodNotAllowed)
            .with("Method", "GET")
            .with("ResourceType", "DeleteMarker")
            .with_delete_marker(marker)
            .with_header(ALLOW, HeaderValue::from_static("DELETE"))
            .with_text_header(LAST_MODIFIED, &last_modified.http_date())
    }

    /// `NoSuchVersion`.
    pub fn no_such_version(key: &ObjectKey, version: &VersionId) -> Self {
        Self::new(ErrorCode::NoSuchVersion)
            .with("Key", key.as_str())
            .with("VersionId", version.as_str())
    }

    /// `NoSuchUpload`.
    pub fn no_such_upload(upload: &UploadId) -> Self {
        Self::new(ErrorCode::NoSuchUpload).with("UploadId", upload.as_str())
    }

    /// `PreconditionFailed`, naming the condition's header.
    pub fn precondition_failed(condition: &str) -> Self {
        Self::new(ErrorCode::PreconditionFailed).with("Condition", condition)
    }

    /// `NotModified` (304), with the `ETag` and `Last-Modified` headers that a cache needs.
    pub fn not_modified(etag: &ETag, last_modified: Timestamp) -> Self {
        Self::new(ErrorCode::NotModified)
            .with_text_header(ETAG, &etag.quoted())
            .with_text_header(LAST_MODIFIED, &last_modified.http_date())
    }

    /// `InvalidRange`, with the object's length.
    pub fn invalid_range(requested: &str, object_len: u64) -> Self {
        Self::new(ErrorCode::InvalidRange)
            .with("RangeRequested", requested)
            .with("ActualObjectSize", object_len.to_string())
            .with_text_header(CONTENT_RANGE, &format!("bytes */{object_len}"))
    }

    /// `MalformedXML` that names the element. `problem` continues a sentence that begins with `path`.
    pub fn malformed_element(path: &str, problem: &str) -> Self {
        let code = ErrorCode::MalformedXML;
        Self::message(code, format!("{}: {path} {problem}.", code.message())).with("Element", path)
    }

    /// `SlowDown` with a `Retry-After` header. `reason` is for the log and the metrics, and
    /// `explanation` is for the client.
    pub fn slow_down(reason: AbortReason, explanation: &str, retry_after_seconds: u64) -> Self {
        let message = format!("Please reduce your request rate: {explanation}.");
        let mut error = Self::message(ErrorCode::SlowDown, message);
        error.detail().abort_reason = Some(reason);
        error.with_header(RETRY_AFTER, HeaderValue::from(retry_after_seconds))
    }

    /// `InternalError`, with its cause for the log.
    pub fn internal(cause: impl StdError + Send + Sync + 'static) -> Self {
        Self::new(ErrorCode::InternalError).because(cause)
    }

    fn with_delete_marker(self, marker: &VersionId) -> Self {
        self.with_header(header::DELETE_MARKER, HeaderValue::from_static("true"))
            .with_text_header(header::VERSION_ID, marker.as_str())
    }

    /// Adds a response header, or omits it if `text` is not a valid header value.
    #[must_use]
    pub fn with_text_header(self, name: HeaderName, text: &str) -> Self {
        match HeaderValue::from_bytes(text.as_bytes()) {
            Ok(value) => self.with_header(name, value),
            Err(_) => self,
        }
    }
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl StdError for S3Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.detail
            .as_ref()
            .and_then(|detail| detail.cause.as_deref())
            .map(|cause| cause as &(dyn StdError + 'static))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_a_status_and_a_message() {
        for code in ErrorCode::ALL {
            assert!((301..=503).contains(&code.status()), "{code}");
            assert!(!code.message().is_empty(), "{code}");
            let error = S3Error::new(*code);
            assert_eq!(error.status().as_u16(), code.status());
            assert_eq!(error.text(), code.message());
        }
    }

    #[test]
    fn a_range_error_says_how_long_the_object_is() {
        let error = S3Error::invalid_range("bytes=9-", 4);
        assert_eq!(error.extra("RangeRequested"), Some("bytes=9-"));
        assert_eq!(error.extra("ActualObjectSize"), Some("4"));
        let headers: Vec<_> = error.headers().collect();
        assert_eq!(
            headers,
            [&(CONTENT_RANGE, HeaderValue::from_static("bytes */4"))]
        );
    }

    #[test]
    fn the_cause_is_for_the_log_only() {
        let error = S3Error::internal(std::io::Error::other("/var/lib/secret"));
        assert_eq!(
            error.to_string(),
            "InternalError: We encountered an internal error. Please try again."
        );
        assert_eq!(error.cause().unwrap().to_string(), "/var/lib/secret");
        assert_eq!(error.extras().count(), 0);
    }
}
