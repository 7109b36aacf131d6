//! The table `snapshots`. A snapshot is a name for a *cut*, a numbered, consistent state of a
//! bucket. It can be locked against deletion until some time, and copied to regions.

use holdfast_metadata_macros::{command, query};
use holdfast_model::history::settings::check_lock_end;
use holdfast_types::Region;

use super::cuts::{self, Cut};
use super::histories::HistoryRow;
use super::view::View;
use super::{HistoryError, Point, Snapshot, SnapshotCopy, SnapshotName, copies, safe_points};
use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::{Bucket, BucketId};
use crate::regions::lag::damaged::Damage;
use crate::regions::queries::region;
use crate::sql::{Tx, values};

/// Maximum number of snapshots per bucket. Schedules and administrators' restores may exceed it.
const MAX_SNAPSHOTS: u64 = 10_000;

/// A snapshot to insert.
pub(super) struct NewSnapshotRow<'n> {
    pub(super) name: &'n SnapshotName,
    pub(super) locked_until_ms: Option<u64>,
    pub(super) every_seconds: Option<u64>,
    pub(super) regions: &'n [Region],
}

impl NewSnapshotRow<'_> {
    /// Inserts the snapshot. Returns `false` if the name is taken. The caller holds the bucket's
    /// [`HistoryRow`].
    pub(super) async fn insert(&self, tx: &mut Tx<'_>, cut: Cut) -> Result<bool> {
        let now_ms = tx.now_ms();
        let inserted = tx
            .execute(
                "INSERT INTO snapshots (bucket_id, name, cut, created_ms, locked_until_ms, every_seconds) \
                 VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (bucket_id, name) DO NOTHING",
                values![cut.bucket.0, self.name.as_str(), cut.number, now_ms, self.locked_until_ms, self.every_seconds],
            )
            .await?;
        for region in self.regions.iter().filter(|_| inserted > 0) {
            copies::request(tx, cut, region).await?;
        }
        Ok(inserted > 0)
    }
}

pub(super) async fn count(tx: &mut Tx<'_>, bucket: BucketId) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM snapshots WHERE bucket_id = $1";
    tx.number_or_zero(sql, values![bucket.0]).await
}

/// Rejects reserved names. A schedule can't take its snapshot if the name exists, and a recovery
/// would mistake a snapshot named `loss-TIME` for one that was saved at the loss of a region.
pub(super) fn check_name(name: &SnapshotName) -> Result<()> {
    let owner = if name.is_schedule_name() {
        "schedules"
    } else if safe_points::recover::is_loss_name(name) {
        "`region forget`"
    } else {
        return Ok(());
    };
    Err(HistoryError::Invalid(format!("names such as {name} are reserved for {owner}")).into())
}

