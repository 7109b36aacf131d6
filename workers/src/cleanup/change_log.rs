//! Trims the change log as far as its readers allow, and enforces its size limits.
//!
//! Rows that every reader has passed are deleted at once. A reader may stall, for example because
//! its webhook is down. Its unread rows are kept for days. Then they are deleted anyway and the
//! loss is reported, so that the log does not fill the database's disk.
//!
//! Other readers recover from such a gap, and a webhook can't. So while a webhook is far behind,
//! the log may grow beyond its usual number of rows.
//!
//! The *change log* is a table with a row for each write and delete of an object. Its readers, such
//! as webhooks, each keep a cursor in it.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::events::{BACKLOG_LIMIT_SETTING, CHANGE_LOG_BOUNDS, LogBounds};
use tokio::time::Instant;

use crate::worker::{Progress, WorkError, Worker};

/// The worker that trims the change log.
pub struct LogTrimmer {
    metadata: Metadata,
    /// The operator's limit on a webhook's backlog.
    configured_rows: Option<u64>,
    bounds: LogBounds,
    review_at: Instant,
    trimmed_rows: u64,
    dropped_rows: u64,
}

impl LogTrimmer {
    /// Creates the worker. `configured_rows` is the setting `worker.event_backlog_changes`.
    pub fn new(metadata: Metadata, configured_rows: Option<u64>) -> Self {
        Self {
            metadata,
            configured_rows,
            bounds: CHANGE_LOG_BOUNDS,
            review_at: Instant::now(),
            trimmed_rows: 0,
            dropped_rows: 0,
        }
    }

    /// Sets the limit on rows from the webhooks' backlogs, and records their limit for the status.
    async fn review_bounds(&mut self) -> Result<(), WorkError> {
        let backlogs = self.metadata.webhook_backlogs().await?;
        let Some(longest) = backlogs.iter().max_by_key(|it| it.changes) else {
            self.bounds.rows = CHANGE_LOG_BOUNDS.rows;
            return Ok(());
        };
        let limit = if let Some(rows) = self.configured_rows {
            rows
        } else if let Some(free_bytes) = self.metadata.free_database_bytes().await {
            limit_by_free_space(longest.changes, free_bytes)
        } else {
            let tables = self.metadata.table_statistics().await?.into_iter();
            let others = tables.filter(|it| it.name != "changes");
            limit_by_other_tables(others.map(|it| it.bytes).sum())
        };
        self.bounds.rows = match longest.changes > CHANGE_LOG_BOUNDS.rows / 2 {
            true => limit,
            false => limit.min(CHANGE_LOG_BOUNDS.rows),
        };
        // Free space changes all the time, and each record is a commit.
        if limit.abs_diff(longest.limit) > limit / 32 {
            let text = limit.to_string();
            // A full disk must not stop the trimming. The next review tries again.
            let _recorded = self
                .metadata
                .put_setting(BACKLOG_LIMIT_SETTING, &text)
                .await;
        }
        Ok(())
    }
}

/// Returns how many rows a backlog may have: it may grow until it is as large as the space that it
/// leaves.
fn limit_by_free_space(backlog_rows: u64, free_bytes: u64) -> u64 {
    let limit = backlog_rows.midpoint(free_bytes / ROW_BYTES);
    limit.max(CHANGE_LOG_BOUNDS.rows)
}

/// The same for PostgreSQL, which does not report its free space. A full disk stops all writes, so
/// the backlog may be only half as large as the data for which the disk was chosen.
fn limit_by_other_tables(bytes: u64) -> u64 {
    (bytes / 2 / ROW_BYTES).max(MIN_ROWS_WITH_UNKNOWN_SPACE)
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
        if Instant::now() >= self.review_at {
            self.review_bounds().await?;
            self.review_at = Instant::now() + PAUSE;
        }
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
/// An estimate of the space that a row takes with its indexes.
const ROW_BYTES: u64 = 400;
/// Four hours at 1,000 changes a second, in a third of the Helm chart's default volume.
const MIN_ROWS_WITH_UNKNOWN_SPACE: u64 = 15_000_000;
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOUR_MS, World};

    #[test]
    fn the_default_limit_follows_the_free_space_or_the_other_tables() {
        let (million, room) = (1_000_000, |rows: u64| rows * ROW_BYTES);
        assert_eq!(limit_by_free_space(0, room(800 * million)), 400 * million);
        assert_eq!(
            limit_by_free_space(300 * million, room(500 * million)),
            400 * million
        );
        assert_eq!(limit_by_free_space(million, room(0)), 10 * million);
        assert_eq!(limit_by_other_tables(0), 15 * million);
        assert_eq!(limit_by_other_tables(room(800 * million)), 400 * million);
    }

    #[tokio::test]
    async fn unread_rows_are_kept_for_a_reader_until_the_age_limit() {
        let world = World::new().await;
        let mut trimmer = LogTrimmer::new(world.metadata.clone(), None);
        trimmer.bounds.age_ms = HOUR_MS;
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
                options: Default::default(),
            },
            secrets: None,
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
