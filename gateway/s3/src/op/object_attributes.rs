//! GetObjectAttributes, which returns an object's metadata without its content.

use holdfast_model::timestamp::Timestamp;
use holdfast_sealing::CustomerKey;

use super::attributes::StorageClass;
use super::checksum::{Checksum, ObjectChecksum};
use super::condition::ETag;
use crate::name::{BucketName, ObjectKey, PartNumber, VersionId};

/// An attribute that GetObjectAttributes can return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectAttribute {
    /// The ETag.
    ETag,
    /// The checksum.
    Checksum,
    /// The parts of a multipart object.
    ObjectParts,
    /// The storage class.
    StorageClass,
    /// The length.
    ObjectSize,
}

impl ObjectAttribute {
    /// Parses a name from `x-amz-object-attributes`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "ETag" => Some(Self::ETag),
            "Checksum" => Some(Self::Checksum),
            "ObjectParts" => Some(Self::ObjectParts),
            "StorageClass" => Some(Self::StorageClass),
            "ObjectSize" => Some(Self::ObjectSize),
            _ => None,
        }
    }
}

/// GetObjectAttributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetObjectAttributesInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
    /// The requested attributes. Never empty.
    pub wanted: Vec<ObjectAttribute>,
    /// Maximum number of parts, from 0 to 1000.
    pub max_parts: u32,
    /// Lists only parts with a higher number. 0 lists from the first part.
    pub part_number_marker: u32,
    /// The object's customer key, if it uses SSE-C.
    pub customer_key: Option<CustomerKey>,
}

impl GetObjectAttributesInput {
    /// Returns whether the attribute was requested.
    pub fn wants(&self, attribute: ObjectAttribute) -> bool {
        self.wanted.contains(&attribute)
    }
}

/// The response to GetObjectAttributes. The protocol layer sends only the requested attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetObjectAttributesOutput {
    /// The version, if the bucket is versioned.
    pub version_id: Option<VersionId>,
    /// The modification time.
    pub last_modified: Timestamp,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<ObjectChecksum>,
    /// The storage class.
    pub storage_class: StorageClass,
    /// The length in bytes.
    pub object_len: u64,
    /// The parts, if they were requested and this is a multipart object.
    pub parts: Option<ObjectPartsPage>,
}

/// A page of an object's parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectPartsPage {
    /// The object's total number of parts.
    pub total: u32,
    /// The parts of this page, sorted by number.
    pub parts: Vec<ObjectPartEntry>,
    /// The page's last part, if more follow.
    pub next_part_number_marker: Option<u32>,
}

/// One part of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPartEntry {
    /// The part number.
    pub part_number: PartNumber,
    /// The length in bytes.
    pub size: u64,
    /// The checksum.
    pub checksum: Option<Checksum>,
}
