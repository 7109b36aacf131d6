//! Copies snapshots to regions.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name.
//!
//! The background worker `history` goes through a snapshot's objects twice. The first walk queues
//! the blobs that the region lacks. The second checks that each has arrived, and waits at the first
//! page with a missing blob. Only then is the snapshot complete in the region. If an earlier
//! snapshot is complete there (the column `since_cut`), both walks cover only the keys written
//! since.

use std::collections::HashSet;

use holdfast_macros::boxed;
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};

use super::cuts::Cut;
use super::histories::{HistoryRow, request_review};
use super::view::View;
use super::{DiffCursor, diff, listing};
use crate::buckets;
use crate::engine::apply::{Apply, json};
use crate::error::Result;
use crate::model::{Bucket, BucketId, Version};
use crate::regions::copying::table::Policies;
use crate::regions::destinations::{Candidate, Destination};
use crate::regions::intact::is_complete;
use crate::regions::queries::region;
use crate::regions::{CopyPriority, StoredBytes, copying};
use crate::sql::{Column, ListSql, Tx, list, values};

const OBJECTS_AT_ONCE: usize = 200;

/// Delay before a page with missing blobs is checked again.
const RETRY_MS: u64 = 2000;

/// Whether a snapshot of the bucket `$bucket` is pending in the region `$region`.
macro_rules! is_snapshot_pending {
    ($bucket:literal, $region:literal) => {
        concat!(
            "CAST(CASE WHEN (SELECT 1 FROM snapshot_copies AS pending WHERE pending.bucket_id = ",
            $bucket,
            " AND pending.region = ",
            $region,
            " AND pending.complete_ms IS NULL LIMIT 1) IS NULL THEN 0 ELSE 1 END AS BIGINT)"
        )
    };
}
pub(crate) use is_snapshot_pending;

/// The JSON in the column `progress`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// False in the first walk, which queues blobs, and true in the second, which checks them.
    is_checking: bool,
    /// The walk's position. In a walk of the whole snapshot, `at.key` is the next key and `at.cut`
    /// is unused.
    at: DiffCursor,
}

/// Requests a copy of a cut's objects in a region. The caller holds the bucket's [`HistoryRow`].
pub(super) async fn request(tx: &mut Tx<'_>, cut: Cut, region: &Region) -> Result<()> {
    let sql = "INSERT INTO snapshot_copies (bucket_id, region, cut, due_ms) VALUES ($1, $2, $3, 0) \
               ON CONFLICT (bucket_id, region, cut) DO NOTHING";
    tx.execute(sql, values![cut.bucket.0, region.as_str(), cut.number])
        .await
        .map(drop)
}

pub(crate) async fn is_any_pending_in(tx: &mut Tx<'_>, region: &Region) -> Result<bool> {
    let sql = "SELECT 1 FROM snapshot_copies WHERE region = $1 AND complete_ms IS NULL LIMIT 1";
    tx.exists(sql, values![region.as_str()]).await
}

/// The next step of the oldest pending snapshot of a bucket in one region.
pub(crate) struct CopyStep {
    cut: Cut,
    region: Region,
    /// The progress before this step. `None` for the first step, which only chooses `since_cut`.
    before: Option<Progress>,
    /// The progress after this step. `None` if the snapshot is then complete.
    after: Option<Progress>,
    missing_objects: Vec<Version>,
}

