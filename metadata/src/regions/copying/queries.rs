//! Queries for a region's copy worker. See [`crate::regions::copying`].
//!
//! An *owed* copy is a row of `owed_copies`: a blob that still has to be copied to a region. Each
//! bucket has one queue per priority (the column `turn`). A queue's *floor* is a time just before
//! its oldest known row. Scans start there, so that PostgreSQL need not scan its deleted rows. A
//! *packed* placement lists its drives by their 4-byte numbers, as stored in its row. A *safe
//! point* is the newest snapshot of a bucket whose objects have all reached a region.

use std::collections::BTreeSet;

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, Region};

use crate::error::Result;
use crate::model::{Attributes, BucketId, Policy, StoredChecksum};
use crate::placement::owners;
use crate::placement::placements::{self, PackedBlob};
use crate::placement::reencode::BlobOwners;
use crate::regions::CopyPriority;
use crate::regions::bandwidth::{BandwidthLimit, DailyWindow};
use crate::regions::copying::{CopyPageRequest, CopyQueueId, QueuedCopy};
use crate::regions::destinations::BucketReplication;
use crate::regions::fallbacks::{is_in_use, is_next_to_copy, is_of_fallback};
use crate::regions::queries::region as read_region;
use crate::snapshots::copies::is_snapshot_pending;
use crate::snapshots::safe_points::awaited;
use crate::sql::{Column, Dialect, ListSql, Reads, Row, Statement, Tx, list, values};

/// A pending copy, with the packed placements from which its `places` are filled in.
pub(crate) type PackedQueuedCopy = (QueuedCopy, Vec<PackedBlob>);

/// Matches a slice that covers a whole unencrypted blob and the whole of its owner `whole`, which
/// has a `size` column.
macro_rules! is_whole_blob {
    () => {
        " WHERE slices.blob_id = owed.blob_id AND slices.len = owed.len \
         AND whole.size = owed.len AND blobs.content_len IS NULL LIMIT 1)"
    };
}

/// Selects a row for each placement of each blob that `$owed` selects for the bucket `$2`.
macro_rules! pending_copy_rows {
    ($region:literal, $owed:literal) => {
        concat!(
            "SELECT owed.blob_id, owed.len, owed.policy, owed.since_ms, CAST(CASE WHEN ",
            is_in_use!("owed.blob_id"),
            " THEN 1 WHEN ",
            is_of_fallback!("owed.blob_id", is_next_to_copy!($region)),
            " THEN 1 ELSE 0 END AS BIGINT), \
             COALESCE((SELECT versions.key FROM slices JOIN versions ON versions.uid = slices.owner \
             WHERE slices.blob_id = owed.blob_id LIMIT 1), \
             (SELECT fallbacks.key FROM slices JOIN fallbacks ON fallbacks.uid = slices.owner \
             WHERE slices.blob_id = owed.blob_id LIMIT 1), \
             (SELECT kept.key FROM slices JOIN kept_versions AS kept ON kept.uid = slices.owner \
             WHERE slices.blob_id = owed.blob_id LIMIT 1), \
             (SELECT staged.key FROM slices JOIN group_writes AS staged ON staged.uid = slices.owner \
             WHERE slices.blob_id = owed.blob_id LIMIT 1), \
             (SELECT uploads.key FROM slices JOIN parts ON parts.uid = slices.owner \
             JOIN uploads ON uploads.upload_id = parts.upload_id \
             WHERE slices.blob_id = owed.blob_id LIMIT 1)), \
             COALESCE((SELECT whole.attributes FROM slices JOIN versions AS whole ON whole.uid = slices.owner",
            is_whole_blob!(),
            ", (SELECT whole.attributes FROM slices JOIN fallbacks AS whole ON whole.uid = slices.owner",
            is_whole_blob!(),
            "), COALESCE((SELECT whole.checksum FROM slices JOIN object_parts AS whole \
             ON whole.owner = slices.owner AND whole.part_number = slices.part_number",
            is_whole_blob!(),
            ", (SELECT whole.checksum FROM slices JOIN parts AS whole ON whole.uid = slices.owner",
            is_whole_blob!(),
            "), placements.region, placements.generation, placements.layout, placements.drives, \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM slices LEFT JOIN versions ON versions.uid = slices.owner \
             WHERE slices.blob_id = owed.blob_id AND (versions.bucket_id <> $2 OR slices.owner <> \
             (SELECT other.owner FROM slices AS other WHERE other.blob_id = owed.blob_id LIMIT 1))) \
             THEN 1 ELSE 0 END AS BIGINT) \
             FROM (",
            $owed,
            ") AS owed \
             LEFT JOIN blobs ON blobs.blob_id = owed.blob_id AND blobs.state = 'live' \
             LEFT JOIN placements ON placements.blob_id = blobs.blob_id \
             ORDER BY owed.since_ms, owed.blob_id, placements.region, placements.generation DESC"
        )
    };
}

