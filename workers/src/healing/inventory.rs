//! The inventory compares the *placements* in the metadata (which drives hold each blob's
//! fragments) with the fragments on the drives, in both directions.
//!
//! Placements are read in blob id order, a page at a time, and merged with the drives' fragment
//! listings (`cycle`). Each id is listed once, so the number of requests grows only with the number
//! of fragments.
//!
//! A fragment that a placement expects and the drive lacks becomes a debt (a pending repair). A
//! fragment that no placement expects may belong to a running write. So it is examined only when
//! the timestamp in its blob's id is older than the longest possible write. If the metadata has
//! never seen the id, it *condemns* the id, so that no write can commit it later. The fragment is
//! then recorded as a stray (an orphan) and quarantined. The repair worker deletes it much later,
//! after checking everything again.
//!
//! The two sides are read at different times, so an absence from one list proves nothing. A
//! fragment that seems missing is requested by name, and the debt is recorded only if the placement
//! still names the drive. A fragment that seems unknown is checked under its blob's lock. A drive
//! that is or goes offline is skipped until it is back.
//!
//! A *cycle* is one complete comparison. It begins by having each drive compare its index with its
//! folders (`file_check`), and it survives a restart (`checkpoint`). If a missing fragment is found
//! on another drive, it is *adopted*: its placement is changed to name that drive (`adopt`). Drives
//! that were rolled back are compared first (`behind`).
//!
//! The inventory leaves truncated files to the scrub, and skips a drive that is read-only after a
//! failed write.

mod adopt;
mod behind;
mod checkpoint;
mod classify;
mod cycle;
mod walk;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_types::{BlobId, Clock, Drive, DriveId, FragmentStore, Region};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::marks::Marks;
use crate::config::WorkerConfig;
use crate::worker::{Progress, WorkError, Worker};
use behind::RollbackChecks;
use checkpoint::Checkpoint;
use cycle::Cycle;

/// The findings of a cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InventoryReport {
    /// When the cycle ended, or 0 while it is running.
    pub as_of_ms: u64,
    /// Number of fragments that placements expect on the drives that were checked.
    pub expected: u64,
    /// Number of expected fragments that their drive did not have.
    pub missing: u64,
    /// Number of fragments that were found on another drive, and whose placement now names that
    /// drive.
    pub adopted: u64,
    /// Number of orphans whose quarantine began in this cycle.
    pub noted: u64,
    /// Number of orphans that were already in quarantine.
    pub in_quarantine: u64,
    /// Number of second copies of live fragments that were kept, because the first copy was not
    /// seen intact.
    pub surplus_kept: u64,
    /// Number of unexpected fragments that are too young to count as orphans, or whose id has no
    /// timestamp.
    pub young: u64,
    /// Number of blobs whose placement can't be read. Their fragments were ignored.
    pub unreadable: u64,
    /// Drives that were not online for a part of the cycle.
    pub skipped: BTreeSet<DriveId>,
    /// Online drives that failed to check their folders: only their indexes were compared.
    pub unchecked: BTreeSet<DriveId>,
}

/// The inventory's grace periods and its schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InventoryTiming {
    /// Minimum age of a blob's id before its unexpected fragments are examined.
    pub unknown_age_ms: u64,
    /// How long an orphan stays in quarantine before it may be deleted.
    pub quarantine_ms: u64,
    /// The time from the start of one cycle to the start of the next.
    pub period: Duration,
}

impl From<&WorkerConfig> for InventoryTiming {
    fn from(config: &WorkerConfig) -> Self {
        Self {
            unknown_age_ms: config.unknown_age_seconds.saturating_mul(1000),
            quarantine_ms: config.quarantine_seconds.saturating_mul(1000),
            period: Duration::from_secs(config.inventory_period_seconds),
        }
    }
}

/// The worker that runs the inventory.
pub struct Inventory {
    metadata: Metadata,
    store: Arc<dyn FragmentStore>,
    clock: Arc<dyn Clock>,
    region: Region,
    periods: InventoryTiming,
    cycle: Option<Cycle>,
    last_report: watch::Sender<InventoryReport>,
    /// When the next cycle begins.
    due: Instant,
    /// When all drives must next check their folders. Until then, a cycle that is repeated early
    /// checks only the drives that the last cycle missed.
    files_due: Instant,
    /// Whether the next cycle begins early because the last one skipped a drive.
    is_repeat: bool,
    /// `None` until the first step under a lease has loaded it.
    checkpoint: Option<Checkpoint>,
    saved_ms: u64,
    /// The starting blob and the findings of the short pass over the newest blobs that follows a
    /// restart. They are kept in case that pass must be repeated.
    recent_to_repeat: Option<(BlobId, InventoryReport)>,
    behind: Option<RollbackChecks>,
    /// Whether the last wait ended because of a rolled-back drive, and not because a cycle is due.
    is_between_cycles: bool,
}

impl Inventory {
    /// Creates the inventory of `region`, and a receiver for the report of the last complete cycle.
    pub fn new(
        metadata: Metadata,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
        region: Region,
        periods: InventoryTiming,
    ) -> (Self, watch::Receiver<InventoryReport>) {
        let (last, receiver) = watch::channel(InventoryReport::default());
        let inventory = Self {
            metadata,
            store,
            clock,
            region,
            periods,
            cycle: None,
            last_report: last,
            due: Instant::now(),
            files_due: Instant::now(),
            is_repeat: false,
            checkpoint: None,
            saved_ms: 0,
            recent_to_repeat: None,
            behind: None,
            is_between_cycles: false,
        };
        (inventory, receiver)
    }

