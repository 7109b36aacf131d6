//! The report of a verification: violated invariants, data with reduced redundancy, and checks that
//! were skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// How thorough a verification is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Depth {
    /// Checks the metadata rows and the drives' fragment lists, without opening any fragment.
    Quick,
    /// Also checks the header of every fragment.
    #[default]
    Headers,
    /// Also checks every block of every fragment, and the hash of every object.
    Deep,
}

impl Depth {
    /// Returns the name used in output and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Headers => "headers",
            Self::Deep => "deep",
        }
    }
}

/// An invariant, numbered as in `docs/internals/faults.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Invariant {
    /// Every acknowledged blob has enough intact fragments to be read.
    I1,
    /// An object's data matches its stored ETag and checksum.
    I2,
    /// A request that was reported as failed changed nothing.
    I5,
    /// Every fragment has a metadata row, and every row has its fragments.
    I6,
    /// Each fragment is on one drive, and no two fragments of a blob share a drive.
    I7,
    /// A fragment's header matches its name and placement.
    I8,
    /// The change log agrees with the stored versions.
    I12,
    /// Locked versions still exist.
    I17,
    /// No tenant's rows refer to another tenant's.
    I19,
    /// Queues and buffers stay within their limits.
    I21,
    /// The metadata rows are consistent with each other.
    Rows,
    /// The metadata can be rebuilt from the journal on the drives.
    Journal,
}

impl Invariant {
    /// All invariants that a verification reports on.
    pub const ALL: [Self; 12] = [
        Self::I1,
        Self::I2,
        Self::I5,
        Self::I6,
        Self::I7,
        Self::I8,
        Self::I12,
        Self::I17,
        Self::I19,
        Self::I21,
        Self::Rows,
        Self::Journal,
    ];

    /// Returns a short description.
    pub const fn words(self) -> &'static str {
        match self {
            Self::I1 => "enough intact fragments",
            Self::I2 => "data matches its checksums",
            Self::I5 => "failed writes changed nothing",
            Self::I6 => "fragments and metadata match",
            Self::I7 => "each fragment on one drive",
            Self::I8 => "fragments are correctly placed",
            Self::I12 => "the change log is complete",
            Self::I17 => "locked versions exist",
            Self::I19 => "accounts are isolated",
            Self::I21 => "limits are respected",
            Self::Rows => "metadata rows are consistent",
            Self::Journal => "the metadata journal on the drives",
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::I1 => "I1",
            Self::I2 => "I2",
            Self::I5 => "I5",
            Self::I6 => "I6",
            Self::I7 => "I7",
            Self::I8 => "I8",
            Self::I12 => "I12",
            Self::I17 => "I17",
            Self::I19 => "I19",
            Self::I21 => "I21",
            Self::Rows => "rows",
            Self::Journal => "journal",
        })
    }
}

/// An object version, or a part of an upload, that a finding concerns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedObject {
    /// The object's bucket.
    pub bucket: String,
    /// The object's key. Invalid UTF-8 is shown as U+FFFD.
    pub key: String,
    /// The version id. Absent for a part of an incomplete upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// One problem that a verification found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The affected invariant.
    pub invariant: Invariant,
    /// A description of the problem for an operator.
    pub what: String,
    /// The affected objects, or a sample if there are many.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<AffectedObject>,
    /// The blob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob: Option<String>,
    /// The drive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drive: Option<String>,
    /// The fragment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fragment: Option<String>,
}

/// A count of all findings, with the details of the first ones for each invariant.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Findings {
    /// Number of findings per invariant.
    pub count: BTreeMap<Invariant, u64>,
    /// The first findings of each invariant.
    pub first: Vec<Finding>,
}

/// Number of findings that are kept per invariant. More than that usually share one cause.
pub const MAX_FINDINGS_KEPT: u64 = 200;

impl Findings {
    /// Returns the total number of findings.
    pub fn total(&self) -> u64 {
        self.count.values().sum()
    }

    /// Whether there are no findings.
    pub fn is_empty(&self) -> bool {
        self.count.is_empty()
    }

    /// Whether another finding of this invariant would be kept, so that looking up its objects is
    /// worthwhile.
    pub fn has_room(&self, invariant: Invariant) -> bool {
        self.count.get(&invariant).copied().unwrap_or(0) < MAX_FINDINGS_KEPT
    }

