//! The state of an import.

use std::collections::{BTreeMap, BTreeSet};

pub use holdfast_model::links::ImportPhase;
use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Seen;
use crate::model::{BucketId, Version};

/// The import of one bucket, from a bucket at a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// The bucket.
    pub bucket: BucketId,
    /// Its name; empty if it was deleted.
    pub name: String,
    /// The source; `None` once it is no longer consulted.
    pub link: Option<String>,
    /// Progress is saved only while this is unchanged.
    pub revision: u64,
    /// Its settings and progress.
    pub job: ImportJob,
}

/// The column `job`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportJob {
    /// See [`ImportPhase`].
    pub phase: ImportPhase,
    /// The region whose workers copy.
    pub region: Region,
    /// Whether the source's versions are imported.
    pub is_versioned: bool,
    /// Only current objects are, even if it has versioning.
    pub is_current_only: bool,
    /// Its listings are not in the order of their keys.
    pub is_unsorted: bool,
    /// A copy has ended without problems.
    pub was_copied: bool,
    /// The operator has confirmed that the source was emptied on purpose. Reset after a pass at whose end it is not.
    #[serde(default)]
    pub allows_empty: bool,
    /// A sample of the keys that the last complete pass listed and that may not have arrived.
    #[serde(default)]
    pub awaited_keys: Vec<String>,
    /// The latest modification time that a complete pass has listed.
    pub newest_listed_ms: Option<u64>,
    /// When the import began, by the source's clock.
    pub source_began_ms: u64,
    /// The source's versions and delete markers at the last complete listing.
    pub total_versions: u64,
    /// Their size.
    pub total_bytes: u64,
    /// The running or last walk over the source.
    pub pass: Pass,
    /// See [`SourceFacts`].
    #[serde(default)]
    pub source: SourceFacts,
}

/// The source's identity, and how far this store follows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFacts {
    /// The store's address at the last step.
    pub url: Option<String>,
    /// The bucket's name there; `None` if it is the same.
    pub bucket: Option<String>,
    /// The bucket's creation date, if the key may list buckets.
    pub created: Option<String>,
    /// Whether the store serves keys that it does not list.
    pub hides_keys: bool,
    /// Settings that are not compared.
    pub skipped_settings: Vec<String>,
    /// A sync after the clients' switch has ended, so reads trust the copies here.
    pub is_switched: bool,
    /// When the last such sync was ordered, by the source's clock. It stays if the operator takes the switch back.
    pub switched_ms: Option<u64>,
    /// How far the source's clock is ahead of this store's. 0 unless a `Date` header has shown that they differ.
    pub clock_ahead_ms: i64,
    /// Whether its listings round dates down to the second.
    pub has_whole_seconds: bool,
    /// The last pass was refused because the source looks emptied, so reads do not follow its deletes.
    pub may_be_emptied: bool,
    /// The source's versions up to this date were written before any loss that is still undecided.
    pub intact_until_ms: Option<u64>,
    /// Set if the source is the folders of a stopped MinIO.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeFacts>,
}

impl SourceFacts {
    /// Among the skipped settings, it gives up the guard of KMS keys.
    pub const KMS: &str = "kms";

    /// Whether an object with SSE-KMS may get SSE-S3 on the other side. MinIO demands no right to the key, so its users
    /// must keep their objects. For other stores the operator chooses.
    #[must_use]
    pub fn may_drop_kms(&self) -> bool {
        self.hides_keys
            || self.volume.is_some()
            || self.skipped_settings.iter().any(|it| it == Self::KMS)
    }
}

/// The state of an import from MinIO's folders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeFacts {
    /// The traces of MinIO's work when the last copy was ordered. They change if it runs again.
    pub activity: String,
    /// There was space for the whole bucket, so its copy has begun.
    pub has_fit: bool,
    /// The free space that the last copy lacked.
    pub missing_bytes: u64,
    /// When the first release was ordered.
    pub released_ms: Option<u64>,
    /// When this store last noticed that MinIO had run again.
    pub returned_ms: Option<u64>,
    /// As of the last copy, if a bucket of the volume did not fit then.
    pub release_space: Option<ReleaseSpace>,
}

