//! Metadata requests and results for re-encoding.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *stray* is a row for
//! a fragment that may be on a drive although no placement lists it. The sweep (the garbage
//! collector) deletes a stray's fragment once the stray is due.
//!
//! Re-encoding *moves* a blob to a new *generation* of its placement: fragments in another layout,
//! on newly chosen drives. The steps are those of a repair, applied to the whole blob:
//!
//! 1. *Begin* allocates an unused generation and a stray row for each target drive. It commits
//!    before the first byte is written.
//! 2. The worker writes the fragments.
//! 3. *Switch* makes the new generation current if the old one still is. The same transaction
//!    records each old fragment as a stray, to be deleted after the grace period.
//!
//! A failed attempt leaves strays. They are deleted after a timeout, or earlier if another attempt
//! begins for the same blob. Attempts never share a generation, so fragments of different layouts
//! can't be confused.
//!
//! Jobs that re-encode a bucket's existing objects are rows too. A worker holds a lease on its job,
//! and saves a cursor and counters with it. Individual blobs whose owners changed storage class are
//! queued as [`LayoutCheck`]s.

mod commands;
mod jobs;
pub(crate) mod layout_checks;
mod methods;
pub(crate) mod queries;
mod regions;

use std::collections::BTreeMap;

pub use holdfast_model::reencode::{JobError, JobState, Stage};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentIndex, Generation, Placement, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::{Attributes, Bucket, BucketId};
use crate::storage_class;

/// A request to reserve drives for a new generation of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginMove {
    /// The blob.
    pub blob: BlobId,
    /// The region of the placement.
    pub region: Region,
    /// The current generation.
    pub from: Generation,
    /// The target drive of each fragment.
    pub targets: Vec<(FragmentIndex, DriveId)>,
}

/// The result of a [`BeginMove`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BeginOutcome {
    /// The caller may write fragments of this generation, only to the reserved drives.
    Generation(Generation),
    /// The blob is no longer live, or its placement has changed.
    Gone,
}

/// Switches a blob's placement to a new generation that has reached its write quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchPlacement {
    /// The blob.
    pub blob: BlobId,
    /// The blob's generation when the move began.
    pub from: Generation,
    /// The new placement. Each of its drives was reserved with [`BeginMove`].
    pub to: Placement,
    /// Fragments that were not written and need repair, each with its intended drive.
    pub debts: Vec<(FragmentIndex, Option<DriveId>)>,
    /// The job that moved the blob. It will not move the blob again.
    pub job: u64,
}

/// The result of a [`SwitchPlacement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchOutcome {
    /// The new generation is current. The old one is deleted after the grace period.
    Applied,
    /// Nothing changed: the blob was deleted, its placement has changed, or a written fragment has
    /// lost its reservation. The caller abandons the written fragments.
    Not,
}

/// A blob that a job found while it paged through a bucket's objects and parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisitedBlob {
    /// The job's position after this blob.
    pub cursor: Cursor,
    /// The key of the object or the upload.
    pub key: Vec<u8>,
    /// The owner's storage class, unless it is `STANDARD`.
    pub storage_class: Option<String>,
    /// The blob and its placement.
    pub blob: BlobLocation,
    /// The job that created this placement, or 0 for none.
    pub made_by: u64,
}

/// An entry of the queue of blobs whose owners' storage classes have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutCheck {
    /// Identifies the entry; a blob may have several.
    pub number: u64,
    /// Number of times the check was postponed.
    pub attempts: u32,
    /// Whether a copy of the blob to the region is still pending.
    pub has_pending_copies: bool,
    /// The blob, if it is live and in the region.
    pub placed: Option<BlobLocation>,
    /// If set, the check only gives the blob the [protection](crate::objects::protection) that this
    /// owner needs.
    pub owner: Option<BlobOwner>,
    /// Whether `owner` was already committed when the check was queued. If so, a stored object has
    /// too little redundancy until the check is done.
    pub is_underprotected: bool,
}

/// Completes or postpones layout checks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SettleLayoutChecks {
    /// The numbers of the completed checks.
    pub done: Vec<u64>,
    /// The numbers of the postponed checks, each with its delay in milliseconds.
    pub postponed: Vec<(u64, u64)>,
}

/// A version, an upload's part or an uncommitted write of an atomic group that refers to a blob.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlobOwner {
    /// Its key.
    pub key: Vec<u8>,
    /// Its storage class, unless it is `STANDARD`.
    pub storage_class: Option<String>,
    /// The name of its bucket's policy.
    pub bucket_policy: String,
}

impl BlobOwner {
    /// Describes an object in `bucket` as an owner.
    pub fn new(bucket: &Bucket, key: &[u8], attributes: &Attributes) -> Self {
        Self {
            key: key.to_vec(),
            storage_class: attributes.storage_class.clone(),
            bucket_policy: bucket.policy.clone(),
        }
    }
}

/// The owners of one blob.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct BlobOwners {
    /// The owners that were read, oldest first.
    pub known: Vec<BlobOwner>,
    /// Whether the blob has more than [`Self::LIMIT`] owners, so that some may be missing.
    pub is_truncated: bool,
    /// Whether an owner is in a bucket with snapshots or Object Lock. Such an owner must survive
    /// whatever that bucket's clients do.
    pub is_protected: bool,
}

impl BlobOwners {
    /// Maximum number of owners read. Each copy of an object into another storage class adds an
    /// owner and causes a layout check. If every check read all owners, many copies would take
    /// quadratic time.
    pub const LIMIT: usize = 100;

