//! Trims the change log as far as its readers allow, and enforces its size limits.
//!
//! Rows that every reader has passed are deleted at once. A reader may stall, for example because
//! its webhook is down. Its unread rows are kept for days. Then they are deleted anyway and the
//! loss is reported, so that the log does not fill the database's disk.
//!
//! The *change log* is a table with a row for each write and delete of an object. Its readers, such
//! as webhooks, each keep a cursor in it.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::events::LogBounds;

use crate::worker::{Progress, WorkError, Worker};

/// How much of the log is kept for a stalled reader: a week, which always includes a working day,
/// and ten million changes, which take a few gigabytes.
pub const CHANGE_LOG_BOUNDS: LogBounds = LogBounds {
    age_ms: 7 * 24 * 3600 * 1000,
    rows: 10_000_000,
};

/// The worker that trims the change log.
pub struct LogTrimmer {
    metadata: Metadata,
    bounds: LogBounds,
    trimmed_rows: u64,
    dropped_rows: u64,
}

impl LogTrimmer {
    /// Creates the worker with the limits in [`CHANGE_LOG_BOUNDS`].
    pub const fn new(metadata: Metadata) -> Self {
        Self::with_bounds(metadata, CHANGE_LOG_BOUNDS)
    }

    const fn with_bounds(metadata: Metadata, bounds: LogBounds) -> Self {
        Self {
            metadata,
            bounds,
            trimmed_rows: 0,
            dropped_rows: 0,
        }
    }
}

#[boxed]
impl Worker for LogTrimmer {
    fn name(&self) -> &'static str {
        "change-log"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let trimmed = self
            .metadata
            .trim_changes(self.bounds, ROWS_PER_STEP)
            .await?;
        self.trimmed_rows += trimmed.passed;
        self.dropped_rows += trimmed.forced;
        for late in &trimmed.late {
            tracing::error!(
                reader = late.name,
                skipped = late.skipped,
                "trimmed the change log past a stalled reader: the skipped events will never be \
                 delivered"
            );
        }
        Ok(Progress::busy_if(trimmed.passed + trimmed.forced > 0))
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::Changes)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        match self.dropped_rows {
            0 => format!("{} changes trimmed", self.trimmed_rows),
            forced => format!(
                "{} changes trimmed, {forced} more DROPPED before a reader had read them",
                self.trimmed_rows
            ),
        }
    }
}

/// Rows per step. They occupy the metadata's writer for a few milliseconds.
const ROWS_PER_STEP: usize = 500;
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOUR_MS, World};

    #[tokio::test]
    async fn unread_rows_are_kept_for_a_reader_until_the_age_limit() {
        let world = World::new().await;
        let bounds = LogBounds {
            age_ms: HOUR_MS,
            rows: 1000,
        };
        let mut trimmer = LogTrimmer::with_bounds(world.metadata.clone(), bounds);
        world.put("a").await;
        assert_eq!(trimmer.work().await.unwrap(), Progress::Busy);
        assert_eq!(trimmer.work().await.unwrap(), Progress::Idle);
        assert_eq!(trimmer.doing(), "1 changes trimmed");

        let webhook = holdfast_metadata::events::Webhook {
            name: "hook".to_owned(),
            number: 0,
            detail: holdfast_metadata::events::WebhookDetail {
                url: "http://hook.example/".to_owned(),
                allow_private: false,
                allow_loopback: false,
                allow_link_local: false,
                created_ms: 0,
            },
            token: None,
        };
        world.metadata.create_webhook(webhook).await.unwrap();
        world.put("b").await;
        assert_eq!(trimmer.work().await.unwrap(), Progress::Idle, "it is kept");
        world.clock.advance_ms(2 * HOUR_MS);
        assert_eq!(trimmer.work().await.unwrap(), Progress::Busy);
        let doing = trimmer.doing();
        assert!(doing.contains("1 more DROPPED"), "{doing}");
    }
}
