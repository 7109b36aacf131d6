//! Audit queries for orphaned rows, usage totals, the change log and queue lengths. See
//! [`crate::repair::audit`].
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. The *release queue*
//! holds removed versions and ended uploads whose slices a worker deletes in small batches. A key's
//! *head* is its row in `heads`, which serves as its lock and counts its changes (its *sequence*).
//!
//! Everything except the totals is read in pages. Each page is one statement, so it sees a
//! consistent snapshot, and it looks up related rows through an index. A bucket's totals are
//! computed in one statement, because they are exact only within one snapshot. That statement does
//! not block writers. Only very large buckets are counted in pages.

use holdfast_metadata_macros::query;
use holdfast_types::BlobId;
use uuid::Uuid;

use super::queries::span;
use crate::error::{MetadataError, Result};
use crate::events::{LogBounds, MAX_DEAD_LETTERS};
use crate::handle::MAX_ROWS;
use crate::model::{BucketId, RemovedLock};
use crate::placement::reencode::queries::end_of;
use crate::repair::audit::{
    ChangeAudit, ChangePage, LimitAudit, PartAudit, Totals, UsageAudit, UsagePage,
};
use crate::sql::{Row, Tx, values};

/// A page cursor: the id and number of the last row read.
pub(crate) type After = Option<(Uuid, u64)>;

/// Converts [`After`] to query parameters. `None` sorts before all rows.
fn cursor_values(after: &After) -> (&[u8], i64) {
    match after {
        Some((id, number)) => (id.as_bytes(), number.cast_signed()),
        None => (&[], -1),
    }
}

/// Returns the cursor for the next page, if there may be one.
fn next(rows: &[Row], limit: usize) -> Result<After> {
    match rows.last().filter(|_| rows.len() == limit) {
        Some(row) => Ok(Some((row.uuid(0)?, row.number(1)?))),
        None => Ok(None),
    }
}

/// Checks a page of slices. Returns the owner and blob of each slice that belongs to no version,
/// fallback (an overwritten version kept for a lagging region) or part, and the cursor of the next
/// page, if there may be one.
#[query]
pub async fn audit_ownerless_slices(
    tx: &mut Tx<'_>,
    after: Option<(Uuid, u64)>,
    limit: usize,
) -> Result<(Vec<(Uuid, BlobId)>, Option<(Uuid, u64)>)> {
    let limit = limit.clamp(1, MAX_ROWS);
    let (owner, start) = cursor_values(&after);
    let rows = tx
        .fetch(
            "SELECT s.owner, s.start, s.blob_id, CAST(CASE WHEN \
             EXISTS (SELECT 1 FROM versions v WHERE v.uid = s.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM fallbacks f WHERE f.uid = s.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM kept_versions k WHERE k.uid = s.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM parts p WHERE p.uid = s.owner LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT) FROM slices s \
             WHERE (s.owner, s.start) > ($1, $2) ORDER BY s.owner, s.start LIMIT $3",
            values![owner, start, limit],
        )
        .await?;
    let mut found = Vec::new();
    for row in &rows {
        if !row.truth(3)? {
            found.push((row.uuid(0)?, row.blob(2)?));
        }
    }
    Ok((found, next(&rows, limit)?))
}

/// Checks a page of object parts. Returns the owners that are neither a version, nor a fallback,
/// nor in the release queue. Also returns the cursor of the next page.
#[query]
pub async fn audit_ownerless_parts(
    tx: &mut Tx<'_>,
    after: Option<(Uuid, u64)>,
    limit: usize,
) -> Result<(Vec<Uuid>, Option<(Uuid, u64)>)> {
    let limit = limit.clamp(1, MAX_ROWS);
    let (owner, part) = cursor_values(&after);
    let rows = tx
        .fetch(
            "SELECT o.owner, o.part_number, CAST(CASE WHEN \
             EXISTS (SELECT 1 FROM versions v WHERE v.uid = o.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM fallbacks f WHERE f.uid = o.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM kept_versions k WHERE k.uid = o.owner LIMIT 1 OFFSET 0) OR \
             EXISTS (SELECT 1 FROM parts p WHERE p.uid = o.owner LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT) FROM object_parts o \
             WHERE (o.owner, o.part_number) > ($1, $2) ORDER BY o.owner, o.part_number LIMIT $3",
            values![owner, part, limit],
        )
        .await?;
    let mut found = Vec::new();
    for row in &rows {
        if !row.truth(2)? {
            found.push(row.uuid(0)?);
        }
    }
    found.dedup();
    Ok((found, next(&rows, limit)?))
}

