//! The scrub repeatedly reads every block of a drive and verifies its checksum, once per configured
//! period.
//!
//! A [`Scrub`] walks one drive in fragment id order, which is the order of age. Its rate follows
//! from the remaining bytes and time, so that a cycle takes [`CYCLE_SHARE`] of the period. The rest
//! of the period is slack for a drive that was offline. The scrub works for at most its share of
//! the time (a quarter by default), reads at most a megabyte at once, and queues with all other
//! readers. Its position is saved in a small file on the drive (see `cursor`).
//!
//! Damage is reported to a [`ScrubReport`], with retries until it is accepted. The saved position
//! never passes a fragment whose damage is not recorded durably.

pub(crate) mod cursor;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_types::{Clock, DriveId, FragmentId, StoreError};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::drive::LocalDrive;
use crate::drive::verify::PieceCheck;
use cursor::{Cursor, CursorFiles, MAX_MARKS, Mark, Pass};

/// What is wrong with a fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// The fragment is in the index but does not exist.
    Missing,
    /// Its header or a block is corrupt or unreadable.
    Corrupt,
}

/// A finding could not be recorded. The scrub reports it again later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("can't record a damaged fragment: {0}")]
pub struct ReportFailed(pub String);

/// Records the findings of a scrub.
#[boxed]
pub trait ScrubReport: Send + Sync {
    /// Records a bad fragment. A fragment may be reported more than once, and one that was deleted
    /// concurrently may be reported as missing.
    ///
    /// # Errors
    /// [`ReportFailed`] if the finding must be reported again.
    async fn bad(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        finding: Finding,
    ) -> Result<(), ReportFailed>;

    /// Waits until a drive's findings are recorded durably, if [`ScrubReport::bad`] only queues them.
    ///
    /// # Errors
    /// [`ReportFailed`] if some are still queued.
    async fn flush(&self, _drive: DriveId) -> Result<(), ReportFailed> {
        Ok(())
    }
}

/// The progress of a drive's scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubProgress {
    /// Number of completed cycles.
    pub cycles: u64,
    /// Number of fragments that this cycle has verified.
    pub verified: u64,
    /// Number of fragments on the drive.
    pub fragments: u64,
    /// Fragments that this cycle found missing or corrupt.
    pub bad: u64,
    /// The time since which every fragment on the drive has been verified or written, or 0 if
    /// unknown.
    pub verified_since_ms: u64,
    /// Whether this cycle is done and the next is not due.
    pub is_resting: bool,
}

/// What a step did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubStep {
    /// There is more to read: see [`Scrub::pause`].
    More,
    /// The cycle is done; the next is not due.
    Done,
    /// The drive is unavailable. The scrub resumes at the same position when it returns.
    DriveOffline,
}

/// The scrub of one drive.
pub struct Scrub {
    drive: Arc<LocalDrive>,
    clock: Arc<dyn Clock>,
    loaded: Option<LoadedCursor>,
    page: VecDeque<FragmentId>,
    /// The last fragment taken from a page.
    last_listed: Option<FragmentId>,
    /// The fragment that is being read, and its next block.
    reading: Option<(FragmentId, u64)>,
    /// The segment that was last evicted from the page cache. Consecutive small fragments share a
    /// segment, which is evicted only once for all of them.
    segment: Option<u64>,
    saved_at: Instant,
    /// When the next step should run.
    next_step_at: Instant,
    is_drive_offline: bool,
    /// Whether an operator requested this cycle. If so, only the time share limits its rate.
    is_urgent: bool,
    share_percent: u8,
}

/// The scrub's position, once it has been loaded from the drive.
struct LoadedCursor {
    cursor: Cursor,
    stored: CursorFiles,
}

impl Scrub {
    pub(crate) fn new(drive: Arc<LocalDrive>, clock: Arc<dyn Clock>) -> Self {
        Self {
            drive,
            clock,
            loaded: None,
            page: VecDeque::new(),
            last_listed: None,
            reading: None,
            segment: None,
            saved_at: Instant::now(),
            next_step_at: Instant::now(),
            is_drive_offline: false,
            is_urgent: false,
            share_percent: Self::DEFAULT_SHARE_PERCENT,
        }
    }

    /// The default share of the time. At a quarter, the scrub hardly slows other users of the
    /// drive.
    pub const DEFAULT_SHARE_PERCENT: u8 = 25;

