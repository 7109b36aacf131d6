//! Compares drives that are *behind* (rolled back) with the placements, before any other work of
//! the inventory.
//!
//! The newest blobs come first, because a rollback loses those. The pass still covers all blobs,
//! because a recent repair may have put a fragment of an old blob on the drive.
//!
//! A rollback is detected by the drive's *mark*, a counter that it shares with the database and
//! that advances every few seconds. A rollback by less than that interval can't be detected. So
//! after every restart of a storage node, the blobs written in the minutes before the restart are
//! compared too, without raising an alarm.
//!
//! Missing fragments are recorded as *debts*, the rows that queue a repair. The *reconcile state*
//! lasts from a restore of the metadata until an operator confirms it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::DebtKind;
use holdfast_metadata::placement::walk::PlacementWalk;
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentId};

use super::walk::{LIST_PAGE, NEWEST, OLDEST, expected_by};
use super::{Inventory, PAGE};
use crate::cluster::marks::Marks;
use crate::healing::debt_on;
use crate::worker::WorkError;

/// The state of these comparisons.
pub(super) struct RollbackChecks {
    marks: Marks,
    /// For each drive, its *session* (a number that changes when its node restarts), and when that
    /// session was last seen.
    sessions: HashMap<DriveId, (u64, u64)>,
    /// The drives that are being compared.
    passes: BTreeMap<DriveId, Pass>,
    /// When the reconcile state began, as the database and as `marks` reported it at the start of
    /// the last cycle. A different value means another restore, which needs a new cycle.
    reconciling_since_ms: [Option<u64>; 2],
    /// When a step last found no drive to compare.
    idle_ms: Option<u64>,
}

/// The comparison of one drive.
#[derive(Debug, Clone, Copy)]
struct Pass {
    /// When the drive was found to be behind. `None` if its node has only restarted.
    behind_since_ms: Option<u64>,
    /// The blobs in `oldest..end` are still to be compared.
    oldest: BlobId,
    end: BlobId,
}

impl RollbackChecks {
    pub(super) fn new(marks: Marks) -> Self {
        Self {
            marks,
            sessions: HashMap::new(),
            passes: BTreeMap::new(),
            reconciling_since_ms: [None; 2],
            idle_ms: None,
        }
    }

    /// Whether the reconcile state was entered since the last cycle began.
    pub(super) fn needs_cycle(&self) -> bool {
        let since_ms = self.marks.status().reconcile_pending_since_ms;
        since_ms.is_some() && !self.reconciling_since_ms.contains(&since_ms)
    }

    /// Records the reconcile state in which a new cycle begins. `marks` caches that state and may
    /// lag behind the database, so its value is recorded too and does not trigger another cycle.
    pub(super) fn begin_cycle(&mut self, reconcile_pending_since_ms: Option<u64>) {
        let cached_since_ms = self.marks.status().reconcile_pending_since_ms;
        self.reconciling_since_ms = [reconcile_pending_since_ms, cached_since_ms];
    }

    /// Starts a pass for each drive in `online` that needs one. Returns the drives that have a
    /// pass.
    fn plan(&mut self, online: Vec<DriveId>, now_ms: u64) -> Vec<(DriveId, Pass)> {
        let behind = self.marks.status().behind;
        for &drive in &online {
            let (behind_since_ms, running_pass) =
                (behind.get(&drive).copied(), self.passes.get(&drive));
            let is_newly_behind = behind_since_ms.is_some()
                && running_pass.is_none_or(|pass| pass.behind_since_ms != behind_since_ms);
            let running_pass = running_pass.map(|pass| pass.oldest);
            let oldest_after_restart = self.marks.session(drive).and_then(|session| {
                let (previous_session, seen_ms) = self.sessions.insert(drive, (session, now_ms))?;
                (previous_session != session)
                    .then(|| BlobId::lower_bound_at(seen_ms.saturating_sub(RECENT_MS)))
            });
            let oldest = match oldest_after_restart {
                _ if is_newly_behind => OLDEST,
                Some(recent) => running_pass.map_or(recent, |oldest| oldest.min(recent)),
                None => continue,
            };
            let pass = Pass {
                behind_since_ms,
                oldest,
                end: NEWEST,
            };
            self.passes.insert(drive, pass);
        }
        let pass = |drive| Some((drive, *self.passes.get(&drive)?));
        online.into_iter().filter_map(pass).collect()
    }
}

impl Inventory {
    /// The online drives that are to be compared.
    fn passes(&mut self) -> Vec<(DriveId, Pass)> {
        let Some(behind) = &mut self.behind else {
            return Vec::new();
        };
        let drives = self.store.known_drives();
        let online = drives
            .iter()
            .filter(|drive| drive.state.is_online_or_draining());
        let online = online.map(|drive| drive.id).collect();
        behind.plan(online, self.metadata.now_ms())
    }