/// Checks a page of upload parts. Returns the parts whose upload is neither open nor in the release
/// queue, or whose slices do not cover them exactly, and the cursor of the next page.
#[query]
pub async fn audit_bad_parts(
    tx: &mut Tx<'_>,
    after: Option<(Uuid, u64)>,
    limit: usize,
) -> Result<(Vec<PartAudit>, Option<(Uuid, u64)>)> {
    let limit = limit.clamp(1, MAX_ROWS);
    let (upload, part) = cursor_values(&after);
    let rows = tx
        .fetch(
            "SELECT p.upload_id, p.part_number, p.size, u.state, \
             (SELECT COUNT(*) FROM slices s WHERE s.owner = p.uid), \
             (SELECT CAST(COALESCE(SUM(s.len), 0) AS BIGINT) FROM slices s \
             WHERE s.owner = p.uid), \
             (SELECT COUNT(*) FROM slices s WHERE s.owner = p.uid AND s.start <> COALESCE(\
             (SELECT q.start + q.len FROM slices q WHERE q.owner = s.owner AND q.start < s.start \
             ORDER BY q.start DESC LIMIT 1), 0)), \
             CAST(CASE WHEN u.state = 'open' OR (u.state = 'aborted' AND u.since_ms = 0) \
             THEN 1 ELSE 0 END AS BIGINT) \
             FROM parts p LEFT JOIN uploads u ON u.upload_id = p.upload_id \
             WHERE (p.upload_id, p.part_number) > ($1, $2) \
             ORDER BY p.upload_id, p.part_number LIMIT $3",
            values![upload, part, limit],
        )
        .await?;
    let mut found = Vec::new();
    for row in &rows {
        let part = PartAudit {
            upload: row.uuid(0)?,
            part_number: row.number(1)?,
            size: row.number(2)?,
            state: row.optional_text(3)?,
            slices: span(row, 4)?,
        };
        if !row.truth(7)? || !part.slices.fills(part.size) {
            found.push(part);
        }
    }
    Ok((found, next(&rows, limit)?))
}

/// Maximum number of versions that one statement adds up.
const LARGE_BUCKET: i64 = 5_000_000;

