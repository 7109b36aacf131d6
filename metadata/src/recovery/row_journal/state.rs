//! The progress of each region's chain, and the commands that update it. All statements are for
//! PostgreSQL.
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start. A segment's *stamp* is a rising number that orders it in the chain. Triggers copy each
//! changed row into a queue table, where it stays until every region has stored it.

use holdfast_metadata_macros::command;
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{QUEUE_LIMIT_ROWS, SegmentId, TRIM_LOCK};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::recovery::image::Cell;
use crate::sql::{Row, Tx, values};

/// An SQL expression that identifies the database's history. It changes with a restore, a rollback,
/// or a logical copy to another server. Each chain records it, and can be continued only while it
/// is unchanged.
macro_rules! source {
    () => {
        "(SELECT 'of ' || COALESCE(string_agg(value, ' ' ORDER BY name), '') FROM meta \
         WHERE name IN ('change_log_checked', 'cluster_epoch', 'drive_epoch'))"
    };
}

/// The age of the first transaction that a row of `journal_regions` does not cover yet, or NULL.
macro_rules! pending_ms {
    () => {
        "(SELECT CAST(date_part('epoch', now()) * 1000 AS BIGINT) - MIN(began_ms) FROM (\
         (SELECT began_ms FROM journal_queue WHERE transaction_id >= next_transaction \
         ORDER BY transaction_id, change_number LIMIT 1) UNION ALL \
         (SELECT began_ms FROM journal_queue WHERE transaction_id = ANY (CAST(running AS BIGINT[])) \
         ORDER BY transaction_id, change_number LIMIT 1)) AS pending)"
    };
}

/// An SQL expression that changes with a failover, a restart or a crash. PostgreSQL may then reuse
/// the ids of aborted transactions, so a segment that was read before such an event must not be
/// confirmed.
///
/// It includes the start of the oldest session, because a backend's crash ends all sessions but not
/// the postmaster. If the oldest session merely ends, the only cost is that one segment is written
/// twice.
macro_rules! server_run {
    () => {
        "concat(pg_postmaster_start_time(), (SELECT MIN(backend_start) FROM pg_stat_get_activity(NULL)))"
    };
}
pub(crate) use {pending_ms, server_run, source};

/// A region whose chain lacks more than this many queued changes gets a new chain.
pub(super) const MAX_LAG_ROWS: u64 = QUEUE_LIMIT_ROWS / 2;
const HOUR_MS: u64 = 3_600_000;
/// Minimum bytes of changes that cause an early walk, even for a small database.
const MIN_CHANGE_BYTES: u64 = 16 << 20;
/// Number of rows that one transaction deletes from the queue.
const TRIM_ROWS: u64 = 50_000;

/// The newest state of the database that one region's drives can rebuild.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// The region.
    pub region: Region,
    /// The age of the oldest change that the drives lack, or 0 if they have all changes. `None` if
    /// they can't rebuild the database.
    pub age_ms: Option<u64>,
}

/// The database's record of one region's chain.
#[derive(Debug, Clone)]
pub struct RegionJournal {
    /// The region.
    pub region: Region,
    /// Whether the chain can be continued.
    pub is_current: bool,
    /// A counter that rises with each segment and each new chain.
    pub stamp: u64,
    /// The stamp of the first segment after missing files, or 0.
    pub gap: u64,
    /// When the chain began, or the gap was found.
    pub since_ms: u64,
    /// The stamp at which the last finished walk began, or 0.
    pub(super) base: u64,
    /// The age of the oldest change that no segment has yet.
    pub(super) pending_ms: Option<u64>,
    pub(super) snapshot: Snapshot,
    pub(super) progress: Progress,
    /// The current PostgreSQL file node of the queue table. It changes when the queue itself is
    /// truncated, which no trigger reports.
    pub(super) queue_file: u64,
}

/// The transactions that a segment and its ancestors cover.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) next_transaction: u64,
    /// The lower transaction ids that were still running, as an array literal.
    pub(super) running: String,
    /// The last change number that had been allocated.
    pub(super) change_number: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The last confirmed segment.
    pub(super) head: Option<SegmentId>,
    /// The queue table's file node when `head` was read. Older releases record none.
    pub(super) queue_file: Option<u64>,
    pub(super) writer: Uuid,
    pub(super) walk: Option<Walk>,
    /// The first segments of the last two walks that finished an hour or more apart, perhaps in
    /// earlier chains.
    pub(super) last_walk: SegmentId,
    pub(super) previous_walk: SegmentId,
    pub(super) walked_ms: u64,
    pub(super) walk_bytes: u64,
    /// Bytes of changes stored since the last walk ended.
    pub(super) change_bytes: u64,
}

/// A walk in progress.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Walk {
    pub(super) start: SegmentId,
    pub(super) table: String,
    pub(super) after: Vec<Cell>,
    pub(super) bytes: u64,
}

