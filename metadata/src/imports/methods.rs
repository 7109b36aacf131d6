//! The handle's methods for imports, other than those that `#[query]` and `#[command]` generate.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. A *foreign* version was first written in another store, and arrives by import or
//! replication.

use holdfast_macros::boxed;

use crate::command::Published;
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_query};
use crate::imports::jobs;
use crate::imports::{ImportPhase, Pass};
use crate::links::routes;
use crate::model::{Bucket, BucketId};
use crate::objects::foreign::insert::InsertForeign;
use crate::objects::foreign::{Foreign, ForeignWrite};

/// Imports.
impl Metadata {
    /// Publishes an imported version or a replica. The errors are those of the command in `write`,
    /// except that its preconditions are not checked.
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
        run_query!(self.reader, jobs::check_importable(bucket))
    }

    /// Starts a copy pass over the source, which applies an operator's decisions about conflicting
    /// keys. If such a pass is running, it restarts and keeps its options.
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
}