/// Returns the recorded and the actual usage of the buckets that follow `after`.
#[query]
pub async fn audit_usage(
    tx: &mut Tx<'_>,
    after: BucketId,
    limit: usize,
) -> Result<Vec<UsageAudit>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT b.bucket_id, b.name, \
             CAST((SELECT COALESCE(SUM(t.versions), 0) FROM usage t \
             WHERE t.bucket_id = b.bucket_id) + \
             (SELECT COALESCE(SUM(d.versions), 0) FROM usage_deltas d \
             WHERE d.bucket_id = b.bucket_id) AS BIGINT), \
             CAST((SELECT COALESCE(SUM(t.bytes), 0) FROM usage t \
             WHERE t.bucket_id = b.bucket_id) + \
             (SELECT COALESCE(SUM(d.bytes), 0) FROM usage_deltas d \
             WHERE d.bucket_id = b.bucket_id) AS BIGINT), \
             CAST((SELECT COALESCE(SUM(t.part_bytes), 0) FROM usage t \
             WHERE t.bucket_id = b.bucket_id) + \
             (SELECT COALESCE(SUM(d.part_bytes), 0) FROM usage_deltas d \
             WHERE d.bucket_id = b.bucket_id) AS BIGINT), \
             CASE WHEN large.bucket_id IS NULL THEN (SELECT COUNT(*) FROM versions v \
             WHERE v.bucket_id = b.bucket_id AND v.is_marker = 0) ELSE 0 END, \
             CASE WHEN large.bucket_id IS NULL THEN (SELECT CAST(COALESCE(SUM(v.size), 0) AS BIGINT) \
             FROM versions v WHERE v.bucket_id = b.bucket_id AND v.is_marker = 0) ELSE 0 END, \
             (SELECT CAST(COALESCE(SUM((SELECT SUM(p.size) FROM parts p WHERE p.upload_id = u.upload_id)), 0) \
             AS BIGINT) FROM uploads u \
             WHERE u.bucket_id = b.bucket_id AND u.state = 'open' AND (SELECT 1 FROM uploads o \
             WHERE o.bucket_id = b.bucket_id AND o.state = 'open' ORDER BY o.key LIMIT 1) IS NOT NULL), large.bucket_id \
             FROM buckets b LEFT JOIN usage AS large ON large.bucket_id = b.bucket_id AND large.versions > $3 \
             WHERE b.bucket_id > $1 ORDER BY b.bucket_id LIMIT $2",
            values![after.0, limit, LARGE_BUCKET],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(UsageAudit {
                bucket: BucketId(row.signed(0)?),
                name: row.text(1)?,
                told: totals(row, 2)?,
                counted: totals(row, 5)?,
                is_large: row.optional_signed(8)?.is_some(),
            })
        })
        .collect()
}

/// Sums about `limit` versions of a bucket, starting at the key that follows `after`. The page
/// includes all versions of its last key.
#[query]
pub async fn audit_usage_page(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: &[u8],
    limit: usize,
) -> Result<UsagePage> {
    let limit = limit.min(MAX_ROWS);
    let sql =
        "SELECT key FROM versions WHERE bucket_id = $1 AND key > $2 ORDER BY key LIMIT 1 OFFSET $3";
    let last = tx.fetch_one(sql, values![bucket.0, after, limit]).await?;
    let next = last.map(|row| row.bytes(0)).transpose()?;
    let end = next.clone().unwrap_or_else(|| end_of(&[]));
    let sql = "SELECT COUNT(*), CAST(COALESCE(SUM(size), 0) AS BIGINT) FROM versions \
               WHERE bucket_id = $1 AND key > $2 AND key <= $3 AND is_marker = 0";
    let row = tx.fetch_one(sql, values![bucket.0, after, &end]).await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no usage".to_owned()))?;
    Ok(UsagePage {
        versions: row.signed(0)?,
        bytes: row.signed(1)?,
        next,
    })
}

fn totals(row: &Row, first: usize) -> Result<Totals> {
    Ok(Totals {
        versions: row.signed(first)?,
        bytes: row.signed(first + 1)?,
        part_bytes: row.signed(first + 2)?,
    })
}

