//! Monitors the clock: checks whether the system has synchronised it, records the trusted time, and
//! logs when time-based deletion is paused.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::clock_guard::{ClockDoubt, ClockStatus};
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The background task that checks the clock.
pub struct ClockWatch {
    task: JoinHandle<()>,
    stop: CancellationToken,
}

impl ClockWatch {
    /// Checks the clock once, and then every few seconds in the background.
    #[boxed]
    pub async fn start(metadata: Metadata) -> Self {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let mut logged_doubt = None;
        check_clock(&metadata, &mut logged_doubt).await;
        let task = tokio::spawn(async move {
            while stopped
                .run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL))
                .await
                .is_some()
            {
                check_clock(&metadata, &mut logged_doubt).await;
            }
        });
        Self { task, stop }
    }

    /// Stops the task.
    #[boxed]
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_DEADLINE, self.task)
            .await
            .is_err()
        {
            tracing::debug!("the system does not report whether its clock is synchronised");
        }
    }
}

async fn check_clock(metadata: &Metadata, logged_doubt: &mut Option<ClockDoubt>) {
    let status = match metadata.maintain_clock().await {
        Ok(status) => status,
        Err(error) => {
            tracing::debug!("can't record the trusted time, will retry: {error}");
            metadata.clock_status()
        }
    };
    if status.doubt != *logged_doubt {
        match status.doubt {
            Some(doubt) => tracing::error!("{}", distrust_message(doubt, &status)),
            None => tracing::warn!("the clock is trusted again: time-based deletion resumes"),
        }
        *logged_doubt = status.doubt;
    }
}

/// Returns the operator's message about a clock that is not trusted.
fn distrust_message(doubt: ClockDoubt, status: &ClockStatus) -> String {
    let until = match doubt {
        ClockDoubt::Unsynchronised => "the system reports a synchronised clock, or you confirm it",
        ClockDoubt::Jumped => "you correct it while the server runs, or confirm it",
    };
    format!(
        "THE CLOCK IS NOT TRUSTED: it shows {}, but {} was expected. Time-based deletion \
         (lifecycle, abandoned uploads, grace periods) is paused and no object lock or metadata \
         backup expires until {until}: see `holdfast admin clock`",
        utc(status.shown_ms),
        utc(status.expected_ms),
    )
}

/// Formats a time for display, as in `2013-05-24 00:00 UTC`.
fn utc(ms: u64) -> String {
    let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
    let date = OffsetDateTime::from_unix_timestamp(seconds).ok();
    date.and_then(|date| date.format(MINUTE).ok())
        .unwrap_or_else(|| format!("{seconds} seconds after 1970"))
}

const MINUTE: &[BorrowedFormatItem<'static>] =
    format_description!("[year]-[month]-[day] [hour]:[minute] UTC");

/// Interval between checks. A jump stops deletions at once, so this only delays the report.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long `stop` waits, because the system may be slow to report its clock's state.
const STOP_DEADLINE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_shown_to_the_minute() {
        assert_eq!(utc(1_369_353_599_999), "2013-05-23 23:59 UTC");
        assert_eq!(utc(u64::MAX), "18446744073709551 seconds after 1970");
    }
}
