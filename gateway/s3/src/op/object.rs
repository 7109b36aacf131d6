//! Inputs and outputs of the operations on objects.

use std::fmt;
use std::ops::Range;

use holdfast_model::timestamp::Timestamp;
use holdfast_sealing::CustomerKey;

use super::acl::AclRequest;
use super::attributes::{ObjectAttributes, StorageClass};
use super::body::{BodyClaims, ByteStream};
use super::bucket::lifecycle::LifecycleNotice;
use super::checksum::{ChecksumAlgorithm, ObjectChecksum};
use super::condition::{ETag, ReadConditions, WriteCondition};
use super::encryption::{AppliedEncryption, WriteEncryption};
use super::object_lock::{GovernanceBypass, ObjectLock};
use super::range::ByteRange;
use super::tags::TaggingDirective;
use crate::error::S3Error;
use crate::name::{BucketName, ObjectKey, PartNumber, VersionId};

/// PutObject. The body is passed separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// Content headers and user metadata.
    pub attributes: ObjectAttributes,
    /// The storage class. `None` or `STANDARD` selects the bucket's storage policy.
    pub storage_class: Option<StorageClass>,
    /// The condition, which the store evaluates in the transaction that publishes the object.
    pub condition: WriteCondition,
    /// The digests that the headers declare. The body's stream verifies them at its end.
    pub claims: BodyClaims,
    /// The requested encryption.
    pub encryption: WriteEncryption,
    /// The requested retention and legal hold.
    pub lock: ObjectLock,
    /// The ACL that the request asks for.
    pub acl: Option<AclRequest>,
}

/// Maximum length in bytes of one PutObject, UploadPart or copy: 5 GiB, as at AWS.
pub const MAX_SINGLE_BODY_LEN: u64 = 5 << 30;

/// The response to PutObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectOutput {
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

/// The input of GetObject and HeadObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetObjectInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
    /// The bytes to read. A request can't have both a range and a part number.
    pub select: Select,
    /// The conditions on the version, evaluated by [`ReadConditions::check_read`].
    pub conditions: ReadConditions,
    /// Response headers that the client overrides. The protocol layer applies them.
    pub overrides: ResponseOverrides,
    /// Whether the client wants the checksum (`x-amz-checksum-mode: ENABLED`).
    pub checksum_mode: ChecksumMode,
    /// The object's customer key, if it uses SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// Which bytes of an object a read asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Select {
    /// All.
    #[default]
    All,
    /// `Range`.
    Range(ByteRange),
    /// `partNumber`: one part of a multipart object. For a single-part object, part 1 is the whole
    /// object, and any other number fails with `InvalidPartNumber`.
    Part(PartNumber),
}

/// Whether a read asks for the object's checksum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ChecksumMode {
    /// The response includes the checksum.
    Enabled,
    /// The response omits the checksum.
    #[default]
    Disabled,
}

/// The `response-content-type` and similar parameters, which override response headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponseOverrides {
    /// Whether the response must stop the browser from running scripts. Set if the holder of a
    /// presigned URL may have chosen the content type, which Signature Version 2 can allow (see
    /// `sigv2::may_have_forged_type`).
    pub forbids_scripts: bool,
    /// Content-Type.
    pub content_type: Option<String>,
    /// Cache-Control.
    pub cache_control: Option<String>,
    /// Content-Disposition.
    pub content_disposition: Option<String>,
    /// Content-Encoding.
    pub content_encoding: Option<String>,
    /// Content-Language.
    pub content_language: Option<String>,
    /// Expires.
    pub expires: Option<String>,
}

/// HeadObject has the same input as GetObject.
pub type HeadObjectInput = GetObjectInput;

/// The object metadata that both GetObject and HeadObject return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectHead {
    /// The ETag.
    pub etag: ETag,
    /// The modification time.
    pub last_modified: Timestamp,
    /// The length of the whole object, regardless of the requested range.
    pub object_len: u64,
    /// The version, if the bucket is or was versioned.
    pub version_id: Option<VersionId>,
    /// Content headers and user metadata.
    pub attributes: ObjectAttributes,
    /// The storage class. `STANDARD` is not sent.
    pub storage_class: StorageClass,
    /// The value of `x-amz-restore`.
    pub restore: Option<String>,
    /// The checksum. It is sent only if the client requested it and it covers exactly the returned
    /// bytes.
    pub checksum: Option<ObjectChecksum>,
    /// The number of parts. Set for a read of a multipart object by `partNumber`.
    pub parts_count: Option<u32>,
    /// The object's encryption.
    pub encryption: Option<AppliedEncryption>,
    /// The object's retention and legal hold.
    pub lock: ObjectLock,
    /// When a lifecycle rule will expire the object.
    pub expiration: Option<LifecycleNotice>,
    /// Whether the object has reached all its replication destinations.
    pub replication: Option<ReplicationStatus>,
    /// In a store with several regions, the regions that have all of the object's data.
    pub durable_in: Vec<String>,
    /// In a store with several regions, the region from which the body's first bytes were read.
    pub served_from: Option<String>,
}

/// Whether an object has reached all its destination regions and buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationStatus {
    /// A destination still lacks some of the object's data.
    Pending,
    /// All destinations have the object.
    Completed,
    /// Some of the data was lost with a region, or replication to another bucket could not send the
    /// object and has stopped retrying.
    Failed,
    /// The object is a replica, written by replication from another bucket.
    Replica,
}

impl ReplicationStatus {
    /// Returns the status as written in the header.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "PENDING",
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
            Self::Replica => "REPLICA",
        }
    }
}

