//! Compares what the metadata says with what lies on the drives, both ways, in one merge.
//!
//! Placements are read in the order of blob ids, a page at a time, and merged with the drives'
//! lists of fragments (`cycle`). Each id is listed once, so requests grow with fragments alone. What a placement wants and the drive does not have
//! becomes a debt, without a reader. What lies on the drive and no placement wants goes the condemn
//! way: only when its id is older than any publish can take, the metadata is asked what it is, and
//! condemns the id if it never heard of it, so that no publish can win later; then it is noted as a
//! stray and lies in quarantine; the repair's sweep of strays deletes it much later, after
//! everything was asked again.
//!
//! Nothing is concluded from an absence in one list: both are read at different moments. A fragment
//! that seems missing is asked for by name, and the debt is only taken if the placement still names
//! the drive. One that seems unknown is judged under its blob's lock. A drive that is not online, or
//! stops being so, is skipped until it is back. A fragment that its placement lacks is adopted
//! (`adopt`), and drives that went back in time are compared first (`behind`). A cycle continues after a
//! restart (`checkpoint`). It begins by having each drive compare its index with its folders (`file_check`).

mod adopt;
mod behind;
mod checkpoint;
mod cycle;
mod judge;
mod walk;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_metadata::Metadata;
use holdfast_types::{BlobId, Clock, Drive, DriveId, FragmentStore, Region};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::WorkerConfig;
use crate::marks::Marks;
use crate::worker::{Progress, WorkError, Worker};
use behind::Behind;
use checkpoint::Checkpoint;
use cycle::Cycle;

/// What a cycle found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InventoryReport {
    /// When the cycle ended; 0 while it goes on.
    pub as_of_ms: u64,
    /// Fragments that placements want, on drives that were looked at.
    pub expected: u64,
    /// Of these, those that the drive did not have.
    pub missing: u64,
    /// Fragments that were found on another drive than their placement named, and that it names now.
    pub adopted: u64,
    /// Fragments that nothing needs and that were noted in this cycle: their quarantine began.
    pub noted: u64,
    /// Fragments that nothing needs and that were noted before.
    pub in_quarantine: u64,
    /// Fragments of live blobs that lie on a second drive and were not seen on the first.
    pub surplus_kept: u64,
    /// Fragments that no placement wants and that are too young to be judged, or whose id says no
    /// age.
    pub young: u64,
    /// Blobs whose placement can't be read: nothing was concluded from their fragments.
    pub unreadable: u64,
    /// Drives that were not online for a part of the cycle.
    pub skipped: BTreeSet<DriveId>,
    /// Online drives that failed to check their folders: only their indexes were compared.
    pub unchecked: BTreeSet<DriveId>,
}

/// When an unknown fragment is judged, and how long it lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// A fragment whose blob's id is younger is not asked about.
    pub unknown_age_ms: u64,
    /// How long a noted one lies before it may be deleted.
    pub quarantine_ms: u64,
    /// From the begin of a cycle to that of the next.
    pub period: Duration,
}

impl From<&WorkerConfig> for Patience {
    fn from(config: &WorkerConfig) -> Self {
        Self {
            unknown_age_ms: config.unknown_age_seconds.saturating_mul(1000),
            quarantine_ms: config.quarantine_seconds.saturating_mul(1000),
            period: Duration::from_secs(config.inventory_period_seconds),
        }
    }
}

/// The worker that compares.
pub struct Inventory {
    metadata: Metadata,
    store: Arc<dyn FragmentStore>,
    clock: Arc<dyn Clock>,
    region: Region,
    patience: Patience,
    cycle: Option<Cycle>,
    last: watch::Sender<InventoryReport>,
    /// When the next cycle begins.
    due: Instant,
    /// When the folders of all drives must be checked again, even in a repeated cycle.
    files_due: Instant,
    /// Whether the next cycle begins early because the last one skipped a drive.
    is_repeat: bool,
    /// `None` until the first step under a lease has read it.
    checkpoint: Option<Checkpoint>,
    saved_ms: u64,
    /// Where the pass over the newest blobs began, and its findings: they may call for another.
    recent_to_repeat: Option<(BlobId, InventoryReport)>,
    behind: Option<Behind>,
    /// Whether a wait was ended for a drive that is behind, and not for the next cycle.
    is_between_cycles: bool,
}

