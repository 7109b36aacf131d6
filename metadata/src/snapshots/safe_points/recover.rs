//! Safe points after the loss of a region.
//!
//! Lost objects don't hold up the next point, so giving up a region first makes a snapshot `loss-TIME` of each point that
//! a recovery may need. The recovery puts back that snapshot's objects where the current one is lost, and on request
//! where the key was deleted. A newer version that has survived takes precedence. It never changes a readable object.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;

use async_trait::async_trait;
use holdfast_types::Region;
use uuid::Uuid;

use super::give_name;
use crate::commands::{Apply, buckets};
use crate::error::{MetadataError, Result};
use crate::links::mirror;
use crate::model::{Bucket, BucketId, ChangeCause, Origin, Version, Versioning};
use crate::queries::versions::{self, version_columns};
use crate::regions::MOST_LOST_COUNTED;
use crate::regions::queries::regions::region as read_region;
use crate::regions::tables::intact::is_held;
use crate::snapshots::cuts::{self, Cut};
use crate::snapshots::histories::HistoryRow;
use crate::snapshots::restore::copy_back;
use crate::snapshots::view::{PRESENT, View};
use crate::snapshots::{DiffCursor, Point, SkippedKey, SnapshotName, diff};
use crate::sql::{Column, ListSql, Tx, list, values};
use crate::versions::write;

/// Rows of the undo log that one step examines.
const ROWS_AT_ONCE: usize = 100;

/// Whether the row `snapshots` was named by a loss.
macro_rules! is_loss_point {
    () => {
        "snapshots.name BETWEEN 'loss-0' AND 'loss-9~' AND snapshots.name LIKE 'loss-________t______z'"
    };
}
pub(crate) use is_loss_point;

/// The same for a name.
pub(crate) fn is_loss_name(name: &SnapshotName) -> bool {
    let time = name.as_str().strip_prefix("loss-").unwrap_or_default();
    let time = time.as_bytes();
    time.len() == 16 && time[0].is_ascii_digit() && time[8] == b't' && time[15] == b'z'
}

/// A snapshot that a loss has named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossPoint {
    /// The bucket.
    pub bucket: String,
    /// The snapshot.
    pub snapshot: String,
    /// When its cut was confirmed.
    pub taken_ms: u64,
    /// When the region was given up.
    pub named_ms: u64,
    /// How many of its objects are lost.
    pub lost: u64,
    /// The bytes that only the bucket's points hold.
    pub kept_bytes: u64,
}

/// All of them, by bucket, the oldest first.
pub(crate) async fn loss_points(tx: &mut Tx<'_>) -> Result<Vec<LossPoint>> {
    let sql = concat!(
        "SELECT buckets.name, snapshots.name, (SELECT COALESCE(confirmed_ms, 0) FROM cuts \
         WHERE cuts.bucket_id = snapshots.bucket_id AND cuts.cut = snapshots.cut), snapshots.created_ms, \
         snapshots.bucket_id, snapshots.cut, \
         (SELECT COALESCE(point_bytes, 0) FROM histories WHERE histories.bucket_id = snapshots.bucket_id) \
         FROM snapshots JOIN buckets ON buckets.bucket_id = snapshots.bucket_id WHERE ",
        is_loss_point!(),
        " ORDER BY buckets.name, snapshots.cut"
    );
    let (rows, mut points) = (tx.fetch(sql, values![]).await?, Vec::new());
    let losses = Losses::read(tx, !rows.is_empty()).await?;
    for row in rows {
        points.push(LossPoint {
            bucket: row.text(0)?,
            snapshot: row.text(1)?,
            taken_ms: row.number(2)?,
            named_ms: row.number(3)?,
            lost: losses.in_cut(BucketId(row.signed(4)?), row.number(5)?),
            kept_bytes: row.number(6)?,
        });
    }
    Ok(points)
}

/// The objects that were lost with regions, up to [`MOST_LOST_COUNTED`]: by bucket, the cuts that have each.
#[derive(Default)]
pub(super) struct Losses(BTreeMap<BucketId, Vec<RangeInclusive<u64>>>);

