//! What the metadata knows, as values: buckets, versions, uploads, blobs, debts, garbage.
//!
//! Keys are bytes and names are texts that the edge has already checked; nothing here parses S3.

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
pub use quota::{AccountRoom, AccountUsage, OverQuota, Quota};
pub use rate_limit::{NamedRateLimit, RateLimit, RateLimited};
pub use seal::{Encryption, KmsEncryption, MasterKeyUse, Rewrapped, Seal, WrappedRow};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::identity::Initiator;
use crate::regions::Replication;
use crate::regions::destinations::BucketReplication;

/// Names one attempt of one operation, so that a lost COMMIT reply can be resolved. For a write of
/// bytes it is the blob's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OpId(pub Uuid);

impl OpId {
    /// A new one. One attempt, one id: a retry after a definite failure takes a new one.
    #[must_use]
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
    /// Its number.
    pub id: BucketId,
    /// Its name.
    pub name: String,
    /// When it was made.
    pub created_ms: u64,
    /// Whether it keeps old versions.
    pub versioning: Versioning,
    /// The policy that its new objects follow.
    pub policy: String,
    /// What CreateBucket was given as LocationConstraint, answered by GetBucketLocation.
    pub location: Option<String>,
    /// Whether its versions can be locked.
    pub object_lock: BucketLock,
    /// How much it may hold.
    pub quota: Quota,
    /// Names its lifecycle rules; 0: it has none.
    pub lifecycle_generation: u64,
    /// How objects are encrypted whose writer does not say, as the edge wrote it.
    pub encryption: Option<String>,
    /// The regions that its bytes never leave, by name; none: its policy alone says where they are.
    pub regions: Vec<Region>,
    /// Its own replication rules, and the regions that its writes do not wait for.
    pub replication: BucketReplication,
    /// The account that owns it.
    pub owner: AccountId,
    /// Whether the bucket has history, an import or links, or is a fork.
    pub mode: crate::bucket_mode::BucketMode,
    /// Only filled inside the commands that write to it.
    pub account_room: AccountRoom,
}

impl Bucket {
    /// Whether its bytes may be in a region.
    #[must_use]
    pub fn admits(&self, region: &Region) -> bool {
        self.regions.is_empty() || self.regions.contains(region)
    }

    /// Whether an object here may have the same bytes as one in `other`. Of two buckets one may be given another
    /// region, which would take the other's bytes there.
    #[must_use]
    pub fn shares_with(&self, other: &Self) -> bool {
        self.id == other.id || self.regions.is_empty() && other.regions.is_empty()
    }
}

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// Its public half.
    pub access_key: String,
    /// Its secret half. Empty in a key that was read, if it is stored encrypted: see [`crate::Metadata::key_secret`].
    pub secret_key: String,
    /// What it is for, in its maker's words.
    pub description: String,
    /// When it was made.
    pub created_ms: u64,
    /// A disabled key is refused as if it did not exist.
    pub disabled: bool,
    /// An upper bound on its rights, as a policy document; `None`: it has all rights of its user or account.
    pub policy: Option<String>,
    /// Whether it is a root key whose `policy` was given through IAM, and not written by `admin key create`.
    pub has_iam_limit: bool,
    /// Its account.
    pub account: AccountId,
    /// The id of its user; `None` for a root key of the account.
    pub user: Option<String>,
    /// From this time on it is refused.
    pub expires_ms: Option<u64>,
}

impl AccessKey {
    /// An enabled root key of the first account, without policy or expiry.
    #[must_use]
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
    #[must_use]
    pub fn limit(&self) -> Option<KeyLimit> {
        let text = self.policy.as_deref()?;
        Some(if self.has_iam_limit || self.user.is_some() {
            KeyLimit::of_iam_policy(text)
        } else {
            KeyLimit::of_root_key(text)
        })
    }

    /// Whether it belongs to the first account itself and never expires. It may still be disabled or have a policy.
    #[must_use]
    pub fn has_root_owner(&self) -> bool {
        self.account == AccountId::FIRST && self.user.is_none() && self.expires_ms.is_none()
    }

