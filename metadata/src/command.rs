//! The commands that change the metadata, and their results. Each command is atomic: it runs in its
//! own transaction, or in a savepoint of a shared one.
//!
//! A command that publishes data carries an operation id ([`OpId`]). If the reply to a COMMIT is
//! lost, that id's row determines whether the command took effect.
//!
//! A *blob* is the stored bytes of one PUT or part, and its *placement* records which drives hold
//! its fragments in one region. A *debt* records a missing fragment for repair, and a *stray* a
//! leftover one for deletion.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use holdfast_types::{BlobId, DriveId, FragmentIndex, Placement};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::identity::NewBucketAccess;
use crate::model::{
    Attributes, Bypass, Debt, LockState, OpId, Origin, Retention, Seal, StoredChecksum,
    UploadChecksum, VersionId, VersionSelector,
};

/// Minimum time for which deleted data stays on the drives, so that running reads can finish. It is
/// longer than the longest request.
pub const GARBAGE_GRACE: Duration = Duration::from_secs(3600);

/// How long the result of a completed upload is kept.
pub const COMPLETED_UPLOAD_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long an open upload is kept after its last part, unless a lifecycle rule applies.
pub const UPLOAD_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long the rows that show whether an operation committed are kept: those of `outcomes`, and
/// those of blobs that were deleted or barred from being published. This is far longer than any
/// COMMIT can be in flight.
pub const OUTCOME_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Creates a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBucket {
    /// The bucket's name.
    pub name: String,
    /// The storage policy for its objects.
    pub policy: String,
    /// The requested location constraint.
    pub location: Option<String>,
    /// Whether the bucket has Object Lock. This is permanent, and enables versioning from the
    /// start.
    pub object_lock: bool,
    /// The initial bucket settings.
    pub settings: BTreeMap<String, String>,
    /// The owner and access settings.
    pub access: NewBucketAccess,
}

/// A blob whose fragments are durable on its write quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewBlob {
    /// The blob's id, which is also the operation's [`OpId`].
    pub id: BlobId,
    /// The stored length in bytes, at least 1.
    pub len: u64,
    /// The wrapped key and content length, if the blob is encrypted.
    pub seal: Option<Seal>,
    /// The drives that hold the fragments.
    pub placement: Placement,
    /// Missing fragments that need repair, each with the drive that it was meant for.
    pub debts: Vec<(FragmentIndex, Option<DriveId>)>,
    /// Fragments that may also exist on a drive outside the placement.
    pub strays: Vec<(FragmentIndex, DriveId)>,
    /// The blob's copies in other regions that already have it.
    pub copies: Vec<NewCopy>,
}

/// A new blob's copy in another region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCopy {
    /// The drives that hold the fragments.
    pub placement: Placement,
    /// See [`NewBlob::debts`].
    pub debts: Vec<(FragmentIndex, Option<DriveId>)>,
    /// See [`NewBlob::strays`].
    pub strays: Vec<(FragmentIndex, DriveId)>,
}

impl NewBlob {
    /// Returns all drives that the blob's rows refer to.
    pub(crate) fn drives(&self) -> impl Iterator<Item = Option<DriveId>> + '_ {
        let copies = self.copies.iter();
        let copies = copies.map(|copy| (&copy.placement, &copy.debts, &copy.strays));
        let all = std::iter::once((&self.placement, &self.debts, &self.strays)).chain(copies);
        all.flat_map(|(placement, debts, strays)| {
            let placed = placement.drives.iter().copied();
            let debt_drives = debts.iter().map(|debt| debt.1);
            placed
                .chain(debt_drives)
                .chain(strays.iter().map(|it| Some(it.1)))
        })
    }

    /// Returns the length before encryption. Objects refer to byte ranges of that content.
    pub fn content_len(&self) -> u64 {
        self.seal.as_ref().map_or(self.len, |seal| seal.content_len)
    }
}

