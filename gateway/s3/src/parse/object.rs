//! Parses the operations on objects.

use http::HeaderName;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
    RANGE,
};

use super::claims::{algorithm, body_claims};
use super::{BodyUse, FromRequest, Request, acl, conditions, encryption, object_lock, tags};
use crate::encode::decode_path;
use crate::error::S3Error;
use crate::head::Headers;
use crate::header;
use crate::name::{BucketName, ObjectKey, PartNumber, VersionId};
use crate::op::{
    ByteRange, ChecksumMode, ContentHeaders, CopyObjectInput, CopySource, DeleteObjectInput,
    DeleteObjectsInput, GetObjectInput, MetadataDirective, ObjectAttributes, PutObjectInput,
    ResponseOverrides, Select, StorageClass, TagSet, UserMetadata, WriteCondition,
    check_redirect_location,
};
use crate::xml::request;

impl FromRequest for PutObjectInput {
    const BODY: BodyUse = BodyUse::Object;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            attributes: tagged_attributes(request.headers)?,
            storage_class: storage_class(request.headers)?,
            condition: conditions::write_condition(request.headers)?,
            claims: body_claims(request.headers)?,
            lock: object_lock::from_headers(request.headers)?,
            encryption: encryption::of_write(request.headers)?,
            acl: acl::from_headers(request.headers)?,
        })
    }
}

/// Builds the PutObject input of a form upload, whose fields count as headers.
pub(super) fn of_form(
    bucket: BucketName,
    key: ObjectKey,
    headers: &Headers,
) -> Result<PutObjectInput, S3Error> {
    Ok(PutObjectInput {
        bucket,
        key,
        attributes: tagged_attributes(headers)?,
        storage_class: storage_class(headers)?,
        condition: WriteCondition::Always,
        claims: body_claims(headers)?,
        lock: object_lock::from_headers(headers)?,
        encryption: encryption::of_write(headers)?,
        acl: acl::from_headers(headers)?,
    })
}

/// Parses content headers, user metadata and tags.
pub(super) fn tagged_attributes(headers: &Headers) -> Result<ObjectAttributes, S3Error> {
    Ok(ObjectAttributes {
        tags: tags::from_headers(headers)?,
        ..attributes(headers)?
    })
}

/// Parses content headers and user metadata.
pub(super) fn attributes(headers: &Headers) -> Result<ObjectAttributes, S3Error> {
    Ok(ObjectAttributes {
        content: ContentHeaders {
            website_redirect_location: redirect_location(headers)?,
            ..content_headers(headers)?
        },
        metadata: UserMetadata::new(headers.with_prefix(header::USER_METADATA_PREFIX)?)?,
        tags: TagSet::default(),
    })
}

/// Like [`attributes`], for an existing object, to which the limits of an upload don't apply.
pub(super) fn unchecked_attributes(headers: &Headers) -> Result<ObjectAttributes, S3Error> {
    Ok(ObjectAttributes {
        content: content_headers(headers)?,
        metadata: UserMetadata::unchecked(headers.with_prefix(header::USER_METADATA_PREFIX)?),
        tags: TagSet::default(),
    })
}

fn content_headers(headers: &Headers) -> Result<ContentHeaders, S3Error> {
    let text = |name: &HeaderName| Ok::<_, S3Error>(headers.get(name)?.map(str::to_owned));
    let location = text(&header::WEBSITE_REDIRECT_LOCATION)?;
    Ok(ContentHeaders {
        content_type: text(&CONTENT_TYPE)?.filter(|text| !text.is_empty()),
        cache_control: headers.joined(&CACHE_CONTROL)?,
        content_disposition: text(&CONTENT_DISPOSITION)?,
        content_encoding: content_encoding(headers)?,
        content_language: headers.joined(&CONTENT_LANGUAGE)?,
        expires: text(&EXPIRES)?,
        website_redirect_location: location.filter(|text| !text.is_empty()),
    })
}

fn redirect_location(headers: &Headers) -> Result<Option<String>, S3Error> {
    let location = headers.get(&header::WEBSITE_REDIRECT_LOCATION)?;
    let location = location.filter(|text| !text.is_empty());
    location.map(check_redirect_location).transpose()?;
    Ok(location.map(str::to_owned))
}

/// Returns Content-Encoding without `aws-chunked`, which describes the transfer and not the
/// content.
fn content_encoding(headers: &Headers) -> Result<Option<String>, S3Error> {
    let Some(text) = headers.joined(&CONTENT_ENCODING)? else {
        return Ok(None);
    };
    let codings = || text.split(',').map(str::trim);
    let is_framing = |coding: &&str| coding.eq_ignore_ascii_case("aws-chunked");
    if !codings().any(|coding| is_framing(&coding)) {
        return Ok(codings().any(|coding| !coding.is_empty()).then_some(text));
    }
    let remaining: Vec<&str> = codings()
        .filter(|coding| !coding.is_empty() && !is_framing(coding))
        .collect();
    Ok((!remaining.is_empty()).then(|| remaining.join(",")))
}

pub(super) fn storage_class(headers: &Headers) -> Result<Option<StorageClass>, S3Error> {
    headers
        .get(&header::STORAGE_CLASS)?
        .map(StorageClass::parse)
        .transpose()
}

