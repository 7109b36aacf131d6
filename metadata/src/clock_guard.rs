//! Nothing is deleted because a clock is wrong.
//!
//! Rules, expiry, grace periods, pins and retention all compare dates with the time of day, and a
//! machine's clock may be set to any. So each transaction has two times: what the clock shows, by
//! which things are dated, and the *trusted* time, by which it is judged whether something may go.
//! They are the same until the clock disagrees with a steady one that nobody sets; from then on the
//! trusted time stands still, and with it whatever is deleted by time.
//!
//! The steady clock begins anew with the machine. The last trusted time is therefore recorded, and a
//! start believes a clock that shows at most a day more. One that shows something else is believed
//! as soon as the system says that it is synchronised: a machine that was off for a week is no jump.
//! A clock that was synchronised and jumps all the same waits for a person, restarts included.

use std::sync::Arc;

pub use holdfast_model::status::ClockDoubt;
use holdfast_types::Clock;
use holdfast_types::mutant::{self, Mutant};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// How far a clock may be from where the steady one expects it: what a time server corrects in its
/// first step, and far less than the shortest time after which anything is deleted (an hour).
const TOLERANCE_MS: u64 = 5 * 60 * 1000;

/// How much more than the recorded time a clock may show at a start without being questioned; and how
/// often a running clock's small corrections are forgiven.
const DAY_MS: u64 = 24 * 3600 * 1000;

/// How much older than the trusted time the recorded one may be.
const RECORD_EVERY_MS: u64 = 3600 * 1000;

/// What a transaction goes by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Dates what is written. Never before the trusted time: what is dated too early is deleted too
    /// early once the clock is right.
    pub(crate) now_ms: u64,
    /// What was due by then may be deleted; not later than `now_ms`.
    pub(crate) trusted_ms: u64,
}

/// How the clock is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStatus {
    /// `None`: it is trusted.
    pub doubt: Option<ClockDoubt>,
    /// What it shows.
    pub shown_ms: u64,
    /// What it was expected to show, at least.
    pub expected_ms: u64,
    /// What is due later than this is not deleted.
    pub trusted_ms: u64,
}

/// What is kept in the metadata's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recorded {
    trusted_ms: u64,
    /// Whether a jump after that is yet to be confirmed.
    #[serde(default)]
    jumped: bool,
    /// What the clock showed when this was recorded.
    #[serde(default)]
    shown_ms: u64,
}

impl Recorded {
    /// What a confirmation records: that the clock is right now.
    pub(crate) const fn confirmed(status: ClockStatus) -> Self {
        Self {
            trusted_ms: status.shown_ms,
            jumped: false,
            shown_ms: status.shown_ms,
        }
    }

    /// What can't be read was before all times: the clock is not believed at once.
    pub(crate) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or(Self {
            trusted_ms: 0,
            jumped: false,
            shown_ms: 0,
        })
    }
}

/// A time of day, and the steady clock at that moment.
#[derive(Debug, Clone, Copy)]
struct Pair {
    shown_ms: u64,
    steady_ms: u64,
}

#[derive(Debug)]
struct State {
    /// When the clock was trusted last.
    anchor: Pair,
    /// How much more time may have passed since, unseen by the steady clock.
    unseen_ms: u64,
    /// To what an earlier process saw the clock jump ahead, which nobody has confirmed.
    jumped_to: Option<Pair>,
    /// Why the clock is not trusted, and when deletions stopped.
    doubt: Option<(ClockDoubt, u64)>,
    /// Whether the system has said in this process's life that the clock is synchronised.
    was_synchronised: bool,
    recorded: Option<Recorded>,
}

/// See the module.
pub(crate) struct ClockGuard {
    clock: Arc<dyn Clock>,
    /// `None`: the clock has no steady one beside it, and is believed.
    state: Option<Mutex<State>>,
}

