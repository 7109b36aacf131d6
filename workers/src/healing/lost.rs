//! Records the fragments of lost drives as debts (pending repairs).
//!
//! A drive counts as lost when it has been unreadable for a configured time, for whatever reason
//! (removed, wiped, faulty). The worker then *walks* (scans) its placement sets, the groups of
//! blobs that lie on the same drives, and each fragment on it becomes a debt. The repair rebuilds
//! the fragment elsewhere, or clears the debt without copying if the drive is back by then. This
//! process measures the time, so it starts over after a restart. The walk is repeated while a drive
//! is lost, because writes that were in flight when it failed may commit after a walk has passed.
//!
//! There are three special cases:
//!
//! - If no node of a zone responds, the wait is longer, because a zone is more often cut off than
//!   destroyed.
//! - A draining drive that is unreadable counts as lost at once, because an operator wants it
//!   removed.
//! - A drive that an operator has removed counts as lost at once. It is walked until one complete
//!   walk finds nothing new. That walk must begin after the end of all transactions that were
//!   running at the removal. Later transactions record the debts for that drive themselves. No
//!   timeout is involved, because a process may have been down for days.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::{DriveDuty, Running};
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::placement::index::{PlacementSet, SetFilter};
use holdfast_metadata::repair::BlobWithDebts;
use holdfast_types::{Drive, DriveId, FragmentIndex, FragmentStore};
use tokio::time::Instant;

use crate::healing::debt_on;
use crate::placement::moves::Selection;
use crate::worker::{Progress, WorkError, Worker};

/// The worker that notices lost drives.
pub struct LostDrives {
    metadata: Metadata,
    store: Arc<dyn FragmentStore>,
    gone_after: Duration,
    /// The delay that replaces `gone_after` when a whole zone is offline.
    zone_gone_after: Duration,
    /// When each unreadable drive was first seen unreadable.
    unreadable_since: HashMap<DriveId, Instant>,
    /// Removed drives that still need a complete walk, each with the transactions that were running
    /// when its removal was seen.
    removed: BTreeMap<DriveId, Running>,
    /// Removed drives that need no more walks, because all their fragments have debts or were
    /// rebuilt.
    finished_drives: BTreeSet<DriveId>,
    /// The drives of the current walk, or of the last one.
    lost: BTreeSet<DriveId>,
    walk: Option<Walk>,
    /// When the same drives are walked again.
    next_walk_at: Instant,
    found_fragments: u64,
}

struct Walk {
    began: Instant,
    selection: Selection,
    /// Whether the walk found a fragment that is on a lost drive and has no debt yet.
    /// `has_reported` says whether it also recorded debts.
    has_found: bool,
    has_reported: bool,
    /// Removed drives for which this walk is final, because no transaction can add fragments to
    /// them any more.
    final_for: BTreeSet<DriveId>,
}

impl LostDrives {
    /// Creates a worker that treats drives as lost once they have been unreadable for `gone_after`.
    pub fn new(metadata: Metadata, store: Arc<dyn FragmentStore>, gone_after: Duration) -> Self {
        Self {
            metadata,
            store,
            gone_after,
            zone_gone_after: gone_after,
            unreadable_since: HashMap::new(),
            removed: BTreeMap::new(),
            finished_drives: BTreeSet::new(),
            lost: BTreeSet::new(),
            walk: None,
            next_walk_at: Instant::now(),
            found_fragments: 0,
        }
    }

    /// Sets the delay for a zone in which no node responds while other zones do.
    #[must_use]
    pub const fn with_zones(mut self, zone_gone_after: Duration) -> Self {
        self.zone_gone_after = zone_gone_after;
        self
    }

