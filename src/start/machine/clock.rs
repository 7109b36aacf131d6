//! The machine's wall clock and monotonic clock, and whether the system reports the wall clock as
//! synchronised.
//!
//! Workers use this to decide whether the clock can be trusted for deleting expired data. The
//! kernel knows the synchronisation state (`adjtimex`), but no safe call for it is available here.
//! Two indirect sources are used instead: systemd-timesyncd touches a file at each synchronisation,
//! and `timedatectl` reports the kernel's state for any time service. If neither exists, as in most
//! containers, the clock counts as not synchronised.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use holdfast_types::{Clock, SystemClock};
use parking_lot::Mutex;
use rustix::time::{ClockId, Timespec, clock_gettime};

/// The system clock, with its synchronisation state.
#[derive(Debug, Default)]
pub(crate) struct MachineClock {
    /// The time and result of the last `timedatectl` call.
    last_query: Mutex<Option<(Instant, bool)>>,
}

impl Clock for MachineClock {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms()
    }

    fn steady_ms(&self) -> Option<u64> {
        Some(as_ms(clock_gettime(ClockId::Boottime)))
    }

    fn is_synchronised(&self) -> bool {
        let kernel_ms = as_ms(clock_gettime(ClockId::Realtime));
        // Trust the system's report only if this process sees the kernel's time. A library such as
        // libfaketime can give it a different one.
        kernel_ms.abs_diff(self.now_ms()) < TOLERANCE_MS
            && (is_synchronised_by_timesyncd(kernel_ms) || self.is_synchronised_by_timedatectl())
    }
}

impl MachineClock {
    fn is_synchronised_by_timedatectl(&self) -> bool {
        let mut last_query = self.last_query.lock();
        if let Some((at, is_synchronised)) = *last_query
            && at.elapsed() < POLL_INTERVAL
        {
            return is_synchronised;
        }
        let is_synchronised = Command::new("timedatectl")
            .args(["show", "--property=NTPSynchronized", "--value"])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .output()
            .is_ok_and(|output| output.status.success() && output.stdout.trim_ascii() == b"yes");
        *last_query = Some((Instant::now(), is_synchronised));
        is_synchronised
    }
}

/// Whether systemd-timesyncd has synchronised the clock within the last day. This is measured with
/// the current clock, so a large jump since then makes the check fail.
fn is_synchronised_by_timesyncd(now_ms: u64) -> bool {
    let touched = fs::metadata(TIMESYNCD_FILE).and_then(|found| found.modified());
    let touched = touched
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    touched.is_some_and(|at| {
        let at_ms = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
        at_ms <= now_ms.saturating_add(TOLERANCE_MS) && now_ms.saturating_sub(at_ms) < DAY_MS
    })
}

fn as_ms(time: Timespec) -> u64 {
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let millis = u64::try_from(time.tv_nsec / 1_000_000).unwrap_or_default();
    seconds.saturating_mul(1000).saturating_add(millis)
}

/// Touched at each synchronisation, at least every 34 minutes while the time servers are reachable.
const TIMESYNCD_FILE: &str = "/run/systemd/timesync/synchronized";
const DAY_MS: u64 = 24 * 3600 * 1000;
/// Two readings that differ by less than this count as the same time.
const TOLERANCE_MS: u64 = 60 * 1000;
/// How long a `timedatectl` result is cached, because each call spawns a process.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_advances_and_both_clocks_use_milliseconds() {
        let clock = MachineClock::default();
        let (steady, shown) = (clock.steady_ms().unwrap(), clock.now_ms());
        std::thread::sleep(Duration::from_millis(20));
        assert!(clock.steady_ms().unwrap() >= steady + 20);
        let kernel_ms = as_ms(clock_gettime(ClockId::Realtime));
        assert!(kernel_ms.abs_diff(shown) < TOLERANCE_MS);
    }
}
