//! The state of an import.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. A *pass* is one walk over the source's listing. The *switch* is the moment from
//! which no client writes to the source any more. An *override* is a row that records a local
//! change or delete, so that the source's version is not imported again.

use std::collections::{BTreeMap, BTreeSet};

pub use holdfast_model::links::ImportPhase;
use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::SourceState;
use crate::model::{BucketId, Version};

/// The import of one bucket from a bucket in a linked S3 service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// The bucket.
    pub bucket: BucketId,
    /// Its name; empty if it was deleted.
    pub name: String,
    /// The name of the link (the registered S3 service) that has the source. `None` once the source
    /// is no longer consulted.
    pub link: Option<String>,
    /// Rises with each new phase. A worker's progress is saved only if this is unchanged since the
    /// worker read it.
    pub revision: u64,
    /// Its settings and progress.
    pub job: ImportJob,
}

/// An import's settings and progress, stored as JSON in the column `job`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportJob {
    /// See [`ImportPhase`].
    pub phase: ImportPhase,
    /// The region whose workers copy.
    pub region: Region,
    /// Whether the source's versions are imported.
    pub is_versioned: bool,
    /// Whether only current objects are imported, even if the source has versioning.
    pub is_current_only: bool,
    /// Whether the source's listings are not in key order.
    pub is_unsorted: bool,
    /// Whether a copy pass has ended without problems.
    pub was_copied: bool,
    /// The operator has confirmed that the source was emptied on purpose. Reset after a pass that
    /// ends with a source that is not empty.
    #[serde(default)]
    pub allows_empty: bool,
    /// A sample of the keys that the last complete pass listed, but that may not have been copied
    /// yet. If the source stops listing them, it may have lost data.
    #[serde(default)]
    pub awaited_keys: Vec<String>,
    /// The latest modification time that a complete pass has listed.
    pub newest_listed_ms: Option<u64>,
    /// When the import began, by the source's clock.
    pub source_began_ms: u64,
    /// The source's versions and delete markers at the last complete listing.
    pub total_versions: u64,
    /// The total size of those versions.
    pub total_bytes: u64,
    /// The running or last walk over the source.
    pub pass: Pass,
    /// See [`SourceInfo`].
    #[serde(default)]
    pub source: SourceInfo,
}

/// Facts about the source: which bucket it is, how it behaves, and whether its changes still apply
/// here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceInfo {
    /// The source's address at the last step.
    pub url: Option<String>,
    /// The bucket's name at the source, or `None` if it equals the local name.
    pub bucket: Option<String>,
    /// The bucket's creation date, if the key may list buckets.
    pub created: Option<String>,
    /// Whether the source may serve keys that it does not list. This is set if the source is a
    /// MinIO server.
    pub hides_keys: bool,
    /// Settings that are not compared.
    pub skipped_settings: Vec<String>,
    /// Whether a copy pass has completed after the clients switched to this store. Reads then trust
    /// the local copies.
    pub is_switched: bool,
    /// When the last such pass was requested, by the source's clock. It is kept if the operator
    /// reverts the switch.
    pub switched_ms: Option<u64>,
    /// How far the source's clock is ahead of this store's. 0 unless a `Date` header has shown that
    /// they differ.
    pub clock_ahead_ms: i64,
    /// Whether the source's listings round dates down to the second.
    pub has_whole_seconds: bool,
    /// The last pass was refused because the source looks emptied, so reads do not follow its
    /// deletes.
    pub may_be_emptied: bool,
    /// The date up to which the source was last known to have all its versions. It is used to
    /// distinguish a rollback of the source from ordinary deletes.
    pub intact_until_ms: Option<u64>,
    /// Set if the source is the folders of a stopped MinIO.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeInfo>,
}

impl SourceInfo {
    /// The entry in `skipped_settings` that waives the protection of KMS keys.
    pub const KMS: &str = "kms";

    /// Returns whether an object with SSE-KMS may get SSE-S3 in the other store. MinIO requires no
    /// permission on the KMS key, so its users must keep access to their objects. For other sources
    /// the operator chooses.
    pub fn may_drop_kms(&self) -> bool {
        self.hides_keys
            || self.volume.is_some()
            || self.skipped_settings.iter().any(|it| it == Self::KMS)
    }
}

/// The state of an import from MinIO's folders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeInfo {
    /// A record of MinIO's activity on the volume when the last copy was requested. It changes if
    /// MinIO runs again.
    pub activity: String,
    /// Whether the whole bucket fitted into the free space, so that its copy has begun.
    pub has_fit: bool,
    /// The free space that the last copy lacked.
    pub missing_bytes: u64,
    /// When the first release (a pass that deletes MinIO's files after copying them) was requested.
    pub released_ms: Option<u64>,
    /// When this store last noticed that MinIO had run again.
    pub returned_ms: Option<u64>,
    /// The space estimate for a release as of the last copy, if a bucket of the volume did not fit
    /// then.
    pub release_space: Option<ReleaseSpace>,
}

/// The effect on the disks, in raw bytes, of a release: a pass that deletes MinIO's files after
/// copying them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseSpace {
    /// The size of the copies that are still to be made.
    pub copy_bytes: u64,
    /// For the copies that are larger than MinIO's files, the sum of the differences.
    pub growth_bytes: u64,
    /// The most temporary space that one key needs beyond its growth, until its MinIO files are
    /// deleted.
    pub largest_bytes: u64,
    /// The size of MinIO's files for the keys that need no copy.
    pub spare_bytes: u64,
    /// The size of all of MinIO's files on the disk of each local drive, by drive id.
    pub freed_bytes: BTreeMap<String, u64>,
}

