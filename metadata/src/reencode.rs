//! What a re-encode asks the metadata and tells it.
//!
//! A blob gets a *new generation* of its placement: fragments of another layout, on drives of their
//! own. The order is a repair's, for a whole blob: *begin* (a generation that no attempt had
//! before, and a stray row for each drive, committed before the first byte is written there),
//! write, *switch* (one transaction that makes the new generation current, if the old one still is,
//! and leaves a stray for each old fragment, to be removed after the grace). An attempt that dies
//! leaves strays that the next begin, or time, makes due. Two attempts never share a generation, so
//! that fragments of different layouts can never be taken for one another.
//!
//! The jobs that bring a bucket's old objects over are rows too: who works at one holds a lease,
//! and saves a cursor and counts with it. Single blobs whose owners got another storage class are queued as
//! [`LayoutCheck`]s.

use std::collections::BTreeMap;

pub use holdfast_model::reencode::{JobError, JobState, Stage};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentIndex, Generation, Placement, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::{Attributes, Bucket, BucketId};
use crate::storage_class;

/// Asks for drives to write a new generation of a blob to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginMove {
    /// The blob.
    pub blob: BlobId,
    /// The region of the placement.
    pub region: Region,
    /// The generation that it has now.
    pub from: Generation,
    /// Which drive each fragment shall go to.
    pub targets: Vec<(FragmentIndex, DriveId)>,
}

/// What became of a [`BeginMove`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begun {
    /// Write fragments of this generation, on these drives and no others.
    Generation(Generation),
    /// The blob is not live any more, or has another placement by now.
    Gone,
}

/// Makes a generation that is durable on its write quorum the blob's placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchPlacement {
    /// The blob.
    pub blob: BlobId,
    /// The generation that it had when the move began.
    pub from: Generation,
    /// The new one. Each of its drives was asked for with [`BeginMove`].
    pub to: Placement,
    /// Fragments that are owed, each with the drive it was meant for.
    pub debts: Vec<(FragmentIndex, Option<DriveId>)>,
    /// The job that did it: it does not move the blob again.
    pub job: u64,
}

/// What became of a [`SwitchPlacement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switched {
    /// The new generation is current, the old one goes when its grace is over.
    Made,
    /// Nothing was changed: the blob is gone, has another placement by now, or a fragment that was
    /// written was given up meanwhile. Abandon what was written.
    Not,
}

/// A blob as a re-encode meets it: through one of the objects or parts that refer to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetBlob {
    /// Where the walk is after it.
    pub cursor: Cursor,
    /// The key of the object or the upload.
    pub key: Vec<u8>,
    /// Its storage class, where it is not `STANDARD`.
    pub storage_class: Option<String>,
    /// The blob and where it is.
    pub blob: BlobLocation,
    /// The job that made this placement; 0: no job.
    pub made_by: u64,
}

/// An entry of the queue of blobs whose owners' storage classes have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutCheck {
    /// Identifies the entry; a blob may have several.
    pub number: u64,
    /// How often it was postponed.
    pub attempts: u32,
    /// Whether the region is still to get the blob.
    pub is_owed: bool,
    /// The blob, if it is live and in the region.
    pub placed: Option<BlobLocation>,
    /// If set, the check only gives the blob the [protection](crate::protection) that this owner needs.
    pub owner: Option<BlobOwner>,
    /// Whether that owner was stored when the check was queued.
    pub is_underprotected: bool,
}

/// Ends layout checks, or postpones them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SettleLayoutChecks {
    /// The numbers of those that are done.
    pub done: Vec<u64>,
    /// The numbers of the others, each with its delay in milliseconds.
    pub postponed: Vec<(u64, u64)>,
}

/// A version, part or staged write that refers to a blob.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlobOwner {
    /// Its key.
    pub key: Vec<u8>,
    /// Its storage class, where it is not `STANDARD`.
    pub storage_class: Option<String>,
    /// The name of its bucket's policy.
    pub bucket_policy: String,
}

impl BlobOwner {
    /// An object of a bucket.
    #[must_use]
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
    /// The oldest first.
    pub known: Vec<BlobOwner>,
    /// Whether the blob has more than [`Self::LIMIT`], so that some may be missing.
    pub is_truncated: bool,
    /// Whether one is in a bucket with history or object lock, which protect it against that bucket's clients.
    pub is_protected: bool,
}

impl BlobOwners {
    /// Each copy into another class causes a check, so reading all owners would be quadratic in their number.
    pub const LIMIT: usize = 100;