    /// Returns the drives that count as lost now.
    async fn lost_drives(&mut self) -> Result<BTreeSet<DriveId>, WorkError> {
        let mut lost = self.unreadable_too_long();
        let records = self.metadata.drive_records().await?;
        let draining = records
            .iter()
            .filter(|record| record.duty == DriveDuty::Draining)
            .map(|record| record.id);
        lost.extend(draining.filter(|drive| self.unreadable_since.contains_key(drive)));
        let removed = records
            .into_iter()
            .filter(|record| record.duty == DriveDuty::Removed)
            .map(|record| record.id);
        for drive in removed.filter(|drive| !self.finished_drives.contains(drive)) {
            if !self.removed.contains_key(&drive) {
                self.removed.insert(drive, self.metadata.running().await?);
            }
            lost.insert(drive);
        }
        Ok(lost)
    }

    async fn begin(&self, lost: &BTreeSet<DriveId>) -> Result<Walk, WorkError> {
        let mut final_for = BTreeSet::new();
        if !self.removed.is_empty() {
            let now = self.metadata.running().await?;
            let final_drives = self
                .removed
                .iter()
                .filter(|(_, running_at_removal)| now.are_later_than(**running_at_removal));
            final_for.extend(final_drives.map(|(drive, _)| *drive));
        }
        Ok(Walk {
            began: Instant::now(),
            selection: Selection::new(SetFilter::OnDrives(lost.iter().copied().collect())),
            has_found: false,
            has_reported: false,
            final_for,
        })
    }

    /// Finishes a walk. A blob that is repaired during a walk may move to another placement set and
    /// be missed, so only a walk that finds nothing proves that nothing is left.
    async fn end(&mut self, walk: Walk) -> Result<Progress, WorkError> {
        let pause = walk.began.elapsed() * 10;
        if walk.has_reported {
            self.next_walk_at = Instant::now();
            return Ok(Progress::Busy);
        }
        if walk.has_found || !walk.selection.sets.is_complete() {
            self.next_walk_at = Instant::now() + pause.min(WALK_INTERVAL);
            return Ok(Progress::Idle);
        }
        for drive in walk.final_for {
            // Drop the drive's rows of strays (leftover fragments that await deletion), which
            // writes may have added during its removal. Nothing can be deleted from a removed
            // drive, so they would stay forever.
            self.metadata.delete_stray_records(drive).await?;
            self.removed.remove(&drive);
            self.lost.remove(&drive);
            self.finished_drives.insert(drive);
        }
        self.next_walk_at = Instant::now() + pause.max(WALK_INTERVAL);
        Ok(Progress::Idle)
    }

    fn unreadable_too_long(&mut self) -> BTreeSet<DriveId> {
        let now = Instant::now();
        let drives = self.store.drives();
        // If another process can reach the drive, it is not lost: only this process is cut off from
        // it.
        let is_offline =
            |drive: &&Drive| !drive.state.readable() && self.store.may_be_lost(drive.id);
        let before = std::mem::take(&mut self.unreadable_since);
        let offline: Vec<&Drive> = drives.iter().filter(is_offline).collect();
        self.unreadable_since = offline
            .iter()
            .map(|drive| (drive.id, before.get(&drive.id).copied().unwrap_or(now)))
            .collect();
        let reachable = drives
            .iter()
            .filter(|drive| !self.store.is_on_offline_node(drive.id));
        let zones: BTreeSet<&str> = reachable.map(|drive| &*drive.zone).collect();
        let is_lost = |drive: &&Drive| {
            let is_zone_offline = !zones.is_empty() && !zones.contains(&*drive.zone);
            let delay = match is_zone_offline {
                true => self.zone_gone_after.max(self.gone_after),
                false => self.gone_after,
            };
            now.duration_since(self.unreadable_since[&drive.id]) >= delay
        };
        offline
            .into_iter()
            .filter(is_lost)
            .map(|drive| drive.id)
            .collect()
    }

    /// Returns whether a walk is due, because the set of lost drives has changed or the pause has
    /// ended.
    fn is_due(&self, lost: &BTreeSet<DriveId>) -> bool {
        let is_pause_over = Instant::now() >= self.next_walk_at;
        !lost.is_empty() && (*lost != self.lost || is_pause_over)
    }

