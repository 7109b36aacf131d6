//! Backups, and what waits after a restore.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use uuid::Uuid;

use super::{Metadata, Result};
use crate::backup::Backup;
use crate::commands::backups::{begin_backup, finish_backup, forget_backup};
use crate::queries::horizon;

/// Backups.
impl Metadata {
    /// Records that a backup to `place` is begun: until it expires, nothing is destroyed that an
    /// image taken from now on knows.
    ///
    /// # Errors
    /// `Exists` (there are too many), `Unavailable`, `Database`.
    #[boxed]
    pub async fn begin_backup(&self, place: &str, keep: Duration) -> Result<Backup> {
        let id = Uuid::now_v7();
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX >> 2);
        command!(self, begin_backup(id, place, keep_ms))
    }

    /// Records that a backup is whole.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `Database`.
    #[boxed]
    pub async fn finish_backup(&self, id: Uuid, bytes: u64) -> Result<()> {
        command!(self, finish_backup(id, bytes))
    }

    /// Forgets a backup: what it pinned may be destroyed.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `Database`.
    #[boxed]
    pub async fn forget_backup(&self, id: Uuid) -> Result<()> {
        command!(self, forget_backup(id))
    }

    /// All backups, newest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn backups(&self) -> Result<Vec<Backup>> {
        query!(self.reader, horizon::backups())
    }

    /// How many deleted bytes stay on the drives for each of some backups, which come newest first as
    /// [`Metadata::backups`] gives them. What several hold counts for each. Reads all garbage.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn held_by(&self, backups: &[Backup]) -> Result<Vec<u64>> {
        let mut held = Vec::with_capacity(backups.len());
        let (mut sum, mut until_ms) = (0, u64::MAX >> 1);
        for backup in backups {
            if backup.expires_ms <= self.now_ms() {
                held.push(0);
                continue;
            }
            sum += query!(self.reader, horizon::held_bytes(backup.taken_ms, until_ms))?;
            until_ms = backup.taken_ms;
            held.push(sum);
        }
        Ok(held)
    }

    /// Since when this metadata, which was restored, waits to be compared with the drives: until
    /// then nothing is destroyed. `None`: it does not.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn reconcile_pending(&self) -> Result<Option<u64>> {
        query!(self.reader, horizon::reconcile_pending())
    }

    /// Lets things be destroyed again after a restore. Whether that was not so.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn confirm_reconciled(&self) -> Result<bool> {
        Ok(self.confirm_discarding(&[]).await?.is_some())
    }
}