pub(super) async fn check_count(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<()> {
    if count(tx, bucket.id).await? >= MAX_SNAPSHOTS {
        let message = format!(
            "bucket {} has 10,000 snapshots, which is the limit",
            bucket.name
        );
        return Err(MetadataError::Conflict(message));
    }
    Ok(())
}

/// Refuses regions that the bucket's bytes can't be copied to.
pub(super) fn check_regions(tx: &Tx<'_>, bucket: &Bucket, regions: &[Region]) -> Result<()> {
    if !regions.is_empty() && !tx.has_regions() {
        let message = "only a cluster can copy snapshots to regions".to_owned();
        return Err(HistoryError::Invalid(message).into());
    }
    match regions.iter().find(|it| !bucket.admits(it)) {
        Some(region) => Err(MetadataError::Conflict(format!(
            "bucket {} is confined to other regions than {region}",
            bucket.name
        ))),
        None => Ok(()),
    }
}

/// Deletes a snapshot's name and the records of its copies in regions. The background worker later
/// drops its cut, if nothing else needs it. The caller holds the lock on the bucket's
/// [`HistoryRow`].
pub(super) async fn delete(tx: &mut Tx<'_>, cut: Cut, name: &str) -> Result<()> {
    let sql = "DELETE FROM snapshots WHERE bucket_id = $1 AND name = $2";
    tx.execute(sql, values![cut.bucket.0, name]).await?;
    safe_points::recount(tx, cut).await?;
    let sql = "DELETE FROM snapshot_copies WHERE bucket_id = $1 AND cut = $2 \
               AND NOT EXISTS (SELECT 1 FROM snapshots WHERE bucket_id = $1 AND cut = $2)";
    tx.execute(sql, values![cut.bucket.0, cut.number])
        .await
        .map(drop)
}

/// Returns a bucket, and locks its history row if it has one.
pub(super) async fn lock_bucket(
    tx: &mut Tx<'_>,
    name: &str,
) -> Result<(Bucket, Option<HistoryRow>)> {
    let bucket = buckets::queries::bucket(tx, name).await?;
    tx.pin.check_bucket(bucket.id, bucket.owner)?;
    let history = HistoryRow::lock(tx, bucket.id).await?;
    Ok((bucket, history))
}

/// Returns a snapshot's cut, and the time until which it is locked, if it still is.
async fn find(tx: &mut Tx<'_>, bucket: &Bucket, name: &SnapshotName) -> Result<(Cut, Option<u64>)> {
    let number = cuts::resolve(tx, bucket, &Point::Snapshot(name.clone())).await?;
    let sql = "SELECT locked_until_ms FROM snapshots WHERE bucket_id = $1 AND name = $2 AND locked_until_ms > $3";
    let now_ms = tx.trusted_ms();
    let lock = tx
        .fetch_one(sql, values![bucket.id.0, name.as_str(), now_ms])
        .await?;
    Ok((
        Cut {
            bucket: bucket.id,
            number,
        },
        lock.map(|row| row.number(0)).transpose()?,
    ))
}

fn locked_error(name: &SnapshotName, until_ms: u64) -> MetadataError {
    HistoryError::Locked {
        what: format!("snapshot `{name}`"),
        until_ms,
    }
    .into()
}

/// Deletes all of these snapshots, or none.
#[command(keeps_settings)]
pub(super) async fn delete_distinct_snapshots(
    tx: &mut Tx<'_>,
    bucket: &str,
    names: Vec<SnapshotName>,
) -> Result<()> {
    let (bucket, history) = lock_bucket(tx, bucket).await?;
    for name in &names {
        let cut = find_unlocked(tx, &bucket, name).await?;
        delete(tx, cut, name.as_str()).await?;
    }
    match history {
        Some(mut history) => history.save_for_review(tx).await,
        None => Ok(()),
    }
}

/// Returns a snapshot's cut. Fails if the snapshot is locked.
pub(super) async fn find_unlocked(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    name: &SnapshotName,
) -> Result<Cut> {
    match find(tx, bucket, name).await? {
        (_, Some(until_ms)) => Err(locked_error(name, until_ms)),
        (cut, None) => Ok(cut),
    }
}

/// Extends a snapshot's lock if `locked_until_ms` is given, and requests copies in `regions`,
/// which must exist.
///
/// # Errors
/// `NoSuchBucket`, `History`.
#[command(keeps_settings)]
pub async fn protect_snapshot(
    tx: &mut Tx<'_>,
    bucket: &str,
    name: SnapshotName,
    locked_until_ms: Option<u64>,
    regions: Vec<Region>,
) -> Result<()> {
    let (bucket, _) = lock_bucket(tx, bucket).await?;
    let (cut, lock) = find(tx, &bucket, &name).await?;
    if let Some(until_ms) = locked_until_ms {
        if let Some(longer) = lock.filter(|it| *it > until_ms) {
            return Err(locked_error(&name, longer));
        }
        check_lock_end(until_ms, tx.now_ms())?;
        let sql = "UPDATE snapshots SET locked_until_ms = $3 WHERE bucket_id = $1 AND name = $2";
        tx.execute(sql, values![bucket.id.0, name.as_str(), until_ms])
            .await?;
    }
    check_regions(tx, &bucket, &regions)?;
    for region in &regions {
        copies::request(tx, cut, region).await?;
    }
    Ok(())
}

/// Returns up to `limit` snapshots with a `cut` below `before`, newest first.
#[query(snapshot)]
pub async fn snapshots(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<Snapshot>> {
    let newest = before
        .unwrap_or(u64::MAX)
        .saturating_sub(1)
        .min(i64::MAX as u64);
    page(tx, bucket, newest, limit.min(MAX_ROWS)).await
}

/// Returns the snapshots of the newest `limit` confirmed, named cuts up to `newest`, newest first.
async fn page(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    newest: u64,
    limit: usize,
) -> Result<Vec<Snapshot>> {
    let rows = tx
        .fetch(
            "SELECT name, page.cut, (SELECT confirmed_ms FROM cuts WHERE cuts.bucket_id = $1 AND cuts.cut = page.cut), \
             locked_until_ms, every_seconds, copies.region, copies.complete_ms \
             FROM (SELECT DISTINCT cut FROM snapshots WHERE bucket_id = $1 AND cut <= $2 \
             AND cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1) ORDER BY cut DESC LIMIT $3) AS page \
             JOIN snapshots ON snapshots.bucket_id = $1 AND snapshots.cut = page.cut \
             LEFT JOIN snapshot_copies AS copies ON copies.bucket_id = $1 AND copies.cut = page.cut \
             ORDER BY page.cut DESC, name, copies.region",
            values![bucket.0, newest, limit],
        )
        .await?;
    let mut snapshots: Vec<Snapshot> = Vec::new();
    for row in &rows {
        let name = SnapshotName::parse(row.str(0)?)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
        if snapshots.last().is_none_or(|it| it.name != name) {
            snapshots.push(Snapshot {
                name,
                cut: row.number(1)?,
                taken_ms: row.number(2)?,
                locked_until_ms: row.optional_number(3)?,
                every_seconds: row.optional_number(4)?,
                copies: Vec::new(),
            });
        }
        if let (Some(snapshot), Some(_)) = (snapshots.last_mut(), row.optional_text(5)?) {
            snapshot.copies.push(SnapshotCopy {
                region: region(row, 5)?,
                complete_ms: row.optional_number(6)?,
            });
        }
    }
    mark_damaged_copies_pending(tx, bucket, &mut snapshots).await?;
    Ok(snapshots)
}

/// Reports a completed copy as pending again while one of its objects is damaged in the region.
async fn mark_damaged_copies_pending(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    snapshots: &mut [Snapshot],
) -> Result<()> {
    let mut complete = Vec::new();
    for snapshot in snapshots {
        let copies = snapshot
            .copies
            .iter_mut()
            .filter(|it| it.complete_ms.is_some());
        let cut = snapshot.cut;
        complete.extend(copies.map(|it| (cut, it)));
    }
    if complete.is_empty() {
        return Ok(());
    }
    let damage = Damage::read(tx).await?;
    complete.retain(|it| damage.may_affect(&it.1.region));
    let Some(&(first, _)) = complete.first() else {
        return Ok(());
    };
    let view = View::of_cut(tx, bucket, first).await?;
    for (cut, copy) in complete {
        let view = view.with_cut(cut);
        if !damage
            .in_view(tx, &view, &copy.region, &[])
            .await?
            .is_intact
        {
            copy.complete_ms = None;
        }
    }
    Ok(())
}

/// Returns the snapshot with this name.
///
/// # Errors
/// `History`.
#[query(snapshot, lookup)]
pub async fn snapshot(tx: &mut Tx<'_>, bucket: &Bucket, name: &SnapshotName) -> Result<Snapshot> {
    let cut = cuts::resolve(tx, bucket, &Point::Snapshot(name.clone())).await?;
    let mut cut_snapshots = page(tx, bucket.id, cut, 1).await?.into_iter();
    cut_snapshots
        .find(|it| it.name == *name)
        .ok_or(MetadataError::SourceChanged)
}

/// The newest snapshot of which a region has all bytes.
///
/// Later damage does not exclude it, because older snapshots usually share the damaged object.
#[query(snapshot)]
pub async fn newest_snapshot_in(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    region: &Region,
) -> Result<Option<Snapshot>> {
    let sql = "SELECT MAX(cut) FROM snapshot_copies WHERE bucket_id = $1 AND region = $2 AND complete_ms IS NOT NULL";
    let row = tx
        .fetch_one(sql, values![bucket.0, region.as_str()])
        .await?;
    match row.map_or(Ok(None), |row| row.optional_number(0))? {
        Some(cut) => Ok(page(tx, bucket, cut, 1).await?.pop()),
        None => Ok(None),
    }
}