impl SourceInfo {
    /// Converts a time of this store's clock to the source's clock. If the source's dates are whole
    /// seconds, the result is just before that second. A write at the source within the same second
    /// then counts as later. So an unclear order causes a conflict, and never the loss of a write.
    pub const fn source_time_ms(&self, own_ms: u64) -> u64 {
        let ms = own_ms.saturating_add_signed(self.clock_ahead_ms);
        match self.has_whole_seconds {
            true => (ms - ms % 1000).saturating_sub(1),
            false => ms,
        }
    }

    /// Returns the latest date that an object at the source may have and still be superseded by a
    /// local write or delete at `own_ms`.
    pub fn superseded_until_ms(&self, own_ms: u64) -> u64 {
        let before = self.source_time_ms(own_ms).saturating_sub(1);
        before.min(self.switched_ms.unwrap_or(u64::MAX))
    }

    /// Makes the source authoritative again, as before any switch.
    pub const fn forget_switch(&mut self) {
        (self.is_switched, self.switched_ms) = (false, None);
    }

    /// Returns whether clients may have relied on a local copy without a check against the source.
    pub const fn has_ever_switched(&self) -> bool {
        self.is_switched || self.switched_ms.is_some()
    }
}

impl Import {
    /// The bucket's name at the source.
    pub fn source_bucket(&self) -> &str {
        self.job.source.bucket.as_deref().unwrap_or(&self.name)
    }
}

/// One walk over the source's listing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// Also compares metadata, tags, locks and bytes.
    pub is_deep: bool,
    /// Removes imported versions that the source no longer has.
    pub deletes: bool,
    /// The operator has stated that no client writes to the source any more.
    #[serde(default)]
    pub is_after_switch: bool,
    /// Deletes each key's files on MinIO's volume once its copy is verified.
    #[serde(default)]
    pub releases: bool,
    /// Records each listed version, so that `import stop` recognises later ones. Releases up to
    /// 0.22 record none, and drop this field.
    #[serde(default)]
    pub is_recorded: bool,
    /// When the pass was requested. Releases up to 0.11.3 require this field.
    pub began_ms: u64,
    /// Whether this is the second walk of a pass with `releases`. The second walk copies the keys
    /// that did not fit until the other keys had freed their space.
    #[serde(default)]
    pub is_second_round: bool,
    /// Where the pass resumes.
    pub cursor: PassCursor,
    /// The results up to the cursor.
    pub saved: Tally,
    /// The results so far. While the pass runs, the bytes include those already received for keys
    /// that are not counted yet.
    pub tally: Tally,
    /// The estimated remaining time, based on the recent speed.
    pub left_seconds: Option<u64>,
    /// The error that currently blocks the pass.
    pub error: Option<String>,
}

/// The start of a page of the source's listing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassCursor {
    /// The source's key marker.
    pub marker: String,
    /// The source's continuation token or version id marker.
    pub token: Option<String>,
    /// The greatest key of the preceding pages.
    pub after: String,
    /// The last processed key among those in this page's range that the source has deleted.
    pub deleted_after: Option<String>,
}

/// The results of a pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Versions and delete markers that were listed.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// Their latest modification time.
    pub newest_ms: Option<u64>,
    /// Imported versions that are still here, but no longer at the source.
    pub deleted_at_source: u64,
    /// Imported versions that were removed, because the source no longer has them.
    #[serde(default)]
    pub removed: u64,
    /// How many of the removed versions were kept in another bucket, because the source may have
    /// lost them by accident.
    #[serde(default)]
    pub set_aside: u64,
    /// The space needed by the versions that were not copied for lack of free space.
    #[serde(default)]
    pub unfit_bytes: u64,
    /// Keys that are missing or differ.
    pub problems: u64,
    /// The first few of those keys.
    pub first_problems: Vec<ImportProblem>,
}

/// A key that is missing or differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProblem {
    /// The key.
    pub key: String,
    /// The reason, for an operator.
    pub reason: String,
}

/// Everything that this store has of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyState {
    /// The key's versions, newest first.
    pub versions: Vec<Version>,
    /// When each version id was overridden.
    pub overrides: BTreeMap<String, u64>,
    /// The uids of versions whose bytes are recorded as lost, or are only in regions that are
    /// declared down.
    pub lost: BTreeSet<Uuid>,
    /// The source's versions as clients last saw them, by id. Also has an entry for
    /// [`Self::ALL_VERSIONS`] if an operator has asked for this key to be imported whether or not
    /// the source lists it.
    pub seen: BTreeMap<String, SourceState>,
}

impl KeyState {
    /// The version id that stands for all versions of the key.
    pub const ALL_VERSIONS: &str = "";

    /// Returns whether the source no longer affects this key.
    pub fn is_detached(&self) -> bool {
        self.overrides.contains_key(Self::ALL_VERSIONS)
    }

    /// The imported versions that no client has changed.
    pub fn unchanged_imports(&self) -> impl Iterator<Item = &Version> {
        self.versions
            .iter()
            .filter(|it| it.is_imported() && !self.is_overridden(&it.version_id.0))
    }

    /// Whether the source's version of this id was deleted or changed here.
    pub fn is_overridden(&self, version_id: &str) -> bool {
        self.is_detached() || self.overrides.contains_key(version_id)
    }
}
