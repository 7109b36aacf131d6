//! Prevents a wrong clock from causing deletions.
//!
//! Lifecycle rules, expiry, grace periods, pins and retention all compare dates with the wall
//! clock, which can be set to any time. Each transaction therefore has two times. The wall-clock
//! time dates new records, and the *trusted* time decides what may be deleted. They are equal until
//! the wall clock disagrees with a monotonic (steady) clock. The trusted time then stops, and so do
//! all time-based deletions.
//!
//! The monotonic clock restarts with the machine, so it can't check the wall clock across a
//! restart. The last trusted time is therefore stored in the metadata. At startup, a clock that is
//! at most a day ahead of that time is trusted. Any other clock is trusted once the operating
//! system reports it as synchronised, so a week of downtime does not count as a jump. If a
//! synchronised clock jumps, an operator must confirm the new time, even after a restart.
//!
//! In this file, `shown_ms` is the time that the wall clock shows, and `steady_ms` is the monotonic
//! clock's.

mod methods;

use std::sync::Arc;

pub use holdfast_model::status::ClockDoubt;
use holdfast_types::Clock;
use holdfast_types::mutant::{self, Mutant};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// Allowed difference between the wall clock and the time that the monotonic clock predicts. It
/// covers a time server's first correction, and is far below the shortest deletion delay (an hour).
const TOLERANCE_MS: u64 = 5 * 60 * 1000;

/// How far ahead of the recorded time the clock may be at startup and still be trusted. While the
/// process runs, the reference reading (`anchor`) is renewed at this interval, so that small
/// corrections of the clock don't add up to a jump.
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Maximum lag of the recorded time behind the trusted time.
const RECORD_EVERY_MS: u64 = 3600 * 1000;

/// The two times of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    /// The time for dating new records. It is never before the trusted time, because a record dated
    /// too early would be deleted too early once the clock is corrected.
    pub(crate) now_ms: u64,
    /// Data that was due by this time may be deleted. Never later than `now_ms`.
    pub(crate) trusted_ms: u64,
}

/// The state of the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStatus {
    /// Why the clock is not trusted, or `None` if it is.
    pub doubt: Option<ClockDoubt>,
    /// The wall-clock time.
    pub shown_ms: u64,
    /// The earliest time that the clock was expected to show.
    pub expected_ms: u64,
    /// The trusted time. Data that is due later is not deleted.
    pub trusted_ms: u64,
}

/// The clock state that is stored in the metadata's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Recorded {
    trusted_ms: u64,
    /// Whether a jump after `trusted_ms` awaits confirmation.
    #[serde(default)]
    jumped: bool,
    /// The wall-clock time when this was recorded.
    #[serde(default)]
    shown_ms: u64,
}

impl Recorded {
    /// Returns the record for an operator's confirmation that the clock is now right.
    pub(crate) const fn confirmed(status: ClockStatus) -> Self {
        Self {
            trusted_ms: status.shown_ms,
            jumped: false,
            shown_ms: status.shown_ms,
        }
    }

    /// Parses a record. An unreadable one counts as time 0, so the clock is not trusted
    /// immediately.
    pub(crate) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

/// A wall-clock time and the monotonic time at the same moment.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    shown_ms: u64,
    steady_ms: u64,
}

#[derive(Debug)]
struct State {
    /// The last reading at which the clock was trusted.
    anchor: ClockReading,
    /// Time that may have passed since `anchor` although the monotonic clock did not count it. This
    /// allows for the downtime before a restart.
    uncounted_ms: u64,
    /// The unconfirmed time to which an earlier process saw the clock jump forward.
    jumped_to: Option<ClockReading>,
    /// Why the clock is not trusted, and the time at which the trusted time stopped.
    doubt: Option<(ClockDoubt, u64)>,
    /// Whether the system has reported the clock as synchronised since this process started.
    was_synchronised: bool,
    recorded: Option<Recorded>,
}

