//! Which kinds of background work are pending, by one statement for all workers of a process.
//!
//! A condition may hold although its worker finds nothing to do. It must hold whenever the worker would find
//! something, or that work starts up to a minute late. Large tables are read by `MIN` over an index.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use holdfast_types::Region;

use crate::command::{COMPLETED_UPLOAD_KEPT, UPLOAD_EXPIRY};
use crate::error::{MetadataError, Result};
use crate::sql::{Row, Tx, values};

/// Rows that give a worker something to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// The change log.
    Changes,
    /// Other regions, or copies and backfills that are left from them.
    Copies,
    /// Fallbacks that are due for a review.
    Fallbacks,
    /// Garbage whose grace period has ended.
    Garbage,
    /// Buckets with snapshots, and their jobs.
    Histories,
    /// Imports in any phase.
    Imports,
    /// Drives that are draining or were just removed.
    LeavingDrives,
    /// Versions and uploads that are due, and rules that are new.
    Lifecycle,
    /// Routes of links, and regions that are down.
    Links,
    /// Tasks for other worker processes.
    MoveTasks,
    /// Placements that are not indexed yet.
    PlacementIndex,
    /// Running jobs and layout checks.
    Reencodes,
    /// Debts and strays.
    Repairs,
    /// Samples that are due.
    Samples,
    /// Uploads to abort, release or forget.
    Uploads,
    /// Changes of totals that are not folded yet.
    UsageDeltas,
    /// Webhook targets.
    Webhooks,
}

/// A queue has work if any of its conditions holds. The parameters are the columns of [`GIVEN`].
#[rustfmt::skip]
const CONDITIONS: &[(Queue, &str)] = &[
    (Queue::Changes, "(SELECT MIN(change_number) FROM changes) IS NOT NULL"),
    (Queue::Copies, "EXISTS (SELECT 1 FROM regions)"),
    (Queue::Copies, "EXISTS (SELECT 1 FROM demand_totals)"),
    (Queue::Copies, "(SELECT MIN(region) FROM owed_copies) IS NOT NULL"),
    (Queue::Copies, "(SELECT MIN(region) FROM region_searches) IS NOT NULL"),
    (Queue::Fallbacks, "(SELECT MIN(due_ms) FROM fallbacks) <= now_ms"),
    (Queue::Garbage, "(SELECT MIN(not_before_ms) FROM garbage) <= trusted_ms"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM histories) IS NOT NULL"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM kept_versions) IS NOT NULL"),
    (Queue::Histories, "(SELECT MIN(bucket_id) FROM forks) IS NOT NULL"),
    (Queue::Imports, "EXISTS (SELECT 1 FROM imports)"),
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
    (Queue::PlacementIndex, "(SELECT MIN(change_number) FROM changed_blobs) IS NOT NULL"),
    (Queue::PlacementIndex, "EXISTS (SELECT 1 FROM placement_index WHERE backfill_after IS NOT NULL)"),
    (Queue::Reencodes, "EXISTS (SELECT 1 FROM reencode_jobs WHERE state = 'running')"),
    (Queue::Reencodes, "(SELECT MIN(due_ms) FROM layout_checks WHERE region = own_region) IS NOT NULL"),
    (Queue::Repairs, "(SELECT blob_id FROM debts ORDER BY blob_id LIMIT 1) IS NOT NULL"),
    (Queue::Repairs, "(SELECT MIN(drive_number) FROM strays) IS NOT NULL"),
    (Queue::Samples, "(SELECT MIN(due_ms) FROM samples) <= now_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'open') <= expired_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'aborted') <= expired_ms"),
    (Queue::Uploads, "(SELECT MIN(since_ms) FROM uploads WHERE state = 'completed') <= expired_ms"),
    (Queue::UsageDeltas, "(SELECT MIN(delta_number) FROM usage_deltas) IS NOT NULL"),
    (Queue::Webhooks, "EXISTS (SELECT 1 FROM webhooks)"),
];

/// Hides the values from the planner, so that PostgreSQL keeps one plan. Planning costs far more than running.
const GIVEN: &str = "WITH given AS MATERIALIZED \
    (SELECT $1 AS now_ms, $2 AS trusted_ms, $3 AS expired_ms, $4 AS own_region)";

static STATEMENT: LazyLock<String> = LazyLock::new(|| {
    let column =
        |(_, holds): &(Queue, &str)| format!("CAST(CASE WHEN {holds} THEN 1 ELSE 0 END AS BIGINT)");
    let columns: Vec<String> = CONDITIONS.iter().map(column).collect();
    format!("{GIVEN} SELECT {} FROM given", columns.join(", "))
});

/// The queues in which the workers of `region` may find work.
pub(crate) async fn pending(tx: &mut Tx<'_>, region: &Region) -> Result<BTreeSet<Queue>> {
    let (now_ms, trusted_ms) = (tx.now_ms(), tx.trusted_ms());
    let expired_ms =
        trusted_ms.saturating_sub(UPLOAD_EXPIRY.min(COMPLETED_UPLOAD_KEPT).as_millis() as u64);
    let row = tx
        .fetch_one(
            STATEMENT.as_str(),
            values![now_ms, trusted_ms, expired_ms, region.as_str()],
        )
        .await?;
    read(&row.ok_or(MetadataError::NotFound("queues"))?)
}

fn read(row: &Row) -> Result<BTreeSet<Queue>> {
    let mut pending = BTreeSet::new();
    for (column, (queue, _)) in CONDITIONS.iter().enumerate() {
        if row.truth(column)? {
            pending.insert(*queue);
        }
    }
    Ok(pending)
}