/// Plans the next step of one pending snapshot copy of the bucket. Returns `None` if there is none.
pub(crate) async fn plan(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<CopyStep>> {
    let sql = "SELECT region, cut, since_cut, progress FROM snapshot_copies AS copies WHERE bucket_id = $1 \
               AND complete_ms IS NULL AND cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1) \
               AND cut = (SELECT MIN(cut) FROM snapshot_copies AS oldest WHERE oldest.bucket_id = $1 \
               AND oldest.region = copies.region AND oldest.complete_ms IS NULL) \
               ORDER BY CASE WHEN due_ms > $2 THEN 0 ELSE due_ms END LIMIT 1";
    let max_due_ms = tx.now_ms() + 2 * RETRY_MS;
    let Some(row) = tx.fetch_one(sql, values![bucket.0, max_due_ms]).await? else {
        return Ok(None);
    };
    let mut step = CopyStep {
        cut: Cut {
            bucket,
            number: row.number(1)?,
        },
        region: region(&row, 0)?,
        before: row.optional_json(3)?,
        after: Some(Progress::default()),
        missing_objects: Vec::new(),
    };
    if let Some(progress) = &step.before {
        let (objects, next) = next_objects(
            tx,
            step.cut,
            row.optional_number(2)?,
            &progress.at,
            OBJECTS_AT_ONCE,
        )
        .await?;
        step.missing_objects = missing_objects(tx, &step.region, objects).await?;
        let is_checking = progress.is_checking;
        step.after = match next {
            _ if is_checking
                && !step.missing_objects.is_empty()
                && !mutant::active(Mutant::SnapshotCompleteWhenQueued) =>
            {
                Some(progress.clone())
            }
            Some(at) => Some(Progress { is_checking, at }),
            None => (!is_checking).then(|| Progress {
                is_checking: true,
                at: DiffCursor::default(),
            }),
        };
    }
    Ok(Some(step))
}

/// Returns a page of the cut's objects, or only of those written after the cut `since`.
pub(super) async fn next_objects(
    tx: &mut Tx<'_>,
    cut: Cut,
    since: Option<u64>,
    at: &DiffCursor,
    limit: usize,
) -> Result<(Vec<Version>, Option<DiffCursor>)> {
    let view = View::of_cut(tx, cut.bucket, cut.number).await?;
    let Some(since) = since else {
        let (objects, next) = listing::walk(tx, &view, &at.key, limit).await?;
        return Ok((objects, next.map(|key| DiffCursor { cut: 0, key })));
    };
    let written = diff::written(tx, &view, since, &[], Some(at), limit).await?;
    Ok((
        written
            .entries
            .into_iter()
            .filter_map(|it| it.from)
            .collect(),
        written.next,
    ))
}

/// Returns the objects for which the region lacks some bytes.
async fn missing_objects(
    tx: &mut Tx<'_>,
    region: &Region,
    objects: Vec<Version>,
) -> Result<Vec<Version>> {
    static MISSING_OBJECTS: ListSql = ListSql::new(
        &[Column::Bytes("uid")],
        concat!(
            "SELECT uid FROM listed WHERE (SELECT 1 WHERE ",
            is_complete!("listed.uid", "$2"),
            ") IS NULL"
        ),
    );
    selected_by(tx, &MISSING_OBJECTS, region, objects).await
}

/// Keeps the objects whose `uid` the statement returns. In the statement, `$1` lists all uids and
/// `$2` is the region.
pub(super) async fn selected_by(
    tx: &mut Tx<'_>,
    sql: &'static ListSql,
    region: &Region,
    mut objects: Vec<Version>,
) -> Result<Vec<Version>> {
    if objects.is_empty() {
        return Ok(objects);
    }
    let uids = list(objects.iter().map(|it| [hex::encode(it.uid.as_bytes())]))?;
    let rows = tx
        .fetch(sql.text(tx.dialect()), values![&uids, region.as_str()])
        .await?;
    let uids = rows.iter().map(|row| row.uuid(0));
    let uids = uids.collect::<Result<HashSet<_>, _>>()?;
    objects.retain(|it| uids.contains(&it.uid));
    Ok(objects)
}

/// Queues the blobs of these objects for a region, at a lower priority than new writes.
pub(super) async fn queue(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    region: &Region,
    objects: &[Version],
) -> Result<()> {
    if objects.is_empty() {
        return Ok(());
    }
    let (policies, mut copies) = (Policies::fetch(tx).await?, Vec::new());
    for object in objects {
        let mut copy_plan = policies.owed(
            bucket,
            &Candidate::new(&object.key, &object.attributes, object.size),
        );
        copy_plan.to = vec![Destination {
            region: region.clone(),
            objective_seconds: None,
        }];
        copies.push((copy_plan, StoredBytes::Version(object.uid)));
    }
    copying::table::queue_all(tx, &copies, CopyPriority::Older).await
}

#[boxed]
impl Apply for CopyStep {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let (id, region, cut) = (self.cut.bucket, self.region.as_str(), self.cut.number);
        let Some(bucket) = buckets::commands::lock_by_id(tx, id).await? else {
            return Ok(());
        };
        HistoryRow::lock(tx, id).await?;
        let now_ms = tx.now_ms();
        let due_ms = now_ms
            + if self.after == self.before {
                RETRY_MS
            } else {
                0
            };
        let [before, after] =
            [&self.before, &self.after].map(|it| it.as_ref().map(json).transpose());
        let (before, after) = (before?, after?);
        // Apply the step only if the row is unchanged since it was planned.
        let changed = tx
            .execute(
                "UPDATE snapshot_copies SET progress = $5, due_ms = $6, complete_ms = $7, \
                 since_cut = CASE WHEN progress IS NOT NULL THEN since_cut ELSE (SELECT MAX(earlier.cut) FROM snapshot_copies AS earlier \
                 WHERE earlier.bucket_id = $1 AND earlier.region = $2 AND earlier.complete_ms IS NOT NULL) END \
                 WHERE bucket_id = $1 AND region = $2 AND cut = $3 AND complete_ms IS NULL AND COALESCE(progress, '') = $4",
                values![id.0, region, cut, before.as_deref().unwrap_or(""), after.as_deref(), due_ms - 1, after.is_none().then_some(now_ms)],
            )
            .await?;
        if changed == 0 {
            return Ok(());
        }
        if after.is_none() {
            request_review(tx, id).await?;
        }
        queue(tx, &bucket, &self.region, &self.missing_objects).await
    }
}
