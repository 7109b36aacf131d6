//! Plans the operator's commands on a running import: `sync`, `verify`, `finish`, `release` and
//! `stop`.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. Each command moves it to a new phase, which a worker runs as one *pass* over the source's
//! listing. The *switch* is the moment from which, according to the operator, no client writes to
//! the source. The source can be the drive folders of a stopped MinIO (its *volume*), whose files a
//! *release* deletes once they are copied.

use holdfast_macros::boxed;
use holdfast_metadata::imports::{Import, ImportPhase, Pass};

use super::volume::release::has_run_since_copy;
use crate::Engine;
use crate::remote::{Result, TransferError};

/// A command of `holdfast admin import`, with its flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ImportStep {
    Sync {
        deep: bool,
        delete: bool,
        allow_empty: bool,
        switched: bool,
    },
    Verify {
        quick: bool,
    },
    Finish,
    Release,
    Stop,
}

impl Engine {
    /// Returns the updated import for `Metadata::begin_import_phase`, or `None` if there is nothing
    /// to do. Fails with `Refused` if the step is out of order. A release must be preceded by a
    /// [`Self::forecast_release`] without obstacles.
    #[boxed]
    pub async fn plan_import_step(
        &self,
        mut import: Import,
        step: ImportStep,
    ) -> Result<Option<Import>> {
        let Some(phase) = next_phase(&import.name, import.job.phase, step)? else {
            return Ok(None);
        };
        let missing_space = import
            .job
            .source
            .volume
            .as_ref()
            .is_some_and(|it| it.missing_bytes > 0);
        if missing_space && phase == ImportPhase::Verifying {
            return Err(TransferError::Refused(format!(
                "bucket {0} does not fit beside MinIO's files: add space and run `holdfast admin import sync {0}`, or move \
                 it with `holdfast admin import release {0}`",
                import.name
            )));
        }
        // An older release did not record which keys had differing bytes. If its last pass found
        // problems, this pass must compare all bytes again.
        let has_unrecorded_differences = import.job.source.url.is_none()
            && import.job.pass.is_deep
            && import.job.pass.tally.problems > 0;
        if let Some(link) = import.link.as_deref().filter(|_| !phase.is_detached()) {
            // The import was started by an older release.
            if import.job.source.url.is_none() {
                import.job.source.hides_keys = self.source_of(&import).await?.is_minio().await?;
                let pass = &import.job.pass;
                if !import.job.phase.is_running() && pass.tally.deleted_at_source == 0 {
                    import.job.source.intact_until_ms =
                        pass.tally.newest_ms.min(Some(pass.began_ms));
                }
            }
            import.job.source.url = self.url_of(link).await?;
            import.job.is_versioned |= !import.job.is_current_only
                && self.source_of(&import).await?.read_versioning().await?;
            import.job.pass = Pass {
                began_ms: self.metadata.now_ms(),
                is_deep: step == ImportStep::Verify { quick: false },
                // The last pass records the versions that it compares, so that later writes to the
                // source can be found. A volume needs no such record: its import is rarely stopped,
                // and its dates come from this machine's clock.
                is_recorded: phase == ImportPhase::Finishing && import.job.source.volume.is_none(),
                ..Pass::default()
            };
        }
        let job = &mut import.job;
        if let ImportStep::Sync {
            deep,
            delete,
            allow_empty,
            switched,
        } = step
        {
            (job.pass.is_deep, job.pass.deletes, job.pass.is_after_switch) =
                (deep, delete, switched);
            job.allows_empty = allow_empty;
            job.source.is_switched &= switched;
        }
        job.pass.is_deep |= has_unrecorded_differences;
        job.phase = phase;
        if matches!(phase, ImportPhase::Counting | ImportPhase::Copying) {
            self.plan_volume_copy(&mut import, step == ImportStep::Release)
                .await?;
        }
        Ok(Some(import))
    }

    /// Prepares a copy pass from MinIO's volume. A stopped MinIO has no clients, so each such pass
    /// counts as after the switch. If MinIO has run again, it is authoritative until this pass
    /// ends.
    async fn plan_volume_copy(&self, import: &mut Import, releases: bool) -> Result<()> {
        let job = &mut import.job;
        let (Some(link), Some(facts)) = (&import.link, &mut job.source.volume) else {
            return Ok(());
        };
        let Some(volume) = self.remote(link).await?.volume.clone() else {
            return Ok(());
        };
        let activity = volume.activity().await?;
        let has_run = activity.is_after(&facts.activity);
        if has_run && releases {
            return Err(TransferError::Refused(has_run_since_copy(&import.name)));
        }
        facts.activity = activity.stamp;
        facts.returned_ms = facts.returned_ms.max(has_run.then_some(job.pass.began_ms));
        facts.released_ms = facts.released_ms.or(releases.then_some(job.pass.began_ms));
        (job.pass.is_after_switch, job.pass.releases) = (true, releases);
        match has_run {
            true => job.source.forget_switch(),
            false => job.source.is_switched = job.source.switched_ms.is_some(),
        }
        Ok(())
    }

    pub(super) async fn url_of(&self, link: &str) -> Result<Option<String>> {
        Ok(self
            .metadata
            .links(Some(link))
            .await?
            .pop()
            .map(|it| it.settings.url))
    }
}

fn next_phase(name: &str, phase: ImportPhase, step: ImportStep) -> Result<Option<ImportPhase>> {
    use ImportPhase::{
        Copying, Counting, Finished, Finishing, Locking, Stopping, Verified, Verifying,
    };
    let refuse = |reason: &str| {
        Err(TransferError::Refused(format!(
            "the import of bucket {name} {reason}"
        )))
    };
    match (step, phase) {
        (ImportStep::Finish | ImportStep::Release, Finished) => Ok(None),
        (ImportStep::Finish | ImportStep::Release, Locking) => Ok(Some(Locking)),
        (ImportStep::Stop, Locking) => {
            refuse("is applying object locks: wait until it has finished")
        }
        (ImportStep::Stop, _) => Ok(Some(Stopping)),
        (_, Locking | Finished | Stopping) => refuse("has ended"),
        (ImportStep::Sync { .. }, Counting) => Ok(Some(Counting)),
        (ImportStep::Sync { .. } | ImportStep::Release, _) => Ok(Some(Copying)),
        (_, Counting | Copying) => {
            refuse("is still copying: follow it with `holdfast admin import status --watch`")
        }
        (ImportStep::Verify { .. }, _) => Ok(Some(Verifying)),
        (ImportStep::Finish, Verified | Finishing) => Ok(Some(Finishing)),
        (ImportStep::Finish, _) => refuse(&format!(
            "is not verified: `holdfast admin import verify {name}` must pass first"
        )),
    }
}
