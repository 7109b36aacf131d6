//! Queries for garbage, strays, bucket usage and the change log.
//!
//! *Garbage* rows queue the blobs of removed objects, and the *sweep* is the worker that deletes
//! those blobs after a grace period. A *stray* is a row for a fragment that may be on a drive
//! although no placement lists it. A drive's *mark* is a counter that both the drive and the
//! database record, to detect that either was rolled back.

use holdfast_metadata_macros::query;
use holdfast_types::mark::Mark;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, DriveId, FragmentId, Region};
use std::collections::BTreeSet;
use uuid::Uuid;

use super::horizon::{self, Holds};
use crate::cluster::marks;
use crate::error::{MetadataError, Result};
use crate::model::{
    BucketId, Change, ChangeCursor, ChangeEvent, ChangeKind, Garbage, Usage, VersionId,
};
use crate::placement::placements::concerns_region;
use crate::placement::strays;
use crate::repair::StrayPage;
use crate::sql::{Row, Tx, oldest_running, values};

/// Returns the garbage that is due, oldest first, and whether each blob concerns this region. A
/// blob stored only in other regions is swept by those regions. Without `after`, the scan starts at
/// the due time `floor`. `sooner_ms` shortens the grace period.
pub(crate) async fn due_garbage(
    tx: &mut Tx<'_>,
    region: &Region,
    floor: u64,
    after: Option<&Garbage>,
    limit: usize,
    sooner_ms: i64,
) -> Result<Vec<(Garbage, bool)>> {
    let (not_before_ms, blob): (u64, &[u8]) = match after {
        Some(garbage) => (garbage.not_before_ms, garbage.blob.as_bytes()),
        None => (floor, &[]),
    };
    let due_ms = horizon::due_sooner_ms(tx, sooner_ms).await?;
    let (all, region) = (!tx.has_regions(), region.as_str());
    let rows = tx
        .fetch(
            concat!(
                "SELECT due.not_before_ms, due.blob_id, CAST(CASE WHEN ",
                concerns_region!("due", "$5", "$6"),
                " THEN 1 ELSE 0 END AS BIGINT) FROM (SELECT DISTINCT not_before_ms, blob_id \
                 FROM garbage WHERE (not_before_ms, blob_id) > ($1, $2) AND not_before_ms <= $3 \
                 ORDER BY not_before_ms, blob_id LIMIT $4) AS due \
                 ORDER BY due.not_before_ms, due.blob_id"
            ),
            values![not_before_ms, blob, due_ms, limit, i64::from(all), region],
        )
        .await?;
    rows.iter()
        .map(|row| {
            let garbage = Garbage {
                not_before_ms: row.number(0)?,
                blob: row.blob(1)?,
            };
            Ok((garbage, row.truth(2)?))
        })
        .collect()
}

/// Returns the blobs after `after` that caches have evicted, that concern this region, and that
/// are due if the grace period is shortened by `sooner_ms`.
#[query]
pub async fn due_evicted(
    tx: &mut Tx<'_>,
    after: Option<BlobId>,
    limit: usize,
    sooner_ms: i64,
) -> Result<BTreeSet<BlobId>> {
    let due_ms = horizon::due_under(tx, sooner_ms, Holds::ExceptBackups).await?;
    let after: &[u8] = after.as_ref().map_or(&[], |it| it.as_bytes());
    let (all, region) = (!tx.has_regions(), tx.region.clone());
    let sql = concat!(
        "SELECT blob_id FROM evicted_blobs WHERE blob_id > $1 AND not_before_ms <= $2 AND ",
        concerns_region!("evicted_blobs", "$3", "$4"),
        " ORDER BY blob_id LIMIT $5"
    );
    let page = values![after, due_ms, i64::from(all), region.as_str(), limit];
    let rows = tx.fetch(sql, page).await?;
    rows.iter().map(|row| row.blob(0)).collect()
}

/// Returns the blobs that belonged to one of `versions`, among the garbage rows from `first` to
/// `last`.
#[query]
pub async fn garbage_of_versions(
    tx: &mut Tx<'_>,
    first: &Garbage,
    last: &Garbage,
    versions: &BTreeSet<Uuid>,
) -> Result<BTreeSet<BlobId>> {
    let rows = tx
        .fetch(
            "SELECT blob_id, owner FROM garbage \
             WHERE (not_before_ms, blob_id) >= ($1, $2) AND (not_before_ms, blob_id) <= ($3, $4)",
            values![
                first.not_before_ms,
                &first.blob,
                last.not_before_ms,
                &last.blob
            ],
        )
        .await?;
    let mut blobs = BTreeSet::new();
    for row in &rows {
        let (blob, owner) = (row.blob(0)?, row.uuid(1)?);
        blobs.extend(versions.contains(&owner).then_some(blob));
    }
    Ok(blobs)
}

/// Returns the strays on a drive that are due, in order, starting after `after`.
pub(crate) async fn due_strays(
    tx: &mut Tx<'_>,
    drive: DriveId,
    number: u32,
    after: Option<&FragmentId>,
    limit: usize,
    sooner_ms: i64,
) -> Result<StrayPage> {
    match strays::Horizons::read(tx, sooner_ms).await? {
        None => Ok(StrayPage::EMPTY),
        Some(due) => strays::due_page(tx, drive, number, after, due, limit).await,
    }
}