impl Losses {
    pub(super) async fn read(tx: &mut Tx<'_>, is_needed: bool) -> Result<Self> {
        let sql = "WITH lost AS MATERIALIZED (SELECT DISTINCT owner FROM (SELECT slices.owner FROM lost_blobs \
            JOIN slices ON slices.blob_id = lost_blobs.blob_id LIMIT $1) AS pieces) \
            SELECT bucket_id, (SELECT MAX(cut) FROM history WHERE history.bucket_id = versions.bucket_id \
            AND history.key = versions.key), CAST(NULL AS BIGINT) FROM lost JOIN versions ON versions.uid = lost.owner AND is_current = 1 \
            UNION ALL SELECT bucket_id, (SELECT MAX(cut) FROM history AS earlier WHERE earlier.bucket_id = history.bucket_id \
            AND earlier.key = history.key AND earlier.cut < history.cut), cut FROM lost JOIN history ON history.uid = lost.owner";
        let mut losses = Self::default();
        if is_needed {
            for row in tx.fetch(sql, values![MOST_LOST_COUNTED]).await? {
                let cuts = row.optional_number(1)?.unwrap_or(0) + 1
                    ..=row.optional_number(2)?.unwrap_or(u64::MAX);
                losses
                    .0
                    .entry(BucketId(row.signed(0)?))
                    .or_default()
                    .push(cuts);
            }
        }
        Ok(losses)
    }

    pub(super) fn in_cut(&self, bucket: BucketId, cut: u64) -> u64 {
        let objects = self.0.get(&bucket).into_iter().flatten();
        objects.filter(|it| it.contains(&cut)).count() as u64
    }
}

/// Refuses a point that has lost objects, while a snapshot has the state from before the loss.
pub(super) async fn check_not_lost(tx: &mut Tx<'_>, bucket: &Bucket, cut: u64) -> Result<()> {
    let sql = concat!(
        "SELECT name, cut FROM snapshots WHERE bucket_id = $1 AND ",
        is_loss_point!(),
        " ORDER BY cut DESC"
    );
    let snapshots = tx.fetch(sql, values![bucket.id.0]).await?;
    let losses = Losses::read(tx, !snapshots.is_empty()).await?;
    let lost = losses.in_cut(bucket.id, cut);
    for row in &snapshots {
        if losses.in_cut(bucket.id, row.number(1)?) < lost {
            return Err(MetadataError::conflict(format!(
                "the safe point of bucket {} has moved on since a region was given up, and {lost} of its objects are lost: \
                 use the snapshot {} instead",
                bucket.name,
                row.str(0)?
            )));
        }
    }
    Ok(())
}

