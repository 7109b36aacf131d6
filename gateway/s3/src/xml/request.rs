//! Reads the request documents of CreateBucket, PutBucketVersioning, DeleteObjects and
//! CompleteMultipartUpload.

use super::reader::Element;
use super::tags::tag_set;
use crate::error::{ErrorCode, S3Error};
use crate::name::{ObjectKey, PartNumber, VersionId};
use crate::op::{
    Checksum, ChecksumAlgorithm, CompletedPart, DeleteObjectsInput, ETag, ETagCondition,
    ObjectToDelete, TagSet, Tagged, VersioningStatus, WriteCondition,
};
use crate::parse::{Comparison, etag_condition};

/// Maximum size in bytes of a bucket configuration document.
pub const MAX_CONFIGURATION_LEN: usize = 256 << 10;
/// Maximum size in bytes of a Delete or CompleteMultipartUpload document. It holds 10,000 parts
/// with checksums, or 1000 keys of 1024 bytes written as character references.
pub const MAX_LIST_LEN: usize = 8 << 20;

/// Reads the LocationConstraint and tags of a CreateBucketConfiguration. An empty body has neither.
///
/// # Errors
/// `MalformedXML`; `NotImplemented` for directory buckets; as [`TagSet::new`].
pub fn create_bucket_configuration(body: &[u8]) -> Result<(Option<String>, TagSet), S3Error> {
    if body.is_empty() {
        return Ok((None, TagSet::default()));
    }
    let mut root = Element::parse(body, "CreateBucketConfiguration")?;
    let location = root.take_text("LocationConstraint")?;
    for element in ["Bucket", "Location"] {
        if root.take(element)?.is_some() {
            let message = "Directory buckets are not implemented";
            return Err(S3Error::not_implemented(message).with("Element", element));
        }
    }
    let tags = match root.take("Tags")? {
        Some(set) => tag_set(set, Tagged::Bucket)?,
        None => TagSet::default(),
    };
    root.finish()?;
    Ok((location.filter(|location| !location.is_empty()), tags))
}

/// Reads the status of a VersioningConfiguration.
///
/// # Errors
/// `MalformedXML`; `IllegalVersioningConfigurationException` if there is no status;
/// `NotImplemented` for MFA delete.
pub fn versioning_configuration(body: &[u8]) -> Result<VersioningStatus, S3Error> {
    let mut root = Element::parse(body, "VersioningConfiguration")?;
    let status = root.take_text("Status")?;
    match root.take_text("MfaDelete")?.as_deref() {
        None | Some("Disabled") => {}
        Some("Enabled") => return Err(S3Error::not_implemented("MFA delete is not implemented")),
        Some(other) => return Err(root.invalid_value("MfaDelete", other, "Disabled")),
    }
    root.finish()?;
    match status.as_deref() {
        Some("Enabled") => Ok(VersioningStatus::Enabled),
        Some("Suspended") => Ok(VersioningStatus::Suspended),
        Some(other) => Err(root.invalid_value("Status", other, "Enabled or Suspended")),
        None => Err(S3Error::new(
            ErrorCode::IllegalVersioningConfigurationException,
        )),
    }
}

/// Reads the objects of a Delete, and whether it is quiet.
///
/// # Errors
/// `MalformedXML` for none or more than 1000 objects; `KeyTooLongError` or `InvalidArgument` for an
/// invalid key or version id.
pub fn delete(body: &[u8]) -> Result<(Vec<ObjectToDelete>, bool), S3Error> {
    let mut root = Element::parse(body, "Delete")?;
    let quiet = match root.take_text("Quiet")?.as_deref() {
        None | Some("" | "false" | "0") => false,
        Some("true" | "1") => true,
        Some(other) => return Err(root.invalid_value("Quiet", other, "true or false")),
    };
    let objects = root.take_all("Object");
    root.finish()?;
    check_count(
        &root,
        "Object",
        objects.len(),
        DeleteObjectsInput::MAX_OBJECTS,
    )?;
    let objects = objects
        .into_iter()
        .map(object_to_delete)
        .collect::<Result<_, _>>()?;
    Ok((objects, quiet))
}

