//! Tracks drive failures and read latency across requests.
//!
//! A drive that failed, or was late several times in a row, is *suspect* for a while. Requests then
//! prefer other drives, so that they don't all wait for it. When the period ends, one or a few
//! requests try the drive again. If it fails again, the period doubles. A suspect drive is still
//! used when there is no alternative.
//!
//! A late read is *hedged*: other fragments are requested as well. A read is late after a multiple
//! of the *median* of recent reads on all drives. The median does not move while fewer than half of
//! the drives are slow, whereas a mean or a high percentile would follow a single slow drive. It
//! rises when all drives are slow, so hedged reads don't amplify an overload. Each far
//! (high-latency) region has its own median, because by the local median every read from it would
//! be late.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use holdfast_runtime::Backoff;
use holdfast_types::{DriveId, Region};
use tokio::time::Instant;

/// How long a drive is suspect. The first period is long enough to spare thousands of requests, and
/// short enough that a recovered drive is soon used again.
pub(crate) const SUSPECT_BACKOFF: Backoff = Backoff::from_millis(5000, 60_000);
/// Number of consecutive late responses that make a drive suspect. One or two can be chance.
pub(crate) const LATE_LIMIT: u32 = 3;
/// Late responses within this interval count once, because many requests observe the same pause of
/// a drive.
const MIN_LATE_INTERVAL: Duration = Duration::from_millis(100);
/// A read is late after this multiple of the median.
const LATE_FACTOR: u32 = 8;
/// Minimum time before a read is late. Cached reads take microseconds, and a brief pause is not a
/// failure.
pub(crate) const HEDGE_MIN: Duration = Duration::from_millis(50);
/// Maximum time before a read is late.
pub(crate) const HEDGE_MAX: Duration = Duration::from_secs(1);
/// Time before a read is late while there are too few samples.
pub(crate) const HEDGE_INITIAL: Duration = Duration::from_millis(250);
/// Maximum time before a read from a far region is late. On a saturated link all reads take
/// seconds.
pub(crate) const HEDGE_FAR_MAX: Duration = Duration::from_secs(15);
/// Minimum time before a read for a copy between regions is late.
pub(crate) const HEDGE_REGION_COPY: Duration = Duration::from_secs(5);
/// Maximum time before a prefetch is late. Requests can queue for seconds on a busy hard disk.
const PREFETCH_LATE_MAX: Duration = Duration::from_secs(5);
/// Number of recent reads over which the median is computed.
const SAMPLES: usize = 64;
/// Minimum number of samples for a median.
const SAMPLES_MIN: usize = 8;

/// The kind of access. Health is tracked per kind, because a drive that rejects writes may still
/// serve reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Access {
    Read,
    Write,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    drives: Mutex<HashMap<(DriveId, Access), DriveHealth>>,
    reads: Mutex<RecentLatencies>,
    /// Durations of the prefetches that had to wait for a disk.
    prefetches: Mutex<RecentLatencies>,
    far_reads: Mutex<HashMap<Region, RecentLatencies>>,
}

#[derive(Debug, Clone, Copy)]
struct DriveHealth {
    late: u32,
    last_late: Option<Instant>,
    suspect_until: Option<Instant>,
    /// Length of the drive's next period as a suspect.
    next: Duration,
}