impl ClockGuard {
    /// Trusts what the clock shows now.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let state = read(&*clock).map(|now| {
            Mutex::new(State {
                anchor: now,
                unseen_ms: 0,
                jumped_to: None,
                doubt: None,
                was_synchronised: false,
                recorded: None,
            })
        });
        Self { clock, state }
    }

    /// Trusts what the clock shows now, which was another one until now.
    pub(crate) fn begin_anew(&self) {
        if let Some((mut state, now)) = self.look() {
            state.trust(now);
        }
    }

    /// Whether any time of day is believed.
    pub(crate) const fn is_off(&self) -> bool {
        self.state.is_none()
    }

    /// Takes up what an earlier process recorded. To be called before anything is deleted.
    pub(crate) fn resume(&self, recorded: Recorded) {
        let Some((mut state, now)) = self.look() else {
            return;
        };
        state.anchor = Pair {
            shown_ms: recorded.trusted_ms,
            steady_ms: now.steady_ms,
        };
        state.unseen_ms = DAY_MS;
        state.jumped_to =
            (recorded.jumped && recorded.shown_ms > recorded.trusted_ms).then_some(Pair {
                shown_ms: recorded.shown_ms,
                steady_ms: now.steady_ms,
            });
        state.recorded = Some(recorded);
        state.judge(now);
        if let Some((doubt, _)) = &mut state.doubt
            && recorded.jumped
        {
            *doubt = ClockDoubt::Jumped;
        }
    }

    /// The times of a transaction that begins now.
    pub(crate) fn moment(&self) -> Moment {
        match self.look() {
            Some((mut state, now)) => state.judge(now),
            None => {
                let now_ms = self.clock.now_ms();
                Moment {
                    now_ms,
                    trusted_ms: now_ms,
                }
            }
        }
    }

    /// How the clock is now.
    pub(crate) fn status(&self) -> ClockStatus {
        match self.look() {
            Some((mut state, now)) => {
                let moment = state.judge(now);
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

    /// The clock, if it matters now what the system says of it. To ask may block.
    pub(crate) fn to_ask(&self) -> Option<Arc<dyn Clock>> {
        let (state, _) = self.look()?;
        (!state.was_synchronised).then(|| Arc::clone(&self.clock))
    }

    /// Takes note that the system calls its clock synchronised.
    pub(crate) fn note_synchronised(&self) {
        if let Some((mut state, now)) = self.look() {
            state.judge(now);
            state.was_synchronised = true;
            if matches!(state.doubt, Some((ClockDoubt::Unsynchronised, _))) {
                state.trust(now);
            }
        }
    }

    /// Trusts the clock because a person said so, which is recorded.
    pub(crate) fn confirm(&self, recorded: Recorded) {
        if let Some((mut state, now)) = self.look() {
            state.trust(now);
            state.recorded = Some(recorded);
        }
    }

    /// What is to be recorded now, if anything is.
    pub(crate) fn to_record(&self) -> Option<Recorded> {
        let (mut state, now) = self.look()?;
        state.judge(now);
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

    /// Takes note that this is recorded.
    pub(crate) fn note_recorded(&self, what: Recorded) {
        if let Some((mut state, _)) = self.look() {
            state.recorded = Some(what);
        }
    }

    fn look(&self) -> Option<(MutexGuard<'_, State>, Pair)> {
        let state = self.state.as_ref()?;
        // Locked first: no reading is older than the one before it.
        let state = state.lock();
        Some((state, read(&*self.clock)?))
    }
}

impl State {
    fn expected_ms(&self, now: Pair) -> u64 {
        let passed = now.steady_ms.saturating_sub(self.anchor.steady_ms);
        self.anchor.shown_ms.saturating_add(passed)
    }

    /// Whether the clock still shows what it jumped to, or what comes after that: a start forgives less
    /// than a day, but not this.
    fn shows_the_jump(&self, now: Pair) -> bool {
        self.jumped_to.is_some_and(|then| {
            let passed = now.steady_ms.saturating_sub(then.steady_ms);
            now.shown_ms.saturating_add(TOLERANCE_MS) >= then.shown_ms.saturating_add(passed)
        })
    }

    /// Whether the clock is where it can be, and what follows from that.
    fn judge(&mut self, now: Pair) -> Moment {
        let expected_ms = self.expected_ms(now);
        let latest_ms = expected_ms.saturating_add(self.unseen_ms + TOLERANCE_MS);
        let is_right = (expected_ms.saturating_sub(TOLERANCE_MS)..=latest_ms)
            .contains(&now.shown_ms)
            && !self.shows_the_jump(now);
        if is_right || mutant::active(Mutant::TrustAnyClock) {
            let passed = now.steady_ms.saturating_sub(self.anchor.steady_ms);
            if self.doubt.is_some() || self.unseen_ms > 0 || passed >= DAY_MS {
                self.trust(now);
            }
            return Moment {
                now_ms: now.shown_ms,
                trusted_ms: now.shown_ms,
            };
        }
        let doubt = match self.was_synchronised {
            true => ClockDoubt::Jumped,
            // The first step of a time server.
            false => ClockDoubt::Unsynchronised,
        };
        let (_, stopped_ms) = *self.doubt.get_or_insert((doubt, expected_ms));
        Moment {
            now_ms: now.shown_ms.max(expected_ms),
            // Which of the two is wrong is not known: neither deletes.
            trusted_ms: stopped_ms.min(now.shown_ms),
        }
    }

    fn trust(&mut self, now: Pair) {
        self.anchor = now;
        self.unseen_ms = 0;
        self.jumped_to = None;
        self.doubt = None;
    }
}

/// Both clocks at one moment. A process that stood still between two readings reads again.
fn read(clock: &dyn Clock) -> Option<Pair> {
    loop {
        let before_ms = clock.steady_ms()?;
        let shown_ms = clock.now_ms();
        let steady_ms = clock.steady_ms()?;
        if steady_ms.saturating_sub(before_ms) <= TOLERANCE_MS / 10 {
            return Some(Pair {
                shown_ms,
                steady_ms,
            });
        }
    }
}

#[cfg(test)]
mod tests;