    /// Makes the inventory run at once when a drive or the database was rolled back.
    #[must_use]
    pub fn with_marks(mut self, marks: Option<Marks>) -> Self {
        self.behind = marks.map(RollbackChecks::new);
        self
    }

    fn is_online(&self, drive: DriveId) -> bool {
        let drives = self.store.known_drives();
        drives
            .iter()
            .any(|found| found.id == drive && is_checkable(found))
    }

    /// Returns whether a pass must be repeated, because a skipped drive is back or a fragment was
    /// adopted. A drive may hold only one fragment of a placement. An adoption frees the drive that
    /// the placement named before, which may allow another adoption there.
    fn needs_repeat(&self, report: &InventoryReport) -> bool {
        let is_back = |drive: &Drive| is_checkable(drive) && report.skipped.contains(&drive.id);
        report.adopted > 0
            || !report.skipped.is_empty() && self.store.known_drives().iter().any(is_back)
    }

    async fn end(&mut self, mut cycle: Cycle) -> Result<(), WorkError> {
        if let Some(after) = cycle.recent_after {
            self.recent_to_repeat = Some((after, cycle.report));
            return Ok(());
        }
        cycle.report.as_of_ms = self.clock.now_ms();
        self.last_report.send_replace(cycle.report);
        Ok(self.save(None).await?)
    }
}

/// Returns whether the inventory checks a drive. A full drive is included: it may stay full for
/// months, and reads from it are reliable.
fn is_checkable(drive: &Drive) -> bool {
    drive.state.is_online_or_draining() || drive.is_full()
}

#[boxed]
impl Worker for Inventory {
    fn name(&self) -> &'static str {
        "inventory"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    fn lease_lost(&mut self) {
        (self.cycle, self.checkpoint, self.is_repeat) = (None, None, false);
        // Clear the unchecked drives, because the next lease holder reports its own.
        self.last_report.send_modify(|last| last.unchecked.clear());
    }

    /// Runs one step. A call after `Idle` begins a new cycle, which is how `admin worker run`
    /// forces one. The exception is when `wait` ended only to check a rolled-back drive.
    async fn work(&mut self) -> Result<Progress, WorkError> {
        if self.compare_rolled_back().await? {
            return Ok(Progress::Busy);
        }
        let is_between_cycles = std::mem::take(&mut self.is_between_cycles);
        if self.checkpoint.is_none() {
            self.cycle = Some(self.resume().await?);
        } else if self
            .behind
            .as_ref()
            .is_some_and(RollbackChecks::needs_cycle)
        {
            self.cycle = None;
        } else if is_between_cycles {
            return Ok(Progress::Idle);
        }
        let mut cycle = match self.cycle.take() {
            Some(cycle) => cycle,
            None => self.begin().await?,
        };
        let step = self.step(&mut cycle).await;
        if matches!(step, Ok(Progress::Idle)) {
            self.end(cycle).await?;
            return step;
        }
        let saved = self.save_position(&cycle).await;
        self.cycle = Some(cycle);
        saved?;
        step
    }

    /// Waits until the next cycle is due, a skipped drive is back, a fragment was adopted, or a
    /// rollback is detected.
    async fn wait(&mut self) {
        loop {
            let time_left = self.due.saturating_duration_since(Instant::now());
            if time_left.is_zero() || self.last_report.borrow().adopted > 0 {
                // Always pause between cycles, however short the period is.
                return tokio::time::sleep(MIN_PAUSE).await;
            }
            tokio::time::sleep(time_left.min(POLL_INTERVAL)).await;
            if self.has_missed_drive() {
                return;
            }
            if self.needs_repeat(&self.last_report.borrow()) {
                self.is_repeat = true;
                return;
            }
            if let Some((after, report)) = &self.recent_to_repeat
                && self.needs_repeat(report)
            {
                self.cycle = Some(Cycle::recent(*after));
                return;
            }
            if self.has_rollback_work() {
                self.is_between_cycles = true;
                return;
            }
        }
    }

    fn doing(&self) -> String {
        let (verb, report) = match &self.cycle {
            Some(cycle) if cycle.files.drives_left() > 0 => {
                return format!(
                    "checking the folders of {} drives",
                    cycle.files.drives_left()
                );
            }
            Some(cycle) => ("compared so far", cycle.report.clone()),
            None => ("compared", self.last_report.borrow().clone()),
        };
        format!(
            "{} fragments {verb}: {} missing, {} unreferenced ({} of them new), {} too recent \
             to check, {} drives skipped{}",
            report.expected,
            report.missing,
            report.noted + report.in_quarantine + report.surplus_kept,
            report.noted,
            report.young,
            report.skipped.union(&report.unchecked).count(),
            match report.unreadable {
                0 => String::new(),
                blobs => format!(", {blobs} blobs with unreadable placements skipped"),
            }
        )
    }
}

/// Blobs per page. That is a few thousand expected fragments and a few hundred kilobytes.
const PAGE: usize = 500;
/// Interval between checks for drives that are back online.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum pause between two cycles.
const MIN_PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
