//! The inventory's position and schedule, kept in a setting so that they survive a restart and a
//! change of the lease holder.
//!
//! A *cycle* is one complete comparison of the metadata with the drives. The *reconcile state*
//! lasts from a restore of the metadata until an operator confirms it.
//!
//! A stale checkpoint only causes work to be repeated. A checkpoint from another reconcile state is
//! ignored: either the database was restored or the restore was confirmed, and both need a new
//! cycle.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_types::{BlobId, DriveId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::behind::RECENT_MS;
use super::cycle::Cycle;
use super::walk::{NEWEST, OLDEST};
use super::{Inventory, InventoryReport, is_checkable};
use crate::healing::file_check::FileCheck;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// When the last cycle began.
    began_ms: u64,
    /// The reconcile state in which the cycle began.
    reconcile_pending_since_ms: Option<u64>,
    /// The drives that the cycle began with, if it began after a restore.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    drives: BTreeSet<DriveId>,
    /// While the cycle runs: the last blob that it has compared, and its findings so far.
    running: Option<(BlobId, InventoryReport)>,
    /// The findings of the last complete cycle.
    last: InventoryReport,
}

impl Inventory {
    /// Whether the last cycle began after a restore that was not confirmed yet.
    pub(super) fn began_in_reconcile(&self) -> bool {
        let checkpoint = self.checkpoint.as_ref();
        checkpoint.is_some_and(|it| it.reconcile_pending_since_ms.is_some())
    }

    /// Returns whether a drive has been added during or since a cycle that began after an
    /// unconfirmed restore. The restored metadata may not have known that drive, and it may hold
    /// fragments that count as missing. Another cycle is then needed.
    pub(super) fn has_missed_drive(&self) -> bool {
        let checkpoint = self.checkpoint.as_ref();
        let checkpoint = checkpoint.filter(|_| self.began_in_reconcile());
        checkpoint.is_some_and(|began| {
            let drives = self.store.known_drives();
            drives.iter().any(|it| !began.drives.contains(&it.id))
        })
    }

    /// Begins a cycle.
    pub(super) async fn begin(&mut self) -> Result<Cycle, MetadataError> {
        let reconcile_pending_since_ms = self.metadata.reconcile_pending().await?;
        self.due = Instant::now() + self.periods.period;
        self.saved_ms = self.clock.now_ms();
        let drives = reconcile_pending_since_ms.map(|_| self.store.known_drives());
        self.checkpoint = Some(Checkpoint {
            began_ms: self.saved_ms,
            reconcile_pending_since_ms,
            drives: drives
                .iter()
                .flat_map(|it| it.iter())
                .map(|it| it.id)
                .collect(),
            ..Checkpoint::default()
        });
        self.recent_to_repeat = None;
        if let Some(behind) = &mut self.behind {
            behind.begin_cycle(reconcile_pending_since_ms);
        }
        let mut cycle = Cycle::after(OLDEST, InventoryReport::default());
        cycle.files = self.begin_file_check(&mut cycle.report);
        Ok(cycle)
    }

    /// Begins the check of the drives' folders. A cycle that only repeats the previous cycle checks
    /// just the drives that the previous cycle skipped or could not check.
    fn begin_file_check(&mut self, report: &mut InventoryReport) -> FileCheck {
        let is_repeat = std::mem::take(&mut self.is_repeat) && Instant::now() < self.files_due;
        if !is_repeat {
            self.files_due = self.due;
        }
        let (mut drives, last) = (Vec::new(), self.last_report.borrow());
        for drive in self.store.drives() {
            if !is_checkable(&drive) {
                report.skipped.insert(drive.id);
            } else if !is_repeat
                || last.skipped.contains(&drive.id)
                || last.unchecked.contains(&drive.id)
            {
                drives.push(drive.id);
            }
        }
        FileCheck::of(drives)
    }

    /// Returns the first work after this process takes the lease: the rest of an interrupted cycle,
    /// a new cycle if one is due, or else a pass over the newest blobs. That pass is needed because
    /// the outage that stopped the previous holder may also have lost the drives' last writes.
    pub(super) async fn resume(&mut self) -> Result<Cycle, MetadataError> {
        let text = self.metadata.setting(&self.setting()).await?;
        let pending = self.metadata.reconcile_pending().await?;
        let saved = text.and_then(|text| serde_json::from_str::<Checkpoint>(&text).ok());
        let Some(mut saved) = saved.filter(|it| it.reconcile_pending_since_ms == pending) else {
            return self.begin().await;
        };
        self.last_report.send_replace(saved.last.clone());
        self.saved_ms = self.clock.now_ms();
        // If the last cycle seems to have begun in the future, the clock was wrong. Treat the next
        // cycle as due.
        let age = self
            .saved_ms
            .checked_sub(saved.began_ms)
            .map(Duration::from_millis);
        let time_left = age.map_or(Duration::ZERO, |age| {
            self.periods.period.saturating_sub(age)
        });
        let cycle = match saved.running.take() {
            Some((passed, report)) => Cycle::after(passed, report),
            None if time_left.is_zero() => return self.begin().await,
            None => Cycle::recent(self.before_last_writes().await?),
        };
        self.due = Instant::now() + time_left;
        self.checkpoint = Some(saved);
        if let Some(behind) = &mut self.behind {
            behind.begin_cycle(pending);
        }
        Ok(cycle)
    }

    async fn before_last_writes(&self) -> Result<BlobId, MetadataError> {
        let newest = self.metadata.first_blob_before(NEWEST, 1).await?;
        let newest_ms = newest.and_then(|blob| blob.made_ms()).unwrap_or(0);
        let newest_ms = newest_ms.min(self.clock.now_ms());
        Ok(BlobId::lower_bound_at(newest_ms.saturating_sub(RECENT_MS)))
    }

    /// Saves the position of a cycle that is between two pages, every few seconds.
    pub(super) async fn save_position(&mut self, cycle: &Cycle) -> Result<(), MetadataError> {
        let is_save_due = self.clock.now_ms().abs_diff(self.saved_ms) >= SAVE_EVERY_MS;
        let is_between_pages = cycle.page.is_none() && cycle.files.drives_left() == 0;
        if !is_save_due || !is_between_pages || cycle.recent_after.is_some() {
            return Ok(());
        }
        self.save(Some((cycle.passed, cycle.report.clone()))).await
    }

    /// Saves the checkpoint. Only a lost lease is an error, so a database that refuses writes does
    /// not stop the comparison.
    pub(super) async fn save(
        &mut self,
        running: Option<(BlobId, InventoryReport)>,
    ) -> Result<(), MetadataError> {
        let setting = self.setting();
        let Some(checkpoint) = &mut self.checkpoint else {
            return Ok(());
        };
        checkpoint.running = running;
        checkpoint.last = self.last_report.borrow().clone();
        let text = serde_json::to_string(checkpoint).expect("numbers and ids are valid JSON");
        self.saved_ms = self.clock.now_ms();
        match self.metadata.put_setting(&setting, &text).await {
            Err(error @ MetadataError::LeaseLost(_)) => return Err(error),
            Err(error) => tracing::debug!(
                "can't save the inventory's position, so a restart repeats some work: {error}"
            ),
            Ok(()) => {}
        }
        Ok(())
    }

    fn setting(&self) -> String {
        format!("inventory {}", self.region.as_str())
    }
}

/// Interval between checkpoints. A restart repeats at most this much work, plus one page.
pub(super) const SAVE_EVERY_MS: u64 = 10_000;
