//! Detects drives that commit much later than the other drives of the same writes.
//!
//! The fragments of one write have the same size, class and region, and commit at the same time.
//! Their median commit time is therefore a baseline that follows the load, and a pause of this
//! process makes no drive look slow. A slow node appears as slow drives.
//!
//! Writes avoid slow drives (`placement/substitute.rs`), except for an occasional *trial* write
//! that detects a recovery. All drives share the trials, so a slow node with many drives delays no
//! more writes than one slow drive.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use holdfast_types::DriveId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The commit latency scores of the drives.
#[derive(Debug, Default)]
pub(crate) struct SlowDrives(Mutex<State>);

/// The timing of one fragment's commit. If the write stopped waiting for the commit, `took` is the
/// time until then.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommitTime {
    pub(crate) drive: DriveId,
    pub(crate) began: Instant,
    pub(crate) took: Duration,
}

#[derive(Debug, Default)]
struct State {
    /// Only drives with a score above 0.
    drives: HashMap<DriveId, DriveScore>,
    /// The time of the last trial, or `None` if a trial is due.
    last_trial: Option<Instant>,
    writes_since_trial: u32,
}

#[derive(Debug)]
struct DriveScore {
    /// A late commit adds 1, up to [`SLOW_SCORE`]. A timely one subtracts 1.
    score: u32,
    /// The end of the last commit that was counted.
    last_commit_end: Instant,
    /// When the score first reached [`SLOW_SCORE`].
    slow_since: Option<Instant>,
    /// The delay of the last late commit relative to the median. Set once the drive has been slow
    /// for [`REPORT_AFTER`].
    reported_delay: Option<Duration>,
}

impl CommitTime {
    pub(crate) fn since(drive: DriveId, began: Instant) -> Self {
        let took = began.elapsed();
        Self { drive, began, took }
    }
}

impl SlowDrives {
    /// Compares the commits of one write.
    pub(crate) fn record(&self, commits: &mut [CommitTime]) {
        if commits.len() < 2 {
            return;
        }
        commits.sort_unstable_by_key(|commit| commit.took);
        let median = commits[(commits.len() - 1) / 2].took;
        let limit = (median * LATE_FACTOR).max(median + LATE_MIN);
        let mut state = self.0.lock();
        for commit in &*commits {
            match commit.took > limit {
                true => state.count_late(commit, commit.took - median),
                false => state.count_timely(commit),
            }
        }
    }

    /// Returns the drives that a write should avoid. The set is empty if no `planned` drive is
    /// slow, or if this write is a trial.
    pub(crate) fn to_avoid(&self, mut planned: impl Iterator<Item = DriveId>) -> HashSet<DriveId> {
        let mut state = self.0.lock();
        let is_slow = |drive| state.drives.get(&drive).is_some_and(DriveScore::is_slow);
        if !planned.any(is_slow) || state.take_trial() {
            return HashSet::new();
        }
        let slow = state.drives.iter().filter(|(_, record)| record.is_slow());
        slow.map(|(drive, _)| *drive).collect()
    }

    /// Returns the delay of each drive that is reported as slow. See
    /// [`Blobs::slow_drives`](crate::Blobs::slow_drives).
    pub(crate) fn delays_ms(&self) -> BTreeMap<DriveId, u64> {
        let mut state = self.0.lock();
        state.drives.retain(|_, record| !record.is_expired());
        let drives = state.drives.iter();
        drives
            .filter_map(|(drive, it)| Some((*drive, it.reported_delay?.as_millis() as u64)))
            .collect()
    }
}

impl State {
    fn count_late(&mut self, commit: &CommitTime, delay: Duration) {
        let new = || DriveScore {
            score: 0,
            last_commit_end: commit.began,
            slow_since: None,
            reported_delay: None,
        };
        let record = self.drives.entry(commit.drive).or_insert_with(new);
        if record.is_expired() {
            *record = new();
        }
        if !record.advance_to(commit) {
            return;
        }
        record.score = (record.score + 1).min(SLOW_SCORE);
        if record.score == SLOW_SCORE {
            let since = *record.slow_since.get_or_insert(record.last_commit_end);
            record.reported_delay = (commit.began >= since + REPORT_AFTER).then_some(delay);
        }
    }

    fn count_timely(&mut self, commit: &CommitTime) {
        let Some(record) = self.drives.get_mut(&commit.drive) else {
            return;
        };
        if record.is_expired() {
            self.drives.remove(&commit.drive);
            return;
        }
        if !record.advance_to(commit) {
            return;
        }
        if record.is_slow() {
            // A timely commit on a slow drive was a successful trial. It delayed no client, so the
            // next trial is due immediately.
            self.last_trial = None;
        }
        record.score -= 1;
        if record.score == 0 {
            self.drives.remove(&commit.drive);
        }
    }

    fn take_trial(&mut self) -> bool {
        self.writes_since_trial = self.writes_since_trial.saturating_add(1);
        let is_due = self.last_trial.is_none_or(|last| {
            last.elapsed() >= TRIAL_INTERVAL && self.writes_since_trial >= WRITES_PER_TRIAL
        });
        if is_due {
            (self.last_trial, self.writes_since_trial) = (Some(Instant::now()), 0);
        }
        is_due
    }
}

impl DriveScore {
    /// Returns whether the commit counts. Overlapping commits count once, because they may have
    /// waited for the same pause.
    fn advance_to(&mut self, commit: &CommitTime) -> bool {
        let is_later = commit.began >= self.last_commit_end;
        if is_later {
            self.last_commit_end = commit.began + commit.took;
        }
        is_later
    }

    fn is_slow(&self) -> bool {
        self.slow_since.is_some() && !self.is_expired()
    }

    fn is_expired(&self) -> bool {
        self.last_commit_end.elapsed() > EXPIRY
    }
}

/// A commit is late if it exceeds both this multiple of the median and the median plus `LATE_MIN`.
const LATE_FACTOR: u32 = 4;
/// Minimum delay of a late commit. It exceeds the time of a few seeks and the latency between
/// zones, so neither makes a drive look slow.
const LATE_MIN: Duration = Duration::from_millis(100);
/// The score at which a drive is slow. One or two late commits can be chance.
const SLOW_SCORE: u32 = 3;
/// Avoiding a drive is cheap and begins immediately. Operators are notified only if the drive stays
/// slow for this long.
const REPORT_AFTER: Duration = Duration::from_secs(15);
const TRIAL_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum number of writes between trials. Otherwise every write of a quiet store would be a
/// trial.
const WRITES_PER_TRIAL: u32 = 16;
/// A drive that has had no write for this long no longer counts as slow.
const EXPIRY: Duration = Duration::from_secs(600);