    /// Whether no owner has a hotter class (one meant for more frequent reads) than `class`, so
    /// that `class` may decide the layout. Unknown owners count as `STANDARD`.
    pub fn is_hottest(&self, class: Option<&str>) -> bool {
        let known = self.known.iter().map(|it| it.storage_class.as_deref());
        !known
            .chain(self.is_truncated.then_some(None))
            .any(|other| storage_class::is_hotter(other, class))
    }
}

/// A job's position among a bucket's blobs. Parts of open uploads come first, so the job does not
/// miss an upload that is completed while it runs. A slice is a reference to a range of one blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cursor {
    /// After this slice of a part.
    Part {
        /// The upload's id.
        upload: Uuid,
        /// The part number.
        number: u32,
        /// The slice's start offset.
        start: u64,
    },
    /// After this slice of a version.
    Version {
        /// The version's key.
        key: Vec<u8>,
        /// The version's sequence number within the key.
        sequence: u64,
        /// The slice's start offset.
        start: u64,
    },
}

/// The kind of a re-encode job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Re-encodes the blobs whose layout differs from the policy.
    Reencode,
    /// Only counts those blobs.
    DryRun,
}

/// A job that re-encodes a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReencodeJob {
    /// The job's number, which is never reused.
    pub number: u64,
    /// Its bucket.
    pub bucket: BucketId,
    /// The bucket's name when the job was created.
    pub bucket_name: String,
    /// The job covers only keys with this prefix.
    pub prefix: Vec<u8>,
    /// Whether the job re-encodes or only counts.
    pub kind: JobKind,
    /// The job's state.
    pub state: JobState,
    /// When the job was created.
    pub created_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// Progress summed over all regions. A worker that claims the job gets only its own region's
    /// progress.
    pub progress: JobProgress,
    /// The regions that have not finished an open multi-region job. `None` stands for the region
    /// with which the store was created.
    pub unfinished_in: Vec<Option<Region>>,
}

/// A job's progress, which its worker saves atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobProgress {
    /// The current stage. A job first counts all blobs and then moves them.
    pub stage: Stage,
    /// The position within the stage, or `None` at its start.
    pub cursor: Option<Cursor>,
    /// The blobs to move, as counted, by layout change such as `4+2 -> 8+3`. A blob counts once for
    /// each object that refers to it.
    pub planned: BTreeMap<String, Amount>,
    /// Blobs that were visited, whether moved or not.
    pub met: Amount,
    /// The visited blobs that `planned` includes, counted in the same way as there.
    pub settled: Amount,
    /// Blobs that were moved. The bytes are blob lengths, without redundancy.
    pub moved: Amount,
    /// Blobs that could not be moved.
    pub failed: Amount,
    /// Milliseconds spent moving so far, including throttling pauses.
    pub worked_ms: u64,
    /// The most recent errors.
    pub errors: Vec<JobError>,
    /// Why the job is stalled. Empty while it makes progress.
    pub waiting_for: String,
}

impl JobProgress {
    /// Adds the progress that another region made concurrently.
    pub(crate) fn add_region(&mut self, region: &Region, other: Self) {
        let add = |sum: &mut Amount, amount_to_add: Amount| {
            sum.blobs += amount_to_add.blobs;
            sum.bytes += amount_to_add.bytes;
        };
        for (change, amount) in other.planned {
            add(self.planned.entry(change).or_default(), amount);
        }
        add(&mut self.met, other.met);
        add(&mut self.settled, other.settled);
        add(&mut self.moved, other.moved);
        add(&mut self.failed, other.failed);
        self.worked_ms = self.worked_ms.max(other.worked_ms);
        if other.stage == Stage::Moving {
            self.stage = Stage::Moving;
        }
        for error in other.errors {
            let reason = format!("in region {region}: {}", error.reason);
            self.errors.push(JobError { reason, ..error });
        }
        if self.waiting_for.is_empty() && !other.waiting_for.is_empty() {
            self.waiting_for = format!("in region {region}: {}", other.waiting_for);
        }
    }

    /// Returns the total of `planned`.
    pub fn planned_in_all(&self) -> Amount {
        let mut all = Amount::default();
        for amount in self.planned.values() {
            all.blobs += amount.blobs;
            all.bytes += amount.bytes;
        }
        all
    }

    /// Returns the planned bytes that are not processed yet.
    pub fn remaining_bytes(&self) -> u64 {
        let planned = self.planned_in_all().bytes;
        planned.saturating_sub(self.settled.bytes)
    }

    /// Returns the average rate, including pauses. 0 until something has been moved.
    pub fn bytes_per_second(&self) -> u64 {
        let bytes = u128::from(self.settled.bytes) * 1000;
        u64::try_from(bytes / u128::from(self.worked_ms.max(1))).unwrap_or(u64::MAX)
    }

    /// Estimates the remaining seconds from the average rate. `None` while there is no rate yet.
    pub fn eta_seconds(&self) -> Option<u64> {
        match (self.stage, self.remaining_bytes(), self.bytes_per_second()) {
            (Stage::Counting, ..) | (_, 1.., 0) => None,
            (_, 0, _) => Some(0),
            (_, remaining, rate) => Some(remaining.div_ceil(rate)),
        }
    }
}

/// A number of blobs and their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Amount {
    /// Number of blobs.
    pub blobs: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

impl Amount {
    /// Counts one more blob of `bytes` bytes.
    pub const fn add(&mut self, bytes: u64) {
        self.blobs += 1;
        self.bytes += bytes;
    }
}

/// Saves a job's progress and renews its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveJob {
    /// The job's number.
    pub number: u64,
    /// The holder of the lease.
    pub holder: Uuid,
    /// The progress to save.
    pub progress: JobProgress,
    /// Whether the work is finished.
    pub done: bool,
    /// Duration of the renewed lease.
    pub lease_ms: u64,
}
