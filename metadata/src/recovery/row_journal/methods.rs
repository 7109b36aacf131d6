//! The handle's methods for PostgreSQL's journal on the drives. See
//! [`crate::recovery::row_journal`].
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start.

use holdfast_macros::boxed;

use crate::engine::{Extent, Reader};
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::recovery::row_journal::state::{self, trim_queue};
use crate::recovery::row_journal::{RecoveryPoint, RegionJournal};

impl Metadata {
    /// The chains of all regions that have begun one. SQLite has none.
    #[boxed]
    pub async fn region_journals(&self) -> Result<Vec<RegionJournal>> {
        if self.is_embedded() {
            return Ok(Vec::new());
        }
        run_query!(self.reader, state::all())
    }

    /// Returns the recovery point of each region that has a journal.
    #[boxed]
    pub async fn recovery_points(&self) -> Result<Vec<RecoveryPoint>> {
        let journals = self.region_journals().await?;
        Ok(journals.iter().map(RegionJournal::recovery_point).collect())
    }

    /// Deletes queued changes that all regions have stored. Returns whether more may be left.
    #[boxed]
    pub async fn trim_journal_queue(&self) -> Result<bool> {
        let floor = self.queue_floors().journal_queue;
        run_command!(self, trim_queue(floor))
    }

    pub(crate) async fn journal_snapshot(&self) -> Result<Reader> {
        self.inner
            .engine
            .snapshot(Extent::Any, &self.requester)
            .await
    }
}