/// Names a snapshot of a loss as the reason why the bucket can't be changed. The operator has not taken it, and may
/// not know of it.
pub(crate) async fn refuse_if_kept(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<()> {
    let sql = concat!(
        "SELECT name FROM snapshots WHERE bucket_id = $1 AND ",
        is_loss_point!(),
        " LIMIT 1"
    );
    match tx.fetch_one(sql, values![bucket.id.0]).await? {
        None => Ok(()),
        Some(row) => Err(MetadataError::conflict(format!(
            "bucket {0} has the snapshot {1} from the loss of a region. Once you have recovered from it, run \
             `holdfast admin snapshot delete {0} {1}`",
            bucket.name,
            row.str(0)?
        ))),
    }
}

/// The points in other regions after which their bucket got an object that is lost with `region`. None once a loss of
/// the region is recorded: its points were named before that, and later ones have lost objects.
///
/// The newest point of a bucket is not enough: its region may select other objects, or be lost too.
pub(crate) async fn losing(tx: &mut Tx<'_>, region: &Region) -> Result<Vec<(BucketId, Region)>> {
    macro_rules! would_be_lost {
        ($owner:literal) => {
            concat!(
                "(SELECT 1 FROM slices WHERE slices.owner = ", $owner, " AND NOT ", is_held!("slices.blob_id", "<> $1"),
                " AND (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = slices.blob_id) IS NULL LIMIT 1) IS NOT NULL"
            )
        };
    }
    let has_begun = "SELECT 1 FROM lost_blobs WHERE region = $1 \
                     AND lost_ms >= COALESCE((SELECT added_ms FROM regions WHERE name = $1), 0) LIMIT 1";
    if tx.exists(has_begun, values![region.as_str()]).await? {
        return Ok(Vec::new());
    }
    let sql = concat!(
        "SELECT bucket_id, region FROM safe_points AS point WHERE region <> $1 \
         AND (SELECT 1 FROM history WHERE history.bucket_id = point.bucket_id AND history.cut >= point.cut AND (",
        would_be_lost!("history.uid"),
        " OR (SELECT 1 FROM versions WHERE versions.bucket_id = history.bucket_id AND versions.key = history.key \
         AND versions.is_current = 1 AND ",
        would_be_lost!("versions.uid"),
        " LIMIT 1) IS NOT NULL) LIMIT 1) IS NOT NULL ORDER BY bucket_id, cut"
    );
    let rows = tx.fetch(sql, values![region.as_str()]).await?;
    rows.iter()
        .map(|row| Ok((BucketId(row.signed(0)?), read_region(row, 1)?)))
        .collect()
}

/// Names a bucket's point in a surviving region, unless its cut has such a name already.
pub(crate) async fn name_loss_point(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    survivor: Region,
) -> Result<()> {
    HistoryRow::lock(tx, bucket).await?;
    let sql = concat!(
        "SELECT cut FROM safe_points AS point WHERE bucket_id = $1 AND region = $2 AND cut IS NOT NULL \
         AND NOT EXISTS (SELECT 1 FROM snapshots WHERE bucket_id = $1 AND snapshots.cut = point.cut AND ",
        is_loss_point!(),
        ")"
    );
    let Some(row) = tx
        .fetch_one(sql, values![bucket.0, survivor.as_str()])
        .await?
    else {
        return Ok(());
    };
    let (number, mut at_ms) = (row.number(0)?, tx.now_ms());
    while !give_name(
        tx,
        Cut { bucket, number },
        &SnapshotName::timed("loss", at_ms),
    )
    .await?
    {
        at_ms += 1000;
    }
    Ok(())
}

/// A request to put back objects from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The snapshot.
    pub snapshot: SnapshotName,
    /// Only deleted keys that begin with this are counted and put back.
    pub prefix: String,
    /// Whether keys that were deleted since are put back too.
    pub undeletes: bool,
    /// Whether nothing is changed.
    pub is_dry_run: bool,
    /// Who asked, for the change log.
    pub principal: Option<String>,
}

/// The result of one step of a [`Recovery`]. A dry run reports what it would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Keys whose lost object was replaced.
    pub restored: Vec<Vec<u8>>,
    /// Deleted keys that were put back.
    pub undeleted: Vec<Vec<u8>>,
    /// How many deleted keys stay deleted because that was not asked for.
    pub left_deleted: u64,
    /// Keys that could not be put back.
    pub failed: Vec<SkippedKey>,
    /// Where the next step begins.
    pub next: Option<DiffCursor>,
}

/// Objects to put back, in the order of their keys, each with the lost version that it replaces.
pub(crate) struct RecoveryStep {
    bucket: BucketId,
    principal: Option<String>,
    objects: Vec<(Version, Option<Uuid>)>,
    found: Recovered,
}

/// To be called on a snapshot.
pub(crate) async fn plan(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    recovery: &Recovery,
    after: Option<&DiffCursor>,
) -> Result<RecoveryStep> {
    let cut = cuts::resolve(tx, bucket, &Point::Snapshot(recovery.snapshot.clone())).await?;
    let view = View::of_cut(tx, bucket.id, cut).await?;
    let written = diff::written(tx, &view, PRESENT, &[], after, ROWS_AT_ONCE).await?;
    let versions = written
        .entries
        .iter()
        .flat_map(|it| [&it.from, &it.to])
        .flatten();
    let lost = lost_among(tx, versions.map(|it| it.uid).collect()).await?;
    let mut step = RecoveryStep {
        bucket: bucket.id,
        principal: recovery.principal.clone(),
        objects: Vec::new(),
        found: Recovered {
            next: written.next,
            ..Recovered::default()
        },
    };
    for entry in written.entries {
        let Some(old) = entry.from.filter(|it| !lost.contains(&it.uid)) else {
            continue;
        };
        let replaced = entry.to.map(|it| it.uid);
        if replaced.is_some_and(|it| !lost.contains(&it)) {
            continue;
        }
        let (source, was_deleted) = newest_survivor(tx, bucket, old).await?;
        if replaced.is_some() && !was_deleted {
            step.objects.push((source, replaced));
        } else if entry.key.starts_with(recovery.prefix.as_bytes()) {
            match recovery.undeletes {
                true => step.objects.push((source, replaced)),
                false => step.found.left_deleted += 1,
            }
        }
    }
    step.objects.sort_by(|a, b| a.0.key.cmp(&b.0.key));
    Ok(step)
}

