//! Advances safe points. A *safe point* is the newest cut of a bucket whose objects have all
//! reached a region. A *cut* is a numbered, consistent state of the bucket. A changed bucket gets a
//! new cut, the *next point*, which replaces the safe point once the region has all its objects.
//!
//! A *check* finds out whether those objects have arrived. It walks the keys written since the safe
//! point, or all keys if there is none, and waits at the first page with a missing object. Writes
//! queue their own copies, so the check queues only copies that are not already pending.

use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};

use super::as_of_ms;
use crate::buckets;
use crate::buckets::queries::of_id;
use crate::engine::apply::{Apply, json};
use crate::error::Result;
use crate::model::{BucketId, Version};
use crate::regions::classes;
use crate::regions::copying::table::Policies;
use crate::regions::demand::table::has_full_copy;
use crate::regions::intact::{has_source, is_complete};
use crate::regions::queries::region;
use crate::snapshots::cuts::Cut;
use crate::snapshots::histories::{HistoryRow, request_review};
use crate::snapshots::{DiffCursor, copies};
use crate::sql::{Column, ListSql, Reads, Statement, Tx, list, values};

/// Minimum time between two cuts for one point. Each cut costs about as much as three small PUTs.
const INTERVAL_MS: u64 = 5000;

/// Number of buckets that get a cut in one round of the worker. If more than five times this many
/// buckets are busy, each gets a cut less often than `INTERVAL_MS` allows.
const BUCKETS_AT_ONCE: usize = 20;

pub(super) const OBJECTS_AT_ONCE: usize = 1000;

/// Number of pages that one step checks before it records its position.
const PAGES_AT_ONCE: usize = 5;

/// The JSON in the column `progress`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) at: DiffCursor,
    pub(super) waits_for: Option<Vec<u8>>,
}

/// The pending work of the `safe-points` worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DuePoints {
    /// A token that changes whenever a bucket's settings or a policy change.
    pub settings_token: String,
    /// The buckets that need a cut.
    pub to_cut: Vec<BucketId>,
    /// The bucket and region of each next point to check, with the time at which it was begun.
    pub arriving: Vec<(BucketId, Region, u64)>,
    /// Whether any point was dropped for lack of space.
    pub has_dropped: bool,
}

/// The result of a check of the next point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// The cut has become the safe point.
    Complete,
    /// The region lacks an object, or the cut is not confirmed yet.
    Waiting,
    /// More keys are to be checked.
    Unchecked,
}

/// Whether the row `safe_points` needs a cut at the time `$now`.
macro_rules! needs_cut {
    ($now:literal, $interval:literal) => {
        concat!(
            "next_cut IS NULL AND selection <> '' AND dropped_ms IS NULL AND begun_ms NOT BETWEEN ", $now, " - ", $interval,
            " AND ", $now, " + ", $interval, " AND (cut IS NULL OR is_outdated = 1 OR (SELECT 1 FROM history \
             WHERE history.bucket_id = safe_points.bucket_id AND history.cut >= safe_points.cut \
             ORDER BY history.cut, history.key LIMIT 1) IS NOT NULL)"
        )
    };
}

/// Returns the pending work of the worker `safe-points` in one round trip, with one index probe for
/// each idle point.
///
/// # Errors
/// If the database fails.
#[query]
pub async fn due_safe_points(tx: &mut Tx<'_>) -> Result<DuePoints> {
    let mut reads = Reads::new();
    let meta = reads.add(Statement::new(
        "SELECT value FROM meta WHERE name = 'context_generation'",
        values![],
    ));
    let points = reads.add(Statement::new(
        concat!(
            "SELECT bucket_id, region, begun_ms, next_cut, dropped_ms FROM safe_points \
             WHERE next_cut IS NOT NULL AND selection <> '' OR dropped_ms IS NOT NULL OR ",
            needs_cut!("$1", "$2"),
            " ORDER BY begun_ms"
        ),
        values![tx.now_ms(), INTERVAL_MS],
    ));
    let (mut rows, mut due) = (tx.fetch_batch(&reads).await?, DuePoints::default());
    for row in rows.take(meta) {
        due.settings_token = row.text(0)?;
    }
    for row in rows.take(points) {
        let bucket = BucketId(row.signed(0)?);
        if row.optional_number(4)?.is_some() {
            due.has_dropped = true;
        } else if row.optional_number(3)?.is_some() {
            due.arriving
                .push((bucket, region(&row, 1)?, row.number(2)?));
        } else if due.to_cut.len() < BUCKETS_AT_ONCE && !due.to_cut.contains(&bucket) {
            due.to_cut.push(bucket);
        }
    }
    Ok(due)
}