impl Inventory {
    /// An inventory of `region`. The receiver has what the last whole cycle found.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
        region: Region,
        patience: Patience,
    ) -> (Self, watch::Receiver<InventoryReport>) {
        let (last, receiver) = watch::channel(InventoryReport::default());
        let inventory = Self {
            metadata,
            store,
            clock,
            region,
            patience,
            cycle: None,
            last,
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

    /// Has it compare at once when a drive or the database went back in time.
    #[must_use]
    pub fn with_marks(mut self, marks: Option<Marks>) -> Self {
        self.behind = marks.map(Behind::new);
        self
    }

    fn is_online(&self, drive: DriveId) -> bool {
        let drives = self.store.known_drives();
        drives
            .iter()
            .any(|found| found.id == drive && is_compared(found))
    }

    /// Whether a drive that a pass skipped is back, or the pass adopted a fragment. A drive takes one fragment of a
    /// placement, so an adoption may have made room for another.
    fn calls_for_repeat(&self, report: &InventoryReport) -> bool {
        let is_back = |drive: &Drive| is_compared(drive) && report.skipped.contains(&drive.id);
        report.adopted > 0
            || !report.skipped.is_empty() && self.store.known_drives().iter().any(is_back)
    }

    async fn end(&mut self, mut cycle: Cycle) -> Result<(), WorkError> {
        if let Some(after) = cycle.recent_after {
            self.recent_to_repeat = Some((after, cycle.report));
            return Ok(());
        }
        cycle.report.as_of_ms = self.clock.now_ms();
        self.last.send_replace(cycle.report);
        Ok(self.save(None).await?)
    }
}

/// A full drive counts as online here: it may stay full for months, and reads from it are reliable.
fn is_compared(drive: &Drive) -> bool {
    drive.state.is_well() || drive.is_full()
}

#[async_trait]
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
        // The next holder reports them.
        self.last.send_modify(|last| last.unchecked.clear());
    }

    /// After `Idle` the next call begins a cycle, as `admin worker run` asks, unless `wait` has ended for other work.
    async fn work(&mut self) -> Result<Progress, WorkError> {
        if self.compare_behind().await? {
            return Ok(Progress::Busy);
        }
        let is_between_cycles = std::mem::take(&mut self.is_between_cycles);
        if self.checkpoint.is_none() {
            self.cycle = Some(self.resume().await?);
        } else if self.behind.as_ref().is_some_and(Behind::needs_cycle) {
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

    /// Until the next cycle is due, a drive that was skipped is back or one was adopted, or the marks call for work.
    async fn wait(&mut self) {
        loop {
            let left = self.due.saturating_duration_since(Instant::now());
            if left.is_zero() || self.last.borrow().adopted > 0 {
                // Never one after the other without a pause, whatever the period is.
                return tokio::time::sleep(SHORTEST_PAUSE).await;
            }
            tokio::time::sleep(left.min(LOOK_EVERY)).await;
            if self.has_missed_drive() {
                return;
            }
            if self.calls_for_repeat(&self.last.borrow()) {
                self.is_repeat = true;
                return;
            }
            if let Some((after, report)) = &self.recent_to_repeat
                && self.calls_for_repeat(report)
            {
                self.cycle = Some(Cycle::recent(*after));
                return;
            }
            if self.is_called_by_marks() {
                self.is_between_cycles = true;
                return;
            }
        }
    }

    fn doing(&self) -> String {
        let (words, report) = match &self.cycle {
            Some(cycle) if cycle.files.drives_left() > 0 => {
                return format!(
                    "checking the folders of {} drives",
                    cycle.files.drives_left()
                );
            }
            Some(cycle) => ("compared so far", cycle.report.clone()),
            None => ("compared", self.last.borrow().clone()),
        };
        format!(
            "{} fragments {words}: {} missing, {} unreferenced ({} of them new), {} too recent \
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

/// Blobs of one page: some thousand expected fragments, a few hundred kilobytes.
const PAGE: usize = 500;
/// How soon a drive that is back is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Between two cycles at least.
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