/// Checks the rows of the change log that follow the number `after`. Reports those that other
/// rows contradict, or that record a removal which an object lock forbade.
#[query]
pub async fn audit_changes(tx: &mut Tx<'_>, after: u64, limit: usize) -> Result<ChangePage> {
    let limit = limit.clamp(1, MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT c.change_number, c.bucket_id, c.key, c.sequence, c.kind, c.version_id, \
             v.sequence, h.last_sequence, \
             CAST(CASE WHEN v.sequence IS NULL AND c.kind IN ('put', 'marker') \
             AND NOT EXISTS (SELECT 1 FROM changes l WHERE l.bucket_id = c.bucket_id \
             AND l.key = c.key AND l.sequence > c.sequence AND l.version_id = c.version_id \
             AND l.kind <> 'update') THEN 1 ELSE 0 END AS BIGINT), \
             CAST(CASE WHEN b.object_lock IS NULL THEN 0 ELSE 1 END AS BIGINT), \
             c.removed_lock, c.at_ms FROM changes c \
             LEFT JOIN versions v ON v.bucket_id = c.bucket_id AND v.key = c.key \
             AND v.version_id = c.version_id \
             LEFT JOIN heads h ON h.bucket_id = c.bucket_id AND h.key = c.key \
             LEFT JOIN buckets b ON b.bucket_id = c.bucket_id \
             WHERE c.change_number > $1 AND b.bucket_id IS NOT NULL \
             ORDER BY c.change_number LIMIT $2",
            values![after, limit],
        )
        .await?;
    let mut last = None;
    let mut bad = Vec::new();
    for row in &rows {
        let at_ms = row.number(11)?;
        let removed = row.optional_text(10)?;
        let change = ChangeAudit {
            number: row.number(0)?,
            bucket: BucketId(row.signed(1)?),
            key: row.bytes(2)?,
            sequence: row.number(3)?,
            kind: row.text(4)?,
            version_id: row.text(5)?,
            version_sequence: row.optional_small(6)?,
            head_sequence: row.optional_small(7)?,
            is_vanished: row.truth(8)?,
            in_locked_bucket: row.truth(9)?,
            forbidden: removed.and_then(|removed| forbidden(&removed, at_ms)),
        };
        last = Some(change.number);
        if change.is_contradicted() || change.is_vanished || change.forbidden.is_some() {
            bad.push(change);
        }
    }
    Ok(ChangePage {
        rows: rows.len() as u64,
        bad,
        next: last.filter(|_| rows.len() == limit),
    })
}

/// Returns why this lock forbade removing the version, if it did. An unreadable lock counts as
/// locked.
fn forbidden(removed: &str, at_ms: u64) -> Option<&'static str> {
    let unreadable = RemovedLock {
        lock: None,
        bypassed: false,
    };
    let lock: RemovedLock = serde_json::from_str(removed).unwrap_or(unreadable);
    lock.forbids(at_ms)
}

impl ChangeAudit {
    /// Whether the key's current state can't have resulted from this change and later ones.
    pub fn is_contradicted(&self) -> bool {
        let is_ahead_of_head = self.head_sequence.is_some_and(|last| self.sequence > last);
        let is_version_older = self
            .version_sequence
            .is_some_and(|version| version < self.sequence);
        is_ahead_of_head || (is_version_older && self.kind != "update")
    }
}

/// Returns the queues in the metadata that exceed their limits. It checks the dead letters (events
/// that a webhook refused), and the change log against the bounds in `log`.
#[query(snapshot)]
pub async fn audit_limits(
    tx: &mut Tx<'_>,
    log: LogBounds,
    limit: usize,
) -> Result<Vec<LimitAudit>> {
    let rows = tx
        .fetch(
            "SELECT webhook, COUNT(*) FROM dead_letters GROUP BY webhook HAVING COUNT(*) > $1 \
             ORDER BY webhook LIMIT $2",
            values![MAX_DEAD_LETTERS, limit],
        )
        .await?;
    let mut found = Vec::with_capacity(rows.len());
    for row in &rows {
        found.push(LimitAudit {
            what: format!("the dead letters of webhook {}", row.text(0)?),
            found: row.number(1)?,
            limit: MAX_DEAD_LETTERS,
        });
    }
    let span = tx
        .number_or_zero(
            "SELECT COALESCE(\
             (SELECT n.change_number FROM changes n ORDER BY n.change_number DESC LIMIT 1) - \
             (SELECT o.change_number FROM changes o ORDER BY o.change_number LIMIT 1), 0)",
            values![],
        )
        .await?;
    // The log is trimmed in steps, so it may briefly exceed its limit.
    let for_webhooks = crate::events::backlogs::recorded_limit(tx).await?;
    let max_rows = log.rows.max(for_webhooks.unwrap_or(0));
    let max_rows = max_rows.saturating_add(max_rows / 10);
    if span > max_rows {
        found.push(LimitAudit {
            what: "the change log".to_owned(),
            found: span,
            limit: max_rows,
        });
    }
    Ok(found)
}
