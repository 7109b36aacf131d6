//! Restore points, and the holds on S3 requests: see [`crate::recovery::restore_points`].

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use async_recursion::async_recursion as boxed;

use crate::MetadataError;
use crate::cluster::marks;
use crate::engine::Engine;
use crate::error::Result;
use crate::handle::{Metadata, command, query};
use crate::recovery::restore_points::rows::{
    self, confirm, extend, forget_used_node, note_incomplete, note_lost_rows, note_new_epoch,
    note_truncation, note_used_node, release, update,
};
use crate::recovery::restore_points::{Hold, NewEpoch, RestorePoint, Truncation};
use crate::recovery::row_journal::Survey;

impl Metadata {
    /// Returns the hold on S3 requests as of the last leader change or the last
    /// [`Self::mark_records`], which each process calls every second.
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

    /// Reads the hold from the database.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn current_hold(&self) -> Result<Option<Hold>> {
        Ok(query!(self.reader, marks::queries::epoch())?.and_then(|it| it.hold))
    }

    /// The points that are kept, oldest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn restore_points(&self) -> Result<Vec<RestorePoint>> {
        Ok(query!(self.reader, rows::read())?.kept())
    }

    /// Refuses to give up `resource`, such as a drive or a master key, while a point is kept. The database can't tell
    /// whether the objects that it has lost need it.
    ///
    /// # Errors
    /// `Conflict` while a point is kept; `Unavailable`, `Database`.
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

    /// Records the database's state for [`Self::update_restore_points`], unless its claim has changed. Only for PostgreSQL.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_new_epoch(&self, new: NewEpoch) -> Result<()> {
        command!(self, note_new_epoch(new))
    }

    /// Updates the restore points from a survey of the drives, which may reveal points or a lost
    /// database state. Returns the records that the drives should have, including points that ended
    /// recently.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn update_restore_points(&self, survey: &Survey) -> Result<Vec<RestorePoint>> {
        let stored = query!(self.reader, rows::read())?;
        let (evidence, mut updated) = (stored.evidence(survey), stored.clone());
        updated.update(&evidence);
        // The pin of kept points is rewritten every time, because an older release lets an operator
        // remove it.
        if updated == stored && stored.kept().is_empty() {
            return Ok(stored.points);
        }
        command!(self, update(evidence))
    }

    /// Each region whose drives can't recover a point, with that point's name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn incomplete_restore_points(&self) -> Result<BTreeSet<(String, String)>> {
        Ok(query!(self.reader, rows::read())?.incomplete)
    }

    /// Sets this region's part of [`Self::incomplete_restore_points`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_incomplete_restore_points(&self, names: &[String]) -> Result<()> {
        let region = self.region().as_str();
        command!(self, note_incomplete(region, names))
    }

    /// After a drill: makes this region's journal a restore point, and stops all deletion. Only for PostgreSQL.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_lost_rows(&self) -> Result<()> {
        let region = self.region();
        command!(self, note_lost_rows(region))
    }

    /// Ends the wait after a restore, and accepts the loss of the `named` points. Returns the points that were open, or
    /// `None` if the database was not waiting.
    ///
    /// # Errors
    /// `Conflict` if a point must be named; `Unavailable`, `Database`.
    #[boxed]
    pub async fn confirm_discarding(&self, named: &[String]) -> Result<Option<Vec<RestorePoint>>> {
        command!(self, confirm(named))
    }

    /// Keeps a point for at least `keep_ms` from now.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `Database`.
    #[boxed]
    pub async fn extend_restore_point(&self, name: &str, keep_ms: u64) -> Result<RestorePoint> {
        command!(self, extend(name, keep_ms))
    }

    /// Ends a point, so that its data may be deleted.
    ///
    /// # Errors
    /// `Conflict` while it is open; `NotFound`, `Unavailable`, `Database`.
    #[boxed]
    pub async fn release_restore_point(&self, name: &str) -> Result<RestorePoint> {
        command!(self, release(name))
    }

    /// While the database is empty: the first node that was found with drives of another cluster.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn used_node(&self) -> Result<Option<String>> {
        query!(self.reader, rows::used_node())
    }

    /// Sets [`Self::used_node`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_used_node(&self, node: &str) -> Result<()> {
        command!(self, note_used_node(node))
    }

    /// Clears [`Self::used_node`] if it is this node.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn forget_used_node(&self, node: &str) -> Result<()> {
        command!(self, forget_used_node(node))
    }

    /// Makes the state before a truncation a restore point, and stops all deletion.
    pub(crate) async fn note_truncation(&self, truncation: Truncation) -> Result<()> {
        if command!(self, note_truncation(truncation))? {
            tracing::error!(
                table = truncation.table,
                "a table of the database was truncated. The drives keep the earlier state: `holdfast admin status` shows how to recover it"
            );
        }
        Ok(())
    }
}
