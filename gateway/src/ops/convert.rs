//! Converts between S3 protocol types and metadata types: attributes, checksums, conditions and
//! ids.
//!
//! The protocol types are parsed and bounded, while the metadata types are plain values. Every
//! stored value was produced by this module. A stored value that does not parse therefore means a
//! corrupt row, and always results in `InternalError`.

use std::collections::BTreeMap;

use holdfast_metadata::buckets::mode::BucketMode;
use holdfast_metadata::command::{EtagSet, WriteCondition as StoredCondition};
use holdfast_metadata::model::{
    Attributes, StoredChecksum, UploadChecksum, Version, VersionId as StoredVersionId,
    VersionSelector, Versioning,
};
use uuid::Uuid;

use crate::ops::error::corrupt;
pub(super) use crate::ops::object_lock::stored_lock;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{ObjectKey, UploadId, VersionId};
use holdfast_s3::op::{
    Checksum, ChecksumAlgorithm, ChecksumType, ContentHeaders, ETag, ETagCondition,
    ObjectAttributes, ObjectChecksum, StorageClass, TagSet, UserMetadata, WriteCondition,
};

const CONTENT_TYPE: &str = "content-type";
const CACHE_CONTROL: &str = "cache-control";
const CONTENT_DISPOSITION: &str = "content-disposition";
const CONTENT_ENCODING: &str = "content-encoding";
pub(super) const WEBSITE_REDIRECT_LOCATION: &str = "x-amz-website-redirect-location";
const CONTENT_LANGUAGE: &str = "content-language";
const EXPIRES: &str = "expires";

/// Converts an object's attributes to their stored form.
pub fn stored_attributes(
    attributes: ObjectAttributes,
    checksum: Option<&ObjectChecksum>,
    class: Option<&StorageClass>,
) -> Attributes {
    let content = attributes.content;
    let headers: BTreeMap<String, String> = [
        (CONTENT_TYPE, content.content_type),
        (CACHE_CONTROL, content.cache_control),
        (CONTENT_DISPOSITION, content.content_disposition),
        (CONTENT_ENCODING, content.content_encoding),
        (CONTENT_LANGUAGE, content.content_language),
        (EXPIRES, content.expires),
        (WEBSITE_REDIRECT_LOCATION, content.website_redirect_location),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name.to_owned(), value?)))
    .collect();
    let user = attributes
        .metadata
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    Attributes {
        access: None,
        initiator: None,
        may_have_plain_parts: false,
        has_foreign_etag: false,
        provenance: None,
        headers,
        user: user.collect(),
        tags: stored_tags(&attributes.tags),
        checksum: checksum.map(stored_checksum),
        storage_class: stored_class(class),
        encryption: None,
    }
}

/// Converts a storage class to its stored form. `STANDARD` is stored as `None`.
pub fn stored_class(class: Option<&StorageClass>) -> Option<String> {
    class
        .filter(|class| !class.is_standard())
        .map(|class| class.as_str().to_owned())
}

/// Converts stored attributes to the form that clients see.
pub(super) fn object_attributes(stored: &Attributes) -> ObjectAttributes {
    let header = |name: &str| stored.headers.get(name).cloned();
    let user = stored
        .user
        .iter()
        .map(|(name, value)| (name.clone(), value.clone()));
    ObjectAttributes {
        content: ContentHeaders {
            content_type: header(CONTENT_TYPE),
            cache_control: header(CACHE_CONTROL),
            content_disposition: header(CONTENT_DISPOSITION),
            content_encoding: header(CONTENT_ENCODING),
            content_language: header(CONTENT_LANGUAGE),
            expires: header(EXPIRES),
            website_redirect_location: header(WEBSITE_REDIRECT_LOCATION),
        },
        metadata: UserMetadata::unchecked(user),
        tags: tags(stored),
    }
}