/// The precondition of a write, evaluated against the key's current version under the key's lock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WriteCondition {
    /// `If-Match`: the current version must be an object with one of these ETags. `*` matches any.
    pub if_match: Option<EtagSet>,
    /// `If-None-Match`: the current version must not be an object with one of these ETags. `*`
    /// matches any.
    pub if_none_match: Option<EtagSet>,
    /// `If-Unmodified-Since`, in whole seconds. Ignored if `if_match` is set or the key is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_unmodified_since_s: Option<u64>,
    /// For deletes only: the version's required Last-Modified, in whole seconds.
    pub if_last_modified_s: Option<u64>,
    /// For deletes only: the version's required size.
    pub if_size: Option<u64>,
    /// For deletes only: the latest allowed Last-Modified, in milliseconds. Ignored for an absent
    /// key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_written_by_ms: Option<u64>,
}

/// ETags of a condition, without quotes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EtagSet {
    /// `*`.
    Any,
    /// One of these.
    OneOf(Vec<String>),
}

impl EtagSet {
    /// Whether the set contains `etag`.
    pub fn contains(&self, etag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::OneOf(etags) => etags.iter().any(|one| one == etag),
        }
    }
}

/// Creates an object from a blob, or an empty object without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObject {
    /// The operation id, which is `blob.id` if there is a blob.
    pub op: OpId,
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The data, or `None` for an empty object.
    pub blob: Option<NewBlob>,
    /// The object's length if it uses only a prefix of the blob, from 1 to the blob's length.
    /// `None` means the whole blob. Form uploads need this, because their file's length is known
    /// only at its end.
    pub prefix_len: Option<u64>,
    /// The ETag, without quotes.
    pub etag: String,
    /// The object's attributes, such as its headers and tags.
    pub attributes: Attributes,
    /// The write's precondition.
    pub condition: WriteCondition,
    /// The requested lock. Without a retention, the bucket's default applies.
    pub lock: LockState,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// Creates an object that shares another's data. The caller has read the source and evaluated its
/// conditions. The command fails with `SourceChanged` if that exact version no longer exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyObject {
    /// The operation id.
    pub op: OpId,
    /// The source version's `uid`.
    pub source: Uuid,
    /// The target bucket's name.
    pub bucket: String,
    /// The target key.
    pub key: Vec<u8>,
    /// The target's attributes. With the directive COPY, they are the source's.
    pub attributes: Attributes,
    /// The precondition on the target's current version.
    pub condition: WriteCondition,
    /// The requested lock. Without a retention, the bucket's default applies.
    pub lock: LockState,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// Moves a key's current version to another key in the same bucket, as an atomic copy and delete.
/// The caller has read both keys and evaluated their conditions. The command fails with
/// `SourceChanged` if either has changed since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenameObject {
    /// The operation id.
    pub op: OpId,
    /// The bucket's name.
    pub bucket: String,
    /// The source key.
    pub source_key: Vec<u8>,
    /// The `uid` of the source's current version.
    pub source: Uuid,
    /// The destination key, which must differ from the source key.
    pub key: Vec<u8>,
    /// The destination's expected state.
    pub destination: ExpectedObject,
    /// Makes a repeated request succeed without effect.
    pub token: Option<ClientToken>,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// The expected current version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedObject {
    /// Any state.
    Any,
    /// No version, or a delete marker.
    Absent,
    /// The object with this `uid`.
    Version(Uuid),
}

/// A client's idempotency token, as two digests. They are stored like operation ids, for
/// [`OUTCOME_RETENTION`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientToken {
    /// The digest of the token.
    pub token: OpId,
    /// The digest of the token and the request's parameters.
    pub request: OpId,
}

/// The version that a publishing command created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    /// The version id. It is `None` if versioning was never enabled (S3 then sends no header), and
    /// `null` if versioning is suspended.
    pub version_id: Option<VersionId>,
    /// The version's Last-Modified.
    pub last_modified_ms: u64,
    /// The version's ETag.
    pub etag: String,
    /// The sequence number among the key's changes. It is 0 for a write that is only staged in a
    /// group of writes that commit together.
    pub sequence: u64,
}

/// Deletes a key's current version or creates a delete marker, or permanently deletes one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteObject {
    /// The operation id.
    pub op: OpId,
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// With `Current`, the bucket's versioning state decides the effect. With `Exact`, that version
    /// is removed.
    pub version: VersionSelector,
    /// The precondition. One that requires an object fails with `NoSuchKey` if the key is absent.
    pub condition: WriteCondition,
    /// Which lock on the version may be bypassed.
    pub bypass: Bypass,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// The result of a delete. Deleting something that does not exist succeeds and changes nothing. As
