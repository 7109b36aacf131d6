//! Detects that the database or a drive was rolled back, or that two databases use the same drives
//! (`docs/internals/adr/0014-marks.md`). A *mark* is a counter that both a drive and the database
//! record. A drive whose mark is older than the database's record is *behind*: it was rolled back
//! and may lack fragments.
//!
//! Every process runs the [`Marker`], and the workers use it through [`Marks`]. Fragments on a
//! drive that is behind count as at risk (`healing/census.rs`) until the drive has been compared
//! with the metadata (`healing/inventory.rs`). Before the repair deletes a fragment, it passes the
//! drive's mark to the transaction that authorizes the delete.
//!
//! An *epoch* is the period in which one database owns the drives. A restore or take-over begins a
//! new one.

mod marker;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::future::select_ok;
use holdfast_metadata::cluster::marks::{Claim, MarkRecords};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::mark::{Mark, MarkStore};
use holdfast_types::{DriveId, FragmentStore, JournalStore};
use parking_lot::Mutex;

pub use self::marker::{MarkError, Marker, RunningMarker};

/// The marks of a store's drives. Cheap to clone.
#[derive(Clone)]
pub struct Marks {
    metadata: Metadata,
    fragments: Arc<dyn FragmentStore>,
    store: Arc<dyn MarkStore>,
    journal: Option<Arc<dyn JournalStore>>,
    status: Arc<Mutex<MarkStatus>>,
}

/// The database's state when this process last read it, about a second ago.
#[derive(Debug, Clone, Default)]
pub(crate) struct MarkStatus {
    /// The drives that are behind, and since when.
    pub(crate) behind: BTreeMap<DriveId, u64>,
    pub(crate) reconcile_pending_since_ms: Option<u64>,
}

impl Marks {
    /// Creates a handle to the marks that `store` keeps for the drives of `fragments`.
    pub fn new(
        metadata: Metadata,
        fragments: Arc<dyn FragmentStore>,
        store: Arc<dyn MarkStore>,
    ) -> Self {
        Self {
            metadata,
            fragments,
            store,
            journal: None,
            status: Arc::default(),
        }
    }

    /// Adds the metadata journal on the drives. When a new epoch begins, the commits that the
    /// database has lost are then kept as a restore point, from which an operator can recover them.
    #[must_use]
    pub fn with_journal(mut self, files: Arc<dyn JournalStore>) -> Self {
        self.journal = Some(files);
        self
    }

    /// Returns whether the database owns the drives and has not been rolled back, according to the
    /// first of `drives` to respond.
    pub(crate) async fn is_database_current(&self, drives: Vec<DriveId>) -> io::Result<bool> {
        if drives.is_empty() {
            return Err(io::Error::other("no drive is online"));
        }
        let mut reads = Vec::new();
        for drive in drives {
            reads.push(Box::pin(async move {
                self.of(drive).await.map(|mark| (drive, mark))
            }));
        }
        let (drive, mark) = select_ok(reads).await?.0;
        // Read the mark first and the records second. A counter is committed before it is written
        // to a drive, so only a rolled-back database can lack the counter of this mark.
        let records = self.records().await.map_err(io::Error::other)?;
        let is_known =
            |mark: Mark| records.epoch.may_use(mark.epoch) && !is_ahead(&records, drive, mark);
        Ok(records.claim == Claim::Held && mark.is_none_or(is_known))
    }

    pub(crate) fn status(&self) -> MarkStatus {
        let status = self.status.lock();
        status.clone()
    }

    /// See [`MarkStore::session`].
    pub(crate) fn session(&self, drive: DriveId) -> Option<u64> {
        self.store.session(drive)
    }

    /// Reads a drive's mark. Returns `None` if the drive was never marked.
    pub(crate) async fn of(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        self.store.read(drive).await
    }

    /// Returns the members of `drives` that are behind now, even if the marker has not recorded
    /// that yet.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn behind_now(&self, drives: Vec<DriveId>) -> Result<Vec<DriveId>, MetadataError> {
        let before = self.records().await?;
        let marks = self.store.read_all(drives.clone()).await;
        // Read the records again. Since the first read, the marker may have recorded a drive as
        // behind and given it a fresh mark, which would hide the rollback.
        let after = self.records().await?;
        let is_behind = |drive: &DriveId| {
            let acknowledged = before.of(*drive).acknowledged;
            let mark = marks.get(drive).and_then(|mark| mark.as_ref().ok());
            after.of(*drive).behind_since_ms.is_some()
                || mark.is_some_and(|mark| counter(*mark) < acknowledged)
        };
        Ok(drives.into_iter().filter(is_behind).collect())
    }

    /// Reads the database's records of the marks, and updates the status.
    pub(crate) async fn records(&self) -> Result<MarkRecords, MetadataError> {
        let records = match self.metadata.mark_records().await? {
            Some(records) => records,
            None => {
                self.metadata.ensure_epoch_id().await?;
                let named = self.metadata.mark_records().await?;
                named.ok_or(MetadataError::NotFound("epoch"))?
            }
        };
        *self.status.lock() = MarkStatus {
            behind: records.behind().collect(),
            reconcile_pending_since_ms: records.reconcile_pending_since_ms,
        };
        Ok(records)
    }
}

/// Whether a drive has a counter of this epoch that the database has not issued.
fn is_ahead(records: &MarkRecords, drive: DriveId, mark: Mark) -> bool {
    mark.epoch.id == records.epoch.id && mark.counter > records.of(drive).issued
}

fn counter(mark: Option<Mark>) -> u64 {
    mark.map_or(0, |mark| mark.counter)
}

#[cfg(test)]
mod tests;
