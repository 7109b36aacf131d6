//! The *census* counts blobs (stored bodies of a PUT or part) by how many more fragment losses they
//! can survive. The status and the metrics show its result.
//!
//! *Debts* (rows that queue a fragment for repair) record only the damage that writers and readers
//! found, not the fragments of a drive that was just removed. So the census scans the *placement
//! sets*, the groups of blobs that lie on the same drives. For each set, it counts the fragments
//! that are on readable drives and have no debt. `spares` is how many of these fragments may be
//! lost before the blobs become unreadable.
//!
//! Blobs that span fewer zones or nodes than they could are counted too, for the worker `spread`.
//! The cost grows with the number of sets, and so of drives. Each result carries the time of its
//! pass.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Spread;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter, SetWalk};
use holdfast_types::{Clock, Drive, DriveId, DriveState, FragmentStore, Layout};
use tokio::sync::watch;

use crate::cluster::marks::Marks;
use crate::worker::{Progress, WorkError, Worker};

/// The result of a complete census pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Risk {
    /// When the pass ended.
    pub as_of_ms: u64,
    /// Number of blobs whose placement can be read.
    pub blobs: u64,
    /// Number of blobs whose placement can't be read.
    pub unknown: u64,
    /// Number of blobs with fewer available fragments than their layout has, by how many more may
    /// be lost. A negative key means that the blob is unreadable now.
    pub at_risk_by_spares: BTreeMap<i16, u64>,
    /// The fewest spares that any blob has, at risk or not, and that blob's layout.
    pub weakest: Option<(i16, Layout)>,
    /// The highest `m` of any blob's layout.
    pub max_parity: u8,
    /// Blobs whose fragments span too few zones or nodes.
    pub misplaced: Misplaced,
    /// The drives whose fragments counted as intact, each with the *session* of its storage node: a
    /// number that changes when the node restarts.
    pub trusted_drives: BTreeMap<DriveId, Option<u64>>,
}

/// Blobs that span fewer zones or nodes than a new write would if all drives were healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Misplaced {
    /// Number of misplaced blobs.
    pub blobs: u64,
    /// Number of misplaced blobs with a fragment that can move now. The others wait for drives that
    /// are offline or full.
    pub movable: u64,
}

impl Risk {
    /// Returns whether more blobs may be at risk than were counted. That is the case if a drive
    /// that counted as intact has since gone offline or been rolled back. It is also the case if
    /// the drive's node has restarted, because the drive may have been rolled back meanwhile.
    pub fn is_outdated(&self, drives: &[Drive], marks: Option<&Marks>) -> bool {
        let behind = marks.map(|it| it.status().behind).unwrap_or_default();
        drives.iter().any(|drive| {
            self.trusted_drives.get(&drive.id).is_some_and(|session| {
                !drive.state.readable()
                    || behind.contains_key(&drive.id)
                    || marks.is_some_and(|it| it.session(drive.id) != *session)
            })
        })
    }

    /// Returns the number of blobs with fewer available fragments than their layout has.
    pub fn at_risk(&self) -> u64 {
        self.at_risk_by_spares.values().sum()
    }

    /// Returns the number of blobs that can't be read now.
    pub fn unreadable(&self) -> u64 {
        self.at_risk_by_spares
            .range(..0)
            .map(|(_, blobs)| blobs)
            .sum()
    }

    /// The fewest spares that any blob at risk has.
    pub fn fewest_spares(&self) -> Option<i16> {
        self.at_risk_by_spares.keys().next().copied()
    }