/// Begins a cut in each of these buckets, in one round trip. Returns the cuts in the order of their
/// buckets.
#[command(keeps_settings)]
pub(super) async fn begin_point_cuts(tx: &mut Tx<'_>, buckets: &[BucketId]) -> Result<Vec<Cut>> {
    const BUCKET: &[Column] = &[Column::Number("wanted")];
    macro_rules! with_points {
        ($before:literal, $after:literal) => {
            ListSql::new(
                BUCKET,
                concat!(
                    $before,
                    " WHERE bucket_id {IN_LIST} AND (SELECT 1 FROM safe_points \
                WHERE safe_points.bucket_id = histories.bucket_id LIMIT 1) IS NOT NULL",
                    $after
                ),
            )
        };
    }
    static LOCK: ListSql =
        with_points!("SELECT 1 FROM histories", " ORDER BY bucket_id FOR UPDATE");
    static COUNT: ListSql = with_points!("UPDATE histories SET last_cut = last_cut + 1", "");
    static INSERT: ListSql = with_points!(
        "INSERT INTO cuts (bucket_id, cut) SELECT bucket_id, last_cut FROM histories",
        " RETURNING bucket_id, cut"
    );
    let listed = list(buckets.iter().map(|it| [it.0]))?;
    let (now_ms, max_skew_ms) = (tx.now_ms(), tx.max_clock_skew_ms());
    let mut reads = Reads::new();
    reads.extend([&LOCK, &COUNT].map(|sql| sql.with(tx, values![&listed])));
    let inserted = reads.add(INSERT.with(tx, values![&listed]));
    for bucket in buckets {
        reads.push(Statement::new(
            concat!(
                "UPDATE safe_points SET next_cut = (SELECT last_cut FROM histories WHERE bucket_id = $3), \
                 begun_ms = $1, as_of_ms = CASE WHEN cut IS NULL THEN 0 ELSE ",
                as_of_ms!("100000"),
                " END WHERE bucket_id = $3 AND ",
                needs_cut!("$1", "$4")
            ),
            values![now_ms, max_skew_ms, bucket.0, INTERVAL_MS],
        ));
    }
    let mut cuts = Vec::new();
    for row in tx.fetch_batch(&reads).await?.take(inserted) {
        let (bucket, number) = (BucketId(row.signed(0)?), row.number(1)?);
        cuts.push(Cut { bucket, number });
    }
    cuts.sort_by_key(|it| it.bucket);
    Ok(cuts)
}

/// The result of checking some pages of the next point.
pub(crate) struct CheckStep {
    cut: Cut,
    region: Region,
    selection: String,
    before: Option<Progress>,
    /// `None` once all objects of the cut have arrived.
    after: Option<Progress>,
    unqueued: Vec<Version>,
    /// Whether the cut is given up, because one of its objects can never arrive. A later cut
    /// without that object may succeed.
    is_abandoned: bool,
}

impl CheckStep {
    pub(crate) fn arrival(&self) -> Arrival {
        match &self.after {
            None => Arrival::Complete,
            Some(progress) if progress.waits_for.is_some() => Arrival::Waiting,
            Some(_) => Arrival::Unchecked,
        }
    }

    pub(crate) fn changes_nothing(&self) -> bool {
        self.after.is_some()
            && self.after == self.before
            && self.unqueued.is_empty()
            && !self.is_abandoned
    }
}

/// Selects the objects that the region lacks. Objects lost with a region will never arrive, so they
/// don't block a point.
static MISSING_OBJECTS: ListSql = ListSql::new(
    &[Column::Bytes("uid")],
    concat!(
        "SELECT uid FROM listed WHERE (SELECT 1 WHERE ",
        is_complete!("listed.uid", "$2"),
        ") IS NULL AND (SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = listed.uid LIMIT 1) IS NULL"
    ),
);

/// Selects the objects that can never arrive: they were deleted or replaced, and no other region
/// has a readable copy. A region that is merely offline still counts as having its copy.
static UNRECOVERABLE: ListSql = ListSql::new(
    &[Column::Bytes("uid")],
    concat!(
        "SELECT uid FROM listed WHERE (SELECT 1 FROM versions WHERE versions.uid = listed.uid AND is_current = 1) IS NULL \
         AND (SELECT 1 WHERE ",
        has_source!("listed.uid", "<> $2"),
        ") IS NULL"
    ),
);

/// Selects the objects with a blob that the region neither has nor has a pending copy of.
static UNQUEUED: ListSql = ListSql::new(
    &[Column::Bytes("uid")],
    concat!(
        "SELECT uid FROM listed WHERE (SELECT 1 FROM slices WHERE slices.owner = listed.uid \
         AND (SELECT 1 FROM owed_copies AS owed WHERE owed.blob_id = slices.blob_id AND owed.region || '' = $2 \
         AND owed.bucket_id + 0 > 0 LIMIT 1) IS NULL AND NOT ",
        has_full_copy!("slices.blob_id", "$2"),
        " LIMIT 1) IS NOT NULL"
    ),
);