    /// Returns whether a rolled-back drive, a restarted node or a restored database needs a
    /// comparison now.
    pub(super) fn has_rollback_work(&mut self) -> bool {
        !self.passes().is_empty()
            || self
                .behind
                .as_ref()
                .is_some_and(RollbackChecks::needs_cycle)
    }

    /// Compares the newest page that any drive still needs. Returns whether a drive made progress.
    pub(super) async fn compare_rolled_back(&mut self) -> Result<bool, WorkError> {
        let now_ms = self.clock.now_ms();
        let idle_ms = self.behind.as_ref().and_then(|behind| behind.idle_ms);
        if self.cycle.is_some()
            && idle_ms.is_some_and(|idle_ms| now_ms.abs_diff(idle_ms) < PLAN_EVERY_MS)
        {
            return Ok(false);
        }
        let mut passes = self.passes();
        if let Some(behind) = &mut self.behind {
            behind.idle_ms = passes.is_empty().then_some(now_ms);
        }
        // Newest first. Drives at the same position share the page.
        passes.sort_by_key(|(_, pass)| pass.end);
        while let Some(&(_, Pass { end, .. })) = passes.last() {
            let (first, placed) = self.page_before(end).await?;
            let (mut expected, mut has_progress) = (expected_by(&placed), false);
            while let Some((drive, pass)) = passes.pop_if(|(_, pass)| pass.end == end) {
                let expected_ids = expected.remove(&drive).unwrap_or_default();
                if self.compare_page(drive, expected_ids).await? {
                    self.record_progress(drive, Pass { end: first, ..pass })
                        .await?;
                    has_progress = true;
                }
            }
            if has_progress {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the last page of placements before `end`, and the first blob id that it covers.
    async fn page_before(&self, end: BlobId) -> Result<(BlobId, Vec<BlobLocation>), WorkError> {
        let Some(first) = self.metadata.first_blob_before(end, PAGE).await? else {
            return Ok((OLDEST, Vec::new()));
        };
        let (mut walk, mut placed) = (PlacementWalk::starting_at(first), Vec::new());
        while !walk.is_past(end) {
            let Some(page) = self.metadata.next_placements(&walk, PAGE + 1).await? else {
                break;
            };
            walk.pass(&page);
            placed.extend(page.placed.into_iter().filter(|it| it.blob < end));
        }
        Ok((first, placed))
    }

    /// Records the fragments of `expected_ids` that the drive lacks as debts. Returns `false` if the
    /// drive did not respond.
    async fn compare_page(
        &self,
        drive: DriveId,
        mut expected_ids: BTreeSet<FragmentId>,
    ) -> Result<bool, WorkError> {
        let (Some(mut after), Some(last)) =
            (expected_ids.first().cloned(), expected_ids.last().cloned())
        else {
            return Ok(true);
        };
        let mut limit = expected_ids.len();
        while after < last {
            let Ok(mut listed) = self.store.list(drive, Some(&after), limit).await else {
                return Ok(false);
            };
            for fragment in &listed {
                expected_ids.remove(fragment);
            }
            let is_end = listed.len() < limit;
            match listed.pop() {
                Some(next) if !is_end => (after, limit) = (next, LIST_PAGE),
                _ => break,
            }
        }
        let mut debts = Vec::new();
        for fragment in expected_ids {
            match self.is_missing(drive, &fragment).await {
                Some(true) => debts.push(debt_on(drive, fragment, DebtKind::Missing)),
                Some(false) => {}
                None => return Ok(false),
            }
        }
        for debts in debts.chunks(DEBTS_AT_ONCE) {
            let debts = debts.to_vec();
            self.metadata.report_debts(ReportDebts { debts }).await?;
        }
        Ok(true)
    }

    /// Records a drive's progress, or that its comparison is complete.
    async fn record_progress(&mut self, drive: DriveId, pass: Pass) -> Result<(), WorkError> {
        let Some(behind) = &mut self.behind else {
            return Ok(());
        };
        if pass.end > pass.oldest {
            behind.passes.insert(drive, pass);
            return Ok(());
        }
        if let Some(since_ms) = pass.behind_since_ms {
            self.metadata
                .record_drive_reconciled(drive, since_ms)
                .await?;
            behind.marks.records().await?;
            tracing::info!(%drive, "checked a drive that was rolled back; repair will rebuild its missing fragments");
        }
        behind.passes.remove(&drive);
        Ok(())
    }
}

/// While a cycle runs, drives are checked for a rollback only this often, because the check visits
/// every drive.
const PLAN_EVERY_MS: u64 = 1000;
/// How far back blobs count as recent. A blob's id is generated when its upload begins, which may
/// be this long before the node stores the fragment.
pub(super) const RECENT_MS: u64 = 600_000;
/// Maximum debts per transaction. Each locks its blob until the transaction ends.
const DEBTS_AT_ONCE: usize = 50;
