//! Polls for pending background work, with one statement for all workers of a process.
//!
//! Each kind of work has one or more SQL conditions that wake its worker. A false positive is
//! harmless. A condition must be true whenever the worker would find work, or that work starts up
//! to a minute late. Large tables are read with `MIN` over an index.
//!
//! A queue's *floor* is a position below which it has no live rows, so that PostgreSQL need not
//! scan its deleted rows.

pub(crate) mod floors;
mod methods;
pub(crate) mod old_transaction;
pub(crate) mod time_floors;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use holdfast_types::Region;

use self::floors::{Floors, Observation};
pub use self::old_transaction::OldestTransaction;
use self::time_floors::TimeFloors;
use crate::command::{COMPLETED_UPLOAD_RETENTION, UPLOAD_EXPIRY};
use crate::error::{MetadataError, Result};
use crate::sql::{Dialect, Row, Tx, values};

/// A kind of pending work for a background worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// The change log.
    Changes,
    /// Copies between regions. Pending whenever the store has several regions, or a removed region
    /// has left rows behind.
    Copies,
    /// A request for a recovery drill: a test that the metadata can be rebuilt from its backup
    /// journal.
    Drills,
    /// Overwritten versions, kept for another region, that are due for a review.
    Fallbacks,
    /// Garbage whose grace period has ended, or that a cache has left.
    Garbage,
    /// Buckets with snapshots, and their jobs.
    Histories,
    /// Imports in any phase, and caches.
    Imports,
    /// Drives that are draining or were just removed.
    LeavingDrives,
    /// Versions and uploads that are due for a lifecycle check, and new rules that have not been
    /// applied to existing objects yet.
    Lifecycle,
    /// Replication to other buckets, and regions that are declared down.
    Links,
    /// Tasks for other worker processes.
    MoveTasks,
    /// Placements that are not indexed yet.
    PlacementIndex,
    /// Running re-encode jobs, and queued checks of single blobs' layouts.
    Reencodes,
    /// Fragments to repair (debts) or to delete (strays).
    Repairs,
    /// Writes that are due to be read back as a check.
    Samples,
    /// Uploads to abort, release or delete.
    Uploads,
    /// Usage deltas that are not merged into the totals yet.
    UsageDeltas,
    /// Webhook targets.
    Webhooks,
}

/// A queue has work if any of its conditions holds. The parameters are the columns of
/// [`PARAMETERS`].
#[rustfmt::skip]
const CONDITIONS: &[(Queue, &str)] = &[
    (Queue::Changes, "(SELECT MIN(transaction_id) FROM changes WHERE transaction_id >= changes_floor) IS NOT NULL"),
    (Queue::Copies, "EXISTS (SELECT 1 FROM regions)"),
    (Queue::Copies, "EXISTS (SELECT 1 FROM demand_totals)"),
    (Queue::Copies, "(SELECT MIN(region) FROM owed_copies) IS NOT NULL"),
    (Queue::Copies, "(SELECT MIN(region) FROM region_searches) IS NOT NULL"),
    (Queue::Drills, "EXISTS (SELECT 1 FROM settings WHERE name = 'drill-request/' || own_region AND value <> '')"),
    (Queue::Fallbacks, "(SELECT MIN(due_ms) FROM fallbacks WHERE due_ms >= fallbacks_floor) <= now_ms"),
    (Queue::Garbage, "(SELECT MIN(not_before_ms) FROM garbage WHERE not_before_ms >= garbage_floor) <= trusted_ms"),
    (Queue::Garbage, "(SELECT MIN(bucket_id) FROM evicted_blobs) IS NOT NULL"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM histories) IS NOT NULL"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM kept_versions) IS NOT NULL"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM forks) IS NOT NULL"),
    (Queue::Imports, "EXISTS (SELECT 1 FROM imports)"),
    (Queue::Imports, "EXISTS (SELECT 1 FROM caches)"),
    (Queue::LeavingDrives, "EXISTS (SELECT 1 FROM drives WHERE duty = 'draining' \
        OR duty = 'removed' AND duty_since_ms > now_ms - 60000)"),
    (Queue::Lifecycle, "(SELECT MIN(lifecycle_due_ms) FROM versions \
        WHERE lifecycle_due_ms IS NOT NULL) <= trusted_ms"),
    (Queue::Lifecycle, "(SELECT MIN(lifecycle_due_ms) FROM uploads \
        WHERE state = 'open' AND lifecycle_due_ms IS NOT NULL) <= trusted_ms"),
    (Queue::Lifecycle, "EXISTS (SELECT 1 FROM lifecycle_rules WHERE walk <> 'done')"),
    (Queue::Links, "EXISTS (SELECT 1 FROM link_routes)"),
    (Queue::Links, "EXISTS (SELECT 1 FROM regions_down)"),
    (Queue::MoveTasks, "EXISTS (SELECT 1 FROM move_tasks)"),
    (Queue::PlacementIndex, "(SELECT MIN(change_number) FROM changed_blobs WHERE change_number >= blobs_floor) IS NOT NULL"),
    (Queue::PlacementIndex, "EXISTS (SELECT 1 FROM placement_index WHERE backfill_after IS NOT NULL)"),
    (Queue::Reencodes, "EXISTS (SELECT 1 FROM reencode_jobs WHERE state = 'running')"),
    (Queue::Reencodes, "(SELECT MIN(due_ms) FROM layout_checks WHERE region = own_region) IS NOT NULL"),
    (Queue::Repairs, "(SELECT blob_id FROM debts ORDER BY blob_id LIMIT 1) IS NOT NULL"),
    // Each copy to a region inserts and deletes rows of `strays` in no particular order, so no
    // floor can skip the deleted ones. While an old PostgreSQL snapshot retains them
    // (`garbage_floor` is then above 0), this check is skipped. Strays then wait for up to a
    // minute.
    (Queue::Repairs, "CASE WHEN garbage_floor = 0 THEN (SELECT MIN(drive_number) FROM strays) END IS NOT NULL"),
    (Queue::Samples, "(SELECT MIN(due_ms) FROM samples WHERE due_ms >= samples_floor) <= now_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'open') <= expired_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'aborted') <= expired_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'completed') <= expired_ms"),
    (Queue::UsageDeltas, "(SELECT MIN(delta_number) FROM usage_deltas WHERE delta_number >= deltas_floor) IS NOT NULL"),
    (Queue::Webhooks, "EXISTS (SELECT 1 FROM webhooks)"),
];

