//! The values that the metadata stores: buckets, versions, uploads, blobs, debts (pending repairs)
//! and garbage.
//!
//! - A *blob* is the stored bytes of one PUT or part, and a *slice* is a version's reference to a
//!   range of it.
//! - A *placement* records which drives hold a blob's fragments in one region.
//! - *Garbage* is a blob that waits to be deleted.
//!
//! Keys are bytes, and names are strings that the S3 layer has already validated. Nothing here
//! parses S3.

mod change;
mod object_lock;
mod quota;
mod rate_limit;
mod seal;

use std::collections::BTreeMap;

pub(crate) use change::Logged;
pub use change::{ChangeCause, Origin};
use holdfast_identity::{AccountId, KeyLimit, ObjectAccess};
pub use holdfast_model::change::{Change, ChangeCursor, ChangeEvent, ChangeKind, Versioning};
pub use holdfast_model::id::{BucketId, VersionId};
pub use holdfast_model::policy::{
    CommitMode, Policy, PolicyError, PolicyRegion, PolicyRule, PolicyUse,
};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentId, Region};
pub use object_lock::{
    BucketLock, Bypass, DefaultRetention, LockState, RemovedLock, Retention, RetentionMode,
    RetentionPeriod, VersionLock,
};
pub use quota::{AccountUsage, OverQuota, Quota, RemainingQuota};
pub use rate_limit::{NamedRateLimit, RateLimit, RateLimited};
pub use seal::{Encryption, KmsEncryption, MasterKeyUse, Rewrapped, Seal, WrappedRow};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::MetadataError;
use crate::identity::Initiator;
use crate::regions::Replication;
use crate::regions::destinations::BucketReplication;

/// Identifies one attempt of one operation, so that a lost COMMIT reply can be resolved. For a
/// write of bytes it is the blob's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OpId(pub Uuid);

impl OpId {
    /// Generates a new id. Each attempt has its own, so a retry after a definite failure needs a
    /// new one.
    pub fn generate() -> Self {
        Self(Uuid::now_v7())
    }
}

impl From<BlobId> for OpId {
    fn from(blob: BlobId) -> Self {
        Self(Uuid::from_bytes(*blob.as_bytes()))
    }
}

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// Its id.
    pub id: BucketId,
    /// Its name.
    pub name: String,
    /// When it was created.
    pub created_ms: u64,
    /// Whether it keeps old versions.
    pub versioning: Versioning,
    /// The policy that its new objects follow.
    pub policy: String,
    /// The LocationConstraint given to CreateBucket, which GetBucketLocation returns.
    pub location: Option<String>,
    /// Whether its versions can be locked.
    pub object_lock: BucketLock,
    /// Its quota.
    pub quota: Quota,
    /// The generation of its lifecycle rules, or 0 if it has none.
    pub lifecycle_generation: u64,
    /// The default encryption for writes that do not specify any, as the S3 layer wrote it.
    pub encryption: Option<String>,
    /// The regions to which its bytes are confined, in name order. If empty, only its policy
    /// decides where they are.
    pub regions: Vec<Region>,
    /// Its own replication rules, and the regions that its writes do not wait for.
    pub replication: BucketReplication,
    /// The account that owns it.
    pub owner: AccountId,
    /// Whether the bucket has snapshots, is being imported, replicates to other buckets, or is a
    /// fork (a writable clone).
    pub mode: crate::buckets::mode::BucketMode,
    /// The remaining quota of its account. Set only inside the commands that write to the bucket.
    pub account_remaining: RemainingQuota,
}

impl Bucket {
    /// Returns whether the bucket's bytes may be stored in a region.
    pub fn admits(&self, region: &Region) -> bool {
        self.regions.is_empty() || self.regions.contains(region)
    }

