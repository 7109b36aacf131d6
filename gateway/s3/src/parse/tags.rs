//! Parses tags in `x-amz-tagging` and in documents.

use super::{BodyUse, FromRequest, Request};
use crate::error::{ErrorCode, S3Error};
use crate::head::Headers;
use crate::header;
use crate::op::{
    ObjectTaggingInput, PutBucketTaggingInput, PutObjectTaggingInput, TagSet, Tagged,
    TaggingDirective,
};
use crate::query::Query;
use crate::xml::tags::tagging;

/// Parses `x-amz-tagging`, which has the format of a URL query.
pub(super) fn from_headers(headers: &Headers) -> Result<TagSet, S3Error> {
    let text = headers.get(&header::TAGGING)?.unwrap_or_default();
    let malformed = || {
        S3Error::invalid_argument(
            "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query \
             parameters without tag name duplicates.",
            header::TAGGING.as_str(),
            text,
        )
    };
    let query = Query::parse(text).map_err(|_| malformed())?;
    let pairs: Vec<(String, String)> = query
        .iter()
        .filter(|(key, value)| !(key.is_empty() && value.is_empty()))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    let twice = pairs
        .iter()
        .enumerate()
        .any(|(at, (key, _))| pairs[..at].iter().any(|(other, _)| other == key));
    if twice {
        return Err(malformed());
    }
    TagSet::new(pairs, Tagged::Object)
}

/// Parses the tagging directive of a copy. With COPY, the default, `x-amz-tagging` is ignored, as
/// at AWS.
pub(super) fn directive(headers: &Headers) -> Result<TaggingDirective, S3Error> {
    match headers.get(&header::TAGGING_DIRECTIVE)? {
        None | Some("COPY") => Ok(TaggingDirective::Copy),
        Some("REPLACE") => from_headers(headers).map(TaggingDirective::Replace),
        Some(other) => Err(S3Error::message(
            ErrorCode::InvalidArgument,
            "Unknown tagging directive.",
        )
        .with("ArgumentName", header::TAGGING_DIRECTIVE.as_str())
        .with("ArgumentValue", other)),
    }
}

impl FromRequest for ObjectTaggingInput {
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
        })
    }
}

impl FromRequest for PutObjectTaggingInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            object: ObjectTaggingInput::from_request(request)?,
            tags: tagging(request.document, Tagged::Object)?,
        })
    }
}

impl FromRequest for PutBucketTaggingInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            tags: tagging(request.document, Tagged::Bucket)?,
        })
    }
}