impl FromRequest for GetObjectInput {
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let checksum_mode = match request.headers.get(&header::CHECKSUM_MODE)? {
            Some(text) if text.eq_ignore_ascii_case("ENABLED") => ChecksumMode::Enabled,
            _ => ChecksumMode::Disabled,
        };
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
            select: select(request)?,
            conditions: conditions::read(request.headers)?,
            overrides: overrides(request)?,
            checksum_mode,
            customer_key: encryption::customer_key(request.headers)?,
        })
    }
}

fn select(request: &Request<'_>) -> Result<Select, S3Error> {
    let part = request
        .query
        .get("partNumber")?
        .map(PartNumber::parse)
        .transpose()?;
    let range = request.headers.joined(&RANGE)?;
    match (part, range) {
        (Some(_), Some(_)) => Err(S3Error::invalid_request(
            "Cannot specify both Range header and partNumber query parameter",
        )),
        (Some(part), None) => Ok(Select::Part(part)),
        (None, Some(text)) => Ok(ByteRange::parse(&text).map_or(Select::All, Select::Range)),
        (None, None) => Ok(Select::All),
    }
}

fn overrides(request: &Request<'_>) -> Result<ResponseOverrides, S3Error> {
    let value = |name: &str| {
        let Some(text) = request.parameter(name)? else {
            return Ok(None);
        };
        // A line break would let the creator of a link inject response headers.
        if text
            .chars()
            .any(|character| character.is_control() && character != '\t')
        {
            return Err(S3Error::invalid_argument(
                "Header value cannot be represented",
                name,
                "",
            ));
        }
        Ok(Some(text.to_owned()))
    };
    Ok(ResponseOverrides {
        forbids_scripts: crate::sigv2::may_have_forged_type(request.query),
        content_type: value("response-content-type")?,
        cache_control: value("response-cache-control")?,
        content_disposition: value("response-content-disposition")?,
        content_encoding: value("response-content-encoding")?,
        content_language: value("response-content-language")?,
        expires: value("response-expires")?,
    })
}

impl FromRequest for DeleteObjectInput {
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
            condition: conditions::write_condition(request.headers)?,
            bypass: object_lock::bypass(request.headers)?,
        })
    }
}

impl FromRequest for DeleteObjectsInput {
    const BODY: BodyUse = BodyUse::LIST;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let (objects, quiet) = request::delete(request.document)?;
        Ok(Self {
            bucket: request.bucket()?,
            objects,
            quiet,
            bypass: object_lock::bypass(request.headers)?,
        })
    }
}

impl FromRequest for CopyObjectInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let headers = request.headers;
        Ok(Self {
            source: copy_source(headers)?,
            source_conditions: conditions::copy_source(headers)?,
            bucket: request.bucket()?,
            key: request.key()?,
            metadata: directive(headers)?,
            tagging: tags::directive(headers)?,
            storage_class: storage_class(headers)?,
            checksum_algorithm: match headers.get(&header::CHECKSUM_ALGORITHM)? {
                Some(text) => Some(algorithm(header::CHECKSUM_ALGORITHM.as_str(), text)?),
                None => None,
            },
            condition: conditions::write_condition(headers)?,
            lock: object_lock::from_headers(headers)?,
            acl: acl::from_headers(headers)?,
            website_redirect_location: redirect_location(headers)?,
            source_key: encryption::source_key(headers)?,
            encryption: encryption::of_write(headers)?,
        })
    }
}

fn directive(headers: &Headers) -> Result<MetadataDirective, S3Error> {
    match headers.get(&header::METADATA_DIRECTIVE)? {
        None | Some("COPY") => Ok(MetadataDirective::Copy),
        Some("REPLACE") => Ok(MetadataDirective::Replace(attributes(headers)?.into())),
        Some(other) => Err(S3Error::invalid_argument(
            "Unknown metadata directive.",
            header::METADATA_DIRECTIVE.as_str(),
            other,
        )),
    }
}

/// Parses the URL-encoded `/bucket/key?versionId=id`, with or without the leading slash.
///
/// Unlike in a path, a plus means a space, as at AWS, and some clients encode spaces that way. The
/// version follows the last literal `?versionId=`. An encoded `?` belongs to the key.
pub(super) fn copy_source(headers: &Headers) -> Result<CopySource, S3Error> {
    let text = headers.get(&header::COPY_SOURCE)?.unwrap_or_default();
    let invalid = |message: &'static str| {
        S3Error::invalid_argument(message, header::COPY_SOURCE.as_str(), text)
    };
    let path = text.strip_prefix('/').unwrap_or(text);
    if path.starts_with("arn:") {
        return Err(S3Error::not_implemented(
            "Access points are not implemented",
        ));
    }
    let (path, version) = match path.rsplit_once("?versionId=") {
        Some((path, version)) => (path, Some(decode_path(version)?)),
        None => (path, None),
    };
    // Some clients encode the whole path, including the slash between bucket and key.
    let path = decode_path(&path.replace('+', " "))?;
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    if bucket.is_empty() || key.is_empty() {
        return Err(invalid("Invalid copy source object key"));
    }
    Ok(CopySource {
        bucket: BucketName::parse_addressed(bucket)
            .map_err(|_| invalid("Invalid copy source bucket name"))?,
        key: ObjectKey::parse(key)?,
        version_id: version.as_deref().map(VersionId::parse).transpose()?,
    })
}