/// Returns the queues that have rows at or after `floor`. Also returns the time of the oldest row,
/// or the current time if there is none, so that the caller can raise the floor. The floor does not
/// apply to the priority `Awaited`, so that priority is left out of this time.
pub(crate) async fn queues(
    tx: &mut Tx<'_>,
    region: &Region,
    floor: u64,
) -> Result<(Vec<CopyQueueId>, u64)> {
    /// Selects the time of the oldest row in each of a bucket's three queues.
    macro_rules! first_rows {
        () => {
            "SELECT owing.bucket_id, CAST(turns.turn AS BIGINT), \
             (SELECT MIN(owed.since_ms) FROM owed_copies AS owed WHERE owed.region = $1 AND owed.bucket_id = owing.bucket_id \
             AND owed.turn = turns.turn AND owed.since_ms >= CASE WHEN turns.turn = 0 THEN 0 ELSE $2 END) AS first_ms \
             FROM owing, (SELECT 0 AS turn UNION ALL SELECT 1 UNION ALL SELECT 2) AS turns"
        };
    }
    let sql = match floor {
        // Skips through the index from bucket to bucket.
        0 => concat!(
            "WITH RECURSIVE owing (bucket_id) AS ( \
             SELECT MIN(bucket_id) FROM owed_copies WHERE region = $1 UNION ALL \
             SELECT (SELECT MIN(later.bucket_id) FROM owed_copies AS later \
             WHERE later.region = $1 AND later.bucket_id > owing.bucket_id) \
             FROM owing WHERE owing.bucket_id IS NOT NULL) ",
            first_rows!()
        ),
        // Skipping through the index would read the deleted rows below the floor, so probe every
        // possible queue instead. Besides the bucket ids, these are the negated ids (for parts of
        // open uploads) and 0 (for cached copies).
        _ => concat!(
            "WITH owing (bucket_id) AS (SELECT bucket_id FROM buckets UNION ALL SELECT -bucket_id FROM buckets \
             UNION ALL SELECT 0), lists AS MATERIALIZED (",
            first_rows!(),
            ") SELECT * FROM lists WHERE first_ms IS NOT NULL"
        ),
    };
    let (mut queues, mut first_ms) = (Vec::new(), tx.now_ms());
    for row in tx.fetch(sql, values![region.as_str(), floor]).await? {
        let Some(since_ms) = row.optional_number(2)? else {
            continue;
        };
        let priority = CopyPriority::ALL[row.small::<usize>(1)?];
        queues.push((BucketId(row.signed(0)?), priority));
        if priority != CopyPriority::Awaited {
            first_ms = first_ms.min(since_ms);
        }
    }
    Ok((queues, first_ms))
}

/// Reads up to `limit` blobs of each page in one round trip, and the owners of shared blobs in a
/// second.
pub(crate) async fn pages(
    tx: &mut Tx<'_>,
    region: &Region,
    floor: u64,
    pages: &[CopyPageRequest],
    limit: usize,
) -> Result<Vec<Vec<PackedQueuedCopy>>> {
    let page = |it| page(tx, region, floor, it, limit);
    let pages = Vec::from_iter(pages.iter().map(|it| (it.list.0, page(it))));
    read_pages(tx, region, pages).await
}

