//! Decides when requests have failed for long enough to be reported, and when the failures have
//! ended.
//!
//! A *streak* is a run of failures. It is reported once it has lasted for the *window*, at most a
//! minute. Results arrive in *rounds*, several per window.

use std::ops::Range;
use std::time::{Duration, Instant};

use holdfast_gateway::outcomes::Tally;
use holdfast_metadata::cluster::RequestFailure;

/// Minimum percentage of failed requests that counts as failing. An SDK makes three attempts, so
/// below 5% fewer than one operation in 8,000 fails for its caller.
const MIN_PERCENT: u64 = 5;
/// Minimum number of failures. A single long failure is not enough, because a process that was
/// frozen sees one when it resumes.
const MIN_FAILURES: u64 = 3;

/// The results since failures began.
#[derive(Debug, Default)]
pub(super) struct Streak {
    /// The time from the first failure to the latest.
    span: Option<Range<Instant>>,
    tally: Tally,
}

impl Streak {
    /// Adds the results of one round. If no requests arrive, a streak ends a whole window after its
    /// last failure.
    pub(super) fn add(&mut self, round: Tally, time: Range<Instant>, window: Duration) {
        let (is_bad, has_successes) = (round.failed_percent() >= MIN_PERCENT, round.succeeded > 0);
        self.tally.add(round);
        // Start over once the overall failure rate is low. Otherwise the accumulated successes
        // would dilute the failures of a later outage.
        if self.tally.failed_percent() < MIN_PERCENT {
            *self = Self::default();
        } else if is_bad {
            self.span.get_or_insert(time.clone()).end = time.end;
        } else if has_successes {
            self.end_if_recovered(time.end, window);
        } else {
            self.end_after(time.end, window);
        }
    }

    /// Ends the streak, given that requests have just succeeded. Some requests succeed during an
    /// outage too, so it ends only if none has failed for a quarter of the window.
    pub(super) fn end_if_recovered(&mut self, now: Instant, window: Duration) {
        self.end_after(now, window / 4);
    }

    fn end_after(&mut self, now: Instant, quiet: Duration) {
        if self.span.as_ref().is_none_or(|it| now >= it.end + quiet) {
            *self = Self::default();
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.span.is_some()
    }

    pub(super) fn failure(&self, window: Duration) -> Option<RequestFailure> {
        let lasted = self.span.as_ref().map(|it| it.end - it.start)?;
        let fault = self.tally.commonest()?;
        (lasted >= window && self.tally.failed >= MIN_FAILURES).then(|| RequestFailure {
            is_probe: false,
            seconds: lasted.as_secs(),
            percent: self.tally.failed_percent(),
            error: fault.error,
            cause: fault.cause,
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_gateway::outcomes::Fault;

    use super::*;

    /// Simulates rounds of 5 s, each with a failure (a letter), a success (`+`), one failure in a
    /// hundred (`%`) or no request (`.`).
    fn error_after(rounds: &str) -> Option<String> {
        let (mut streak, mut now, window) =
            (Streak::default(), Instant::now(), Duration::from_secs(60));
        for round in rounds.chars() {
            let mut tally = match round {
                '.' => Tally::default(),
                '+' => Ok(()).into(),
                error => Err(Fault::new(error, &"")).into(),
            };
            tally.succeeded += 99 * u64::from(round == '%');
            now += Duration::from_secs(5);
            streak.add(tally, now..now, window);
        }
        streak.failure(window).map(|it| it.error)
    }

    #[test]
    fn failures_are_reported_after_a_minute_until_they_end() {
        for (rounds, error) in [
            ("xxxxxxxxxxxx", None),
            ("xxxxxxxxxxxx....", None),
            ("+++axxxxxxxxxxxz", Some("x")),
            ("x+x+x++x+x++x", Some("x")),
            ("x.....x.....x", Some("x")),
            ("x...........x", None),
            ("xxxxxx+++xxxxxx", None),
            ("%%%%%%%%%%%%%%%", None),
            ("xxxxxxxxxxxxx++", Some("x")),
            ("xxxxxxxxxxxxx+++", None),
            ("xxxxxxxxxxxxx...........", Some("x")),
            ("xxxxxxxxxxxxx............", None),
        ] {
            assert_eq!(error_after(rounds).as_deref(), error, "{rounds}");
        }
    }
}