/// Returns the strays among `fragments` that are doomed (marked for deletion). Returns none if this
/// database did not issue the drive's mark, because the database may then have been rolled back.
pub(crate) async fn doomed_strays(
    tx: &mut Tx<'_>,
    drive: DriveId,
    number: u32,
    mark: Option<Mark>,
    fragments: &[FragmentId],
) -> Result<Vec<FragmentId>> {
    match mark {
        Some(mark) if !marks::queries::is_current(tx, drive, mark).await? => Ok(Vec::new()),
        _ => strays::doomed_among(tx, number, fragments).await,
    }
}

/// Returns a bucket's usage.
#[query]
pub async fn bucket_usage(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Usage> {
    let row = tx
        .fetch_one(
            "SELECT CAST(COALESCE(SUM(versions), 0) AS BIGINT), \
             CAST(COALESCE(SUM(bytes), 0) AS BIGINT) FROM \
             (SELECT versions, bytes FROM usage WHERE bucket_id = $1 UNION ALL \
             SELECT versions, bytes FROM usage_deltas WHERE bucket_id = $1) AS everything",
            values![bucket.0],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no usage".to_owned()))?;
    Ok(Usage {
        versions: row.number(0)?,
        bytes: row.number(1)?,
    })
}

/// Returns the name and usage of the first `limit` buckets, in name order.
#[query]
pub async fn usage_by_bucket(tx: &mut Tx<'_>, limit: usize) -> Result<Vec<(String, Usage)>> {
    let rows = tx
        .fetch(
            "SELECT name, CAST(COALESCE(SUM(versions), 0) AS BIGINT), \
             CAST(COALESCE(SUM(bytes), 0) AS BIGINT) FROM \
             (SELECT bucket_id, name FROM buckets ORDER BY name LIMIT $1) AS first_ones LEFT JOIN \
             (SELECT bucket_id AS used_by, versions, bytes FROM usage UNION ALL \
             SELECT bucket_id, versions, bytes FROM usage_deltas) AS everything \
             ON used_by = bucket_id GROUP BY name ORDER BY name",
            values![limit],
        )
        .await?;
    rows.iter()
        .map(|row| {
            let usage = Usage {
                versions: row.number(1)?,
                bytes: row.number(2)?,
            };
            Ok((row.text(0)?, usage))
        })
        .collect()
}

/// Returns the change log after a cursor. On PostgreSQL, a row is returned only after every
/// transaction that could precede it has ended. A reader that keeps its cursor therefore misses no
/// row.
pub(crate) async fn changes(
    tx: &mut Tx<'_>,
    after: ChangeCursor,
    limit: usize,
) -> Result<Vec<Change>> {
    let by_number_only = "SELECT transaction_id, change_number, bucket_id, key, sequence, kind, \
         event, version_id, size, etag, principal, source_address, request_id, at_ms, notification, storage_class \
         FROM changes WHERE (transaction_id, change_number) > ($1, $2) \
         ORDER BY transaction_id, change_number LIMIT $3";
    let sql = tx.dialect().pick(
        by_number_only,
        concat!(
            "SELECT transaction_id, change_number, bucket_id, key, sequence, kind, event, version_id, \
             size, etag, principal, source_address, request_id, at_ms, notification, storage_class \
             FROM changes WHERE (transaction_id, change_number) > ($1, $2) AND transaction_id < ",
            oldest_running!(),
            " ORDER BY transaction_id, change_number LIMIT $3"
        ),
    );
    let sql = if mutant::active(Mutant::SequenceCursor) {
        by_number_only
    } else {
        sql
    };
    let rows = tx
        .fetch(sql, values![after.transaction, after.number, limit])
        .await?;
    rows.iter().map(read_change).collect()
}

fn read_change(row: &Row) -> Result<Change> {
    let storage_class = row.optional_text(15)?;
    Ok(Change {
        cursor: row.change_cursor(0)?,
        bucket: BucketId(row.signed(2)?),
        key: row.bytes(3)?,
        sequence: row.number(4)?,
        kind: parse_column(row.str(5)?, "a change", ChangeKind::parse)?,
        event: match storage_class {
            Some(_) => ChangeEvent::Transition,
            None => parse_column(row.str(6)?, "a change's event", ChangeEvent::parse)?,
        },
        storage_class,
        version_id: VersionId(row.text(7)?),
        size: row.number(8)?,
        etag: row.text(9)?,
        principal: row.optional_text(10)?,
        source_address: row.optional_text(11)?,
        request_id: row.optional_text(12)?,
        at_ms: row.number(13)?,
        notification: row.number(14)?,
    })
}

fn parse_column<T>(text: &str, column: &str, parse: fn(&str) -> Option<T>) -> Result<T> {
    parse(text).ok_or_else(|| MetadataError::Corrupt(format!("{column} is `{text}`")))
}