impl Progress {
    /// Records a finished walk. It advances `last_walk` and `previous_walk` at most once an hour,
    /// because files before `previous_walk` are deleted. Walks in quick succession, as after two
    /// mistaken TRUNCATEs, therefore leave the last hour's files in place.
    pub(super) const fn finish_walk(&mut self, walk: &Walk, now_ms: u64) {
        (self.walk_bytes, self.change_bytes) = (walk.bytes, 0);
        if now_ms.abs_diff(self.walked_ms) >= HOUR_MS {
            self.previous_walk = std::mem::replace(&mut self.last_walk, walk.start);
            self.walked_ms = now_ms;
        }
    }
}

impl RegionJournal {
    /// Returns the newest state that the region's drives can rebuild.
    pub fn recovery_point(&self) -> RecoveryPoint {
        RecoveryPoint {
            region: self.region.clone(),
            age_ms: self.is_complete().then(|| self.pending_ms.unwrap_or(0)),
        }
    }

    const fn is_complete(&self) -> bool {
        self.is_current && self.base > 0 && self.base >= self.gap
    }

    /// Whether committed changes wait for a segment.
    pub const fn has_changes(&self) -> bool {
        self.pending_ms.is_some()
    }

    /// Whether a walk is in progress or should begin.
    pub fn needs_walk(&self, now_ms: u64) -> bool {
        let progress = &self.progress;
        let age_ms = now_ms.abs_diff(progress.walked_ms);
        let has_grown = progress.change_bytes > progress.walk_bytes.max(MIN_CHANGE_BYTES);
        let period_ms = if has_grown { HOUR_MS } else { 7 * 24 * HOUR_MS };
        !self.is_complete() || progress.walk.is_some() || age_ms > period_ms
    }

    /// Returns the table that the current walk has reached, and the bytes that it has stored.
    pub fn walk_position(&self) -> Option<(&str, u64)> {
        self.progress
            .walk
            .as_ref()
            .map(|it| (it.table.as_str(), it.bytes))
    }

    /// Returns the last confirmed segment.
    pub const fn head(&self) -> Option<SegmentId> {
        self.progress.head
    }

    /// Returns the stamp from which the chain must have no gap.
    pub fn needed_from(&self) -> u64 {
        match &self.progress.walk {
            Some(walk) if self.base == 0 => walk.start.stamp,
            _ => self.base,
        }
    }

    /// Returns the oldest segment to keep. Earlier segments are obsolete, because two walks have
    /// finished since.
    pub const fn oldest_retained_segment(&self) -> SegmentId {
        self.progress.previous_walk
    }
}

pub(crate) async fn all(tx: &mut Tx<'_>) -> Result<Vec<RegionJournal>> {
    let sql = concat!(
        "SELECT next_transaction, running, change_number, region, CAST(CAST(source = ",
        source!(),
        " AS INTEGER) AS BIGINT), stamp, base, gap, since_ms, progress, ",
        pending_ms!(),
        ", CAST(pg_relation_filenode('journal_queue') AS BIGINT) FROM journal_regions ORDER BY region"
    );
    let read = |row: &Row| {
        let (progress, queue_file): (Progress, u64) = (row.json(9)?, row.number(11)?);
        Ok(RegionJournal {
            snapshot: Snapshot::read(row)?,
            region: Region::parse(row.str(3)?)
                .map_err(|it| MetadataError::Corrupt(it.to_string()))?,
            is_current: row.truth(4)? && progress.queue_file.is_none_or(|it| it == queue_file),
            stamp: row.number(5)?,
            base: row.number(6)?,
            gap: row.number(7)?,
            since_ms: row.number(8)?,
            progress,
            queue_file,
            pending_ms: row.optional_signed(10)?.map(i64::unsigned_abs),
        })
    };
    tx.fetch(sql, values![]).await?.iter().map(read).collect()
}

impl Snapshot {
    /// Returns a snapshot that covers no transaction.
    pub(super) fn empty() -> Self {
        Self {
            next_transaction: 0,
            running: "{}".to_owned(),
            change_number: 0,
        }
    }

    /// Reads a snapshot from the first three columns.
    pub(super) fn read(row: &Row) -> Result<Self> {
        Ok(Self {
            next_transaction: row.number(0)?,
            running: row.text(1)?,
            change_number: row.number(2)?,
        })
    }
}