    /// Counts the finding, and keeps it if there is space.
    pub fn add(&mut self, finding: Finding) {
        let count = self.count.entry(finding.invariant).or_default();
        *count += 1;
        if *count <= MAX_FINDINGS_KEPT {
            self.first.push(finding);
        }
    }
}

/// Counts of the items that a verification examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExaminedCounts {
    /// Versions and delete markers.
    pub versions: u64,
    /// Blobs in any state.
    pub blobs: u64,
    /// Fragments that belong to a placement, the record of which drives hold a blob's fragments.
    pub fragments: u64,
    /// Fragments that belong to no placement.
    pub unplaced_fragments: u64,
    /// Unplaced fragments that the metadata knows about, because they were removed or are being
    /// written or moved.
    pub known_unplaced: u64,
    /// Unplaced fragments that are so new that they may belong to a write in progress.
    pub young_unplaced: u64,
    /// Unplaced fragments that are kept because the metadata was restored from a backup, and the
    /// operator has not yet confirmed the result. Most belong to objects that are newer than the
    /// backup.
    #[serde(default)]
    pub unreconciled: u64,
    /// Rows of the change log.
    pub changes: u64,
    /// Objects whose data was hashed.
    pub hashed: u64,
    /// Bytes that were hashed.
    pub hashed_bytes: u64,
    /// Objects that were not hashed because their encryption key is not available.
    pub encrypted: u64,
    /// Objects with neither an MD5 nor a checksum to compare with.
    pub unhashable: u64,
}

/// The state of a drive during a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriveCheck {
    /// The drive.
    pub drive: String,
    /// The drive's path.
    pub path: String,
    /// Whether the drive could be read.
    pub readable: bool,
    /// Why the drive could not be read.
    pub reason: String,
}

/// An invariant that was not checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotChecked {
    /// The invariant.
    pub invariant: Invariant,
    /// Why it was skipped.
    pub why: String,
}

/// The result of a whole verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// How thorough the verification was.
    pub depth: Depth,
    /// When it began, in milliseconds since 1970.
    pub began_ms: u64,
    /// When it ended.
    pub ended_ms: u64,
    /// Counts of the examined items.
    pub looked: ExaminedCounts,
    /// The drives.
    pub drives: Vec<DriveCheck>,
    /// Violations of an invariant.
    pub broken: Findings,
    /// Data that is readable, but has less redundancy than it should.
    pub degraded: Findings,
    /// The invariants that were not checked.
    pub not_checked: Vec<NotChecked>,
    /// The region whose drives were checked. Empty in a report from an older server.
    #[serde(default)]
    pub region: String,
    /// The regions whose drives were not checked.
    #[serde(default)]
    pub other_regions: BTreeSet<String>,
}

impl Report {
    /// Creates an empty report.
    pub fn new(depth: Depth, began_ms: u64) -> Self {
        Self {
            depth,
            began_ms,
            ended_ms: began_ms,
            looked: ExaminedCounts::default(),
            drives: Vec::new(),
            broken: Findings::default(),
            degraded: Findings::default(),
            not_checked: Vec::new(),
            region: String::new(),
            other_regions: BTreeSet::new(),
        }
    }

    /// Records that an invariant was not checked.
    pub fn skip(&mut self, invariant: Invariant, reason: &str) {
        self.not_checked.push(NotChecked {
            invariant,
            why: reason.to_owned(),
        });
    }

    /// Whether no invariant is violated. Reduced redundancy does not count as a violation.
    pub fn is_clean(&self) -> bool {
        self.broken.is_empty()
    }

    /// Whether no invariant is violated and no data has reduced redundancy.
    pub fn is_whole(&self) -> bool {
        self.is_clean() && self.degraded.is_empty()
    }
}

/// The current phase of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The verification has not started.
    Waiting,
    /// Checking the rows of versions, and in a deep verification their data too.
    Versions,
    /// Checking the change log, the totals and orphaned rows.
    Rows,
    /// Checking blobs and fragments.
    Fragments,
    /// The verification has ended.
    Ended,
}

impl Phase {
    /// Returns a short description for progress output.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Waiting => "begins",
            Self::Versions => "versions",
            Self::Rows => "change log and totals",
            Self::Fragments => "blobs and their fragments",
            Self::Ended => "done",
        }
    }
}
