//! The queries that processes repeat every second. Each is one statement.

use std::collections::BTreeSet;

use holdfast_macros::boxed;

use crate::cluster::membership::{self, Membership};
use crate::cluster::queues::floors::Floors;
use crate::cluster::queues::time_floors::TimeFloors;
use crate::cluster::queues::{self, OldestTransaction, Queue, old_transaction};
use crate::cluster::statistics::tables;
use crate::cluster::vitals::TableStatistics;
use crate::error::Result;
use crate::handle::{Metadata, run_query};

/// Polls.
impl Metadata {
    /// The queues in which this region's workers may find work.
    #[boxed]
    pub async fn pending_queues(&self) -> Result<BTreeSet<Queue>> {
        let (region, floors, times) = (&self.inner.region, self.queue_floors(), self.time_floors());
        let (pending, observation) =
            run_query!(self.reader, queues::pending(region, floors, times))?;
        if let Some(observation) = observation {
            self.inner.floors.lock().advance(&observation);
        }
        Ok(pending)
    }

    pub(crate) fn queue_floors(&self) -> Floors {
        self.inner.floors.lock().floors
    }

    pub(crate) fn time_floors(&self) -> TimeFloors {
        self.inner.floors.lock().times.floors
    }

    /// The oldest open transaction on PostgreSQL's leader. `None` with SQLite.
    #[boxed]
    pub async fn oldest_transaction(&self) -> Result<Option<OldestTransaction>> {
        if self.is_embedded() {
            return Ok(None);
        }
        run_query!(self.reader, old_transaction::oldest())
    }

    /// The sizes and row counts of the tables in PostgreSQL. Empty with SQLite.
    #[boxed]
    pub async fn table_statistics(&self) -> Result<Vec<TableStatistics>> {
        if self.is_embedded() {
            return Ok(Vec::new());
        }
        run_query!(self.reader, tables::statistics())
    }

    /// Brings `members` up to date.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`; `members` are then unchanged.
    #[boxed]
    pub async fn refresh_membership(&self, members: &mut Membership) -> Result<()> {
        let known = &*members;
        let newer = run_query!(self.reader, membership::read(known))?;
        members.update(newer);
        Ok(())
    }
}