/// The key's newest object that is not lost, from the snapshot's `old` one on, and whether a client has deleted it.
async fn newest_survivor(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    old: Version,
) -> Result<(Version, bool)> {
    if bucket.versioning == Versioning::Unversioned {
        return Ok((old, false));
    }
    let sql = concat!(
        "SELECT ",
        version_columns!(),
        " FROM versions WHERE bucket_id = $1 AND key = $2 AND sequence >= $3 AND is_marker + 0 <= $4 \
         AND (SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = versions.uid LIMIT 1) IS NULL ORDER BY sequence DESC LIMIT 1"
    );
    let mut is_behind_marker = false;
    for with_markers in [1_u64, 0] {
        let values = values![bucket.id.0, &old.key, old.sequence, with_markers];
        let row = tx.fetch_one(sql, values).await?;
        match row.as_ref().map(versions::read).transpose()? {
            Some(newest) if newest.is_delete_marker => is_behind_marker = true,
            Some(newest) => return Ok((newest, is_behind_marker)),
            None => break,
        }
    }
    // Only a null version goes without a delete.
    let was_deleted = is_behind_marker || !old.version_id.is_null();
    Ok((old, was_deleted))
}

async fn lost_among(tx: &mut Tx<'_>, uids: Vec<Uuid>) -> Result<HashSet<Uuid>> {
    static LOST: ListSql = ListSql::new(
        &[Column::Bytes("uid")],
        "SELECT uid FROM listed WHERE (SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = listed.uid LIMIT 1) IS NOT NULL",
    );
    let uids = list(uids.iter().map(|uid| [hex::encode(uid.as_bytes())]))?;
    let rows = tx.fetch(LOST.text(tx.dialect()), values![&uids]).await?;
    rows.iter().map(|row| row.uuid(0)).collect()
}

impl Recovered {
    fn count(&mut self, key: &[u8], replaced: Option<Uuid>) {
        match replaced {
            Some(_) => self.restored.push(key.to_vec()),
            None => self.undeleted.push(key.to_vec()),
        }
    }
}

impl RecoveryStep {
    pub(crate) const fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// The result if no client writes meanwhile.
    pub(crate) fn preview(mut self) -> Recovered {
        for (old, replaced) in &self.objects {
            self.found.count(&old.key, *replaced);
        }
        self.found
    }

    async fn current(&self, tx: &mut Tx<'_>, key: &[u8]) -> Result<Option<Uuid>> {
        let sql = "SELECT uid FROM versions WHERE bucket_id = $1 AND key = $2 AND is_current = 1 AND is_marker = 0";
        let row = tx.fetch_one(sql, values![self.bucket.0, key]).await?;
        row.map(|row| row.uuid(0)).transpose()
    }
}

#[async_trait]
impl Apply for RecoveryStep {
    type Outcome = Recovered;
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Recovered> {
        let bucket = buckets::lock_by_id(tx, self.bucket).await?;
        let (bucket, mut done) = (
            bucket.ok_or(MetadataError::NoSuchBucket)?,
            self.found.clone(),
        );
        for (old, replaced) in &self.objects {
            write::lock_key(tx, bucket.id, &old.key).await?;
            if self.current(tx, &old.key).await? != *replaced {
                continue;
            }
            let origin = Origin {
                cause: ChangeCause::Copy,
                principal: self.principal.clone(),
                ..Origin::default()
            };
            match copy_back(tx, &bucket, old, origin).await {
                // These refusals come before the command's first write.
                Err(
                    refusal @ (MetadataError::Lost
                    | MetadataError::OverQuota(_)
                    | MetadataError::Locked),
                ) => {
                    let (key, reason) = (
                        String::from_utf8_lossy(&old.key).into_owned(),
                        refusal.to_string(),
                    );
                    done.failed.push(SkippedKey { key, reason });
                    continue;
                }
                copied => copied?,
            }
            // An import's source may have the newer object.
            if bucket.mode.has_routes
                && let Some(uid) = self.current(tx, &old.key).await?
            {
                mirror::note_restored(tx, &bucket, &old.key, &uid).await?;
            }
            done.count(&old.key, *replaced);
        }
        Ok(done)
    }
}