    /// Whether it is as [`AccessKey::root`] makes it, and so has all rights for ever.
    #[must_use]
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

/// A checksum kept with an object or a part, as the edge gave it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChecksum {
    /// S3's name of the algorithm, such as `CRC32C`.
    pub algorithm: String,
    /// Base64, with `-N` behind it when composite.
    pub value: String,
    /// Over the checksums of the parts rather than over all bytes.
    pub composite: bool,
}

/// What the edge keeps with an object and gets back unchanged.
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
    /// The storage class when it is not `STANDARD` (then the name of a policy).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// How it is encrypted, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Its owner and ACL; `None`: it is private and the bucket's owner owns it. A copy must not take the source's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<ObjectAccess>,
    /// Who began the multipart upload; `None`: its owner. The completed object has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<Initiator>,
    /// The multipart upload began without encryption, and got SSE-S3 from a copied part. No object has this set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_plain_parts: bool,
    /// Its ETag is another store's, and says nothing about its bytes. A copy that shares the ETag must keep this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_foreign_etag: bool,
    /// The origin of a version that no client wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<crate::foreign::Provenance>,
}

/// Which version is meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionSelector {
    /// The newest, whatever it is.
    Current,
    /// The one with this id.
    Exact(VersionId),
}

impl VersionSelector {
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
    /// The owner of its slices: unique over all versions of all keys, never reused.
    pub uid: Uuid,
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: Vec<u8>,
    /// Its place among the key's changes.
    pub sequence: u64,
    /// Its id.
    pub version_id: VersionId,
    /// Whether it is the newest of its key.
    pub is_current: bool,
    /// Whether it is a delete marker (then it has no bytes and no ETag).
    pub is_delete_marker: bool,
    /// Bytes.
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    /// Never goes back within a key.
    pub last_modified_ms: u64,
    /// How many parts it was completed from; `None` for a single PUT.
    pub parts: Option<u32>,
    /// What the edge keeps with it.
    pub attributes: Attributes,
    /// What locks it.
    pub lock: VersionLock,
    /// Whether it has rows and bytes in this store.
    pub location: crate::foreign::VersionLocation,
}

/// A run of an object's bytes: `len` bytes from `blob_offset` of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedSlice {
    /// Where it begins in the object.
    pub start: u64,
    /// Bytes.
    pub len: u64,
    /// Where it begins in the blob.
    pub blob_offset: u64,
    /// Where the blob is. Shared blobs are looked up once a page and cloned.
    pub blob: BlobLocation,
    /// How it is sealed, if it is: `start`, `len` and `blob_offset` then count its content.
    pub seal: Option<Seal>,
}

/// What a read begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The bucket.
    pub bucket: Bucket,
    /// The version that is meant, object or marker.
    pub version: Version,
    /// The slice that has the byte that was asked for, if one was and the version goes so far.
    pub first: Option<LocatedSlice>,
    /// Whether all regions have it that are to get it. `None` if none are, and for a read that does not ask:
    /// one from the middle, or of bytes without [`Detail::WithRegions`].
    pub replication: Option<Replication>,
    /// With [`Detail::WithRegions`], the regions that have all its bytes, by name. Empty if it has no bytes, or has
    /// more than 100 parts and another byte than the first was asked for.
    pub durable_in: Vec<Region>,
}

/// How much a [`Found`] is to say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// What every read needs.
    Plain,
    /// Also which regions have the version.
    WithRegions,
}

/// One part of a completed object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPart {
    /// 1 to 10,000; as numbered at upload.
    pub part_number: u32,
    /// Where it begins in the object.
    pub start: u64,
    /// Bytes.
    pub size: u64,
    /// Its checksum, if the upload had one.
    pub checksum: Option<StoredChecksum>,
}