/// Tracks whether the wall clock can be trusted.
pub(crate) struct ClockGuard {
    clock: Arc<dyn Clock>,
    /// `None` if there is no monotonic clock. The wall clock is then always trusted.
    state: Option<Mutex<State>>,
}

impl ClockGuard {
    /// Creates a guard that trusts the current wall-clock time.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let state = read(&*clock).map(|now| {
            Mutex::new(State {
                anchor: now,
                uncounted_ms: 0,
                jumped_to: None,
                doubt: None,
                was_synchronised: false,
                recorded: None,
            })
        });
        Self { clock, state }
    }

    /// Trusts the current wall-clock time, after the clock's source has been replaced.
    pub(crate) fn reset_anchor(&self) {
        if let Some((mut state, now)) = self.lock_and_read() {
            state.trust(now);
        }
    }

    /// Whether the guard is disabled, so that any wall-clock time is trusted.
    pub(crate) const fn is_off(&self) -> bool {
        self.state.is_none()
    }

    /// Resumes from the state that an earlier process recorded. Must be called before anything is
    /// deleted.
    pub(crate) fn resume(&self, recorded: Recorded) {
        let Some((mut state, now)) = self.lock_and_read() else {
            return;
        };
        state.anchor = ClockReading {
            shown_ms: recorded.trusted_ms,
            steady_ms: now.steady_ms,
        };
        state.uncounted_ms = DAY_MS;
        state.jumped_to =
            (recorded.jumped && recorded.shown_ms > recorded.trusted_ms).then_some(ClockReading {
                shown_ms: recorded.shown_ms,
                steady_ms: now.steady_ms,
            });
        state.recorded = Some(recorded);
        state.evaluate(now);
        if let Some((doubt, _)) = &mut state.doubt
            && recorded.jumped
        {
            *doubt = ClockDoubt::Jumped;
        }
    }

    /// Returns the times for a transaction that begins now.
    pub(crate) fn moment(&self) -> Moment {
        match self.lock_and_read() {
            Some((mut state, now)) => state.evaluate(now),
            None => {
                let now_ms = self.clock.now_ms();
                Moment {
                    now_ms,
                    trusted_ms: now_ms,
                }
            }
        }
    }

    /// Returns the current state of the clock.
    pub(crate) fn status(&self) -> ClockStatus {
        match self.lock_and_read() {
            Some((mut state, now)) => {
                let moment = state.evaluate(now);
                ClockStatus {
                    doubt: state.doubt.map(|(doubt, _)| doubt),
                    shown_ms: now.shown_ms,
                    expected_ms: state.expected_ms(now),
                    trusted_ms: moment.trusted_ms,
                }
            }
            None => {
                let now_ms = self.clock.now_ms();
                ClockStatus {
                    doubt: None,
                    shown_ms: now_ms,
                    expected_ms: now_ms,
                    trusted_ms: now_ms,
                }
            }
        }
    }

    /// Returns the clock if its synchronisation state still needs to be queried. That query may
    /// block.
    pub(crate) fn clock_to_query(&self) -> Option<Arc<dyn Clock>> {
        let (state, _) = self.lock_and_read()?;
        (!state.was_synchronised).then(|| Arc::clone(&self.clock))
    }

    /// Notes that the system reports its clock as synchronised.
    pub(crate) fn note_synchronised(&self) {
        if let Some((mut state, now)) = self.lock_and_read() {
            state.evaluate(now);
            state.was_synchronised = true;
            if matches!(state.doubt, Some((ClockDoubt::Unsynchronised, _))) {
                state.trust(now);
            }
        }
    }

    /// Trusts the clock after an operator's confirmation, which has been stored as `recorded`.
    pub(crate) fn confirm(&self, recorded: Recorded) {
        if let Some((mut state, now)) = self.lock_and_read() {
            state.trust(now);
            state.recorded = Some(recorded);
        }
    }

    /// Returns the state to record, if a new record is due.
    pub(crate) fn to_record(&self) -> Option<Recorded> {
        let (mut state, now) = self.lock_and_read()?;
        state.evaluate(now);
        let trusted_ms = state
            .doubt
            .map_or(now.shown_ms, |(_, stopped_ms)| stopped_ms);
        let next = Recorded {
            trusted_ms,
            jumped: matches!(state.doubt, Some((ClockDoubt::Jumped, _))),
            shown_ms: now.shown_ms,
        };
        let is_due = match (state.recorded, state.doubt) {
            (None, _) => true,
            (Some(last), None) => {
                last.jumped || trusted_ms.abs_diff(last.trusted_ms) >= RECORD_EVERY_MS
            }
            (Some(last), Some(_)) => last.jumped != next.jumped,
        };
        is_due.then_some(next)
    }

    /// Notes that this state has been recorded.
    pub(crate) fn note_recorded(&self, record: Recorded) {
        if let Some((mut state, _)) = self.lock_and_read() {
            state.recorded = Some(record);
        }
    }

    fn lock_and_read(&self) -> Option<(MutexGuard<'_, State>, ClockReading)> {
        let state = self.state.as_ref()?;
        // Lock before reading the clock, so that readings are processed in order.
        let state = state.lock();
        Some((state, read(&*self.clock)?))
    }
}