    /// Limits the scrub to this share of the time, from 1 to 100 percent. If the share is too
    /// small, cycles take longer than the period.
    pub fn set_share(&mut self, percent: u8) {
        self.share_percent = percent.clamp(1, 100);
    }

    /// The drive.
    pub fn drive(&self) -> DriveId {
        self.drive.id()
    }

    /// Returns the drive's path, for display.
    pub fn location(&self) -> String {
        self.drive.location()
    }

    /// Returns the scrub's progress.
    pub fn progress(&self) -> ScrubProgress {
        self.drive.scrub_progress()
    }

    /// Whether the drive could not be read at the last step.
    pub const fn is_drive_offline(&self) -> bool {
        self.is_drive_offline
    }

    /// How long to wait before the next step.
    pub fn pause(&self) -> Duration {
        self.next_step_at.saturating_duration_since(Instant::now())
    }

    /// Verifies one piece of one fragment. Cancellation loses only the work on that piece.
    ///
    /// # Errors
    /// [`ReportFailed`]. The next step reads the same piece again.
    #[boxed]
    pub async fn step(&mut self, report: &dyn ScrubReport) -> Result<ScrubStep, ReportFailed> {
        let began = Instant::now();
        match self.try_step(report).await {
            Ok(StepResult::Done) => {
                self.is_drive_offline = false;
                // Wake at a multiple of the interval, so that one timer serves the idle scrubs of
                // all drives.
                let past_ms = self.clock.now_ms() % RECHECK_INTERVAL.as_millis() as u64;
                self.next_step_at =
                    Instant::now() + RECHECK_INTERVAL - Duration::from_millis(past_ms);
                Ok(ScrubStep::Done)
            }
            Ok(StepResult::Read(bytes)) => {
                self.is_drive_offline = false;
                let now = Instant::now();
                let worked = now - began;
                let share = u32::from(self.share_percent);
                let rest = worked * (100 - share) / share;
                self.next_step_at = now + self.target_duration(bytes).max(rest);
                Ok(ScrubStep::More)
            }
            Err(StepError::ReportFailed(error)) => Err(error),
            Err(StepError::Store(error)) => {
                if !self.is_drive_offline {
                    tracing::debug!(drive = %self.drive.id(), %error, "scrub paused: the drive is unavailable");
                }
                self.is_drive_offline = true;
                self.next_step_at = Instant::now() + RECHECK_INTERVAL;
                Ok(ScrubStep::DriveOffline)
            }
        }
    }

    async fn try_step(&mut self, report: &dyn ScrubReport) -> Result<StepResult, StepError> {
        let now_ms = self.clock.now_ms();
        self.load(now_ms).await?;
        if self.drive.is_scrub_requested.load(Ordering::SeqCst) {
            self.start_requested_cycle(now_ms);
        }
        if self.is_resting(now_ms) {
            self.publish_progress().await;
            return Ok(StepResult::Done);
        }
        if self.loaded.as_ref().is_some_and(|it| it.cursor.is_done) {
            self.begin_cycle(now_ms);
        }
        let Some((fragment, first)) = self.next_fragment().await? else {
            report.flush(self.drive.id()).await?;
            self.end_cycle().await?;
            return Ok(StepResult::Done);
        };
        if first == 0 && self.saved_at.elapsed() >= SAVE_EVERY {
            report.flush(self.drive.id()).await?;
            self.save().await;
        }
        if !self.drive.is_listed(&fragment).await? {
            // Deleted since the page was listed.
            self.finish_fragment(fragment, false).await?;
            return Ok(StepResult::Read(0));
        }
        if first == 0 {
            self.segment = self.drive.evict_cache(&fragment, self.segment).await?;
        }
        let mut bytes = 0;
        let finding = match self.drive.verify_piece(&fragment, first).await? {
            PieceCheck::Intact {
                bytes: read,
                next: Some(next),
            } => {
                self.reading = Some((fragment, next));
                self.add_verified_bytes(read);
                return Ok(StepResult::Read(read));
            }
            PieceCheck::Intact { bytes: read, .. } => {
                bytes = read;
                None
            }
            PieceCheck::Corrupt => {
                self.drive.record_corrupt(&fragment);
                Some(Finding::Corrupt)
            }
            PieceCheck::NotFound => Some(Finding::Missing),
        };
        if let Some(finding) = finding {
            tracing::warn!(drive = %self.drive.id(), fragment = %fragment, ?finding, "the scrub found a bad fragment");
            report.bad(self.drive.id(), &fragment, finding).await?;
        }
        self.add_verified_bytes(bytes);
        self.finish_fragment(fragment, finding.is_some()).await?;
        Ok(StepResult::Read(bytes))
    }