    /// Whether an owner of this class may decide the layout: no other is hotter. Unknown owners count as `STANDARD`.
    #[must_use]
    pub fn is_hottest(&self, class: Option<&str>) -> bool {
        let known = self.known.iter().map(|it| it.storage_class.as_deref());
        !known
            .chain(self.is_truncated.then_some(None))
            .any(|other| storage_class::is_hotter(other, class))
    }
}

/// Where a walk over a bucket's blobs is. Parts of open uploads come first: completed later, they
/// are not met again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cursor {
    /// Behind this slice of a part.
    Part {
        /// The upload.
        upload: Uuid,
        /// The part.
        number: u32,
        /// Where the slice begins.
        start: u64,
    },
    /// Behind this slice of a version.
    Version {
        /// Its key.
        key: Vec<u8>,
        /// Its place among the key's changes.
        sequence: u64,
        /// Where the slice begins.
        start: u64,
    },
}

/// What is to be done about a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Blobs that are not kept as the policy says are brought over.
    Reencode,
    /// They are only counted.
    DryRun,
}

/// A job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReencodeJob {
    /// Its number: never used again.
    pub number: u64,
    /// Its bucket.
    pub bucket: BucketId,
    /// The bucket's name when the job was made.
    pub bucket_name: String,
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// What it does.
    pub kind: JobKind,
    /// How it stands.
    pub state: JobState,
    /// When it was made.
    pub created_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// How far it is: in all regions together, and for a worker that takes it in that worker's region.
    pub progress: JobProgress,
    /// Of an open job in several regions, those that have not finished. `None` is the first region.
    pub unfinished_in: Vec<Option<Region>>,
}

/// How far a job is: what its worker saves, all at once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobProgress {
    /// What it is at: first all is counted, then moved.
    pub stage: Stage,
    /// Where; `None`: at the beginning.
    pub cursor: Option<Cursor>,
    /// What there was to move when it was counted, by layouts: `4+2 -> 8+3`. A blob counts once for
    /// each object that refers to it.
    pub planned: BTreeMap<String, Amount>,
    /// Blobs that were met, moved or not.
    pub met: Amount,
    /// Those of them that were planned for, counted as the plan counts.
    pub settled: Amount,
    /// Blobs that were moved, with their own bytes (not those of their fragments).
    pub moved: Amount,
    /// Blobs that could not be moved.
    pub failed: Amount,
    /// Milliseconds that moving has taken so far, with the rests that its pace asks for.
    pub worked_ms: u64,
    /// What went wrong, the last of it.
    pub errors: Vec<JobError>,
    /// Why it does not get on now; empty when it does.
    pub waiting_for: String,
}

impl JobProgress {
    /// Adds what another region has done in the same time.
    pub(crate) fn add_region(&mut self, region: &Region, other: Self) {
        let add = |sum: &mut Amount, more: Amount| {
            sum.blobs += more.blobs;
            sum.bytes += more.bytes;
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

    /// All that was planned.
    #[must_use]
    pub fn planned_in_all(&self) -> Amount {
        let mut all = Amount::default();
        for amount in self.planned.values() {
            all.blobs += amount.blobs;
            all.bytes += amount.bytes;
        }
        all
    }

    /// Bytes of the plan that are still ahead.
    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        let planned = self.planned_in_all().bytes;
        planned.saturating_sub(self.settled.bytes)
    }

    /// Bytes a second, rests and all; 0 before anything was moved.
    #[must_use]
    pub fn bytes_per_second(&self) -> u64 {
        let bytes = u128::from(self.settled.bytes) * 1000;
        u64::try_from(bytes / u128::from(self.worked_ms.max(1))).unwrap_or(u64::MAX)
    }

    /// Seconds that are left at the rate so far; `None` while there is none.
    #[must_use]
    pub fn eta_seconds(&self) -> Option<u64> {
        match (self.stage, self.remaining_bytes(), self.bytes_per_second()) {
            (Stage::Counting, ..) | (_, 1.., 0) => None,
            (_, 0, _) => Some(0),
            (_, remaining, rate) => Some(remaining.div_ceil(rate)),
        }
    }
}

/// Blobs and their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Amount {
    /// Blobs.
    pub blobs: u64,
    /// Bytes.
    pub bytes: u64,
}

impl Amount {
    /// One more blob.
    pub const fn add(&mut self, bytes: u64) {
        self.blobs += 1;
        self.bytes += bytes;
    }
}

/// Saves what a lease's holder has done, and keeps the lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveJob {
    /// The job.
    pub number: u64,
    /// Who has the lease.
    pub holder: Uuid,
    /// How far it is.
    pub progress: JobProgress,
    /// Whether all is done.
    pub done: bool,
    /// How long the lease holds from now on.
    pub lease_ms: u64,
}
