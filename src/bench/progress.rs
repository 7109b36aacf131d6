//! The progress of a run: how much is done, and the rate since the last redraw.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_admin_cli::text::progress::{Position, Progress, Unit};

use super::load::{Load, StopCondition};

pub(super) fn show(name: &'static str, load: Arc<Load>, began: Instant, json: bool) -> Progress {
    let mut before = Sample::default();
    Progress::poll(json, move || {
        let now = Sample {
            run_time: began.elapsed(),
            done: load.counters.done.load(Ordering::Relaxed),
            bytes: load.counters.bytes.load(Ordering::Relaxed),
            failed: load.counters.failed.load(Ordering::Relaxed),
        };
        let share = share_done(now, load.until).unwrap_or(0.0);
        Position {
            unit: Unit::Fraction,
            note: rates(std::mem::replace(&mut before, now), now),
            ..Position::new(name, (share * STEPS as f64) as u64, STEPS)
        }
    })
}

/// The counters at one moment.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    run_time: Duration,
    done: u64,
    bytes: u64,
    failed: u64,
}

fn rates(before: Sample, now: Sample) -> String {
    let seconds = (now.run_time - before.run_time).as_secs_f64().max(1e-9);
    let rate = (now.done - before.done) as f64 / seconds;
    let mb_rate = (now.bytes - before.bytes) as f64 / seconds / 1e6;
    let mut line = format!("{} done, {rate:.0} op/s", now.done);
    if now.bytes > 0 {
        line.push_str(&format!(", {mb_rate:.1} MB/s"));
    }
    if now.failed > 0 {
        line.push_str(&format!(", {} FAILED", now.failed));
    }
    line
}

/// Returns the fraction done, by count or by time, whichever limit is nearer.
fn share_done(now: Sample, until: StopCondition) -> Option<f64> {
    let by_count = until
        .count
        .map(|count| (now.done + now.failed) as f64 / count.max(1) as f64);
    let by_time = until
        .duration
        .map(|duration| now.run_time.as_secs_f64() / duration.as_secs_f64());
    let share = match (by_count, by_time) {
        (Some(count), Some(time)) => count.max(time),
        (share, None) | (None, share) => share?,
    };
    Some(share.clamp(0.0, 1.0))
}

/// The resolution of the progress fraction.
const STEPS: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(secs: u64, done: u64, bytes: u64, failed: u64) -> Sample {
        Sample {
            run_time: Duration::from_secs(secs),
            done,
            bytes,
            failed,
        }
    }

    #[test]
    fn rates_are_those_since_the_last_reading() {
        assert_eq!(
            rates(
                sample(4, 200, 200_000_000, 0),
                sample(5, 250, 250_000_000, 0)
            ),
            "250 done, 50 op/s, 50.0 MB/s"
        );
        assert_eq!(
            rates(sample(4, 200, 0, 0), sample(5, 250, 0, 3)),
            "250 done, 50 op/s, 3 FAILED"
        );
        assert_eq!(
            rates(Sample::default(), sample(1, 0, 0, 0)),
            "0 done, 0 op/s"
        );
    }

    #[test]
    fn progress_follows_the_limit_that_is_nearer() {
        let both = StopCondition {
            count: Some(100),
            duration: Some(Duration::from_secs(10)),
        };
        assert_eq!(share_done(sample(2, 50, 0, 0), both), Some(0.5));
        assert_eq!(share_done(sample(8, 50, 0, 0), both), Some(0.8));
        assert_eq!(share_done(sample(20, 50, 0, 0), both), Some(1.0));
    }
}