    /// Returns whether an object in this bucket may share bytes with an object in `other`. A bucket
    /// that is confined to certain regions shares bytes only within itself. Another bucket could
    /// later be replicated to some other region, and would take the shared bytes there. A cache
    /// is always confined, and relies on this: no backup holds the bytes that it drops.
    pub fn shares_with(&self, other: &Self) -> bool {
        self.id == other.id || self.regions.is_empty() && other.regions.is_empty()
    }
}

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The access key id.
    pub access_key: String,
    /// The secret key. Empty in a key that was read from the database if it is stored encrypted.
    /// See [`crate::Metadata::key_secret`].
    pub secret_key: String,
    /// Its creator's description of it.
    pub description: String,
    /// When it was created.
    pub created_ms: u64,
    /// A disabled key is refused as if it did not exist.
    pub disabled: bool,
    /// An upper bound on the key's rights, as a policy document. With `None`, the key has all
    /// rights of its user or account.
    pub policy: Option<String>,
    /// Whether it is a root key whose `policy` was given through IAM, and not written by
    /// `admin key create`.
    pub has_iam_limit: bool,
    /// Its account.
    pub account: AccountId,
    /// The id of its user; `None` for a root key of the account.
    pub user: Option<String>,
    /// When it expires. From then on it is refused.
    pub expires_ms: Option<u64>,
}

impl AccessKey {
    /// An enabled root key of the built-in first account, without policy or expiry.
    pub fn root(
        access_key: impl Into<String>,
        secret_key: impl Into<String>,
        description: impl Into<String>,
        created_ms: u64,
    ) -> Self {
        Self {
            access_key: access_key.into(),
            secret_key: secret_key.into(),
            description: description.into(),
            created_ms,
            disabled: false,
            policy: None,
            has_iam_limit: false,
            account: AccountId::FIRST,
            user: None,
            expires_ms: None,
        }
    }

    /// Its `policy`, as requests evaluate it.
    pub fn limit(&self) -> Option<KeyLimit> {
        let text = self.policy.as_deref()?;
        Some(if self.has_iam_limit || self.user.is_some() {
            KeyLimit::from_iam_policy(text)
        } else {
            KeyLimit::from_root_key_policy(text)
        })
    }

    /// Whether it is a root key of the built-in first account, and never expires. It may still be
    /// disabled or have a policy.
    pub fn has_root_owner(&self) -> bool {
        self.account == AccountId::FIRST && self.user.is_none() && self.expires_ms.is_none()
    }

    /// Returns whether the key is like those that [`AccessKey::root`] creates, and so has all
    /// rights permanently.
    pub fn is_unlimited_root(&self) -> bool {
        self.has_root_owner() && !self.disabled && self.policy.is_none()
    }
}

impl std::fmt::Debug for AccessKey {
    /// Never shows the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey")
            .field("access_key", &self.access_key)
            .finish_non_exhaustive()
    }
}

/// A checksum stored with an object or a part, as the S3 layer provided it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChecksum {
    /// S3's name of the algorithm, such as `CRC32C`.
    pub algorithm: String,
    /// The value in Base64, with the suffix `-N` if it is composite.
    pub value: String,
    /// Whether it covers the checksums of the parts instead of all bytes.
    pub composite: bool,
}

/// The attributes that the S3 layer stores with an object and reads back unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attributes {
    /// System metadata by lower-case header name (`content-type`, `cache-control`, ...).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// User metadata by lower-case name without `x-amz-meta-`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub user: BTreeMap<String, String>,
    /// The object's checksum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<StoredChecksum>,
    /// Its tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The storage class if it is not `STANDARD`. It may be the name of a policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// How it is encrypted, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Its owner and ACL. `None` means private and owned by the bucket's owner. A copy must not
    /// inherit this from its source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<ObjectAccess>,
    /// The initiator of a multipart upload, or `None` if that is its owner. A completed object has
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<Initiator>,
    /// Whether the multipart upload began without encryption, and got SSE-S3 from a copied part.
    /// Never set on an object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_plain_parts: bool,
    /// Whether the ETag comes from another store, and so may not be a digest of the bytes. A copy
    /// that shares the ETag must keep this flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_foreign_etag: bool,
    /// Set if an import, a replication or a lifecycle rule created the version, and not a client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<crate::objects::foreign::Provenance>,
}

/// Selects a version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionSelector {
    /// The newest version, even if it is a delete marker.
    Current,
    /// The version with this id.
    Exact(VersionId),
}

impl VersionSelector {
    /// The error that reports that the selected version does not exist.
    pub(crate) const fn not_found(&self) -> MetadataError {
        match self {
            Self::Current => MetadataError::NoSuchKey,
            Self::Exact(_) => MetadataError::NoSuchVersion,
        }
    }