    async fn load(&mut self, now_ms: u64) -> Result<(), StoreError> {
        if self.loaded.is_some() {
            return Ok(());
        }
        let stored = self.drive.load_cursor().await?;
        let cursor = stored.cursor.clone().unwrap_or_else(|| Cursor {
            now: Pass {
                began_ms: now_ms,
                marks: Vec::new(),
            },
            ..Cursor::default()
        });
        self.loaded = Some(LoadedCursor { cursor, stored });
        self.publish_progress().await;
        Ok(())
    }

    /// Returns the target duration of a cycle.
    fn cycle_ms(&self) -> u64 {
        let (share, denominator) = CYCLE_SHARE;
        (self.drive.scrub_period_ms() / denominator * share).max(1)
    }

    fn is_resting(&self, now_ms: u64) -> bool {
        self.loaded.as_ref().is_some_and(|loaded| {
            let age_ms = now_ms.saturating_sub(loaded.cursor.now.began_ms);
            // A clock that was set back must not pause the scrub for longer than a cycle.
            let is_ahead = loaded.cursor.now.began_ms > now_ms.saturating_add(self.cycle_ms());
            loaded.cursor.is_done && age_ms < self.cycle_ms() && !is_ahead
        })
    }

    /// Handles an operator's request for a new cycle. If the running cycle began more than
    /// `RESTART_WITHIN_MS` ago, it is finished first, at the higher rate, and the request stays
    /// pending. Otherwise frequent requests would keep the scrub from reaching the newest
    /// fragments.
    fn start_requested_cycle(&mut self, now_ms: u64) {
        self.is_urgent = true;
        if let Some(LoadedCursor { cursor, .. }) = &self.loaded
            && (cursor.is_done || now_ms.abs_diff(cursor.now.began_ms) < RESTART_WITHIN_MS)
        {
            self.drive.is_scrub_requested.store(false, Ordering::SeqCst);
            self.begin_cycle(self.clock.now_ms());
        }
    }

    fn begin_cycle(&mut self, now_ms: u64) {
        self.page.clear();
        (self.last_listed, self.reading, self.segment) = (None, None, None);
        if let Some(LoadedCursor { cursor, .. }) = &mut self.loaded {
            *cursor = Cursor {
                cycles: cursor.cycles,
                before: match cursor.is_done {
                    true => Some(std::mem::take(&mut cursor.now)),
                    false => cursor.before.take(),
                },
                now: Pass {
                    began_ms: now_ms,
                    marks: Vec::new(),
                },
                ..Cursor::default()
            };
        }
    }

    /// Returns the fragment and block to verify next.
    async fn next_fragment(&mut self) -> Result<Option<(FragmentId, u64)>, StoreError> {
        if let Some(reading) = self.reading.clone() {
            return Ok(Some(reading));
        }
        let Some(LoadedCursor { cursor, .. }) = &self.loaded else {
            return Ok(None);
        };
        // Leave fragments written during this cycle to the next one. Otherwise a drive that is
        // written as fast as it is scrubbed would never finish. Timestamps in the future do not
        // count as new.
        let during_cycle_ms = cursor.now.began_ms + 1..=self.clock.now_ms();
        let mut after = self.last_listed.take().or_else(|| cursor.after.clone());
        loop {
            while let Some(fragment) = self.page.pop_front() {
                after = Some(fragment.clone());
                if fragment
                    .blob
                    .made_ms()
                    .is_some_and(|made_ms| during_cycle_ms.contains(&made_ms))
                {
                    continue;
                }
                // Keep the fragment until it is verified, so that a failed step retries it.
                self.reading = Some((fragment.clone(), 0));
                self.last_listed = after;
                return Ok(Some((fragment, 0)));
            }
            self.page = self.drive.list(after.as_ref(), PAGE).await?.into();
            if self.page.is_empty() {
                return Ok(None);
            }
            tokio::task::yield_now().await;
        }
    }

    fn add_verified_bytes(&mut self, bytes: u64) {
        if let Some(loaded) = &mut self.loaded {
            loaded.cursor.bytes += bytes;
        }
    }

