//! Reads and updates restore points, and the *hold*: the reason why S3 requests are refused
//! although the database works. A *restore point* is a state that PostgreSQL has lost, for example
//! by a rollback, but that the journal on the drives still has. See
//! [`crate::recovery::restore_points`].

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_macros::boxed;

use crate::MetadataError;
use crate::engine::Engine;
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::recovery::restore_points::rows::{self, note_truncation, update};
use crate::recovery::restore_points::{Hold, RestorePoint, Truncation};
use crate::recovery::row_journal::Survey;

impl Metadata {
    /// Returns why S3 requests are refused, if they are. The value is cached. It is refreshed at
    /// each change of PostgreSQL's leader and by [`Self::mark_records`], which each process calls
    /// every second.
    #[must_use]
    pub fn hold(&self) -> Option<Hold> {
        match self.found_promoted() {
            Some(found) if found.load(Ordering::SeqCst) => Some(Hold::Promoted),
            _ => *self.inner.hold.read(),
        }
    }

    pub(crate) fn found_promoted(&self) -> Option<&AtomicBool> {
        match &self.inner.engine {
            Engine::Sqlite(_) => None,
            Engine::Postgres(engine) => Some(engine.found_promoted()),
        }
    }

    /// Refuses to give up `resource`, such as a drive or a master key, while a point is kept. The
    /// database has no record of the objects that it has lost, so it can't tell whether they need
    /// the resource.
    ///
    /// # Errors
    /// `Conflict` while a point is kept.
    #[boxed]
    pub async fn check_no_restore_point_needs(&self, resource: &str) -> Result<()> {
        match self.restore_points().await?.first() {
            None => Ok(()),
            Some(point) => Err(MetadataError::conflict(format!(
                "objects of restore point {} may need {resource}: keep it until all restore points have expired or been \
                 released. `holdfast admin metadata restore-point list` shows them",
                point.name()
            ))),
        }
    }

    /// Updates the restore points from a survey of the drives, which may reveal points or a lost
    /// database state. Returns the records that the drives should have, including points that ended
    /// recently.
    #[boxed]
    pub async fn update_restore_points(&self, survey: &Survey) -> Result<Vec<RestorePoint>> {
        let stored = run_query!(self.reader, rows::read())?;
        let (evidence, mut updated) = (stored.evidence(survey), stored.clone());
        updated.update(&evidence);
        // While any point is kept, write even if nothing has changed. The write recreates the
        // placeholder row in `backups` that protects the points' data. An operator can remove that
        // row with an older release.
        if updated == stored && stored.kept().is_empty() {
            return Ok(stored.points);
        }
        run_command!(self, update(evidence))
    }

    /// Makes the state before a truncation a restore point, and stops all deletion.
    pub(crate) async fn note_truncation(&self, truncation: Truncation) -> Result<()> {
        if run_command!(self, note_truncation(truncation))? {
            tracing::error!(
                table = truncation.table,
                "a table of the database was truncated. The drives keep the earlier state: `holdfast admin status` shows how to recover it"
            );
        }
        Ok(())
    }
}