/// Converts tags to their stored form.
pub(super) fn stored_tags(tags: &TagSet) -> BTreeMap<String, String> {
    tags.iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Returns an object's stored tags.
pub fn tags(stored: &Attributes) -> TagSet {
    TagSet::unchecked(stored.tags.clone())
}

/// Parses a stored storage class. `None` means `STANDARD`.
pub(super) fn storage_class(stored: Option<&str>) -> Result<StorageClass, S3Error> {
    stored.map_or_else(
        || Ok(StorageClass::standard()),
        |name| StorageClass::parse(name).map_err(corrupt),
    )
}

/// Converts an object's checksum to its stored form.
pub(super) fn stored_checksum(checksum: &ObjectChecksum) -> StoredChecksum {
    StoredChecksum {
        algorithm: checksum.checksum.algorithm.as_str().to_owned(),
        value: checksum.text(),
        composite: checksum.kind == ChecksumType::Composite,
    }
}

/// Parses an object's stored checksum.
pub(super) fn object_checksum(stored: &StoredChecksum) -> Result<ObjectChecksum, S3Error> {
    ObjectChecksum::parse(algorithm(&stored.algorithm)?, &stored.value).map_err(corrupt)
}

/// Parses a part's stored checksum.
pub(super) fn part_checksum(stored: &StoredChecksum) -> Result<Checksum, S3Error> {
    object_checksum(stored).map(|checksum| checksum.checksum)
}

/// Returns the algorithm and type of a stored checksum, for listings.
pub(super) fn listed_checksum(
    stored: Option<&StoredChecksum>,
) -> Result<Option<(ChecksumAlgorithm, ChecksumType)>, S3Error> {
    stored
        .map(|stored| {
            Ok((
                algorithm(&stored.algorithm)?,
                checksum_type(stored.composite),
            ))
        })
        .transpose()
}

/// Converts an upload's checksum algorithm and type to their stored form.
pub(super) fn stored_upload_checksum(
    (algorithm, kind): (ChecksumAlgorithm, ChecksumType),
) -> UploadChecksum {
    UploadChecksum {
        algorithm: algorithm.as_str().to_owned(),
        composite: kind == ChecksumType::Composite,
    }
}

/// Parses an upload's stored checksum algorithm and type.
pub(super) fn upload_checksum(
    stored: Option<&UploadChecksum>,
) -> Result<Option<(ChecksumAlgorithm, ChecksumType)>, S3Error> {
    stored
        .map(|stored| {
            Ok((
                algorithm(&stored.algorithm)?,
                checksum_type(stored.composite),
            ))
        })
        .transpose()
}

fn algorithm(name: &str) -> Result<ChecksumAlgorithm, S3Error> {
    ChecksumAlgorithm::from_name(name).ok_or_else(|| corrupt(UnknownName(name.to_owned())))
}

const fn checksum_type(composite: bool) -> ChecksumType {
    if composite {
        ChecksumType::Composite
    } else {
        ChecksumType::FullObject
    }
}

/// Converts a write condition to the form that the metadata evaluates.
pub(super) fn stored_condition(condition: &WriteCondition) -> StoredCondition {
    let none = StoredCondition::default();
    match condition {
        WriteCondition::Always => none,
        WriteCondition::IfAbsent => StoredCondition {
            if_none_match: Some(EtagSet::Any),
            ..none
        },
        WriteCondition::IfPresent => StoredCondition {
            if_match: Some(EtagSet::Any),
            ..none
        },
        WriteCondition::IfETag(etag) => StoredCondition {
            if_match: Some(EtagSet::OneOf(vec![etag.as_str().to_owned()])),
            ..none
        },
        WriteCondition::Other {
            if_match,
            if_none_match,
            if_unmodified_since,
        } => StoredCondition {
            if_match: if_match.as_ref().map(stored_etags),
            if_none_match: if_none_match.as_ref().map(stored_etags),
            if_unmodified_since_s: if_unmodified_since.map(|since| since.as_seconds()),
            ..none
        },
    }
}

fn stored_etags(condition: &ETagCondition) -> EtagSet {
    match condition {
        ETagCondition::Any => EtagSet::Any,
        ETagCondition::OneOf(tags) => {
            EtagSet::OneOf(tags.iter().map(|tag| tag.as_str().to_owned()).collect())
        }
    }
}

/// Returns the selector for the version that a request refers to.
///
/// # Errors
/// `InvalidArgument` for an id that this store never issues.
pub(super) fn selector(
    version: Option<&VersionId>,
    bucket: BucketMode,
) -> Result<VersionSelector, S3Error> {
    version.map_or(Ok(VersionSelector::Current), |id| {
        stored_version_id(id, bucket).map(VersionSelector::Exact)
    })
}

/// Converts a version id to its stored form.
///
/// # Errors
/// `InvalidArgument` for an id that this store never issues.
pub(super) fn stored_version_id(
    id: &VersionId,
    bucket: BucketMode,
) -> Result<StoredVersionId, S3Error> {
    if id.is_null() || is_own_version_id(id.as_str()) || bucket.has_foreign_ids {
        Ok(StoredVersionId(id.as_str().to_owned()))
    } else {
        Err(VersionId::invalid(id.as_str()))
    }
}

/// Whether the id has the form of the ids that this store generates.
pub(super) fn is_own_version_id(id: &str) -> bool {
    id.len() == 32 && id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// Parses a stored version id.
pub(super) fn version_id(stored: &StoredVersionId) -> Result<VersionId, S3Error> {
    VersionId::parse(&stored.0).map_err(corrupt)
}

/// Parses an optional stored version id.
pub(super) fn maybe_version_id(
    stored: Option<&StoredVersionId>,
) -> Result<Option<VersionId>, S3Error> {
    stored.map(version_id).transpose()
}

/// Returns the version id for a response, or `None` if versioning was never enabled on the bucket.
pub(super) fn shown_version_id(
    versioning: Versioning,
    version: &Version,
) -> Result<Option<VersionId>, S3Error> {
    match versioning {
        Versioning::Unversioned => Ok(None),
        Versioning::Enabled | Versioning::Suspended => version_id(&version.version_id).map(Some),
    }
}

/// Parses a stored object key.
pub(super) fn object_key(stored: Vec<u8>) -> Result<ObjectKey, S3Error> {
    ObjectKey::parse(&text(stored)?).map_err(corrupt)
}

/// Converts a stored key or prefix to text. Keys are UTF-8 when they are written, and a prefix ends
/// after a delimiter, which is UTF-8 too.
pub fn text(stored: Vec<u8>) -> Result<String, S3Error> {
    String::from_utf8(stored).map_err(corrupt)
}

/// Converts a stored ETag to the protocol type.
pub(super) fn etag(stored: &str) -> ETag {
    ETag::from_text(stored)
}

/// Converts an upload id to its stored form.
///
/// # Errors
/// `NoSuchUpload` for an id that this store never issues.
pub(super) fn upload_uuid(id: &UploadId) -> Result<Uuid, S3Error> {
    let parsed = Uuid::try_parse(id.as_str()).ok();
    // Accept only the canonical spelling, so that each upload has exactly one id.
    parsed
        .filter(|uuid| uuid.as_simple().to_string() == id.as_str())
        .ok_or_else(|| S3Error::no_such_upload(id))
}

/// Converts a stored upload id to the protocol type.
pub(super) fn upload_id(uuid: Uuid) -> Result<UploadId, S3Error> {
    UploadId::parse(&uuid.as_simple().to_string()).map_err(corrupt)
}

/// A stored checksum algorithm that this binary does not support.
#[derive(Debug, thiserror::Error)]
#[error("unknown checksum algorithm `{0}`")]
struct UnknownName(String);

#[cfg(test)]
mod tests {
    use holdfast_s3::error::ErrorCode;
    use holdfast_s3::op::Tagged;

    use super::*;

    #[test]
    fn attributes_round_trip_through_their_stored_form() {
        let attributes = ObjectAttributes {
            content: ContentHeaders {
                content_type: Some("text/plain".to_owned()),
                expires: Some("whenever".to_owned()),
                ..ContentHeaders::default()
            },
            metadata: UserMetadata::new([("colour".to_owned(), "blue".to_owned())]).unwrap(),
            tags: TagSet::new([("k".to_owned(), "v".to_owned())], Tagged::Object).unwrap(),
        };
        let crc = Checksum::parse(ChecksumAlgorithm::Crc32, "AAAAAQ==").unwrap();
        let checksum = ObjectChecksum::composite(crc, 7);
        let class = StorageClass::parse("archive").unwrap();
        let stored = stored_attributes(attributes.clone(), Some(&checksum), Some(&class));

        assert_eq!(object_attributes(&stored), attributes);
        assert_eq!(
            object_checksum(stored.checksum.as_ref().unwrap()).unwrap(),
            checksum
        );
        assert_eq!(
            storage_class(stored.storage_class.as_deref()).unwrap(),
            class
        );
        assert_eq!(stored_class(Some(&StorageClass::standard())), None);
        assert_eq!(storage_class(None).unwrap(), StorageClass::standard());
    }

    #[test]
    fn malformed_version_and_upload_ids_are_rejected() {
        let valid_ids = ["null", "0123456789abcdef0123456789abcdef"];
        for text in valid_ids {
            let id = VersionId::parse(text).unwrap();
            assert_eq!(
                stored_version_id(&id, BucketMode::default()).unwrap().0,
                text
            );
        }
        for text in [
            "NULL",
            "x",
            "0123456789ABCDEF0123456789ABCDEF",
            &"0".repeat(33),
        ] {
            let error = stored_version_id(&VersionId::parse(text).unwrap(), BucketMode::default())
                .unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidArgument, "{text}");
        }
        let uuid = Uuid::now_v7();
        assert_eq!(upload_uuid(&upload_id(uuid).unwrap()).unwrap(), uuid);
        for text in [
            "x",
            &uuid.to_string(),
            &uuid.as_simple().to_string().to_uppercase(),
        ] {
            let error = upload_uuid(&UploadId::parse(text).unwrap()).unwrap_err();
            assert_eq!(error.code(), ErrorCode::NoSuchUpload, "{text}");
        }
    }

    #[test]
    fn corrupt_stored_values_are_internal_errors() {
        let checksum = StoredChecksum {
            algorithm: "MD4".to_owned(),
            value: "AAAAAQ==".to_owned(),
            composite: false,
        };
        assert_eq!(
            object_checksum(&checksum).unwrap_err().code(),
            ErrorCode::InternalError
        );
        assert_eq!(
            object_key(vec![0xFF]).unwrap_err().code(),
            ErrorCode::InternalError
        );
    }
}