    fn count(&mut self, set: &PlacementSet, drives: &Drives) {
        let layout = set.sample.placement.layout;
        let reachable_spares = set.spares(|it| drives.readable.contains(&it));
        let certain_spares =
            set.spares(|it| drives.readable.contains(&it) && !drives.behind.contains(&it));
        self.blobs += set.blobs;
        // A fragment on a rolled-back drive may or may not exist. It does not count as a spare, but
        // it must not make the blob count as unreadable either.
        let spares = certain_spares.max(reachable_spares.min(0));
        if set.blobs > 0 {
            self.max_parity = self.max_parity.max(layout.m());
            if self.weakest.is_none_or(|it| spares < it.0) {
                self.weakest = Some((spares, layout));
            }
        }
        if certain_spares < i16::from(layout.width() - layout.k()) {
            *self.at_risk_by_spares.entry(spares).or_default() += set.blobs;
        }
        let would_move = |planner: &Option<Spread>| {
            let planner = planner.as_ref();
            planner.is_some_and(|spread| !spread.moves(&set.sample).is_empty())
        };
        if would_move(&drives.spread_if_healthy) {
            self.misplaced.blobs += set.blobs;
            if would_move(&drives.spread) {
                self.misplaced.movable += set.blobs;
            }
        }
    }
}

/// The worker that runs the census.
pub struct Census {
    metadata: Metadata,
    store: Arc<dyn FragmentStore>,
    clock: Arc<dyn Clock>,
    result: watch::Sender<Option<Risk>>,
    changes: Option<watch::Receiver<()>>,
    pass: Option<Pass>,
    last_drives: HashMap<DriveId, DriveState>,
    last_duration: Duration,
    last_ended: tokio::time::Instant,
    /// Whether the last pass counted each blob once. Otherwise the next one comes sooner.
    was_exact: bool,
    marks: Option<Marks>,
    /// The drives that the last pass counted as rolled back.
    last_behind: HashSet<DriveId>,
}

impl Census {
    /// Creates the worker, and a receiver for the result of the last complete pass.
    pub fn new(
        metadata: Metadata,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
    ) -> (Self, watch::Receiver<Option<Risk>>) {
        let (result, receiver) = watch::channel(None);
        let census = Self {
            metadata,
            store,
            clock,
            result,
            changes: None,
            pass: None,
            last_drives: HashMap::new(),
            last_duration: Duration::ZERO,
            last_ended: tokio::time::Instant::now(),
            was_exact: true,
            marks: None,
            last_behind: HashSet::new(),
        };
        (census, receiver)
    }

    /// Makes the census run again soon after `changes` signals that the pending repairs have
    /// changed.
    #[must_use]
    pub fn rerun_on(mut self, changes: watch::Receiver<()>) -> Self {
        self.changes = Some(changes);
        self
    }

    /// Makes the census count the fragments on rolled-back drives as at risk.
    #[must_use]
    pub fn with_marks(mut self, marks: Option<Marks>) -> Self {
        self.marks = marks;
        self
    }

    /// Returns the members of `drives` that the database has recorded as rolled back.
    fn recorded_behind(&self, drives: &HashSet<DriveId>) -> HashSet<DriveId> {
        let behind = self.marks.iter().flat_map(|marks| marks.status().behind);
        let behind = behind.map(|(drive, _)| drive);
        behind.filter(|drive| drives.contains(drive)).collect()
    }

    async fn begin(&mut self) -> Result<Pass, WorkError> {
        if let Some(changes) = &mut self.changes {
            changes.mark_unchanged();
        }
        let mut drives = Drives::new(&self.store.drives());
        let session = |drive: DriveId| self.marks.as_ref().and_then(|it| it.session(drive));
        let mut trusted_drives: BTreeMap<_, _> = drives
            .readable
            .iter()
            .map(|it| (*it, session(*it)))
            .collect();
        // Check the drives for a rollback now, instead of using the last background check. A drive
        // whose node has just returned must not count as intact before it is checked.
        if let Some(marks) = &self.marks {
            let readable = drives.readable.iter().copied().collect();
            drives.behind.extend(marks.behind_now(readable).await?);
        }
        trusted_drives.retain(|drive, _| !drives.behind.contains(drive));
        Ok(Pass {
            began: Instant::now(),
            walk: SetWalk::new(SetFilter::All),
            drives,
            risk: Risk {
                trusted_drives,
                ..Risk::default()
            },
        })
    }
}