/// Returns up to `limit` pending blobs of the objects that a bucket's next safe point waits for,
/// oldest first.
pub(crate) async fn pending_for_safe_point(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    limit: usize,
) -> Result<Vec<PackedQueuedCopy>> {
    // `|| ''` and `+ 0` keep the planner from using the queue's index, with which it would read the
    // bucket's whole backlog.
    static PENDING_COPIES: ListSql = ListSql::new(
        &[Column::Bytes("uid")],
        pending_copy_rows!(
            "$3",
            "SELECT blob_id, len, policy, since_ms FROM owed_copies \
             WHERE blob_id IN (SELECT blob_id FROM slices WHERE owner {IN_LIST}) \
             AND region || '' = $3 AND bucket_id + 0 = $2 AND turn + 0 BETWEEN 1 AND $4 \
             ORDER BY since_ms, blob_id LIMIT $5"
        ),
    );
    let Some(awaited) = awaited::objects(tx, bucket, region).await? else {
        return Ok(Vec::new());
    };
    // If the safe point waits for the whole bucket, leave out the copies of existing objects (the
    // backfill). Those can take days, and must not go ahead of new writes.
    let last_priority = match awaited.is_whole_bucket {
        true => CopyPriority::Written,
        false => CopyPriority::Older,
    };
    let uids = awaited.objects.iter();
    let uids = list(uids.map(|it| [hex::encode(it.uid.as_bytes())]))?;
    let page = PENDING_COPIES.with(
        tx,
        values![
            &uids,
            bucket.0,
            region.as_str(),
            last_priority.number(),
            limit
        ],
    );
    let mut pages = read_pages(tx, region, vec![(bucket, page)]).await?;
    Ok(pages.remove(0))
}

async fn read_pages(
    tx: &mut Tx<'_>,
    region: &Region,
    pages: Vec<(BucketId, Statement<'_>)>,
) -> Result<Vec<Vec<PackedQueuedCopy>>> {
    let (mut reads, mut queues) = (Reads::new(), Vec::with_capacity(pages.len()));
    for (id, page) in pages {
        let sql = concat!(
            "SELECT buckets.replication, policies.detail, ",
            is_snapshot_pending!("$1", "$2"),
            " FROM buckets \
                   LEFT JOIN policies ON policies.name = buckets.policy WHERE buckets.bucket_id = $1"
        );
        let bucket = reads.add(Statement::new(sql, values![id.0.abs(), region.as_str()]));
        queues.push((id, bucket, reads.add(page)));
    }
    let mut rows = tx.fetch_batch(&reads).await?;
    let mut shared = BTreeSet::new();
    let mut pages: Vec<Vec<PackedQueuedCopy>> = queues
        .into_iter()
        .map(|(id, bucket, page)| {
            let is_named_by_bucket = rows.row(bucket).is_some_and(|row| names(&row, region));
            read_page(id, is_named_by_bucket, &rows.take(page), &mut shared)
        })
        .collect::<Result<_, _>>()?;
    let needed: Vec<&mut QueuedCopy> = pages
        .iter_mut()
        .flatten()
        .filter(|it| it.0.is_needed && shared.contains(&it.0.blob))
        .map(|it| &mut it.0)
        .collect();
    if !needed.is_empty() {
        let blobs: Vec<_> = needed.iter().map(|copy| copy.blob).collect();
        let owners = owners::of_blobs(tx, &blobs).await?;
        for (copy, owners) in needed.into_iter().zip(owners) {
            copy.owners = owners;
        }
    }
    Ok(pages)
}

/// Whether a bucket's replication rules, its policy or an unfinished snapshot copy have `region` as
/// a destination. Settings that can't be parsed have no destinations.
fn names(bucket: &Row, region: &Region) -> bool {
    let rules: Option<BucketReplication> = bucket.optional_json(0).ok().flatten();
    let policy: Option<Policy> = bucket.optional_json(1).ok().flatten();
    bucket.truth(2).unwrap_or(false)
        || rules.is_some_and(|it| it.names(region))
        || policy.is_some_and(|it| it.names(region))
}

/// Builds the query for one page. It omits the newest rows. A transaction with earlier timestamps
/// may not have committed yet, and the cursor would move past its rows.
fn page<'v>(
    tx: &Tx<'_>,
    region: &'v Region,
    floor: u64,
    page: &'v CopyPageRequest,
    limit: usize,
) -> Statement<'v> {
    let (bucket, priority) = page.list;
    let (since_ms, blob): (u64, &[u8]) = match &page.after {
        Some((since_ms, blob)) => (*since_ms, blob.as_bytes()),
        None if priority == CopyPriority::Awaited => (0, &[]),
        None => (floor, &[]),
    };
    let until_ms = match (tx.dialect(), priority) {
        // SQLite has a single writer.
        (Dialect::Sqlite, _) => i64::MAX as u64,
        (Dialect::Postgres, CopyPriority::Awaited) => tx.now_ms().saturating_sub(200),
        (Dialect::Postgres, _) => tx.now_ms().saturating_sub(2000),
    };
    Statement::new(
        pending_copy_rows!(
            "$1",
            "SELECT blob_id, len, policy, since_ms FROM owed_copies \
             WHERE region = $1 AND bucket_id = $2 AND turn = $3 \
             AND (since_ms, blob_id) > ($4, $5) AND since_ms <= $6 \
             ORDER BY since_ms, blob_id LIMIT $7"
        ),
        values![
            region.as_str(),
            bucket.0,
            priority.number(),
            since_ms,
            blob,
            until_ms,
            limit
        ],
    )
}

