//! Parses bucket policy requests. The parsers of XML configurations are in `xml`, next to their
//! writers.

use holdfast_identity::limits::BUCKET_POLICY_BYTES;
use holdfast_identity::{AccessPolicy, PolicyKind, policy_json};

use super::{BodyUse, FromRequest, Request};
use crate::error::{ErrorCode, S3Error};
use crate::op::{BucketInput, PutBucketPolicyInput};

impl FromRequest for BucketInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for PutBucketPolicyInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let malformed = |message: String| S3Error::message(ErrorCode::MalformedPolicy, message);
        let text = std::str::from_utf8(request.document)
            .map_err(|error| malformed(format!("The policy is not encoded in UTF-8: {error}")))?;
        let bucket = request.bucket()?;
        let is_too_long = text.len() > BUCKET_POLICY_BYTES;
        let text = is_too_long
            .then(|| compact(text))
            .flatten()
            .unwrap_or_else(|| text.to_owned());
        AccessPolicy::parse(&text, PolicyKind::Bucket)
            .and_then(|policy| policy.check_bucket(bucket.as_str()))
            .map_err(|error| malformed(error.to_string()))?;
        Ok(Self { bucket, text })
    }
}

/// Removes the white space outside strings, so that an indented policy may fit the size limit.
/// Returns `None` for invalid JSON. It works on the text, because parsing and serializing would
/// hide duplicate keys, which the policy parser must reject.
fn compact(json: &str) -> Option<String> {
    serde_json::from_str::<serde::de::IgnoredAny>(policy_json(json)).ok()?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    let compacted = json.chars().filter(|&it| {
        is_in_string ^= it == '"' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        is_in_string || !it.is_ascii_whitespace()
    });
    Some(compacted.collect())
}
