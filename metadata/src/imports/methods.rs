//! Imports. All methods can fail with `Unavailable`, `Database` and `Corrupt`, and with `SourceChanged` if the import
//! is no longer in the state that the caller read.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;

use crate::command::Published;
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, command, query};
use crate::imports::at_finish::{self, RecordAtFinish};
use crate::imports::jobs::{self, CleanUp, SaveProgress, StartImport, begin_phase};
use crate::imports::overrides::{self, DetachKey, Readmit};
use crate::imports::place::{self, Retract};
use crate::imports::seen::{self, NameKeys, RecordSeen, Relabel, SaveSettings};
use crate::imports::{
    Import, ImportJob, ImportPhase, KeyState, Pass, Seen, SeenSettings, Sighting, VersionDigest,
    VersionState, earlier_tags,
};
use crate::links::routes;
use crate::model::{Bucket, BucketId, Version};
use crate::objects::foreign::insert::InsertForeign;
use crate::objects::foreign::{Foreign, ForeignWrite};
use crate::objects::lookup::versions;

/// Imports.
impl Metadata {
    /// Publishes an imported version or a replica. Fails as `write` would, whose condition is ignored.
    #[boxed]
    pub async fn insert_foreign(&self, foreign: Foreign, write: ForeignWrite) -> Result<Published> {
        if let ForeignWrite::Put(put) = &write
            && let Some(blob) = &put.blob
        {
            self.number_drives(blob.drives()).await?;
        }
        self.run(InsertForeign { foreign, write }).await
    }

    /// Fails with the reason why an import into this bucket can't start.
    #[boxed]
    pub async fn check_importable(&self, bucket: &Bucket, mirrors_back: bool) -> Result<()> {
        if mirrors_back {
            routes::refuse_if_confined(bucket)?;
        }
        query!(self.reader, jobs::check_importable(bucket))
    }

    /// Makes an empty bucket an overlay of a bucket at `link`.
    #[boxed]
    pub async fn start_import(
        &self,
        bucket: &str,
        link: &str,
        job: ImportJob,
        settings: SeenSettings,
        mirrors_back: bool,
    ) -> Result<()> {
        self.run(StartImport {
            bucket: bucket.to_owned(),
            link: link.to_owned(),
            job,
            settings,
            mirrors_back,
        })
        .await
    }

    /// All imports, or that of one bucket.
    #[boxed]
    pub async fn imports(&self, only: Option<BucketId>) -> Result<Vec<Import>> {
        query!(self.reader, jobs::list(only))
    }

    /// Saves the progress of the running phase.
    #[boxed]
    pub async fn save_import(&self, import: &Import) -> Result<()> {
        self.run(SaveProgress(import.clone())).await
    }

    /// Begins the phase that the job names, and ends the running one.
    #[boxed]
    pub async fn begin_import_phase(&self, import: &Import) -> Result<()> {
        command!(self, begin_phase(import))
    }

    /// Runs one step of the phase `Locking` or `Stopping`. Returns whether more steps remain.
    #[boxed]
    pub async fn clean_up_import(&self, import: &Import) -> Result<bool> {
        self.run(CleanUp(import.clone())).await
    }

    /// Returns the import state of those `keys` that have one.
    #[boxed]
    pub async fn import_states(
        &self,
        bucket: BucketId,
        keys: &[&str],
    ) -> Result<BTreeMap<Vec<u8>, KeyState>> {
        query!(self.snapshot, overrides::states(bucket, keys))
    }

    /// Returns the import state of the version with `id`, or of the current version.
    #[boxed]
    pub async fn import_version(
        &self,
        bucket: BucketId,
        key: &str,
        id: Option<&str>,
    ) -> Result<VersionState> {
        query!(
            self.snapshot,
            seen::version_state(bucket, key.as_bytes(), id)
        )
    }

    /// Records `seen` under the key and the id of `version`.
    #[boxed]
    pub async fn record_import_seen(
        &self,
        version: &Version,
        seen: Seen,
        sighting: Sighting,
    ) -> Result<()> {
        self.run(RecordSeen {
            version: version.clone(),
            seen,
            sighting,
        })
        .await
    }

    /// Records versions of the source that the last pass compares.
    #[boxed]
    pub async fn record_at_finish(
        &self,
        bucket: BucketId,
        digests: BTreeSet<VersionDigest>,
    ) -> Result<()> {
        self.run(RecordAtFinish { bucket, digests }).await
    }

    /// Returns those `digests` that were recorded by [`Self::record_at_finish`].
    #[boxed]
    pub async fn recorded_at_finish(
        &self,
        bucket: BucketId,
        digests: &BTreeSet<VersionDigest>,
    ) -> Result<BTreeSet<VersionDigest>> {
        query!(self.reader, at_finish::recorded(bucket, digests))
    }

    /// All versions of a key. Unlike [`Self::import_states`], it also works after the import has finished.
    #[boxed]
    pub async fn versions_of_key(&self, bucket: BucketId, key: &[u8]) -> Result<Vec<Version>> {
        query!(self.reader, versions::all_newer(bucket, key, 0))
    }

