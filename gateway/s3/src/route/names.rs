//! Validates the query parameters that do not select an operation.

use http::request::Parts;

use super::table::{Level, Verb};
use super::{Query, is_subresource};
use crate::head::is_hoisted;
use crate::header;
use crate::sigv4::is_signed;

/// Parameters that filter or shape a response, in lower case and sorted.
const PARAMETERS: &[&str] = &[
    "annotation-prefix",
    "annotationname",
    "bucket-region",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "id",
    "key-marker",
    "marker",
    "max-annotation-results",
    "max-buckets",
    "max-directory-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
    "versionid",
];

/// Headers that boto3 repeats in the query of a Signature Version 2 URL. The copies in the query
/// are accepted and ignored.
const REPEATED_BY_VERSION_2: [&str; 2] = ["content-md5", "content-type"];

/// The parameters of a request that is signed by Signature Version 2.
const VERSION_2_PARAMETERS: [&str; 3] = ["awsaccesskeyid", "expires", "signature"];

/// Prefixes of conditional headers and of Holdfast's options. A parameter with such a prefix is
/// never treated as an application's own.
const RESERVED_PREFIXES: [&str; 2] = ["if-", "x-holdfast-"];

/// Returns the first parameter that may request something unsupported, and so must not be ignored.
pub(super) fn unsupported_parameter<'q>(
    head: &Parts,
    verb: Verb,
    level: Level,
    query: &'q Query,
) -> Option<&'q str> {
    let is_read = matches!(verb, Verb::Get | Verb::Head);
    let is_presigned = query.is_presigned();
    let is_upload = level == Level::Object && matches!(verb, Verb::Put | Verb::Post);
    let is_version_2 = query.has("AWSAccessKeyId");
    let is_version_4_link = query.has("X-Amz-Signature") && !is_version_2;
    let is_allowed = |name: &str, value: &str| {
        let lower = name.to_ascii_lowercase();
        // `x-holdfast-as-of` works only as a header. If it were ignored here, the client would
        // mistake the bucket's current state for the past state that it requested.
        if lower == header::AS_OF.as_str() {
            return false;
        }
        // Options such as `x-holdfast-commit` work only as headers. In the query of a write, their
        // guarantee would be silently lost.
        (lower.starts_with("x-") && (is_read || !lower.starts_with("x-holdfast-")))
            || lower.starts_with("response-")
            || is_subresource(name)
            || PARAMETERS.contains(&lower.as_str())
            || VERSION_2_PARAMETERS.contains(&lower.as_str())
            || (is_version_2 && REPEATED_BY_VERSION_2.contains(&lower.as_str()))
            || (is_presigned && is_hoisted(&lower))
            // A read may have unknown parameters with a value, which web pages add to bypass
            // caches. These can't be unknown operations, which are selected by names without a
            // value.
            || (is_read && !value.is_empty())
            // A read of an object may also have a cache buster without a value, such as
            // `icons.woff2?5f2c9be0` or `font.eot?iefix`. A name with a digit can't select an
            // unknown operation, because no sub-resource name has a digit. An unsigned request
            // can't be an unknown operation either, because SDKs sign their requests.
            || (is_read && level == Level::Object && (name.is_empty() || name.bytes().any(|b| b.is_ascii_digit()) || !is_signed(head)))
            || (matches!(name, "region" | "expires-seconds") && (query.has("x-holdfast-pin") || query.has("x-holdfast-pin-delete")))
            || (matches!(name, "path" | "keep-new") && (query.has("x-holdfast-restore") || query.has("x-holdfast-restore-cancel")))
            // MinIO's ListenBucketNotification, which gets a specific error after routing.
            || (is_read && lower == "suffix" && query.has("events"))
            // An application may add its own parameter to a presigned upload URL. This is allowed
            // only with Signature Version 4, because Version 2 would leave the parameter unsigned.
            || (is_version_4_link && is_upload && !value.is_empty() && !RESERVED_PREFIXES.iter().any(|it| lower.starts_with(it)))
    };
    let mut names = query.iter();
    names
        .find(|(name, value)| !is_allowed(name, value))
        .map(|(name, _)| name)
}
