//! Inputs and outputs of the listing operations.
//!
//! All listings return keys in byte order. With a delimiter, keys that are equal up to the first
//! delimiter after the prefix are collapsed into one *common prefix*. An object and a common prefix
//! each count as one entry of a page. Names here are not encoded; the protocol layer encodes them.

use std::fmt;

use holdfast_model::timestamp::Timestamp;

use super::attributes::{Owner, StorageClass};
use super::checksum::{ChecksumAlgorithm, ChecksumType};
use super::condition::ETag;
use crate::minio::ListedMetadata;
use crate::name::{BucketName, ObjectKey, UploadId, VersionId};

/// The maximum and default number of entries per page.
pub const MAX_KEYS: u32 = 1000;

/// The parameters shared by all listings of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListFilter {
    /// Lists only keys with this prefix. Empty for all keys.
    pub prefix: String,
    /// The string that ends a common prefix. `None` if absent or empty in the request, which
    /// disables common prefixes.
    pub delimiter: Option<String>,
    /// Maximum number of entries, from 0 to [`MAX_KEYS`].
    pub max_keys: u32,
    /// Whether names are URL-encoded in the response. Only the protocol layer uses this.
    pub encoding: Encoding,
}

/// How names are written in a listing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Encoding {
    /// As XML text, if XML can represent them.
    #[default]
    Plain,
    /// `encoding-type=url`.
    Url,
}

/// The position at which a page ended, in the store's format. The protocol layer treats it as
/// opaque and converts it to a continuation token.
#[derive(Clone, PartialEq, Eq)]
pub struct ListPosition(pub Vec<u8>);

impl fmt::Debug for ListPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ListPosition({:?})", String::from_utf8_lossy(&self.0))
    }
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectEntry {
    /// The key.
    pub key: ObjectKey,
    /// The modification time.
    pub last_modified: Timestamp,
    /// The ETag.
    pub etag: ETag,
    /// The length in bytes.
    pub size: u64,
    /// The storage class.
    pub storage_class: StorageClass,
    /// Whether the object has an archive class and is known to be readable.
    pub is_restored: bool,
    /// The algorithm and type of the checksum.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The owner, if different from the bucket's owner.
    pub owner: Option<Owner>,
    /// The object's metadata, if the client requested it.
    pub metadata: Option<Box<ListedMetadata>>,
}

/// ListObjects (version 1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListObjectsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Prefix, delimiter and page size.
    pub filter: ListFilter,
    /// Lists only entries after this key or common prefix. Empty for the first page.
    pub marker: String,
}

/// The response to ListObjects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListObjectsOutput {
    /// The objects of the page.
    pub objects: Vec<ObjectEntry>,
    /// The common prefixes of the page.
    pub common_prefixes: Vec<String>,
    /// The page's last entry (a key or a common prefix), if more follow. As at AWS, it is sent as
    /// NextMarker only if the request has a delimiter.
    pub next_marker: Option<String>,
    /// The owner of the entries whose `owner` is `None`.
    pub bucket_owner: Owner,
}

/// ListObjectsV2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListObjectsV2Input {
    /// The bucket.
    pub bucket: BucketName,
    /// Prefix, delimiter and page size.
    pub filter: ListFilter,
    /// Lists only keys after this one. Empty to list from the start. Ignored if there is a
    /// continuation.
    pub start_after: String,
    /// The position at which the previous page ended.
    pub continuation: Option<ListPosition>,
    /// The token as the client sent it, to be echoed. Only the protocol layer uses this.
    pub continuation_token: Option<String>,
    /// Whether each entry includes its owner. Only the protocol layer uses this.
    pub fetch_owner: bool,
}

/// The response to ListObjectsV2.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListObjectsV2Output {
    /// The objects of the page.
    pub objects: Vec<ObjectEntry>,
    /// The common prefixes of the page.
    pub common_prefixes: Vec<String>,
    /// The position at which the page ended, if more entries follow.
    pub next: Option<ListPosition>,
    /// The owner of the entries whose `owner` is `None`.
    pub bucket_owner: Owner,
}

/// ListObjectVersions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListObjectVersionsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Prefix, delimiter and page size.
    pub filter: ListFilter,
    /// Lists only entries after this key or common prefix. With `version_id_marker`, the listing
    /// resumes within this key. Empty for the first page.
    pub key_marker: String,
    /// Lists only the versions of `key_marker` that are older than this one, and then later keys.
    pub version_id_marker: Option<VersionId>,
}

/// The response to ListObjectVersions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListObjectVersionsOutput {
    /// Versions and delete markers, sorted by key and then newest first.
    pub versions: Vec<VersionEntry>,
    /// The common prefixes of the page.
    pub common_prefixes: Vec<String>,
    /// The page's last entry, if more follow: its key (or common prefix) and its version.
    pub next: Option<(String, Option<VersionId>)>,
    /// The owner of the entries whose `owner` is `None`.
    pub bucket_owner: Owner,
}

/// A version in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionEntry {
    /// The key.
    pub key: ObjectKey,
    /// The version id (`null` for the null version).
    pub version_id: VersionId,
    /// Whether this is the key's newest version.
    pub is_latest: bool,
    /// The modification time.
    pub last_modified: Timestamp,
    /// Whether this is an object or a delete marker.
    pub kind: VersionKind,
    /// The owner, if different from the bucket's owner.
    pub owner: Option<Owner>,
    /// The version's metadata, if the client requested it.
    pub metadata: Option<Box<ListedMetadata>>,
}

/// The kind of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionKind {
    /// An object.
    Object {
        /// The ETag.
        etag: ETag,
        /// The length in bytes.
        size: u64,
        /// The storage class.
        storage_class: StorageClass,
        /// Whether the object has an archive class and is known to be readable.
        is_restored: bool,
        /// The algorithm and type of the checksum.
        checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    },
    /// A delete marker.
    DeleteMarker,
}

/// ListMultipartUploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListMultipartUploadsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Prefix, delimiter and page size (`max-uploads`).
    pub filter: ListFilter,
    /// Lists only uploads of keys after this one. Empty for the first page.
    pub key_marker: String,
    /// Also lists the uploads of `key_marker` that come after this upload id. Ignored without
    /// `key_marker`.
    pub upload_id_marker: Option<UploadId>,
}

/// The response to ListMultipartUploads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListMultipartUploadsOutput {
    /// The open uploads, sorted by key, then by start time, then by id.
    pub uploads: Vec<UploadEntry>,
    /// The common prefixes of the page.
    pub common_prefixes: Vec<String>,
    /// The page's last entry, if more follow: its key (or common prefix) and its upload.
    pub next: Option<(String, Option<UploadId>)>,
}

/// An open upload in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadEntry {
    /// The key.
    pub key: ObjectKey,
    /// The upload id.
    pub upload_id: UploadId,
    /// The owner of the future object.
    pub owner: Owner,
    /// The user or account that began the upload.
    pub initiator: Owner,
    /// The requested storage class.
    pub storage_class: StorageClass,
    /// The time at which the upload began.
    pub initiated: Timestamp,
    /// The requested checksum algorithm and type.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
}