    async fn finish_fragment(
        &mut self,
        fragment: FragmentId,
        is_bad: bool,
    ) -> Result<(), StoreError> {
        self.reading = None;
        self.drive.count_verified(is_bad);
        let total = self.drive.fragment_count()?;
        let now_ms = self.clock.now_ms();
        if let Some(LoadedCursor { cursor, .. }) = &mut self.loaded {
            cursor.verified += 1;
            cursor.bad += u64::from(is_bad);
            add_mark(
                &mut cursor.now.marks,
                now_ms,
                &fragment,
                cursor.verified,
                total,
            );
            cursor.after = Some(fragment);
        }
        self.publish_progress().await;
        Ok(())
    }

    async fn end_cycle(&mut self) -> Result<(), StoreError> {
        let total = self.drive.fragment_count()?;
        (self.last_listed, self.is_urgent) = (None, false);
        if let Some(LoadedCursor { cursor, .. }) = &mut self.loaded {
            cursor.is_done = true;
            cursor.cycles += 1;
            cursor.after = None;
            tracing::debug!(
                drive = %self.drive.id(), verified = cursor.verified, bad = cursor.bad, total,
                "scrub cycle finished"
            );
        }
        self.publish_progress().await;
        self.save().await;
        Ok(())
    }

    /// Saves the position. A read-only drive is still scrubbed, but its progress is lost at a
    /// restart.
    async fn save(&mut self) {
        self.saved_at = Instant::now();
        let Some(loaded) = &mut self.loaded else {
            return;
        };
        let stored = loaded.stored.clone();
        match self.drive.save_cursor(loaded.cursor.clone(), stored).await {
            Ok(stored) => loaded.stored = stored,
            Err(error) => {
                tracing::debug!(drive = %self.drive.id(), %error, "can't save the scrub position");
            }
        }
    }

    async fn publish_progress(&self) {
        let (Some(LoadedCursor { cursor, .. }), Ok(fragments)) =
            (&self.loaded, self.drive.fragment_count())
        else {
            return;
        };
        let mut next = self.page.front().cloned();
        if next.is_none() && !cursor.is_done {
            let listed = self.drive.list(cursor.after.as_ref(), 1).await;
            next = listed.unwrap_or_default().pop();
        }
        self.drive.set_scrub_progress(ScrubProgress {
            cycles: cursor.cycles,
            verified: cursor.verified,
            fragments,
            bad: cursor.bad,
            verified_since_ms: verified_since(cursor, next.as_ref(), self.clock.now_ms()),
            is_resting: cursor.is_done,
        });
    }

    /// Returns how long reading `bytes` should take for the cycle to finish on schedule.
    fn target_duration(&self, bytes: u64) -> Duration {
        let Some(LoadedCursor { cursor, .. }) = self.loaded.as_ref().filter(|_| !self.is_urgent)
        else {
            return Duration::ZERO;
        };
        let total = self.drive.fragment_count().unwrap_or(0);
        let mean = cursor
            .bytes
            .checked_div(cursor.verified)
            .unwrap_or(UNKNOWN_FRAGMENT_BYTES);
        let left_bytes = total.saturating_sub(cursor.verified).saturating_mul(mean);
        let ends_ms = cursor.now.began_ms.saturating_add(self.cycle_ms());
        let left_ms = ends_ms
            .saturating_sub(self.clock.now_ms())
            .clamp(1, self.cycle_ms());
        let rate = (left_bytes.saturating_mul(1000) / left_ms).max(MIN_BYTES_PER_SECOND);
        Duration::from_secs_f64(bytes as f64 / rate as f64)
    }
}

impl fmt::Debug for Scrub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrub")
            .field("drive", &self.drive.id())
            .field("progress", &self.progress())
            .finish_non_exhaustive()
    }
}

enum StepResult {
    Read(u64),
    Done,
}

enum StepError {
    Store(StoreError),
    ReportFailed(ReportFailed),
}

impl From<StoreError> for StepError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl From<ReportFailed> for StepError {
    fn from(error: ReportFailed) -> Self {
        Self::ReportFailed(error)
    }
}

/// Records up to about [`MAX_MARKS`] evenly spaced marks in a cycle. A mark is the time at which
/// the scrub reached a fragment. When there are too many marks, every second one is dropped.
fn add_mark(marks: &mut Vec<Mark>, at_ms: u64, up_to: &FragmentId, verified: u64, total: u64) {
    let every = (total / (MAX_MARKS as u64 / 2)).max(1);
    if !verified.is_multiple_of(every) {
        return;
    }
    if marks.len() >= MAX_MARKS {
        let mut keep = false;
        marks.retain(|_| {
            keep = !keep;
            keep
        });
    }
    marks.push(Mark {
        at_ms,
        up_to: up_to.clone(),
    });
}