    /// Adds keys that the source may not list.
    #[boxed]
    pub async fn name_import_keys(&self, bucket: BucketId, keys: BTreeSet<String>) -> Result<()> {
        self.run(NameKeys { bucket, keys }).await
    }

    /// The first `limit` keys in `(after, until]` that clients have seen, or that an operator has named.
    #[boxed]
    pub async fn import_seen_keys(
        &self,
        bucket: BucketId,
        after: &[u8],
        until: &[u8],
        limit: usize,
    ) -> Result<Vec<Vec<u8>>> {
        query!(
            self.reader,
            overrides::seen_keys(bucket, after, until, limit)
        )
    }

    /// Gives an imported version the tags and the lock of `wanted`, and records the source's.
    #[boxed]
    pub async fn relabel_imported(
        &self,
        own: &Version,
        wanted: Seen,
        at_source: Seen,
    ) -> Result<()> {
        self.run(Relabel {
            own: own.clone(),
            wanted,
            at_source,
        })
        .await
    }

    /// The states whose tags [`Self::relabel_imported`] has superseded.
    #[boxed]
    pub async fn earlier_import_tags(&self, own: &Version) -> Result<Vec<Seen>> {
        query!(self.reader, earlier_tags::read(own))
    }

    /// Returns the bucket's settings as of the last time that the source and this store agreed.
    #[boxed]
    pub async fn import_settings(&self, bucket: BucketId) -> Result<SeenSettings> {
        query!(self.reader, seen::settings(bucket))
    }

    /// Replaces the result of [`Self::import_settings`].
    #[boxed]
    pub async fn save_import_settings(
        &self,
        bucket: BucketId,
        settings: SeenSettings,
    ) -> Result<()> {
        self.run(SaveSettings { bucket, settings }).await
    }

    /// A key that a mirror still has to compare, and its error. Keys without an error come first.
    #[boxed]
    pub async fn uncompared_key(
        &self,
        route: uuid::Uuid,
    ) -> Result<Option<(Vec<u8>, Option<String>)>> {
        query!(self.reader, jobs::uncompared_key(&route))
    }

    /// Starts the sync that applies an operator's choices. A running sync restarts and keeps its
    /// options.
    #[boxed]
    pub async fn apply_import_choices(&self, bucket: BucketId) -> Result<()> {
        while let Some(mut import) = self.imports(Some(bucket)).await?.pop() {
            let job = &mut import.job;
            if job.phase.is_detached() || job.phase == ImportPhase::Counting {
                break;
            }
            let is_syncing = job.phase == ImportPhase::Copying;
            job.phase = ImportPhase::Copying;
            job.pass = Pass {
                is_deep: is_syncing && job.pass.is_deep,
                deletes: is_syncing && job.pass.deletes,
                is_after_switch: job.pass.is_after_switch && !job.source.is_switched,
                began_ms: self.now_ms(),
                ..Pass::default()
            };
            match self.begin_import_phase(&import).await {
                Err(MetadataError::SourceChanged) => {}
                begun => return begun,
            }
        }
        Ok(())
    }

    /// Returns those `keys` that have a local version or an override, and those `prefixes` that
    /// contain such a key.
    #[boxed]
    pub async fn import_touched(
        &self,
        bucket: BucketId,
        keys: &[&str],
        prefixes: &[&str],
    ) -> Result<BTreeSet<Vec<u8>>> {
        query!(self.reader, overrides::touched(bucket, keys, prefixes))
    }

    /// The first `limit` keys in `(after, until]` that have an imported version, or one that was lost with a region or is
    /// only in a region that is declared down.
    #[boxed]
    pub async fn imported_keys(
        &self,
        bucket: BucketId,
        after: &[u8],
        until: &[u8],
        limit: usize,
    ) -> Result<Vec<Vec<u8>>> {
        query!(
            self.reader,
            overrides::imported_keys(bucket, after, until, limit)
        )
    }

    /// The first `limit` keys in `(after, until]` with a version that a client wrote until `until_ms`.
    #[boxed]
    pub async fn import_written_keys(
        &self,
        bucket: BucketId,
        after: &[u8],
        until: &[u8],
        until_ms: u64,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>> {
        query!(
            self.reader,
            overrides::written_keys(bucket, after, until, until_ms, limit)
        )
    }

    /// Lets the import bring back a version of the source that a client has deleted.
    #[boxed]
    pub async fn readmit_imported(&self, version: &Version) -> Result<()> {
        self.run(Readmit(version.clone())).await
    }

    /// Keeps the import from comparing or replacing any version of a key.
    #[boxed]
    pub async fn detach_imported_key(&self, bucket: BucketId, key: &[u8]) -> Result<()> {
        self.run(DetachKey {
            bucket,
            key: key.to_vec(),
        })
        .await
    }

    /// Removes an imported version that the source has deleted.
    #[boxed]
    pub async fn retract_imported(&self, version: &Version) -> Result<()> {
        self.run(Retract(version.clone())).await
    }

    /// Whether an imported version's retention becomes COMPLIANCE when the import finishes.
    #[boxed]
    pub async fn has_deferred_lock(&self, version: &Version) -> Result<bool> {
        query!(self.reader, place::is_deferred(version))
    }
}
