//! Change feeds, from which clients pull a bucket's changes.
//!
//! The change log keeps its rows until all registered *consumers* have passed them. Each feed has a
//! consumer, named `feed/BUCKET/START`, that stays behind the log's end by the feed's retention
//! time. A client's cursor is a position in the log, and is valid until that consumer passes it.
//!
//! A restore or move of the metadata renumbers the log, so it deletes these consumers. The
//! background worker `history` then creates new ones with another `START`, and old cursors are
//! rejected.

use holdfast_metadata_macros::query;

use super::histories::HistoryRow;
use super::{FeedCursor, FeedPage, HistoryError};
use crate::cleanup;
use crate::error::{MetadataError, Result};
use crate::events::change_log::advance_consumer;
use crate::events::commands::register;
use crate::model::{Bucket, BucketId, ChangeCursor};
use crate::objects::listing::scan::MAX_PAGE;
use crate::sql::{Tx, values};

/// The name prefix of the feeds' consumers.
pub(crate) const CONSUMER_PREFIX: &str = "feed/";

/// Number of log rows, of all buckets, that one statement reads. A page takes up to
/// `STATEMENTS_AT_ONCE` statements.
const ROWS_AT_ONCE: usize = 1000;
const STATEMENTS_AT_ONCE: usize = 10;

fn consumer(feed: &FeedCursor) -> String {
    format!("{CONSUMER_PREFIX}{}/{}", feed.bucket, feed.started_ms)
}

/// Returns the oldest position of a bucket's feed.
async fn start(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<FeedCursor>> {
    let (first, end) = (
        format!("{CONSUMER_PREFIX}{}/", bucket.0),
        format!("{CONSUMER_PREFIX}{}0", bucket.0),
    );
    let sql = "SELECT name, transaction_id, change_number FROM change_consumers WHERE name >= $1 AND name < $2";
    let Some(row) = tx.fetch_one(sql, values![&first, &end]).await? else {
        return Ok(None);
    };
    let started_ms = row.str(0)?[first.len()..].parse();
    Ok(Some(FeedCursor {
        bucket: bucket.0.unsigned_abs(),
        started_ms: started_ms
            .map_err(|_| MetadataError::Corrupt("the name of a feed's consumer".to_owned()))?,
        position: row.change_cursor(1)?,
    }))
}

/// Starts or ends a bucket's feed according to its settings. Returns the feed's start if it already
/// existed.
pub(super) async fn follow_settings(
    tx: &mut Tx<'_>,
    history: &HistoryRow,
) -> Result<Option<FeedCursor>> {
    match (
        start(tx, history.bucket).await?,
        history.settings.feed_seconds,
    ) {
        (None, Some(_)) => {
            let (bucket, started_ms) = (history.bucket.0.unsigned_abs(), tx.now_ms());
            let new = FeedCursor {
                bucket,
                started_ms,
                position: ChangeCursor::default(),
            };
            register(tx, &consumer(&new)).await?;
            Ok(None)
        }
        (Some(old), None) => {
            tx.execute(
                "DELETE FROM change_consumers WHERE name = $1",
                values![&consumer(&old)],
            )
            .await?;
            Ok(None)
        }
        (found, _) => Ok(found),
    }
}

/// Moves a feed's start past changes that are older than its retention. Returns whether more of
/// them may follow.
pub(super) async fn expire(tx: &mut Tx<'_>, history: &HistoryRow) -> Result<bool> {
    let Some((start, seconds)) = follow_settings(tx, history)
        .await?
        .zip(history.settings.feed_seconds)
    else {
        return Ok(false);
    };
    let horizon_ms = tx.trusted_ms().saturating_sub(seconds * 1000);
    let changes = cleanup::queries::changes(tx, start.position, ROWS_AT_ONCE).await?;
    let expired = changes
        .iter()
        .take_while(|it| it.at_ms < horizon_ms)
        .count();
    if let Some(last) = changes[..expired].last() {
        advance_consumer(tx, &consumer(&start), last.cursor).await?;
    }
    Ok(expired == ROWS_AT_ONCE)
}

/// Returns up to `limit` changes of a bucket, and 1,000 at most. They follow the cursor `after` or,
/// without one, start at the feed's oldest change.
///
/// # Errors
/// `History`.
#[query(snapshot)]
pub async fn feed(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    after: Option<FeedCursor>,
    limit: usize,
) -> Result<FeedPage> {
    let limit = limit.clamp(1, MAX_PAGE);
    let Some(start) = start(tx, bucket.id).await? else {
        let history = HistoryRow::read(tx, bucket.id).await?;
        let name = &bucket.name;
        return Err(match history.and_then(|it| it.settings.feed_seconds) {
            Some(_) => MetadataError::Unavailable("the change feed is being restarted".to_owned()),
            None => MetadataError::Conflict(format!(
                "bucket {name} has no change feed: start one with `holdfast admin history set {name} --feed 1d`"
            )),
        });
    };
    let next = after.unwrap_or(start);
    if next.bucket != start.bucket {
        return Err(
            HistoryError::Invalid("the cursor is that of another bucket".to_owned()).into(),
        );
    }
    if next.started_ms != start.started_ms || next.position < start.position {
        return Err(HistoryError::CursorTooOld.into());
    }
    let mut page = FeedPage {
        changes: Vec::new(),
        next,
        has_more: true,
    };
    for _ in 0..STATEMENTS_AT_ONCE {
        let rows = cleanup::queries::changes(tx, page.next.position, ROWS_AT_ONCE).await?;
        let is_last = rows.len() < ROWS_AT_ONCE;
        for change in rows {
            if page.changes.len() == limit {
                return Ok(page);
            }
            page.next.position = change.cursor;
            page.changes
                .extend((change.bucket == bucket.id).then_some(change));
        }
        if is_last {
            page.has_more = false;
            break;
        }
    }
    Ok(page)
}