/// Checks the next pages of the pending point. Returns `None` if no confirmed cut is pending. Must
/// run in a database snapshot.
pub(crate) async fn check(
    tx: &mut Tx<'_>,
    id: BucketId,
    region: &Region,
) -> Result<Option<CheckStep>> {
    let sql = "SELECT next_cut, CASE WHEN is_outdated = 0 THEN cut END, selection, progress FROM safe_points \
               WHERE bucket_id = $1 AND region = $2 AND selection <> '' \
               AND next_cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1)";
    let Some(row) = tx.fetch_one(sql, values![id.0, region.as_str()]).await? else {
        return Ok(None);
    };
    let (bucket, policies) = (of_id(tx, id).await?, Policies::fetch(tx).await?);
    let Some(bucket) = bucket else {
        return Ok(None);
    };
    // If nothing sends this bucket's objects to the region, every cut would look complete. The
    // first condition lets most buckets skip the query for their storage classes.
    if !policies.replicates(&bucket, &[], region)
        && !policies.replicates(&bucket, &classes::of_bucket(tx, id).await?, region)
    {
        return Ok(None);
    }
    let mut step = CheckStep {
        cut: Cut {
            bucket: id,
            number: row.number(0)?,
        },
        region: region.clone(),
        selection: row.text(2)?,
        before: row.optional_json(3)?,
        after: None,
        unqueued: Vec::new(),
        is_abandoned: false,
    };
    let since = row.optional_number(1)?;
    let mut at = step.before.clone().unwrap_or_default().at;
    for _ in 0..PAGES_AT_ONCE {
        let (mut objects, next) =
            copies::next_objects(tx, step.cut, since, &at, OBJECTS_AT_ONCE).await?;
        // A fork's inherited objects are replicated by its base.
        objects.retain(|it| it.bucket == id && policies.selects(&bucket, it, region));
        let missing_objects = copies::selected_by(tx, &MISSING_OBJECTS, region, objects).await?;
        if let Some(first) = missing_objects
            .first()
            .filter(|_| !mutant::active(Mutant::SnapshotCompleteWhenQueued))
        {
            let waits_for = Some(first.key.clone());
            step.after = Some(Progress { at, waits_for });
            let unrecoverable =
                copies::selected_by(tx, &UNRECOVERABLE, region, missing_objects.clone()).await?;
            step.is_abandoned = !unrecoverable.is_empty();
            step.unqueued = copies::selected_by(tx, &UNQUEUED, region, missing_objects).await?;
            return Ok(Some(step));
        }
        match next {
            Some(next) => at = next,
            None => return Ok(Some(step)),
        }
    }
    step.after = Some(Progress {
        at,
        waits_for: None,
    });
    Ok(Some(step))
}

#[boxed]
impl Apply for CheckStep {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        /// Updates the row only if it is unchanged since the step was planned.
        macro_rules! update {
            ($columns:literal) => {
                concat!(
                    "UPDATE safe_points SET ",
                    $columns,
                    " WHERE bucket_id = $1 AND region = $2 AND next_cut = $3 \
                    AND selection = $4 AND COALESCE(progress, '') = $5"
                )
            };
        }
        let (id, region) = (self.cut.bucket, self.region.as_str());
        let before = self
            .before
            .as_ref()
            .map(json)
            .transpose()?
            .unwrap_or_default();
        let row = values![id.0, region, self.cut.number, &self.selection, &before];
        if self.is_abandoned {
            request_review(tx, id).await?;
            return tx
                .execute(update!("next_cut = NULL, progress = NULL"), row)
                .await
                .map(drop);
        }
        let Some(after) = &self.after else {
            request_review(tx, id).await?;
            let sql = update!(
                "cut = next_cut, next_cut = NULL, progress = NULL, is_outdated = 0, as_of_ms = begun_ms - $6"
            );
            let max_skew_ms = tx.max_clock_skew_ms();
            return tx
                .execute(sql, &[&row[..], values![max_skew_ms]].concat())
                .await
                .map(drop);
        };
        let Some(bucket) = buckets::commands::lock_by_id(tx, id).await? else {
            return Ok(());
        };
        HistoryRow::lock(tx, id).await?;
        let after = json(after)?;
        if tx
            .execute(
                update!("progress = $6"),
                &[&row[..], values![&after]].concat(),
            )
            .await?
            > 0
        {
            copies::queue(tx, &bucket, &self.region, &self.unqueued).await?;
        }
        Ok(())
    }
}
