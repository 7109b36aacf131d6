//! Parses RenameObject.
//!
//! Clients write the source as `KEY` or as `BUCKET/KEY`, each with or without a leading slash. A
//! value that begins with the request's bucket and a slash is always read as the second form.

use http::HeaderName;
use http::header::{IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};

use super::conditions::{Comparison, tags};
use super::{FromRequest, Request};
use crate::encode::decode_path;
use crate::error::S3Error;
use crate::head::Headers;
use crate::header;
use crate::name::{BucketName, ObjectKey};
use crate::op::{ReadConditions, RenameObjectInput};

const MAX_TOKEN_LEN: usize = 64;

const DESTINATION_CONDITIONS: [HeaderName; 4] = [
    IF_MATCH,
    IF_NONE_MATCH,
    IF_MODIFIED_SINCE,
    IF_UNMODIFIED_SINCE,
];
const SOURCE_CONDITIONS: [HeaderName; 4] = [
    header::RENAME_SOURCE_IF_MATCH,
    header::RENAME_SOURCE_IF_NONE_MATCH,
    header::RENAME_SOURCE_IF_MODIFIED_SINCE,
    header::RENAME_SOURCE_IF_UNMODIFIED_SINCE,
];

impl FromRequest for RenameObjectInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let (bucket, key, headers) = (request.bucket()?, request.key()?, request.headers);
        let source = source(headers, &bucket)?;
        if source == key {
            let message = "The source and the destination of a rename must be different keys.";
            return Err(S3Error::invalid_request(message));
        }
        Ok(Self {
            bucket,
            key,
            source,
            conditions: conditions(headers, DESTINATION_CONDITIONS)?,
            source_conditions: conditions(headers, SOURCE_CONDITIONS)?,
            client_token: client_token(headers)?,
        })
    }
}

/// Rejects rename headers on other operations, which would ignore them. A rename that lacks
/// `?renameObject` would run as a PutObject without a body, and replace the destination with an
/// empty object.
pub(super) fn refuse_headers(headers: &Headers) -> Result<(), S3Error> {
    for name in SOURCE_CONDITIONS.into_iter().chain([header::RENAME_SOURCE]) {
        if let Some(value) = headers.get(&name)? {
            return Err(S3Error::header_not_implemented(name.as_str(), value));
        }
    }
    Ok(())
}

fn source(headers: &Headers, bucket: &BucketName) -> Result<ObjectKey, S3Error> {
    let name = header::RENAME_SOURCE;
    let text = headers.get(&name)?.unwrap_or_default();
    let invalid = |message: &'static str| S3Error::invalid_argument(message, name.as_str(), text);
    if text.contains("?versionId=") {
        return Err(invalid("Only the current version of a key can be renamed."));
    }
    // `+` is not decoded as a space. boto3 sends the source unencoded, so a request to rename `a+b`
    // would otherwise rename the key `a b`.
    let path = decode_path(text.strip_prefix('/').unwrap_or(text))?;
    let key = match path.split_once('/') {
        Some((first, key)) if first == bucket.as_str() => key,
        _ => &path,
    };
    if key.is_empty() {
        return Err(invalid("x-amz-rename-source must name the key to rename."));
    }
    ObjectKey::parse(key)
}

fn conditions(
    headers: &Headers,
    [matches, none_matches, modified, unmodified]: [HeaderName; 4],
) -> Result<ReadConditions, S3Error> {
    Ok(ReadConditions {
        if_match: tags(headers, &matches, Comparison::Strong)?,
        if_none_match: tags(headers, &none_matches, Comparison::Weak)?,
        if_modified_since: headers.strict_date(&modified)?,
        if_unmodified_since: headers.strict_date(&unmodified)?,
        if_range: None,
    })
}

fn client_token(headers: &Headers) -> Result<Option<String>, S3Error> {
    let name = header::CLIENT_TOKEN;
    let Some(token) = headers.get(&name)?.filter(|token| !token.is_empty()) else {
        return Ok(None);
    };
    if token.len() > MAX_TOKEN_LEN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = "A client token has at most 64 visible ASCII characters.";
        return Err(S3Error::invalid_argument(message, name.as_str(), token));
    }
    Ok(Some(token.to_owned()))
}
