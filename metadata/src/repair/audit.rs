//! The results of the consistency queries that verification uses: pages of raw rows, each with the
//! related values that must agree with it.
//!
//! Other queries assume that the rows are consistent, and these don't. Each page is read in one
//! database snapshot, so a mismatch within a page is a real inconsistency and not a concurrent
//! write. The queries change nothing.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. A *placement* records
//! which drives hold a blob's fragments in one region. A *debt* is a row that records a missing or
//! damaged fragment for repair. A *stray* is a row for a fragment that may be on a drive although
//! no placement lists it.

mod methods;
mod queries;
mod row_queries;

use holdfast_types::{BlobId, DriveId, FragmentIndex, Generation, Layout};
use uuid::Uuid;

use crate::model::{BucketId, DebtKind, VersionLock};

/// The version after which an audit continues. Versions are ordered by bucket id, then by key, and
/// then newest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionCursor {
    /// The bucket.
    pub bucket: BucketId,
    /// The key.
    pub key: Vec<u8>,
    /// The version's sequence.
    pub sequence: u64,
}

/// A summary of the byte ranges of a version's slices or parts, which should be contiguous.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    /// Number of ranges.
    pub count: u64,
    /// Total length of the ranges.
    pub bytes: u64,
    /// Number of ranges that do not begin where the previous one ends.
    pub gaps: u64,
}

impl Span {
    /// Whether the ranges cover exactly `bytes` bytes without a gap.
    pub const fn fills(&self, bytes: u64) -> bool {
        self.bytes == bytes && self.gaps == 0
    }
}

/// A version's row and its related values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionAudit {
    /// The version's unique id, which its slices have as their owner.
    pub uid: Uuid,
    /// The version's bucket, key and sequence.
    pub at: VersionCursor,
    /// The bucket's name and versioning state, or `None` if the bucket does not exist.
    pub bucket: Option<(String, String)>,
    /// The stored version id.
    pub version_id: String,
    /// Whether the row is marked as current.
    pub is_current: bool,
    /// Whether the row is a delete marker.
    pub is_marker: bool,
    /// The stored size in bytes.
    pub size: u64,
    /// The stored ETag.
    pub etag: String,
    /// The stored Last-Modified time.
    pub last_modified_ms: u64,
    /// The stored number of parts.
    pub parts: Option<u64>,
    /// The stored attributes, as unparsed JSON.
    pub attributes: String,
    /// Whether the row does not match its own checksum.
    pub is_altered: bool,
    /// The last sequence and Last-Modified in the key's `heads` row, or `None` if that row is
    /// missing.
    pub head: Option<(u64, u64)>,
    /// Whether the key has a version with a higher sequence.
    pub has_newer: bool,
    /// Last-Modified of the previous version.
    pub older_modified_ms: Option<u64>,
    /// A summary of the version's slices.
    pub slices: Span,
    /// Number of slices whose blob is missing, not live or too short.
    pub bad_slices: u64,
    /// A summary of the version's parts.
    pub object_parts: Span,
    /// The version's retention and legal hold.
    pub lock: VersionLock,
    /// Whether the change log records the version's creation, or may have done so before its oldest
    /// rows were removed.
    pub is_logged: bool,
}

/// The drive that a row refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamedDrive {
    /// The row refers to no drive.
    None,
    /// A known drive.
    Drive(DriveId),
    /// A drive number that no drive has.
    Unknown(u32),
}

impl NamedDrive {
    /// Returns the drive, if the row refers to a known one.
    pub const fn drive(self) -> Option<DriveId> {
        match self {
            Self::Drive(drive) => Some(drive),
            Self::None | Self::Unknown(_) => None,
        }
    }
}

/// A placement as stored in its row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementAudit {
    /// The placement's generation.
    pub generation: Generation,
    /// The layout, or the error from parsing its column.
    pub layout: Result<Layout, String>,
    /// The drive of each fragment.
    pub drives: Vec<NamedDrive>,
}

/// A debt (pending repair) as stored in its row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DebtAudit {
    /// The generation of the placement.
    pub generation: Generation,
    /// The index of the fragment.
    pub index: FragmentIndex,
    /// The drive that had or should have the fragment.
    pub drive: NamedDrive,
    /// Why the fragment needs repair.
    pub kind: DebtKind,
}