/// Begins a chain, unless the region's record has changed since `expected`. From then on, the queue
/// keeps its rows for this chain.
#[command]
pub(super) async fn begin_chain(
    tx: &mut Tx<'_>,
    region: &Region,
    writer: Uuid,
    expected: Option<RegionJournal>,
) -> Result<()> {
    // After a dump and reload, the queue has rows with another server's transaction ids. Delete
    // those that this server has not reached, or every segment would take them for new changes.
    let delete_foreign_rows = "DELETE FROM journal_queue WHERE transaction_id >= \
                   CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT)";
    tx.execute(delete_foreign_rows, values![]).await?;
    let expected = expected.as_ref();
    let earlier = expected.map(|it| it.progress.clone()).unwrap_or_default();
    let progress = json(&Progress {
        head: None,
        queue_file: None,
        walk: None,
        writer,
        ..earlier
    })?;
    let sql = concat!(
        "INSERT INTO journal_regions AS own VALUES ($1, ",
        source!(),
        ", 0, '{}', (SELECT last_value FROM journal_numbers), 1, 0, 0, $2, $3) \
         ON CONFLICT (region) DO UPDATE SET source = excluded.source, next_transaction = 0, running = '{}', \
         change_number = excluded.change_number, stamp = own.stamp + 1, base = 0, gap = 0, progress = $3, \
         since_ms = CASE WHEN own.base > 0 AND own.source <> '' THEN $2 ELSE own.since_ms END WHERE own.stamp = $4"
    );
    let (now_ms, stamp) = (tx.now_ms(), expected.map_or(0, |it| it.stamp));
    tx.execute(sql, values![region.as_str(), now_ms, &progress, stamp])
        .await?;
    Ok(())
}

/// A segment that is on the drives, and not yet recorded in the database.
#[derive(Debug, Clone)]
pub struct Confirmation {
    pub(super) parent_stamp: u64,
    /// The value of `server_run!` when the segment was read.
    pub(super) server: String,
    pub(super) next: RegionJournal,
}

impl Confirmation {
    /// Returns the region's record as it will be once the segment is confirmed.
    pub const fn journal(&self) -> &RegionJournal {
        &self.next
    }
}

/// Records a stored segment as the last of its chain. Returns `false` if the chain or
/// PostgreSQL's leader has changed since the segment was read.
#[command]
pub async fn confirm_segment(tx: &mut Tx<'_>, segment: Confirmation) -> Result<bool> {
    let RegionJournal {
        region,
        stamp,
        base,
        snapshot,
        progress,
        ..
    } = &segment.next;
    let progress = json(progress)?;
    let sql = concat!(
        "UPDATE journal_regions SET stamp = $3, base = $4, progress = $5, next_transaction = $6, running = $7, \
         change_number = $8 WHERE region = $1 AND stamp = $2 AND $9 = ",
        server_run!(),
        " AND source = ",
        source!()
    );
    let values = values![
        region.as_str(),
        segment.parent_stamp,
        *stamp,
        *base,
        &progress,
        snapshot.next_transaction,
        &snapshot.running,
        snapshot.change_number,
        &segment.server
    ];
    Ok(tx.execute(sql, values).await? == 1)
}

/// Deletes the queue rows that all regions have stored, and returns whether more may remain. First
/// ends the chain of any region that is far behind. That region would otherwise fill the queue to
/// the limit at which the triggers drop rows, which ends the chains of all regions.
pub(crate) async fn trim_queue(tx: &mut Tx<'_>, floor: u64) -> Result<bool> {
    let end_lagging_chains = "UPDATE journal_regions SET source = '' WHERE source <> '' \
                   AND change_number < (SELECT last_value FROM journal_numbers) - $1";
    tx.execute(end_lagging_chains, values![MAX_LAG_ROWS])
        .await?;
    let sql = concat!(
        "WITH readers AS (SELECT next_transaction, running FROM journal_regions WHERE source = ",
        source!(),
        " ORDER BY stamp DESC LIMIT $3) \
         DELETE FROM journal_queue WHERE (SELECT pg_try_advisory_xact_lock($1)) AND ctid = ANY (ARRAY(\
         SELECT ctid FROM journal_queue WHERE transaction_id >= $4 AND transaction_id < (SELECT MIN(next_transaction) FROM readers) \
         AND transaction_id <> ALL (ARRAY(SELECT unnest(CAST(running AS BIGINT[])) FROM readers)) \
         ORDER BY transaction_id, change_number LIMIT $2))"
    );
    let readers = mutant::active(Mutant::JournalTrimsUnread).then_some(1_u64);
    Ok(tx
        .execute(sql, values![TRIM_LOCK, TRIM_ROWS, readers, floor])
        .await?
        == TRIM_ROWS)
}

/// Records in [`RegionJournal::gap`] that files are missing from this region's chain before the
/// stamp `gap`. The journal then starts a new walk, so that a recovery does not need those files.
#[command]
pub async fn record_journal_gap(tx: &mut Tx<'_>, gap: u64) -> Result<()> {
    let sql = "UPDATE journal_regions SET gap = $2, \
               since_ms = CASE WHEN base > 0 AND base >= gap THEN $3 ELSE since_ms END WHERE region = $1";
    let (region, now_ms) = (tx.region.clone(), tx.now_ms());
    tx.execute(sql, values![region.as_str(), gap, now_ms])
        .await?;
    Ok(())
}

/// Ends this region's chain, so that its writer begins a new one and copies all tables again.
#[command]
pub(crate) async fn end_chain(tx: &mut Tx<'_>) -> Result<()> {
    let sql = "UPDATE journal_regions SET source = '', since_ms = $2 WHERE region = $1";
    let (region, now_ms) = (tx.region.clone(), tx.now_ms());
    tx.execute(sql, values![region.as_str(), now_ms]).await?;
    Ok(())
}