    /// Returns the debts that are still to be recorded for a blob's fragments on lost drives.
    fn debts_of(&self, placed: &BlobWithDebts) -> Vec<Debt> {
        let has_debt = |index: FragmentIndex| placed.owed.iter().any(|debt| debt.index == index);
        (placed.blob.fragments())
            .filter(|(drive, id)| self.lost.contains(drive) && !has_debt(id.index))
            .map(|(drive, fragment)| debt_on(drive, fragment, DebtKind::Missing))
            .collect()
    }

    /// Reports the debts of a page of blobs, starting with the blobs that have the fewest spares
    /// (further fragment losses that they can survive).
    async fn step(&mut self, walk: &mut Walk) -> Result<(), WorkError> {
        let (lost, found, has_found) = (&self.lost, &mut self.found_fragments, &mut walk.has_found);
        let rank = |set: &PlacementSet| {
            let drives = set.sample.placement.drives.iter().flatten();
            *found += set.blobs * drives.filter(|it| lost.contains(it)).count() as u64;
            let lacks_debts = set.intact_drives().any(|it| lost.contains(&it));
            *has_found |= lacks_debts;
            lacks_debts.then(|| set.spares(|it| !lost.contains(&it)))
        };
        let page = walk.selection.next(&self.metadata, rank).await?;
        let debts: Vec<Debt> = page.iter().flat_map(|it| self.debts_of(it)).collect();
        for debts in debts.chunks(DEBTS_AT_ONCE) {
            let debts = debts.to_vec();
            self.metadata.report_debts(ReportDebts { debts }).await?;
            walk.has_reported = true;
        }
        if !debts.is_empty() {
            // Keep the index up to date with the debts, because it determines the order of repairs.
            self.metadata.update_placement_index().await?;
        }
        Ok(())
    }
}

#[boxed]
impl Worker for LostDrives {
    fn name(&self) -> &'static str {
        "lost-drives"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let lost = self.lost_drives().await?;
        if self.walk.is_some() && lost != self.lost {
            self.walk = None;
        }
        if self.walk.is_none() {
            if !self.is_due(&lost) {
                if lost.is_empty() {
                    self.lost = lost;
                }
                return Ok(Progress::Idle);
            }
            let walk = self.begin(&lost).await?;
            self.lost = lost;
            self.found_fragments = 0;
            self.walk = Some(walk);
        }
        // A walk whose step fails starts over, and skips the sets that already have their debts.
        let Some(mut walk) = self.walk.take() else {
            return Ok(Progress::Idle);
        };
        self.next_walk_at = Instant::now();
        self.step(&mut walk).await?;
        if walk.selection.is_at_end() {
            return self.end(walk).await;
        }
        self.walk = Some(walk);
        Ok(Progress::Busy)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        let drives = self.store.known_drives();
        let are_readable =
            self.unreadable_since.is_empty() && drives.iter().all(|it| it.state.readable());
        (are_readable && self.lost.is_empty()).then_some(Queue::LeavingDrives)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    fn doing(&self) -> String {
        let not_yet_lost = self.unreadable_since.iter().filter(|(drive, _)| {
            !self.lost.contains(*drive) && !self.finished_drives.contains(*drive)
        });
        let next = not_yet_lost
            .map(|(drive, since)| (self.gone_after.saturating_sub(since.elapsed()), drive))
            .min();
        if let Some((left, drive)) = next {
            return format!(
                "drive {:.8} is away: unless it is back within {} s, its fragments are rebuilt \
                 on other drives",
                drive.to_string(),
                left.as_secs()
            );
        }
        if self.lost.is_empty() {
            return "no drive is lost".to_owned();
        }
        format!(
            "{} drives are lost or removed; the last scan found {} fragments on them",
            self.lost.len(),
            self.found_fragments
        )
    }
}

/// Maximum debts per transaction. Each locks its blob.
const DEBTS_AT_ONCE: usize = 256;
/// Interval between checks for lost drives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between walks while a drive is lost, or ten times the duration of a walk if that is
/// longer.
const WALK_INTERVAL: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests;