/// The effect of a release on the disks, in raw bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseSpace {
    /// The copies that are still to be made.
    pub copy_bytes: u64,
    /// By how much those that are larger than MinIO's files exceed them.
    pub growth_bytes: u64,
    /// The most that one key needs beyond its growth, until its files are deleted.
    pub largest_bytes: u64,
    /// MinIO's files of the keys that need no copy.
    pub spare_bytes: u64,
    /// All of MinIO's files on the disk of each drive here, by the drive's id.
    pub freed_bytes: BTreeMap<String, u64>,
}

impl SourceFacts {
    /// The latest date at the source that is not after this time here. A write within the same whole second counts as
    /// later, so a doubt causes a conflict and no loss.
    #[must_use]
    pub const fn source_time_ms(&self, own_ms: u64) -> u64 {
        let ms = own_ms.saturating_add_signed(self.clock_ahead_ms);
        match self.has_whole_seconds {
            true => (ms - ms % 1000).saturating_sub(1),
            false => ms,
        }
    }

    /// The date of the newest object of the source that a write or delete here at `own_ms` supersedes.
    #[must_use]
    pub fn superseded_until_ms(&self, own_ms: u64) -> u64 {
        let before = self.source_time_ms(own_ms).saturating_sub(1);
        before.min(self.switched_ms.unwrap_or(u64::MAX))
    }

    /// Lets the source decide again, as before any switch.
    pub const fn forget_switch(&mut self) {
        (self.is_switched, self.switched_ms) = (false, None);
    }

    /// Whether clients may have relied on a copy here without the source being asked.
    #[must_use]
    pub const fn has_ever_switched(&self) -> bool {
        self.is_switched || self.switched_ms.is_some()
    }
}

impl Import {
    /// The bucket's name at the source.
    #[must_use]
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
    /// Records each listed version, so that `import stop` recognises later ones. Releases up to 0.22 don't, and drop this field.
    #[serde(default)]
    pub is_recorded: bool,
    /// When it was ordered. Releases up to 0.11.3 require it.
    pub began_ms: u64,
    /// A release's second walk, for the keys that did not fit before the others had freed their space.
    #[serde(default)]
    pub is_second_round: bool,
    /// Where it resumes.
    pub cursor: PassCursor,
    /// The results up to the cursor.
    pub saved: Tally,
    /// The results so far. While it runs, the bytes include those received of keys that are not counted yet.
    pub tally: Tally,
    /// An estimate, from its recent speed.
    pub left_seconds: Option<u64>,
    /// Why it is waiting.
    pub error: Option<String>,
}

/// The start of a page of the source's listing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassCursor {
    /// The source's key marker.
    pub marker: String,
    /// Its continuation token or version id marker.
    pub token: Option<String>,
    /// The greatest key of the pages before.
    pub after: String,
    /// How far the keys that the source has deleted in this page's range are done.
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
    /// Those of them that were moved to another bucket, because the source may have lost them.
    #[serde(default)]
    pub set_aside: u64,
    /// The space for the versions that were not copied because it is not free.
    #[serde(default)]
    pub unfit_bytes: u64,
    /// Keys that are missing or differ.
    pub problems: u64,
    /// The first of those.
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
    /// The newest first.
    pub versions: Vec<Version>,
    /// When each version id was overridden.
    pub overrides: BTreeMap<String, u64>,
    /// The uids of versions whose bytes are recorded as lost, or are only in regions that are declared down.
    pub lost: BTreeSet<Uuid>,
    /// The source's versions as clients last saw them, by id. [`Self::ALL_VERSIONS`] if an operator has named the key.
    pub seen: BTreeMap<String, Seen>,
}

impl KeyState {
    /// The id in an override of all versions.
    pub const ALL_VERSIONS: &str = "";

    /// Whether the source has no say about this key any more.
    #[must_use]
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
    #[must_use]
    pub fn is_overridden(&self, version_id: &str) -> bool {
        self.is_detached() || self.overrides.contains_key(version_id)
    }
}
