//! Metadata backups, and the reconcile state after a restore.
//!
//! After a restore or rollback, the database is in the *reconcile* state: nothing is deleted until
//! an operator has compared it with the drives.

use std::time::Duration;

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::cleanup::horizon;
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::recovery::backup::Backup;
use crate::recovery::backup::commands::begin_backup;

/// Backups.
impl Metadata {
    /// Records the start of a backup to `place`. Until the backup expires, no object data is
    /// deleted that a copy of the metadata taken from now on refers to.
    ///
    /// # Errors
    /// `Exists` (there are too many backups).
    #[boxed]
    pub async fn begin_backup(&self, place: &str, keep: Duration) -> Result<Backup> {
        let id = Uuid::now_v7();
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX >> 2);
        run_command!(self, begin_backup(id, place, keep_ms))
    }

    /// Returns, for each backup, the bytes of deleted objects that stay on the drives because of
    /// it. `backups` must be newest first, as [`Metadata::backups`] returns them. Bytes that
    /// several backups keep count for each of them. Reads all rows of the table `garbage`.
    #[boxed]
    pub async fn bytes_held_by_backups(&self, backups: &[Backup]) -> Result<Vec<u64>> {
        let mut held = Vec::with_capacity(backups.len());
        let (mut sum, mut until_ms) = (0, u64::MAX >> 1);
        for backup in backups {
            if backup.expires_ms <= self.now_ms() {
                held.push(0);
                continue;
            }
            sum += run_query!(self.reader, horizon::held_bytes(backup.taken_ms, until_ms))?;
            until_ms = backup.taken_ms;
            held.push(sum);
        }
        Ok(held)
    }

    /// Ends the reconcile state, so that data can be deleted again. Returns whether the metadata
    /// was in that state.
    #[boxed]
    pub async fn confirm_reconciled(&self) -> Result<bool> {
        Ok(self.confirm_discarding(&[]).await?.is_some())
    }
}