/// Hides the values from the planner, so that PostgreSQL keeps one plan. Planning costs far more
/// than running.
const PARAMETERS: &str = "WITH given AS MATERIALIZED \
    (SELECT $1 AS now_ms, $2 AS trusted_ms, $3 AS expired_ms, $4 AS own_region, \
    $5 AS changes_floor, $6 AS journal_floor, $7 AS blobs_floor, $8 AS deltas_floor, \
    $9 AS garbage_floor, $10 AS samples_floor, $11 AS fallbacks_floor)";

static ON_SQLITE: LazyLock<String> = LazyLock::new(|| statement("NULL"));
static ON_POSTGRES: LazyLock<String> =
    LazyLock::new(|| statement(&[floors::COLUMNS, time_floors::COLUMNS].join(", ")));

fn by_queue() -> impl Iterator<Item = &'static [(Queue, &'static str)]> {
    CONDITIONS.chunk_by(|a, b| a.0 == b.0)
}

/// Builds the poll statement, with one column per queue. Evaluation stops at a queue's first true
/// condition.
fn statement(last_columns: &str) -> String {
    let column = |conditions: &[(Queue, &str)]| {
        let any_condition = Vec::from_iter(conditions.iter().map(|it| it.1)).join(" OR ");
        format!("CAST(CASE WHEN {any_condition} THEN 1 ELSE 0 END AS BIGINT)")
    };
    let columns = Vec::from_iter(by_queue().map(column)).join(", ");
    format!("{PARAMETERS} SELECT {columns}, {last_columns} FROM given")
}

/// Returns the queues in which the workers of `region` may find work. On PostgreSQL, also returns
/// the observation from which the next floors are computed.
pub(crate) async fn pending(
    tx: &mut Tx<'_>,
    region: &Region,
    floors: Floors,
    times: TimeFloors,
) -> Result<(BTreeSet<Queue>, Option<Observation>)> {
    let (now_ms, trusted_ms) = (tx.now_ms(), tx.trusted_ms());
    let expired_ms =
        trusted_ms.saturating_sub(UPLOAD_EXPIRY.min(COMPLETED_UPLOAD_RETENTION).as_millis() as u64);
    let sql = tx.dialect().pick(ON_SQLITE.as_str(), ON_POSTGRES.as_str());
    let values = values![
        now_ms,
        trusted_ms,
        expired_ms,
        region.as_str(),
        floors.changes,
        floors.journal_queue,
        floors.changed_blobs,
        floors.usage_deltas,
        times.garbage,
        times.samples,
        times.fallbacks
    ];
    let row = tx.fetch_one(sql, values).await?;
    let row = row.ok_or(MetadataError::NotFound("queues"))?;
    let pending = read(&row)?;
    let observation = match tx.dialect() {
        Dialect::Sqlite => None,
        Dialect::Postgres => Some(Observation::read(row.without(by_queue().count()))?),
    };
    Ok((pending, observation))
}

fn read(row: &Row) -> Result<BTreeSet<Queue>> {
    let mut pending = BTreeSet::new();
    for (column, conditions) in by_queue().enumerate() {
        if row.truth(column)? {
            pending.insert(conditions[0].0);
        }
    }
    Ok(pending)
}
