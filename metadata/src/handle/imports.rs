//! Imports. All methods can fail with `Unavailable`, `Database` and `Corrupt`, and with `SourceChanged` if the import
//! is no longer in the state that the caller read.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;

use super::{Metadata, Result};
use crate::command::Published;
use crate::commands::insert_foreign::InsertForeign;
use crate::foreign::{Foreign, ForeignWrite};
use crate::imports::jobs::{self, BeginPhase, CleanUp, SaveProgress, StartImport};
use crate::imports::overrides::{self, DetachKey};
use crate::imports::place::{self, Retract};
use crate::imports::{Import, ImportJob, KeyState};
use crate::links::routes;
use crate::model::{Bucket, BucketId, Version};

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

    /// Makes an empty bucket an overlay of the bucket of the same name at `link`.
    #[boxed]
    pub async fn start_import(
        &self,
        bucket: &str,
        link: &str,
        job: ImportJob,
        mirrors_back: bool,
    ) -> Result<()> {
        self.run(StartImport {
            bucket: bucket.to_owned(),
            link: link.to_owned(),
            job,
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
        self.run(BeginPhase(import.clone())).await
    }

    /// One step of the phases `Locking` and `Stopping`. Returns whether more remain.
    #[boxed]
    pub async fn clean_up_import(&self, import: &Import) -> Result<bool> {
        self.run(CleanUp(import.clone())).await
    }

    /// The state of those `keys` that have one.
    #[boxed]
    pub async fn import_states(
        &self,
        bucket: BucketId,
        keys: &[&str],
    ) -> Result<BTreeMap<Vec<u8>, KeyState>> {
        query!(self.snapshot, overrides::states(bucket, keys))
    }

    /// Those `keys` that are decided here, and those `prefixes` under which a key is.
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