impl Health {
    /// Returns whether other drives should be preferred to this one.
    pub(crate) fn is_suspect(&self, drive: DriveId, access: Access) -> bool {
        let drives = self.drives.lock().expect(NO_PANIC);
        let until = drives
            .get(&(drive, access))
            .and_then(|health| health.suspect_until);
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Records a failure, which makes the drive suspect immediately.
    pub(crate) fn failed(&self, drive: DriveId, access: Access) {
        self.change(drive, access, DriveHealth::make_suspect);
    }

    /// Records a late response.
    pub(crate) fn late(&self, drive: DriveId, access: Access) {
        let now = Instant::now();
        self.change(drive, access, |health| {
            if health
                .last_late
                .is_some_and(|last| now - last < MIN_LATE_INTERVAL)
            {
                return;
            }
            health.last_late = Some(now);
            health.late += 1;
            if health.late >= LATE_LIMIT {
                health.make_suspect();
            }
        });
    }

    /// Returns when a read from the drive was last late, unless a read has succeeded in time since.
    pub(crate) fn last_late_read(&self, drive: DriveId) -> Option<Instant> {
        let drives = self.drives.lock().expect(NO_PANIC);
        drives.get(&(drive, Access::Read))?.last_late
    }

    /// Records a timely success, which clears the drive's history.
    pub(crate) fn succeeded(&self, drive: DriveId, access: Access) {
        self.drives.lock().expect(NO_PANIC).remove(&(drive, access));
    }

    /// Records the duration of a read, whether or not it was late.
    pub(crate) fn read_took(&self, elapsed: Duration) {
        self.reads.lock().expect(NO_PANIC).push(elapsed);
    }

    /// Returns the time after which a read is late and is hedged.
    pub(crate) fn hedge_after(&self) -> Duration {
        match self.reads.lock().expect(NO_PANIC).median() {
            Some(median) => (median * LATE_FACTOR).clamp(HEDGE_MIN, HEDGE_MAX),
            None => HEDGE_INITIAL,
        }
    }

    /// Records the duration of a prefetch that had to wait for its disk.
    pub(crate) fn prefetch_took(&self, elapsed: Duration) {
        self.prefetches.lock().expect(NO_PANIC).push(elapsed);
    }

    /// Returns the time after which a read stops waiting for a prefetch.
    pub(crate) fn prefetch_late_after(&self) -> Duration {
        let median = self.prefetches.lock().expect(NO_PANIC).median();
        (median.unwrap_or_default() * LATE_FACTOR).clamp(HEDGE_INITIAL, PREFETCH_LATE_MAX)
    }

    /// Like [`Health::read_took`], for a far region.
    pub(crate) fn far_read_took(&self, region: &Region, elapsed: Duration) {
        let mut reads = self.far_reads.lock().expect(NO_PANIC);
        reads.entry(region.clone()).or_default().push(elapsed);
    }

    /// Like [`Health::hedge_after`], for a far region. The result is at least several round trips,
    /// because a new connection needs that long for its first read.
    pub(crate) fn hedge_far_after(&self, region: &Region, round_trip: Duration) -> Duration {
        let reads = self.far_reads.lock().expect(NO_PANIC);
        let median = reads.get(region).and_then(RecentLatencies::median);
        let usual = median.unwrap_or_default().max(round_trip);
        (usual * LATE_FACTOR).clamp(HEDGE_INITIAL, HEDGE_FAR_MAX)
    }

    fn change(&self, drive: DriveId, access: Access, change: impl FnOnce(&mut DriveHealth)) {
        let mut drives = self.drives.lock().expect(NO_PANIC);
        let initial = DriveHealth {
            late: 0,
            last_late: None,
            suspect_until: None,
            next: SUSPECT_BACKOFF.first,
        };
        change(drives.entry((drive, access)).or_insert(initial));
    }
}

const NO_PANIC: &str = "nothing that holds the lock can panic";

impl DriveHealth {
    /// Starts a period as a suspect, unless one is running: many requests may report the same
    /// failure. After the period, a single late response makes the drive suspect again.
    fn make_suspect(&mut self) {
        let now = Instant::now();
        if self.suspect_until.is_some_and(|until| now < until) {
            return;
        }
        self.suspect_until = Some(now + self.next);
        self.next = SUSPECT_BACKOFF.after(self.next);
        self.late = LATE_LIMIT - 1;
    }
}

/// The durations of recent reads, and their median, which is recomputed every few reads.
#[derive(Debug, Default)]
struct RecentLatencies {
    samples: Vec<Duration>,
    at: usize,
    median: Option<Duration>,
}

impl RecentLatencies {
    fn push(&mut self, elapsed: Duration) {
        if self.samples.len() < SAMPLES {
            self.samples.push(elapsed);
        } else {
            self.samples[self.at % SAMPLES] = elapsed;
        }
        self.at += 1;
        if self.samples.len() >= SAMPLES_MIN && self.at.is_multiple_of(SAMPLES_MIN) {
            let mut sorted = self.samples.clone();
            let middle = sorted.len() / 2;
            self.median = Some(*sorted.select_nth_unstable(middle).1);
        }
    }

    const fn median(&self) -> Option<Duration> {
        self.median
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_suspect_period_doubles_with_each_failure() {
        let health = Health::default();
        let drive = DriveId::generate();
        assert!(!health.is_suspect(drive, Access::Read));
        for round in 0..8_u32 {
            health.failed(drive, Access::Read);
            health.failed(drive, Access::Read);
            let time = (SUSPECT_BACKOFF.first * 2_u32.pow(round)).min(SUSPECT_BACKOFF.longest);
            tokio::time::advance(time - Duration::from_millis(1)).await;
            assert!(health.is_suspect(drive, Access::Read), "{round}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!health.is_suspect(drive, Access::Read), "{round}");
        }
        assert!(
            !health.is_suspect(drive, Access::Write),
            "reads and writes are judged apart"
        );
        health.succeeded(drive, Access::Read);
        health.failed(drive, Access::Read);
        tokio::time::advance(SUSPECT_BACKOFF.first).await;
        assert!(
            !health.is_suspect(drive, Access::Read),
            "a good answer forgives"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_repeated_late_responses_make_a_drive_suspect() {
        let health = Health::default();
        let drive = DriveId::generate();
        for _ in 1..LATE_LIMIT {
            health.late(drive, Access::Read);
            health.late(drive, Access::Read);
            assert!(!health.is_suspect(drive, Access::Read));
            tokio::time::advance(MIN_LATE_INTERVAL).await;
        }
        health.late(drive, Access::Read);
        assert!(health.is_suspect(drive, Access::Read));
        tokio::time::advance(SUSPECT_BACKOFF.first).await;
        health.late(drive, Access::Read);
        assert!(
            health.is_suspect(drive, Access::Read),
            "one more is enough after the first time"
        );
    }

    #[test]
    fn the_hedge_delay_follows_the_median_and_ignores_one_slow_drive() {
        let health = Health::default();
        assert_eq!(health.hedge_after(), HEDGE_INITIAL);
        let [fast, slow] = [10, 400].map(Duration::from_millis);
        for read in 0..600 {
            health.read_took(if read % 6 == 0 { slow } else { fast });
        }
        assert_eq!(health.hedge_after(), fast * LATE_FACTOR);
        for _ in 0..SAMPLES {
            health.read_took(slow);
        }
        assert_eq!(
            health.hedge_after(),
            HEDGE_MAX,
            "when all are slow it is no failure"
        );
        for _ in 0..SAMPLES {
            health.read_took(Duration::from_micros(50));
        }
        assert_eq!(health.hedge_after(), HEDGE_MIN);
    }
}