/// The response to HeadObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadObjectOutput {
    /// The object.
    pub head: ObjectHead,
    /// The range that a GET would send. If set, the response is 206 with Content-Range.
    pub range: Option<Range<u64>>,
}

/// The response to GetObject.
pub struct GetObjectOutput {
    /// The object.
    pub head: ObjectHead,
    /// The range in the body. If set, the response is 206 with Content-Range.
    pub range: Option<Range<u64>>,
    /// Exactly the bytes of `range`, or the whole object. An `Err` aborts the connection, because
    /// the status has already been sent.
    pub body: ByteStream,
}

impl GetObjectOutput {
    /// Returns the length of the body in bytes.
    pub fn body_len(&self) -> u64 {
        let range = self.range.as_ref();
        range.map_or(self.head.object_len, |range| range.end - range.start)
    }
}

impl fmt::Debug for GetObjectOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GetObjectOutput")
            .field("head", &self.head)
            .field("range", &self.range)
            .finish_non_exhaustive()
    }
}

/// DeleteObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteObjectInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version to delete permanently. `None` deletes the current object, which in a versioned
    /// bucket adds a delete marker.
    pub version_id: Option<VersionId>,
    /// The condition, which the store evaluates in the deleting transaction.
    pub condition: WriteCondition,
    /// Whether to bypass governance retention.
    pub bypass: GovernanceBypass,
}

/// The response to DeleteObject: 204, even if the key does not exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteObjectOutput {
    /// The version that was deleted, or the delete marker that was created.
    pub version_id: Option<VersionId>,
    /// Whether that version is (or was) a delete marker.
    pub delete_marker: bool,
}

/// DeleteObjects: at most [`DeleteObjectsInput::MAX_OBJECTS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteObjectsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The objects to delete, in order.
    pub objects: Vec<ObjectToDelete>,
    /// Whether the response lists only failures. The protocol layer drops the other results.
    pub quiet: bool,
    /// Whether to bypass governance retention.
    pub bypass: GovernanceBypass,
}

impl DeleteObjectsInput {
    /// Maximum number of objects per request.
    pub const MAX_OBJECTS: usize = 1000;
}

/// One object of DeleteObjects. A well-formed version id that the store can't have issued causes an
/// error entry for this object only, and does not affect the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectToDelete {
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
    /// The condition from the `ETag` element, if given.
    pub condition: WriteCondition,
}

/// The response to DeleteObjects: one entry for each object, in request order.
#[derive(Debug, Clone, Default)]
pub struct DeleteObjectsOutput {
    /// The result for each object.
    pub results: Vec<DeleteResult>,
}

/// The result for one object of DeleteObjects.
#[derive(Debug, Clone)]
pub struct DeleteResult {
    /// The key.
    pub key: ObjectKey,
    /// The requested version.
    pub version_id: Option<VersionId>,
    /// The result of the delete, or its error.
    pub outcome: Result<DeleteObjectOutput, S3Error>,
}

/// The source of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
}

/// CopyObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyObjectInput {
    /// The source object.
    pub source: CopySource,
    /// The conditions on the source, evaluated by [`ReadConditions::check_copy_source`].
    pub source_conditions: ReadConditions,
    /// The bucket to copy to.
    pub bucket: BucketName,
    /// The key to copy to.
    pub key: ObjectKey,
    /// The copy's content headers and user metadata.
    pub metadata: MetadataDirective,
    /// The copy's tags.
    pub tagging: TaggingDirective,
    /// The storage class. `None` or `STANDARD` selects the target bucket's storage policy.
    pub storage_class: Option<StorageClass>,
    /// The copy's checksum algorithm. `None` keeps the source's.
    pub checksum_algorithm: Option<ChecksumAlgorithm>,
    /// The condition on the target, which the store evaluates in the transaction that publishes the
    /// copy.
    pub condition: WriteCondition,
    /// The source's customer key, if the source uses SSE-C.
    pub source_key: Option<CustomerKey>,
    /// The requested encryption of the copy.
    pub encryption: WriteEncryption,
    /// The requested retention and legal hold.
    pub lock: ObjectLock,
    /// The ACL that the request asks for.
    pub acl: Option<AclRequest>,
    /// The copy's website redirect. As at AWS, the source's is never copied.
    pub website_redirect_location: Option<String>,
}

impl CopyObjectInput {
    /// Returns whether the request copies an object onto itself without any change.
    pub fn changes_nothing(&self) -> bool {
        self.source.bucket == self.bucket
            && self.source.key == self.key
            && self.source.version_id.is_none()
            && self.metadata == MetadataDirective::Copy
            && self.storage_class.is_none()
            && self.website_redirect_location.is_none()
            && self.checksum_algorithm.is_none()
            && self.encryption == WriteEncryption::BucketDefault
    }
}

/// Where a copy's content headers and user metadata come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataDirective {
    /// They are copied from the source.
    Copy,
    /// They are replaced by these attributes, whose tags are ignored.
    Replace(Box<ObjectAttributes>),
}

/// The response to CopyObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyObjectOutput {
    /// The copy's ETag.
    pub etag: ETag,
    /// When the copy was made.
    pub last_modified: Timestamp,
    /// The copy's version, if the target bucket is versioned.
    pub version_id: Option<VersionId>,
    /// The version that was copied, if the source bucket is versioned.
    pub source_version_id: Option<VersionId>,
    /// The copy's checksum.
    pub checksum: Option<ObjectChecksum>,
    /// The copy's encryption.
    pub encryption: Option<AppliedEncryption>,
    /// When a lifecycle rule will expire the copy.
    pub expiration: Option<LifecycleNotice>,
}