#[boxed]
impl Worker for Census {
    fn name(&self) -> &'static str {
        "census"
    }

    /// Needs no lease: the census changes nothing, and each process reports its own count.
    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let mut pass = match self.pass.take() {
            Some(pass)
                if self
                    .recorded_behind(&pass.drives.readable)
                    .is_subset(&pass.drives.behind) =>
            {
                pass
            }
            _ => self.begin().await?,
        };
        for set in self.metadata.next_sets(&mut pass.walk).await? {
            pass.risk.count(&set, &pass.drives);
        }
        if !pass.walk.is_at_end() {
            self.pass = Some(pass);
            return Ok(Progress::Busy);
        }
        pass.risk.unknown = pass.walk.unreadable();
        pass.risk.as_of_ms = self.clock.now_ms();
        self.was_exact = pass.walk.is_exact();
        self.last_duration = pass.began.elapsed();
        self.last_ended = tokio::time::Instant::now();
        self.last_drives = pass.drives.states;
        self.last_behind = pass.drives.behind;
        self.result.send_replace(Some(pass.risk));
        Ok(Progress::Idle)
    }

    /// Waits until a drive changes its state, the debts change, or the count is too old.
    async fn wait(&mut self) {
        let pause = match self.was_exact {
            true => PAUSE,
            false => (self.last_duration * 100).clamp(POLL_INTERVAL, PAUSE),
        };
        let until = self.last_ended + pause.max(self.last_duration * 10);
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            let debts_changed = self
                .changes
                .as_ref()
                .is_some_and(|changes| changes.has_changed().unwrap_or(false));
            // Debts change constantly during a large repair, so limit counting to a tenth of the
            // time.
            if debts_changed && self.last_ended.elapsed() >= self.last_duration * 10 {
                return;
            }
            let drives = self.store.known_drives();
            let is_outdated = |risk: &Risk| risk.is_outdated(&drives, self.marks.as_ref());
            let changed = self.result.borrow().as_ref().is_some_and(is_outdated)
                || drives
                    .iter()
                    .any(|drive| self.last_drives.get(&drive.id) != Some(&drive.state));
            let readable = self
                .last_drives
                .iter()
                .filter(|(_, state)| state.readable());
            let readable = readable.map(|(drive, _)| *drive).collect();
            if changed || self.recorded_behind(&readable) != self.last_behind {
                return;
            }
        }
    }

    fn doing(&self) -> String {
        match (&self.pass, &*self.result.borrow()) {
            (Some(pass), _) => format!("{} blobs counted in this pass", pass.risk.blobs),
            (None, Some(risk)) => {
                let unknown = match risk.unknown {
                    0 => String::new(),
                    unknown => format!("; the placements of {unknown} more can't be read"),
                };
                let (blobs, at_risk) = (risk.blobs, risk.at_risk());
                format!("{blobs} blobs, {at_risk} of them at risk{unknown}")
            }
            (None, None) => "not started".to_owned(),
        }
    }
}

struct Pass {
    began: Instant,
    walk: SetWalk,
    drives: Drives,
    risk: Risk,
}

struct Drives {
    states: HashMap<DriveId, DriveState>,
    readable: HashSet<DriveId>,
    /// The readable drives that were rolled back, and that the inventory has not checked yet.
    behind: HashSet<DriveId>,
    /// Plans moves into more zones or nodes, among the drives in their current states.
    spread: Option<Spread>,
    /// Like `spread`, but as if all drives were healthy.
    spread_if_healthy: Option<Spread>,
}

impl Drives {
    fn new(drives: &[Drive]) -> Self {
        let readable = drives.iter().filter(|drive| drive.state.readable());
        Self {
            readable: readable.map(|drive| drive.id).collect(),
            behind: HashSet::new(),
            states: drives.iter().map(|drive| (drive.id, drive.state)).collect(),
            spread: Spread::over(drives),
            spread_if_healthy: Spread::assuming_healthy(drives),
        }
    }
}

/// Maximum age of a count while nothing changes. It is raised to ten times the duration of a pass,
/// so that a big store is not counted all the time.
const PAUSE: Duration = Duration::from_secs(30);
/// Interval between checks of the drives' states.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