/// on AWS, though, deleting the current version in a versioned bucket always adds a marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteOutcome {
    /// With `Current`, the id of the new delete marker, if any. With `Exact`, the requested id.
    pub version_id: Option<VersionId>,
    /// Whether a delete marker was created or removed.
    pub delete_marker: bool,
}

/// Begins a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateUpload {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The attributes of the resulting object.
    pub attributes: Attributes,
    /// The checksum algorithm and type for the parts.
    pub checksum: Option<UploadChecksum>,
    /// The requested lock. Without a retention, the bucket's default at the time of completion
    /// applies.
    pub lock: LockState,
}

/// Commits a part, replacing any part with the same number. The upload must be open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutPart {
    /// The operation id, which is `blob.id` if there is a blob.
    pub op: OpId,
    /// The upload, which must belong to this bucket and key.
    pub upload: Uuid,
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The part number, from 1 to 10,000.
    pub part_number: u32,
    /// The data, or `None` for an empty part.
    pub blob: Option<NewBlob>,
    /// The ETag, without quotes.
    pub etag: String,
    /// The part's checksum.
    pub checksum: Option<StoredChecksum>,
    /// The part's CRC-64/NVME, if `checksum` uses another algorithm. A copy of the part then need
    /// not read it.
    pub default_checksum: Option<StoredChecksum>,
}

/// Commits a part that shares a range of another object's data. The caller has read the source and
/// evaluated its conditions. The command fails with `SourceChanged` if that exact version no longer
/// exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPart {
    /// The operation id.
    pub op: OpId,
    /// The source version's `uid`.
    pub source: Uuid,
    /// The byte range of the source.
    pub range: Range<u64>,
    /// The upload, which must belong to this bucket and key.
    pub upload: Uuid,
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The part number, from 1 to 10,000.
    pub part_number: u32,
    /// The ETag of the range, without quotes.
    pub etag: String,
    /// The checksum of the range.
    pub checksum: Option<StoredChecksum>,
}

/// Replaces a version's tags. Its id and Last-Modified stay the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutTags {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The version to change.
    pub version: VersionSelector,
    /// The complete new set of tags.
    pub tags: BTreeMap<String, String>,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// Replaces or removes a version's retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutRetention {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The version to change.
    pub version: VersionSelector,
    /// The new retention.
    pub retention: Option<Retention>,
    /// Which existing retention may be bypassed.
    pub bypass: Bypass,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// Sets or removes a version's legal hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutLegalHold {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The version to change.
    pub version: VersionSelector,
    /// Whether the legal hold is set.
    pub on: bool,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// Creates an object from an upload's parts. The caller has read the parts, checked the client's
/// list against them, and computed the ETag and checksum. The command fails with `SourceChanged` if
/// a part has been replaced since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteUpload {
    /// The operation id.
    pub op: OpId,
    /// The upload, which must be open and belong to this bucket and key.
    pub upload: Uuid,
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The number and `uid` of each part, in order.
    pub parts: Vec<(u32, Uuid)>,
    /// The object's ETag, without quotes.
    pub etag: String,
    /// The object's checksum, which replaces the one in the upload's attributes.
    pub checksum: Option<StoredChecksum>,
    /// The precondition. If it fails, the upload stays open.
    pub condition: WriteCondition,
    /// The requester, for the change log.
    pub origin: Origin,
}

/// The result of an attempt by the sweep (the worker that frees deleted data) to mark a blob as
/// dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SweepOutcome {
    /// No reference is left. The blob is permanently dead, and its fragments may be deleted.
    Dead(Vec<Placement>),
    /// The blob is still referenced, and its garbage row has been dropped.
    Referenced,
    /// The metadata has no record of the blob.
    Unknown,
}

/// The result of *condemning* the blob of a fragment that the metadata does not know. That bars the
/// blob's id from being published, so that the fragment can be deleted. A running write may publish
/// the blob first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CondemnOutcome {
    /// The id can no longer be published.
    Condemned,
    /// The blob was published first.
    Known,
}

/// The outcome of an operation whose COMMIT reply was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolved {
    /// The operation committed.
    Committed,
    /// The operation did not commit, and never will.
    Never,
}

/// Records fragments that readers or writers found missing or damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportDebts {
    /// The reports. Each is recorded only if the placement still matches it.
    pub debts: Vec<Debt>,
}