impl State {
    fn expected_ms(&self, now: ClockReading) -> u64 {
        let passed = now.steady_ms.saturating_sub(self.anchor.steady_ms);
        self.anchor.shown_ms.saturating_add(passed)
    }

    /// Whether the clock is still at or after the time that it jumped to. The one-day allowance at
    /// startup does not apply to such a jump.
    fn is_still_jumped(&self, now: ClockReading) -> bool {
        self.jumped_to.is_some_and(|then| {
            let passed = now.steady_ms.saturating_sub(then.steady_ms);
            now.shown_ms.saturating_add(TOLERANCE_MS) >= then.shown_ms.saturating_add(passed)
        })
    }

    /// Checks whether a reading is plausible, updates the state, and returns the transaction's
    /// times.
    fn evaluate(&mut self, now: ClockReading) -> Moment {
        let expected_ms = self.expected_ms(now);
        let latest_ms = expected_ms.saturating_add(self.uncounted_ms + TOLERANCE_MS);
        let is_plausible = (expected_ms.saturating_sub(TOLERANCE_MS)..=latest_ms)
            .contains(&now.shown_ms)
            && !self.is_still_jumped(now);
        if is_plausible || mutant::active(Mutant::TrustAnyClock) {
            let passed = now.steady_ms.saturating_sub(self.anchor.steady_ms);
            if self.doubt.is_some() || self.uncounted_ms > 0 || passed >= DAY_MS {
                self.trust(now);
            }
            return Moment {
                now_ms: now.shown_ms,
                trusted_ms: now.shown_ms,
            };
        }
        let doubt = match self.was_synchronised {
            true => ClockDoubt::Jumped,
            // The clock was never reported as synchronised, so the jump may be a time server's
            // first correction.
            false => ClockDoubt::Unsynchronised,
        };
        let (_, stopped_ms) = *self.doubt.get_or_insert((doubt, expected_ms));
        Moment {
            now_ms: now.shown_ms.max(expected_ms),
            // Either time may be the wrong one, so use the earlier for deletions.
            trusted_ms: stopped_ms.min(now.shown_ms),
        }
    }

    fn trust(&mut self, now: ClockReading) {
        self.anchor = now;
        self.uncounted_ms = 0;
        self.jumped_to = None;
        self.doubt = None;
    }
}

/// Reads both clocks at the same moment. Retries if the process was paused between the readings.
fn read(clock: &dyn Clock) -> Option<ClockReading> {
    loop {
        let before_ms = clock.steady_ms()?;
        let shown_ms = clock.now_ms();
        let steady_ms = clock.steady_ms()?;
        if steady_ms.saturating_sub(before_ms) <= TOLERANCE_MS / 10 {
            return Some(ClockReading {
                shown_ms,
                steady_ms,
            });
        }
    }
}

#[cfg(test)]
mod tests;