/// Returns the time since which every fragment has been verified or written. The `next` fragment of
/// the cycle is the one that has gone unverified longest.
fn verified_since(cursor: &Cursor, next: Option<&FragmentId>, now_ms: u64) -> u64 {
    if cursor.is_done {
        return cursor.now.began_ms;
    }
    let Some(next) = next else {
        return cursor.now.began_ms;
    };
    // `next` was last known to be intact when it was written or when the previous cycle verified
    // it, whichever is later. It was not written before the timestamp in its blob's id. Later
    // fragments have later timestamps, and were verified later.
    let made_ms = next.blob.made_ms().unwrap_or(0);
    let before_ms = cursor.before.as_ref().map_or(0, |before| {
        before
            .marks
            .iter()
            .take_while(|mark| mark.up_to < *next)
            .last()
            .map_or(before.began_ms, |mark| mark.at_ms)
    });
    made_ms
        .max(before_ms)
        .min(cursor.now.began_ms)
        .clamp(1, now_ms.max(1))
}

/// The fraction of the period that a cycle is planned to take.
const CYCLE_SHARE: (u64, u64) = (3, 4);
/// The minimum scrub rate, so that a nearly empty drive finishes soon.
const MIN_BYTES_PER_SECOND: u64 = 1 << 20;
/// The assumed mean fragment length until one has been read.
const UNKNOWN_FRAGMENT_BYTES: u64 = 1 << 20;
/// A request restarts a cycle that is younger than this, instead of queueing another one. Each
/// worker of a cluster forwards the operator's request, and these copies must result in one cycle.
const RESTART_WITHIN_MS: u64 = 60_000;
/// Ids that are listed at once.
const PAGE: usize = 500;
/// How often the position is saved. At most this much work is repeated after a crash.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// The interval for checking whether the drive has returned or the next cycle is due.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a fragment of a blob that was created at `made_ms`.
    fn fragment(made_ms: u64) -> FragmentId {
        let mut bytes = [0; 16];
        bytes[..6].copy_from_slice(&made_ms.to_be_bytes()[2..]);
        bytes[6] = 0x70;
        let blob = holdfast_types::BlobId::from_bytes(bytes);
        format!("{blob}.here.0.0").parse().unwrap()
    }

    fn pass(began_ms: u64, marks: &[(u64, u64)]) -> Pass {
        let marks = marks.iter().map(|(at_ms, made_ms)| Mark {
            at_ms: *at_ms,
            up_to: fragment(*made_ms),
        });
        Pass {
            began_ms,
            marks: marks.collect(),
        }
    }

    #[test]
    fn verified_since_is_the_write_time_in_the_first_cycle() {
        let cursor = Cursor {
            now: pass(1000, &[]),
            ..Cursor::default()
        };
        assert_eq!(verified_since(&cursor, Some(&fragment(70)), 1100), 70);
        assert_eq!(verified_since(&cursor, Some(&fragment(1050)), 1100), 1000);
        assert_eq!(verified_since(&cursor, None, 1100), 1000);
    }

    #[test]
    fn verified_since_uses_the_marks_of_the_previous_cycle() {
        let cursor = Cursor {
            before: Some(pass(1000, &[(1100, 10), (1200, 20), (1300, 30)])),
            now: pass(2000, &[]),
            ..Cursor::default()
        };
        let since = |made_ms| verified_since(&cursor, Some(&fragment(made_ms)), 2100);
        assert_eq!(since(5), 1000);
        assert_eq!(since(15), 1100);
        assert_eq!(
            since(20),
            1100,
            "it may have been verified just before the mark"
        );
        assert_eq!(since(31), 1300);
        assert_eq!(since(1500), 1500, "it was written after that cycle");
        assert_eq!(since(2050), 2000);
        let done = Cursor {
            is_done: true,
            ..cursor.clone()
        };
        assert_eq!(verified_since(&done, Some(&fragment(5)), 2500), 2000);
    }

    #[test]
    fn marks_stay_few_and_in_order() {
        for total in [1, 10, 1000, 100_000] {
            let mut marks = Vec::new();
            // A drive that fills during the scrub has far more fragments than planned.
            for verified in 1..=5 * total {
                add_mark(&mut marks, verified, &fragment(verified), verified, total);
            }
            assert!((1..=MAX_MARKS).contains(&marks.len()), "{total}");
            assert!(marks.is_sorted_by(|a, b| a.up_to < b.up_to && a.at_ms < b.at_ms));
        }
    }
}
