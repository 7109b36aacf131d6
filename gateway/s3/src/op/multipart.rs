//! Inputs and outputs of the operations on multipart uploads.

use holdfast_model::timestamp::Timestamp;
use holdfast_sealing::CustomerKey;

use super::acl::AclRequest;
use super::attributes::{ObjectAttributes, Owner, StorageClass};
use super::body::BodyClaims;
use super::bucket::lifecycle::LifecycleNotice;
use super::checksum::{Checksum, ChecksumAlgorithm, ChecksumType, ObjectChecksum};
use super::condition::{ETag, ReadConditions, WriteCondition};
use super::encryption::{AppliedEncryption, WriteEncryption};
use super::object::CopySource;
use super::object_lock::ObjectLock;
use crate::name::{BucketName, ObjectKey, PartNumber, UploadId, VersionId};

/// Minimum length in bytes of every part but the last: 5 MiB, as at AWS.
pub const MIN_PART_LEN: u64 = 5 << 20;

/// CreateMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateMultipartUploadInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// Content headers and user metadata of the future object.
    pub attributes: ObjectAttributes,
    /// The storage class. `None` or `STANDARD` selects the bucket's storage policy.
    pub storage_class: Option<StorageClass>,
    /// The checksum that the parts must have and the object will have. If absent, the object gets a
    /// full-object CRC64NVME, and the parts need not declare one.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The requested encryption of the parts.
    pub encryption: WriteEncryption,
    /// The requested retention and legal hold.
    pub lock: ObjectLock,
    /// The ACL that the request asks for.
    pub acl: Option<AclRequest>,
}

/// The response to CreateMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateMultipartUploadOutput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
    /// The requested checksum algorithm and type.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The encryption of the parts.
    pub encryption: Option<AppliedEncryption>,
    /// When a lifecycle rule will abort the upload.
    pub abort: Option<LifecycleNotice>,
}

/// UploadPart. The body is passed separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadPartInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
    /// The part.
    pub part_number: PartNumber,
    /// The digests that the headers declare. The body's stream verifies them at its end.
    pub claims: BodyClaims,
    /// The customer key with which the upload was created, if it uses SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// The response to UploadPart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadPartOutput {
    /// The part's ETag.
    pub etag: ETag,
    /// The part's checksum.
    pub checksum: Option<Checksum>,
    /// The part's encryption.
    pub encryption: Option<AppliedEncryption>,
}

/// UploadPartCopy, which creates a part from the bytes of another object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadPartCopyInput {
    /// The source object.
    pub source: CopySource,
    /// The conditions on the source, evaluated by [`ReadConditions::check_copy_source`].
    pub source_conditions: ReadConditions,
    /// The first and last byte to copy, which must both exist in the source. `None` for all bytes.
    pub source_range: Option<(u64, u64)>,
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
    /// The part.
    pub part_number: PartNumber,
    /// The source's customer key, if the source uses SSE-C.
    pub source_key: Option<CustomerKey>,
    /// The customer key with which the upload was created, if it uses SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// The response to UploadPartCopy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadPartCopyOutput {
    /// The part's ETag.
    pub etag: ETag,
    /// The time at which the part was created.
    pub last_modified: Timestamp,
    /// The part's checksum.
    pub checksum: Option<Checksum>,
    /// The version that was copied, if the source bucket is versioned.
    pub source_version_id: Option<VersionId>,
    /// The part's encryption.
    pub encryption: Option<AppliedEncryption>,
}

/// ListParts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPartsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
    /// Maximum number of parts, from 0 to 1000.
    pub max_parts: u32,
    /// Lists only parts with a higher number. 0 lists from the first part.
    pub part_number_marker: u32,
}

/// The response to ListParts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListPartsOutput {
    /// The parts, sorted by number.
    pub parts: Vec<PartEntry>,
    /// The page's last part, if more follow.
    pub next_part_number_marker: Option<u32>,
    /// The requested storage class.
    pub storage_class: StorageClass,
    /// The owner of the future object.
    pub owner: Owner,
    /// The user or account that began the upload.
    pub initiator: Owner,
    /// The requested checksum algorithm and type.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// When a lifecycle rule will abort the upload.
    pub abort: Option<LifecycleNotice>,
}

/// A part in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartEntry {
    /// The part number.
    pub part_number: PartNumber,
    /// The time at which the part was written.
    pub last_modified: Timestamp,
    /// The ETag.
    pub etag: ETag,
    /// The length in bytes.
    pub size: u64,
    /// The checksum.
    pub checksum: Option<Checksum>,
}

/// CompleteMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteMultipartUploadInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
    /// The object's 1 to 10,000 parts, in ascending order. Other uploaded parts are discarded.
    pub parts: Vec<CompletedPart>,
    /// The condition, which the store evaluates in the transaction that publishes the object.
    pub condition: WriteCondition,
    /// The object's declared checksum. A mismatch fails with `BadDigest`.
    pub checksum: Option<ObjectChecksum>,
    /// The upload's declared checksum type. A mismatch fails with `InvalidRequest`.
    pub checksum_type: Option<ChecksumType>,
    /// The object's declared length. A mismatch fails with `InvalidRequest`.
    pub object_len: Option<u64>,
    /// The customer key with which the upload was created, if it uses SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// A part listed in CompleteMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedPart {
    /// The part number.
    pub part_number: PartNumber,
    /// The part's ETag. A mismatch fails with `InvalidPart`.
    pub etag: ETag,
    /// The part's checksum, if given. A mismatch fails with `InvalidPart`. It is required if the
    /// upload was created with a composite checksum.
    pub checksum: Option<Checksum>,
}

/// The response to CompleteMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteMultipartUploadOutput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The object's ETag.
    pub etag: ETag,
    /// The object's version, if the bucket is versioned.
    pub version_id: Option<VersionId>,
    /// The object's checksum.
    pub checksum: Option<ObjectChecksum>,
    /// The object's encryption.
    pub encryption: Option<AppliedEncryption>,
    /// When a lifecycle rule will expire the object.
    pub expiration: Option<LifecycleNotice>,
}

/// AbortMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbortMultipartUploadInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The upload.
    pub upload_id: UploadId,
}

/// The response to AbortMultipartUpload: 204.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AbortMultipartUploadOutput {}
