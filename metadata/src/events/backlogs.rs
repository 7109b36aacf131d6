//! How far each webhook is behind in the change log, and when the log's limits will drop its events.

use holdfast_metadata_macros::query;

use crate::cluster::settings;
use crate::error::Result;
use crate::events::LogBounds;
use crate::sql::{Tx, values};

/// How much of the log is kept for a stalled reader: a week, which always includes a working day,
/// and ten million changes, which take a few gigabytes. A webhook's backlog can raise the number.
pub const CHANGE_LOG_BOUNDS: LogBounds = LogBounds {
    age_ms: 7 * 24 * 3600 * 1000,
    rows: 10_000_000,
};

/// The setting in which the worker that trims the log records how many changes it keeps for a
/// webhook, so that every process can report the time left.
pub const BACKLOG_LIMIT_SETTING: &str = "event_backlog_changes";

/// The part of the change log that a webhook has not passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookBacklog {
    /// The webhook's name.
    pub webhook: String,
    /// The number of changes, of all buckets.
    pub changes: u64,
    /// The time of the oldest.
    pub oldest_ms: u64,
    /// The number of changes above which the oldest are dropped.
    pub limit: u64,
}

impl WebhookBacklog {
    /// Estimates when events begin to be dropped, if the backlog grows at its average rate so far.
    pub fn seconds_left(&self, now_ms: u64) -> u64 {
        let age_seconds = now_ms.saturating_sub(self.oldest_ms) / 1000;
        // The first seconds say nothing about the rate.
        let free_changes = self.limit.saturating_sub(self.changes);
        let until_full = free_changes.saturating_mul(age_seconds.max(60)) / self.changes.max(1);
        until_full.min((CHANGE_LOG_BOUNDS.age_ms / 1000).saturating_sub(age_seconds))
    }

    /// Whether the backlog has reached half of either limit.
    pub const fn is_half_full(&self, now_ms: u64) -> bool {
        self.changes >= self.limit / 2
            || now_ms.saturating_sub(self.oldest_ms) >= CHANGE_LOG_BOUNDS.age_ms / 2
    }
}

/// Returns the backlog of each webhook that has one.
#[query]
pub async fn webhook_backlogs(tx: &mut Tx<'_>) -> Result<Vec<WebhookBacklog>> {
    // Each lookup begins at the reader's cursor, so that PostgreSQL never scans the trimmed rows.
    macro_rules! of_unread {
        ($column:literal, $order:literal) => {
            concat!(
                "(SELECT ",
                $column,
                " FROM changes WHERE (changes.transaction_id, changes.change_number) > \
                 (reader.transaction_id, reader.change_number) \
                 ORDER BY changes.transaction_id ",
                $order,
                ", changes.change_number ",
                $order,
                " LIMIT 1)"
            )
        };
    }
    let sql = concat!(
        "SELECT name, ",
        of_unread!("changes.at_ms", "ASC"),
        ", ",
        of_unread!("changes.change_number", "ASC"),
        ", ",
        of_unread!("changes.change_number", "DESC"),
        " FROM change_consumers AS reader WHERE name LIKE 'webhook/%' ORDER BY name"
    );
    let rows = tx.fetch(sql, values![]).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let (limit, mut backlogs) = (recorded_limit(tx).await?, Vec::new());
    for row in rows {
        let Some(oldest_ms) = row.optional_number(1)? else {
            continue;
        };
        backlogs.push(WebhookBacklog {
            webhook: row
                .str(0)?
                .rsplit('/')
                .next()
                .unwrap_or_default()
                .to_owned(),
            changes: row.number(3)?.saturating_sub(row.number(2)?) + 1,
            oldest_ms,
            limit: limit.unwrap_or(CHANGE_LOG_BOUNDS.rows),
        });
    }
    Ok(backlogs)
}

/// Reads [`BACKLOG_LIMIT_SETTING`].
pub(crate) async fn recorded_limit(tx: &mut Tx<'_>) -> Result<Option<u64>> {
    let text = settings::queries::setting(tx, BACKLOG_LIMIT_SETTING).await?;
    Ok(text.and_then(|it| it.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearer_limit_decides() {
        const HOUR: u64 = 3600;
        for (changes, age_hours, hours_left, is_half_full) in [
            (1, 0, 16, false),
            (250, 3, 9, false),
            (500, 3, 3, true),
            (2000, 3, 0, true),
            (10, 83, 85, false),
            (10, 84, 84, true),
            (10, 200, 0, true),
        ] {
            let backlog = WebhookBacklog {
                webhook: "hook".to_owned(),
                changes,
                oldest_ms: 0,
                limit: 1000,
            };
            let now_ms = age_hours * HOUR * 1000;
            let found = (
                backlog.seconds_left(now_ms) / HOUR,
                backlog.is_half_full(now_ms),
            );
            assert_eq!(
                found,
                (hours_left, is_half_full),
                "{changes} in {age_hours} h"
            );
        }
    }
}