/// Decodes a page. A corrupt placement or checksum is omitted, so that it does not block the rest
/// of the queue. Adds to `shared` the blobs that have several owners, or an owner in another
/// bucket.
fn read_page(
    bucket: BucketId,
    is_named_by_bucket: bool,
    rows: &[Row],
    shared: &mut BTreeSet<BlobId>,
) -> Result<Vec<PackedQueuedCopy>> {
    let mut page: Vec<PackedQueuedCopy> = Vec::new();
    for row in rows {
        let blob = row.blob(0)?;
        if page.last().is_none_or(|(copy, _)| copy.blob != blob) {
            let copy = QueuedCopy {
                blob,
                len: row.number(1)?,
                bucket,
                policy: row.text(2)?,
                owners: BlobOwners::default(),
                since_ms: row.number(3)?,
                is_needed: row.truth(4)?,
                is_named_by_bucket,
                key: row.optional_bytes(5)?.unwrap_or_default(),
                checksum: checksum(row),
                places: Vec::new(),
            };
            page.push((copy, Vec::new()));
            if row.truth(12)? {
                shared.insert(blob);
            }
        }
        if let Some((copy, placements)) = page.last_mut()
            && let Ok(region) = read_region(row, 8)
            && placements
                .last()
                .is_none_or(|newer| newer.2.region != region)
            && let Ok(placement) = placements::read(row, 9, &region)
        {
            placements.push((blob, copy.len, placement));
        }
    }
    Ok(page)
}

fn checksum(row: &Row) -> Option<StoredChecksum> {
    let from_version: Option<Attributes> = row.optional_json(6).ok()?;
    let from_version = from_version
        .and_then(|it| it.checksum)
        .filter(|it| !it.composite);
    from_version.or_else(|| row.optional_json(7).ok()?)
}

/// The bandwidth limits between all regions.
#[query]
pub async fn bandwidth_limits(tx: &mut Tx<'_>) -> Result<Vec<BandwidthLimit>> {
    let rows = tx
        .fetch(
            "SELECT from_region, to_region, start_minute, end_minute, bytes_per_second \
             FROM bandwidth_limits ORDER BY from_region, to_region, start_minute, end_minute",
            values![],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(BandwidthLimit {
                from: read_region(row, 0)?,
                to: read_region(row, 1)?,
                during: DailyWindow {
                    start_minute: row.small(2)?,
                    end_minute: row.small(3)?,
                },
                bytes_per_second: row.number(4)?,
            })
        })
        .collect()
}