/// How a multipart upload stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadState {
    /// Takes parts.
    Open,
    /// Became this version; remembered for 7 days so that a retried Complete answers the same.
    Completed(CompletedUpload),
    /// Aborted or expired.
    Aborted,
}

/// What a completed upload became.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedUpload {
    /// The version's id; `None` in an unversioned bucket.
    pub version_id: Option<VersionId>,
    /// Its ETag.
    pub etag: String,
    /// Its checksum.
    pub checksum: Option<StoredChecksum>,
    /// The atomic group that it was completed into: the version exists only if that was committed.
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
    /// How it stands.
    pub state: UploadState,
    /// What its object will have.
    pub attributes: Attributes,
    /// Checksum algorithm and type that its parts follow, as the edge wrote it.
    pub checksum: Option<UploadChecksum>,
    /// What its object is to be locked with.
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
    /// This upload of it: another upload of the same number has another.
    pub uid: Uuid,
    /// Bytes.
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    /// When it was committed.
    pub last_modified_ms: u64,
    /// Its checksum.
    pub checksum: Option<StoredChecksum>,
}

/// One thing on a page of a listing.
// Nearly all entries are of the larger kind.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEntry {
    /// A key's current version (or, in a versions listing, any version or marker).
    Version(Version),
    /// All keys that begin with this, which ends with the delimiter.
    CommonPrefix(Vec<u8>),
}

/// What a page of a listing is asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListQuery {
    /// The bucket.
    pub bucket: BucketId,
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// Rolls keys up into common prefixes.
    pub delimiter: Option<Vec<u8>>,
    /// Only what comes after this key or common prefix (a common prefix equal to it counts as
    /// listed, with all keys below it).
    pub after: Option<Vec<u8>>,
    /// In a versions listing: within key `after`, only versions older than this one.
    pub after_version: Option<VersionId>,
    /// The most entries, versions and common prefixes together.
    pub limit: usize,
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// In key order; within a key newest version first.
    pub entries: Vec<ListEntry>,
    /// Whether there is more.
    pub truncated: bool,
    /// How many rows the database handed over: its cost, which tests and benchmarks watch.
    pub rows_visited: u64,
}

/// What is owed: a fragment that is not (or no longer) where it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debt {
    /// The fragment, of the generation that its placement has.
    pub fragment: FragmentId,
    /// The drive that should have it, or had it; `None` if none was chosen.
    pub drive: Option<DriveId>,
    /// `unwritten`, `missing` or `corrupt`.
    pub kind: DebtKind,
}

/// Why a fragment is owed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DebtKind {
    /// The write was acknowledged without it.
    Unwritten,
    /// A reader found it gone, or its drive is lost.
    Missing,
    /// A reader found it rotten.
    Corrupt,
}

/// Bytes that may be removed from their drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Garbage {
    /// The blob.
    pub blob: BlobId,
    /// Not before this time.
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
    /// Of current and noncurrent versions.
    pub version_bytes: u64,
    /// Of open uploads.
    pub part_bytes: u64,
}

/// Sizes that have no counter, so that their rows must be read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CountedBytes {
    /// With the names of the buckets.
    pub by_bucket: Vec<(String, u64)>,
    /// Whether counting stopped at its limit.
    pub is_partial: bool,
}

/// The result of one step of reclaiming the rows that deleted keys leave behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reclaimed {
    /// Keys that were examined. While this is not 0 there may be more.
    pub examined: u64,
    /// Rows that were deleted.
    pub heads: u64,
}

/// How many entries of a queue are counted for a report.
pub const MOST_COUNTED: u64 = 100_000;

/// How a reported number relates to the true one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Accuracy {
    /// Every row was counted.
    #[default]
    Exact,
    /// It is from a counter that lags, or from a sample.
    Estimate,
    /// Counting stopped there.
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
    /// Of `blobs_at_risk` and `debts`.
    pub debts_accuracy: Accuracy,
    /// Of `garbage`.
    pub garbage_accuracy: Accuracy,
    /// Of `open_uploads`.
    pub uploads_accuracy: Accuracy,
}