    /// The id, if one was given.
    pub(crate) const fn exact(&self) -> Option<&VersionId> {
        match self {
            Self::Current => None,
            Self::Exact(id) => Some(id),
        }
    }
}

/// One version of one key: an object or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The internal id that the version's slices refer to. It is unique in the store and never
    /// reused.
    pub uid: Uuid,
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: Vec<u8>,
    /// Its position in the order of the key's changes.
    pub sequence: u64,
    /// Its id.
    pub version_id: VersionId,
    /// Whether it is the newest of its key.
    pub is_current: bool,
    /// Whether it is a delete marker (then it has no bytes and no ETag).
    pub is_delete_marker: bool,
    /// Its size in bytes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// Its Last-Modified time, which never decreases within a key.
    pub last_modified_ms: u64,
    /// How many parts it was completed from; `None` for a single PUT.
    pub parts: Option<u32>,
    /// The attributes that the S3 layer stores with it.
    pub attributes: Attributes,
    /// Its object lock.
    pub lock: VersionLock,
    /// Whether the version is in this store, or only at the source of a running import.
    pub location: crate::objects::foreign::VersionLocation,
}

/// A run of an object's bytes: `len` bytes from `blob_offset` of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedSlice {
    /// Its offset in the object.
    pub start: u64,
    /// Its length in bytes.
    pub len: u64,
    /// Its offset in the blob.
    pub blob_offset: u64,
    /// The blob's location. A shared blob is looked up once per page and cloned.
    pub blob: BlobLocation,
    /// The blob's encryption, if any. `start`, `len` and `blob_offset` then count plaintext bytes.
    pub seal: Option<Seal>,
}

/// The result of the lookup with which a read begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupResult {
    /// The bucket.
    pub bucket: Bucket,
    /// The selected version, which may be a delete marker.
    pub version: Version,
    /// The slice that contains the requested byte, if a byte was requested and lies within the
    /// version.
    pub first: Option<LocatedSlice>,
    /// Whether all destination regions have the version. `None` if there are no destinations, or if
    /// the lookup skipped this. It is skipped for a read from the middle of the object, and for a
    /// read of bytes without [`Detail::WithRegions`].
    pub replication: Option<Replication>,
    /// With [`Detail::WithRegions`], the regions that have all the version's bytes, in name order.
    /// Empty if the version has no bytes, or if it has more than 100 parts and a byte other than
    /// the first was requested.
    pub durable_in: Vec<Region>,
}

/// How much information a [`LookupResult`] includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Only the information that every read needs.
    Plain,
    /// Also which regions have the version.
    WithRegions,
}

/// One part of a completed object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPart {
    /// 1 to 10,000; as numbered at upload.
    pub part_number: u32,
    /// Its offset in the object.
    pub start: u64,
    /// Its size in bytes.
    pub size: u64,
    /// Its checksum, if the upload had one.
    pub checksum: Option<StoredChecksum>,
}

/// The state of a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadState {
    /// The upload accepts parts.
    Open,
    /// The upload became this version. This is kept for 7 days, so that a retried Complete returns
    /// the same response.
    Completed(CompletedUpload),
    /// Aborted or expired.
    Aborted,
}

/// The version that a completed upload created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedUpload {
    /// The version's id; `None` in an unversioned bucket.
    pub version_id: Option<VersionId>,
    /// Its ETag.
    pub etag: String,
    /// Its checksum.
    pub checksum: Option<StoredChecksum>,
    /// The atomic group into which the upload was completed. The version exists only if that group
    /// was committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Uuid>,
}

/// A multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    /// Its id.
    pub id: Uuid,
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: Vec<u8>,
    /// When it was begun.
    pub created_ms: u64,
    /// Its state.
    pub state: UploadState,
    /// The attributes that its object will have.
    pub attributes: Attributes,
    /// The checksum algorithm and type that its parts use, as the S3 layer wrote them.
    pub checksum: Option<UploadChecksum>,
    /// The object lock that its object will get.
    pub lock: LockState,
}

/// The checksum that an upload was begun with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadChecksum {
    /// As in [`StoredChecksum`].
    pub algorithm: String,
    /// Composite rather than full-object.
    pub composite: bool,
}