/// Checks that `parent` had 1 to `max` children of this name.
pub(super) fn check_count(
    parent: &Element,
    name: &str,
    count: usize,
    max: usize,
) -> Result<(), S3Error> {
    if (1..=max).contains(&count) {
        return Ok(());
    }
    Err(parent.invalid(&format!(
        "must have 1 to {max} {name} elements, not {count}"
    )))
}

fn object_to_delete(mut element: Element) -> Result<ObjectToDelete, S3Error> {
    let key = element.require_text("Key")?;
    if key.is_empty() {
        return Err(element.invalid_value("Key", "", "a key of 1 to 1024 bytes"));
    }
    let version_id = element
        .take_text("VersionId")?
        .filter(|version| !version.is_empty());
    let etag = element.take_text("ETag")?.filter(|etag| !etag.is_empty());
    for name in ["LastModifiedTime", "Size"] {
        if element.take(name)?.is_some() {
            let message = "Conditions on size and time are for directory buckets only";
            return Err(S3Error::not_implemented(message).with("Element", name));
        }
    }
    element.finish()?;
    let condition = match etag
        .map(|etag| etag_condition(&etag, Comparison::Strong))
        .transpose()?
    {
        None => WriteCondition::Always,
        Some(ETagCondition::Any) => WriteCondition::IfPresent,
        Some(ETagCondition::OneOf(tags)) => match <[ETag; 1]>::try_from(tags) {
            Ok([etag]) => WriteCondition::IfETag(etag),
            Err(_) => return Err(element.invalid("must have one entity tag or * in its ETag")),
        },
    };
    Ok(ObjectToDelete {
        key: ObjectKey::parse(&key)?,
        version_id: version_id.as_deref().map(VersionId::parse).transpose()?,
        condition,
    })
}

/// Reads the parts of a CompleteMultipartUpload, which must be in ascending order.
///
/// # Errors
/// `MalformedXML` for none or more than 10,000; `InvalidPartOrder`; `InvalidArgument` for a part
/// number out of range.
pub fn complete_multipart_upload(body: &[u8]) -> Result<Vec<CompletedPart>, S3Error> {
    if body.is_empty() {
        return Err(S3Error::invalid_request(
            "You must specify at least one part",
        ));
    }
    let mut root = Element::parse(body, "CompleteMultipartUpload")?;
    let parts = root.take_all("Part");
    root.finish()?;
    check_count(&root, "Part", parts.len(), PartNumber::MAX.into())?;
    let parts: Vec<CompletedPart> = parts
        .into_iter()
        .map(completed_part)
        .collect::<Result<_, _>>()?;
    if parts
        .windows(2)
        .any(|pair| pair[0].part_number >= pair[1].part_number)
    {
        return Err(S3Error::new(ErrorCode::InvalidPartOrder));
    }
    Ok(parts)
}

fn completed_part(mut element: Element) -> Result<CompletedPart, S3Error> {
    let number: u32 = element.require_parsed("PartNumber", "a whole number", |text| {
        text.trim().parse().ok()
    })?;
    let etag = element.require_text("ETag")?;
    let mut checksum = None;
    for algorithm in ChecksumAlgorithm::ALL {
        if let Some(text) = element.take_text(algorithm.element())? {
            // A part may have only one checksum, because a second would be left unverified.
            if checksum
                .replace(Checksum::parse(algorithm, &text)?)
                .is_some()
            {
                return Err(element.invalid("must not have more than one checksum"));
            }
        }
    }
    element.finish()?;
    let part_number = PartNumber::new(number).ok_or_else(|| {
        let message = "PartNumber must be between 1 and 10000";
        S3Error::invalid_argument(message, "partNumber", &number.to_string())
    })?;
    Ok(CompletedPart {
        part_number,
        etag: ETag::from_text(&etag),
        checksum,
    })
}

#[cfg(test)]
mod tests;