/// A blob's row and its related rows in this region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobAudit {
    /// The blob.
    pub blob: BlobId,
    /// `live`, `dead`, `condemned` (an unknown id that no write may commit any more) or `aborted`.
    /// `None` if other rows refer to the blob, but its own row is missing.
    pub state: Option<String>,
    /// The blob's length in bytes.
    pub len: u64,
    /// Whether a slice refers to it.
    pub is_referenced: bool,
    /// Whether a garbage row queues the blob for the sweep.
    pub is_garbage: bool,
    /// Whether the operation that published the blob was recorded as never having happened.
    pub has_aborted_outcome: bool,
    /// Whether another region has the blob, or it was lost with another region.
    pub is_elsewhere: bool,
    /// Whether the blob was lost with a region and a version still refers to it.
    pub is_lost: bool,
    /// The blob's placements, oldest generation first.
    pub placements: Vec<PlacementAudit>,
    /// The blob's pending repairs.
    pub debts: Vec<DebtAudit>,
}

/// A page of blobs, covering all ids after the previous page up to `end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPage {
    /// The blobs, ordered by id.
    pub blobs: Vec<BlobAudit>,
    /// The last id that the page covers, or `None` if it covers all remaining ids.
    pub end: Option<BlobId>,
}

/// The metadata's records about a fragment that was found on a drive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentAudit {
    /// The state of the fragment's blob, or `None` if the blob has no row.
    pub state: Option<String>,
    /// The drive that the placement of its generation assigns it to, or `None` if there is no such
    /// placement.
    pub placed: Option<NamedDrive>,
    /// Whether the fragment is recorded as a stray on that drive, because a repair is about to
    /// write it or it awaits deletion.
    pub is_stray: bool,
    /// Whether a debt records that the fragment was being written to that drive.
    pub is_debt_target: bool,
}

/// The user-visible names of an object version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerName {
    /// The bucket's name, or `None` if the bucket does not exist.
    pub bucket: Option<String>,
    /// The object key.
    pub key: Vec<u8>,
    /// The version's id; `None` for a part of an open upload.
    pub version_id: Option<String>,
}

/// Totals of a bucket. They may be negative if they are wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    /// Number of object versions, current or not, excluding delete markers.
    pub versions: i64,
    /// Total size of those versions.
    pub bytes: i64,
    /// Bytes of the parts of open uploads.
    pub part_bytes: i64,
}

/// A bucket's stored totals, and the sums of its rows in the same database snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageAudit {
    /// The bucket.
    pub bucket: BucketId,
    /// The bucket's name.
    pub name: String,
    /// The stored totals, which quotas use.
    pub told: Totals,
    /// The sums of the bucket's rows.
    pub counted: Totals,
    /// Whether the bucket has too many versions for one statement. `counted` then has only the
    /// bytes of parts.
    pub is_large: bool,
}

/// The sums for a range of a bucket's keys, excluding delete markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsagePage {
    /// Number of versions.
    pub versions: i64,
    /// Total size of those versions.
    pub bytes: i64,
    /// The last key, if more may follow.
    pub next: Option<Vec<u8>>,
}

/// A row of the change log that other rows contradict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeAudit {
    /// The row's number.
    pub number: u64,
    /// The bucket.
    pub bucket: BucketId,
    /// The key.
    pub key: Vec<u8>,
    /// The key's sequence in the row.
    pub sequence: u64,
    /// The stored kind of change.
    pub kind: String,
    /// The stored version id.
    pub version_id: String,
    /// The sequence of the version that the row refers to, or `None` if that version does not
    /// exist.
    pub version_sequence: Option<u64>,
    /// The last sequence in the key's `heads` row, or `None` if that row is missing.
    pub head_sequence: Option<u64>,
    /// Whether the version is missing, although no later row records its deletion or replacement.
    pub is_vanished: bool,
    /// Whether the bucket has Object Lock.
    pub in_locked_bucket: bool,
    /// The lock that should have prevented this row's removal of a version, if any.
    pub forbidden: Option<&'static str>,
}

/// A page of the change log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangePage {
    /// Number of rows in the page.
    pub rows: u64,
    /// The inconsistent rows.
    pub bad: Vec<ChangeAudit>,
    /// The row number after which to continue, or `None` at the end.
    pub next: Option<u64>,
}

/// A queue that exceeds its limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitAudit {
    /// A description of the queue for an operator.
    pub what: String,
    /// The queue's length.
    pub found: u64,
    /// The maximum allowed length.
    pub limit: u64,
}

/// A part of an upload whose rows are inconsistent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartAudit {
    /// The upload.
    pub upload: Uuid,
    /// The part.
    pub part_number: u64,
    /// The part's stored size in bytes.
    pub size: u64,
    /// The upload's state; `None` if there is no such upload.
    pub state: Option<String>,
    /// The part's slices.
    pub slices: Span,
}

/// The amount of data to audit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AuditSize {
    /// Versions and markers.
    pub versions: u64,
    /// Blobs in any state.
    pub blobs: u64,
    /// Bytes of live blobs.
    pub bytes: u64,
    /// Whether the numbers come from the buckets' counters, because there are too many rows to
    /// count.
    pub is_estimate: bool,
}
