//! A *hand-over* moves the journal off a holder that is being drained, or that is slow. A slow
//! holder matters because every commit waits for all holders.
//!
//! The *holders* are the drives that store the journal. A *term* is a period with one set of
//! holders, and a *notice* is the file that announces a term on each drive. A new holder first gets
//! an *image*, a complete copy of the database.
//!
//! A new drive joins first, as it does after a failure. The old drive leaves in the same term in
//! which the new one becomes a holder, so the journal never has fewer holders than it should.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_types::DriveId;

use super::{FAILED_DRIVE_BACKOFF, ImageSpeed, JournalManager};

/// Tracks which holders take much longer to append than the others.
#[derive(Debug, Default)]
pub(super) struct SlowHolders {
    /// For each drive whose last append was late, the total delay of its consecutive late appends.
    delays: BTreeMap<DriveId, Duration>,
    /// The holder that the last hand-over is replacing.
    leaving: Option<DriveId>,
    /// When the journal left each drive. Without this, the journal would alternate between two slow
    /// drives.
    departures: BTreeMap<DriveId, Instant>,
}

impl SlowHolders {
    /// Takes each holder's time for appending one record, and updates the delays of the late
    /// holders.
    pub(super) fn record(&mut self, times: &mut [(Duration, DriveId)]) {
        times.sort_unstable();
        let Some(&(median, _)) = times.get(times.len().saturating_sub(1) / 2) else {
            return;
        };
        for &(took, drive) in &*times {
            if took > (median * LATE_FACTOR).max(median + LATE_MIN) {
                *self.delays.entry(drive).or_default() += (took - median).min(MAX_DELAY_PER_APPEND);
            } else {
                self.delays.remove(&drive);
            }
        }
    }

    fn is_slow(&self, drive: DriveId) -> bool {
        self.delays
            .get(&drive)
            .is_some_and(|it| *it >= SLOW_TOTAL_DELAY)
    }
}

impl JournalManager {
    /// Adds a new drive if a holder is leaving or slow. No image may be in progress.
    pub(super) async fn begin_hand_over(&mut self) {
        let leaving = self.shared_state.lock().leaving;
        let leaving = leaving.or_else(|| self.draining_holder());
        if let Some(new) = leaving.and_then(|it| self.successor_of(it)) {
            self.slow.leaving = leaving;
            return self
                .add_holders(vec![new], ImageSpeed::Half, self.term)
                .await;
        }
        let mut holders = self.segments.keys().copied();
        let Some(slow) = holders.find(|it| self.slow.is_slow(*it)) else {
            return;
        };
        self.slow
            .departures
            .retain(|_, at| at.elapsed() < SLOW_DRIVE_COOLDOWN);
        let is_fast = |drive: &DriveId| !self.slow.departures.contains_key(drive);
        let Some(new) = self.candidates().find(is_fast) else {
            return;
        };
        tracing::warn!(%slow, %new, "moving the metadata journal off a slow drive");
        self.slow.delays.remove(&slow);
        self.slow.leaving = Some(slow);
        self.add_holders(vec![new], ImageSpeed::Half, self.term)
            .await;
    }

    /// Returns a holder that is being drained, if a drive that is not being drained can take its
    /// place.
    fn draining_holder(&self) -> Option<DriveId> {
        let draining = &self.config.size.draining;
        let holder = self.segments.keys().find(|it| draining.contains(it))?;
        let successor = self.successor_of(*holder)?;
        (!draining.contains(&successor)).then_some(*holder)
    }

    fn successor_of(&self, holder: DriveId) -> Option<DriveId> {
        let is_holder = self.segments.contains_key(&holder);
        self.candidates().next().filter(|_| is_holder)
    }

    /// Tells the waiting [`crate::Metadata::move_journal_off`] that it is done: the journal has
    /// left its drive, or there is no other drive to move to.
    pub(super) fn confirm_departure(&self) {
        let is_done =
            |it: &mut DriveId| self.image_task.is_none() && self.successor_of(*it).is_none();
        self.shared_state.lock().leaving.take_if(is_done);
    }

    /// Releases the old holder if there are enough holders without it. Returns whether a new term
    /// is needed.
    pub(super) fn finish_hand_over(&mut self) -> bool {
        let has_surplus = self.holders().len() > self.holders_wanted();
        let Some(leaving_drive) = self.slow.leaving.take().filter(|_| has_surplus) else {
            return false;
        };
        let now = Instant::now();
        self.slow.delays.remove(&leaving_drive);
        self.slow.departures.insert(leaving_drive, now);
        // Treat a slow drive as failed, because writing the new term's notice to it would delay
        // commits. A draining drive still gets the notice, since the quorum may need that drive.
        if !self.config.size.draining.contains(&leaving_drive) {
            self.failed
                .record_failure(leaving_drive, FAILED_DRIVE_BACKOFF, now);
        }
        self.segments.remove(&leaving_drive).is_some()
    }
}

/// An append is late if it takes more than this many times the holders' median time, and also
/// exceeds that median by [`LATE_MIN`].
const LATE_FACTOR: u32 = 4;
const LATE_MIN: Duration = Duration::from_millis(100);
/// The total delay at which a holder counts as slow. A hand-over must write a full image of the
/// database, so it is not worth starting earlier.
const SLOW_TOTAL_DELAY: Duration = Duration::from_secs(5);
/// The most that one append adds to a drive's delay, so that one long pause does not make the drive
/// slow.
const MAX_DELAY_PER_APPEND: Duration = Duration::from_millis(500);
const SLOW_DRIVE_COOLDOWN: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_holder_that_is_late_again_and_again_is_slow() {
        let drives = [1, 2, 3].map(|it| DriveId::from_bytes([it; 16]));
        let mut holders = SlowHolders::default();
        let mut slow_after = |appends, ms: [u64; 3]| {
            for _ in 0..appends {
                holders
                    .record(&mut [0, 1, 2].map(|at| (Duration::from_millis(ms[at]), drives[at])));
            }
            drives.map(|it| holders.is_slow(it))
        };
        assert_eq!(slow_after(1, [9000, 5, 5]), [false; 3]);
        assert_eq!(slow_after(100, [900, 300, 400]), [false; 3]);
        assert_eq!(slow_after(20, [305, 5, 5]), [true, false, false]);
        assert_eq!(slow_after(1, [50, 5, 5]), [false; 3]);
    }
}