/// An uploaded part of an open upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// 1 to 10,000.
    pub part_number: u32,
    /// The id of this upload of the part. Uploading the same part number again creates a new id.
    pub uid: Uuid,
    /// Its size in bytes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// When it was committed.
    pub last_modified_ms: u64,
    /// Its checksum.
    pub checksum: Option<StoredChecksum>,
}

/// One entry in a page of a listing.
// Nearly all entries are of the larger kind.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEntry {
    /// A key's current version (or, in a versions listing, any version or marker).
    Version(Version),
    /// A prefix that ends with the delimiter, standing for all keys that begin with it.
    CommonPrefix(Vec<u8>),
}

/// The parameters for a page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListQuery {
    /// The bucket.
    pub bucket: BucketId,
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// Rolls keys up into common prefixes.
    pub delimiter: Option<Vec<u8>>,
    /// Only entries after this key or common prefix. A common prefix equal to it counts as already
    /// listed, with all keys below it.
    pub after: Option<Vec<u8>>,
    /// In a versions listing: within key `after`, only versions older than this one.
    pub after_version: Option<VersionId>,
    /// Maximum number of entries, counting versions and common prefixes together.
    pub limit: usize,
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// In key order; within a key newest version first.
    pub entries: Vec<ListEntry>,
    /// Whether more entries follow.
    pub truncated: bool,
    /// Number of rows that the database returned. Tests and benchmarks use this as the page's cost.
    pub rows_visited: u64,
}

/// A pending repair: a fragment that is missing from, or damaged on, the drive where it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debt {
    /// The fragment. Its generation is that of the blob's placement.
    pub fragment: FragmentId,
    /// The drive that should have it, or had it; `None` if none was chosen.
    pub drive: Option<DriveId>,
    /// `unwritten`, `missing` or `corrupt`.
    pub kind: DebtKind,
}

/// Why a fragment needs repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DebtKind {
    /// The write was acknowledged without it.
    Unwritten,
    /// A reader found it missing, or its drive is lost.
    Missing,
    /// A reader found it damaged.
    Corrupt,
}

/// Bytes that may be removed from their drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Garbage {
    /// The blob.
    pub blob: BlobId,
    /// The earliest time at which the bytes may be removed.
    pub not_before_ms: u64,
}

/// Objects and bytes of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Versions with bytes (markers not counted).
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The bytes of a bucket, from its counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketSpace {
    /// The bucket.
    pub id: BucketId,
    /// Its name.
    pub name: String,
    /// Whether versioning is or was on.
    pub has_versioning: bool,
    /// Bytes of current and noncurrent versions.
    pub version_bytes: u64,
    /// Bytes of the parts of open uploads.
    pub part_bytes: u64,
}

/// Sizes that have no counter, so that their rows must be read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CountedBytes {
    /// The number of bytes for each bucket, with the bucket's name.
    pub by_bucket: Vec<(String, u64)>,
    /// Whether counting stopped at its limit.
    pub is_partial: bool,
}

/// The result of one step of reclaiming the rows that deleted keys leave behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reclaimed {
    /// Number of keys examined. More may remain unless this is 0.
    pub examined: u64,
    /// Number of rows deleted from `heads`, the table that has one row per key.
    pub heads: u64,
}

/// How many entries of a queue are counted for a report.
pub const MAX_COUNTED_ROWS: u64 = 100_000;

/// How a reported number relates to the true one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Accuracy {
    /// Every row was counted.
    #[default]
    Exact,
    /// The number comes from a counter that lags, or from a sample.
    Estimate,
    /// Counting stopped at this number.
    AtLeast,
}

/// Counts for operators.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Totals {
    /// All buckets.
    pub buckets: u64,
    /// All versions and their bytes.
    pub usage: Usage,
    /// Blobs with at least one debt.
    pub blobs_at_risk: u64,
    /// All debts.
    pub debts: u64,
    /// Blobs waiting to be removed, and their bytes.
    pub garbage: Usage,
    /// Open uploads.
    pub open_uploads: u64,
    /// The accuracy of `blobs_at_risk` and `debts`.
    pub debts_accuracy: Accuracy,
    /// The accuracy of `garbage`.
    pub garbage_accuracy: Accuracy,
    /// The accuracy of `open_uploads`.
    pub uploads_accuracy: Accuracy,
}
