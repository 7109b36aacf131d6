//! Recovers objects from safe points after the loss of a region.
//!
//! A *cut* is a numbered, consistent state of a bucket. A *safe point* is the newest cut of a
//! bucket whose objects have all reached a region. An object is *lost* if its bytes were only in a
//! region that an operator has given up (*forgotten*).
//!
//! Safe points keep advancing after a region is forgotten, so later points contain lost objects and
//! are no use for a recovery. Forgetting a region therefore first saves each point that a recovery
//! may need as a *loss snapshot*, named `loss-TIME`.
//!
//! A recovery restores a key's newest [survivor](super::survivors), an earlier object whose bytes
//! still exist, if the current object is lost. On request, it also restores the snapshot's keys
//! that were deleted. It never changes a readable object, and it keeps the key's later access
//! restrictions.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use holdfast_types::Region;
use uuid::Uuid;

use super::name_cut;
use super::survivors::{self, Lookup, Survivor};
use crate::buckets;
use crate::cluster::settings;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::links::mirror;
use crate::model::{Attributes, Bucket, BucketId, ChangeCause, Origin, Version};
use crate::objects::lookup::versions;
use crate::objects::versions::write;
use crate::regions::intact::is_held;
use crate::regions::queries::region as read_region;
use crate::regions::{MAX_LOST_COUNTED, fallbacks};
use crate::snapshots::cuts::{self, Cut};
use crate::snapshots::histories::HistoryRow;
use crate::snapshots::last_state;
use crate::snapshots::restore::{Restrictions, restore_version};
use crate::snapshots::view::{PRESENT, View};
use crate::snapshots::{DiffCursor, Point, SkippedKey, SnapshotName, diff};
use crate::sql::{Column, ListSql, Tx, list, values};

/// Number of undo log rows that one step examines.
const ROWS_AT_ONCE: usize = 100;

const ENCRYPTED_SINCE: &str = "the later object was encrypted, or had another key. --old-access restores the earlier one as it was";

/// The setting that records when a region was last forgotten. Repeating the command for a region
/// does not change it.
pub(crate) const LAST_LOSS: &str = "last_region_loss_ms";

/// Regions that were forgotten within this time count as one loss.
const SAME_LOSS_WINDOW_MS: u64 = 24 * 3_600_000;

/// Whether the row `snapshots` is a loss snapshot.
macro_rules! is_loss_snapshot {
    () => {
        "snapshots.name BETWEEN 'loss-0' AND 'loss-9~' AND snapshots.name LIKE 'loss-________t______z'"
    };
}
pub(crate) use is_loss_snapshot;

/// Whether `name` has the form of a loss snapshot's name.
pub(crate) fn is_loss_name(name: &SnapshotName) -> bool {
    let time = name.as_str().strip_prefix("loss-").unwrap_or_default();
    let time = time.as_bytes();
    time.len() == 16 && time[0].is_ascii_digit() && time[8] == b't' && time[15] == b'z'
}

/// A loss snapshot: a safe point that was saved when a region was forgotten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossSnapshot {
    /// The bucket.
    pub bucket: String,
    /// The snapshot.
    pub snapshot: String,
    /// When its cut was confirmed.
    pub taken_ms: u64,
    /// When the region was forgotten.
    pub named_ms: u64,
    /// How many of its objects are lost.
    pub lost: u64,
    /// The bytes that only the bucket's points hold.
    pub kept_bytes: u64,
    /// Whether a recovery takes deleted keys from this snapshot. It does not if the snapshot is
    /// from an earlier loss, or if a newer loss snapshot has no lost object. Such an old snapshot
    /// would revive keys that were deleted before the last safe point.
    pub is_used: bool,
}

/// Returns the snapshots that were taken at the loss of a region, by bucket and oldest first.
///
/// # Errors
/// If the database fails.
#[query]
pub async fn loss_points(tx: &mut Tx<'_>) -> Result<Vec<LossSnapshot>> {
    let sql = concat!(
        "SELECT buckets.name, snapshots.name, (SELECT COALESCE(confirmed_ms, 0) FROM cuts \
         WHERE cuts.bucket_id = snapshots.bucket_id AND cuts.cut = snapshots.cut), snapshots.created_ms, \
         snapshots.bucket_id, snapshots.cut, \
         (SELECT COALESCE(point_bytes, 0) FROM histories WHERE histories.bucket_id = snapshots.bucket_id) \
         FROM snapshots JOIN buckets ON buckets.bucket_id = snapshots.bucket_id WHERE ",
        is_loss_snapshot!(),
        " ORDER BY buckets.name, snapshots.cut"
    );
    let (rows, mut points) = (tx.fetch(sql, values![]).await?, Vec::new());
    let losses = LostObjectCuts::read(tx, !rows.is_empty()).await?;
    let mut last_loss_ms = match rows.is_empty() {
        true => 0,
        false => settings::queries::setting(tx, LAST_LOSS)
            .await?
            .and_then(|it| it.parse().ok())
            .unwrap_or(0),
    };
    let mut cuts = Vec::new();
    for row in &rows {
        // Release 0.22.0 did not write the setting.
        last_loss_ms = row.number(3)?.max(last_loss_ms);
        cuts.push((BucketId(row.signed(4)?), row.number(5)?, row.number(3)?));
    }
    let first = FirstCuts::among(&cuts, &losses);
    for (row, (bucket, cut, _)) in rows.iter().zip(cuts) {
        points.push(LossSnapshot {
            bucket: row.text(0)?,
            snapshot: row.text(1)?,
            taken_ms: row.number(2)?,
            named_ms: row.number(3)?,
            lost: losses.in_cut(bucket, cut),
            kept_bytes: row.number(6)?,
            is_used: cut >= first.0[&bucket]
                && row.number(3)? + SAME_LOSS_WINDOW_MS >= last_loss_ms,
        });
    }
    Ok(points)
}

/// For each bucket, the oldest cut that a recovery uses: the newest loss snapshot without a lost
/// object, or else the oldest snapshot of the bucket's last loss.
pub(crate) struct FirstCuts(BTreeMap<BucketId, u64>);

impl FirstCuts {
    pub(crate) async fn read(tx: &mut Tx<'_>) -> Result<Self> {
        let sql = concat!(
            "SELECT bucket_id, cut, created_ms FROM snapshots WHERE ",
            is_loss_snapshot!(),
            " ORDER BY bucket_id, cut"
        );
        let mut cuts = Vec::new();
        for row in tx.fetch(sql, values![]).await? {
            cuts.push((BucketId(row.signed(0)?), row.number(1)?, row.number(2)?));
        }
        let has_several_per_bucket = cuts.windows(2).any(|it| it[0].0 == it[1].0);
        Ok(Self::among(
            &cuts,
            &LostObjectCuts::read(tx, has_several_per_bucket).await?,
        ))
    }

    /// Chooses the first cuts. Each entry of `cuts` has a bucket, a cut and the time when it was
    /// named. A bucket's entries must be in order.
    fn among(cuts: &[(BucketId, u64, u64)], losses: &LostObjectCuts) -> Self {
        let newest_ms = BTreeMap::from_iter(cuts.iter().map(|it| (it.0, it.2)));
        let last_loss_cuts = cuts
            .iter()
            .filter(|it| it.2 + SAME_LOSS_WINDOW_MS >= newest_ms[&it.0]);
        let mut first = BTreeMap::new();
        for &(bucket, cut, _) in last_loss_cuts {
            if !first.contains_key(&bucket) || losses.in_cut(bucket, cut) == 0 {
                first.insert(bucket, cut);
            }
        }
        Self(first)
    }

    pub(crate) fn lookup(&self, bucket: BucketId, key: Vec<u8>) -> Lookup {
        Lookup {
            bucket,
            key,
            cut: self.0.get(&bucket).copied(),
            inherited: None,
        }
    }
}

/// For each bucket, the range of cuts that contains each lost object. Covers up to
/// [`MAX_LOST_COUNTED`] objects.
#[derive(Default)]
pub(super) struct LostObjectCuts(BTreeMap<BucketId, Vec<RangeInclusive<u64>>>);

impl LostObjectCuts {
    pub(super) async fn read(tx: &mut Tx<'_>, is_needed: bool) -> Result<Self> {
        let sql = "WITH lost AS MATERIALIZED (SELECT DISTINCT owner FROM (SELECT slices.owner FROM lost_blobs \
            JOIN slices ON slices.blob_id = lost_blobs.blob_id LIMIT $1) AS pieces) \
            SELECT bucket_id, (SELECT MAX(cut) FROM history WHERE history.bucket_id = versions.bucket_id \
            AND history.key = versions.key), CAST(NULL AS BIGINT) FROM lost JOIN versions ON versions.uid = lost.owner AND is_current = 1 \
            UNION ALL SELECT bucket_id, (SELECT MAX(cut) FROM history AS earlier WHERE earlier.bucket_id = history.bucket_id \
            AND earlier.key = history.key AND earlier.cut < history.cut), cut FROM lost JOIN history ON history.uid = lost.owner";
        let mut losses = Self::default();
        if is_needed {
            for row in tx.fetch(sql, values![MAX_LOST_COUNTED]).await? {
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

/// Rejects a point with lost objects if a loss snapshot has fewer of them.
pub(super) async fn check_not_lost(tx: &mut Tx<'_>, bucket: &Bucket, cut: u64) -> Result<()> {
    let sql = concat!(
        "SELECT name, cut FROM snapshots WHERE bucket_id = $1 AND ",
        is_loss_snapshot!(),
        " ORDER BY cut DESC"
    );
    let snapshots = tx.fetch(sql, values![bucket.id.0]).await?;
    let losses = LostObjectCuts::read(tx, !snapshots.is_empty()).await?;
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

/// Fails with an error that names the bucket's loss snapshot, if it has one. The operator did not
/// take that snapshot, and may not know that it blocks the change.
pub(crate) async fn refuse_if_loss_snapshot(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<()> {
    let sql = concat!(
        "SELECT name FROM snapshots WHERE bucket_id = $1 AND ",
        is_loss_snapshot!(),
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

/// Whether forgetting `region` is a new loss and not a repeated command. A repeated command must
/// not save points again: the first one has saved them, and the points since then contain lost
/// objects. Blobs lost before `since_ms` belong to an earlier loss of the same region.
pub(crate) async fn is_new_loss(tx: &mut Tx<'_>, region: &Region, since_ms: u64) -> Result<bool> {
    let has_begun = "SELECT 1 FROM lost_blobs WHERE region = $1 AND lost_ms >= $2 \
                     AND lost_ms >= COALESCE((SELECT added_ms FROM regions WHERE name = $1), 0) LIMIT 1";
    let has_data = "SELECT 1 FROM placements WHERE region = $1 LIMIT 1";
    Ok(!tx
        .exists(has_begun, values![region.as_str(), since_ms])
        .await?
        && tx.exists(has_data, values![region.as_str()]).await?)
}

/// Returns the points in other regions whose bucket has since received an object that would be lost
/// with `region`.
///
/// All such points of a bucket are returned, and not only the newest. The newest point's region may
/// receive only some of the bucket's objects, or may be lost too.
pub(crate) async fn points_at_risk(
    tx: &mut Tx<'_>,
    region: &Region,
) -> Result<Vec<(BucketId, Region)>> {
    /// Whether `$owner` has a blob that is not lost yet, and that no region other than `$1` has.
    macro_rules! would_be_lost {
        ($owner:literal) => {
            concat!(
                "(SELECT 1 FROM slices WHERE slices.owner = ", $owner, " AND NOT ", is_held!("slices.blob_id", "<> $1"),
                " AND (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = slices.blob_id) IS NULL LIMIT 1) IS NOT NULL"
            )
        };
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

/// Saves a bucket's point in a surviving region as a loss snapshot, unless its cut already has one.
pub(crate) async fn save_loss_snapshot(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    survivor: Region,
) -> Result<()> {
    HistoryRow::lock(tx, bucket).await?;
    let sql = concat!(
        "SELECT cut FROM safe_points AS point WHERE bucket_id = $1 AND region = $2 AND cut IS NOT NULL \
         AND NOT EXISTS (SELECT 1 FROM snapshots WHERE bucket_id = $1 AND snapshots.cut = point.cut AND ",
        is_loss_snapshot!(),
        ")"
    );
    let Some(row) = tx
        .fetch_one(sql, values![bucket.0, survivor.as_str()])
        .await?
    else {
        return Ok(());
    };
    let (number, mut at_ms) = (row.number(0)?, tx.now_ms());
    while !name_cut(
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

/// Whether a restored object is restricted by the ACL, tags and encryption of the key's last
/// object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaterProtection {
    /// The restrictions apply, so no additional caller can read the object.
    Keep,
    /// The object is restored with its original attributes.
    Drop,
}

/// A request to restore objects from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The snapshot.
    pub snapshot: SnapshotName,
    /// Only deleted keys with this prefix are counted and restored.
    pub prefix: String,
    /// Whether keys that were deleted since the snapshot are restored too.
    pub undeletes: bool,
    /// Whether to report the result without changing anything.
    pub is_dry_run: bool,
    /// The requester, for the change log.
    pub principal: Option<String>,
    /// Whether later access restrictions are kept.
    pub protection: LaterProtection,
}

/// The result of one step of a [`Recovery`]. A dry run reports what it would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Keys whose lost object was replaced.
    pub restored: Vec<RestoredObject>,
    /// Deleted keys that were restored.
    pub undeleted: Vec<RestoredObject>,
    /// Number of deleted keys that stay deleted because undeleting was not requested.
    pub left_deleted: u64,
    /// Keys that could not be restored.
    pub failed: Vec<SkippedKey>,
    /// Where the next step begins.
    pub next: Option<DiffCursor>,
}

/// An object that a recovery restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredObject {
    /// The key.
    pub key: Vec<u8>,
    /// When the object was first written.
    pub written_ms: u64,
}

/// The action for a key whose survivor a client has deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfDeleted {
    Ignore,
    Count,
    Undelete,
}

/// A batch of keys to restore, in key order.
pub(crate) struct RecoveryStep {
    bucket: BucketId,
    principal: Option<String>,
    protection: LaterProtection,
    keys: Vec<(Lookup, IfDeleted, Survivor)>,
    /// The result for all other keys.
    recovered: Recovered,
}

/// Plans the recovery of the snapshot's next keys that are now lost or deleted. Must run in a
/// database snapshot.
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
    let is_intact = |it: &Version| !lost.contains(&it.uid);
    let mut keys = Vec::new();
    for entry in written.entries {
        if !entry.from.as_ref().is_some_and(is_intact) || entry.to.as_ref().is_some_and(is_intact) {
            continue;
        }
        let if_deleted = match entry.key.starts_with(recovery.prefix.as_bytes()) {
            true if recovery.undeletes => IfDeleted::Undelete,
            true => IfDeleted::Count,
            false => IfDeleted::Ignore,
        };
        let lookup = Lookup {
            bucket: bucket.id,
            key: entry.key,
            cut: Some(cut),
            inherited: entry.from.filter(|it| it.bucket != bucket.id),
        };
        keys.push((lookup, if_deleted));
    }
    let mut step = RecoveryStep::plan(
        tx,
        bucket.id,
        recovery.principal.clone(),
        recovery.protection,
        keys,
    )
    .await?;
    step.recovered.next = written.next;
    Ok(step)
}

/// Plans the recovery of keys whose object is lost, whether or not a snapshot has them.
pub(crate) async fn plan_lost(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: &[Vec<u8>],
    principal: Option<&str>,
    protection: LaterProtection,
) -> Result<RecoveryStep> {
    let cuts = FirstCuts::read(tx).await?;
    let keys = keys
        .iter()
        .map(|key| (cuts.lookup(bucket, key.clone()), IfDeleted::Ignore));
    RecoveryStep::plan(
        tx,
        bucket,
        principal.map(str::to_owned),
        protection,
        keys.collect(),
    )
    .await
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
    /// Returns the survivor if it should be restored. Otherwise records the key's outcome in
    /// `self`.
    fn admit(
        &mut self,
        key: &[u8],
        if_deleted: IfDeleted,
        survivor: Result<Option<Survivor>>,
    ) -> Option<Survivor> {
        let survivor = survivor.map_err(|error| self.fail(key, &error)).ok()??;
        self.left_deleted += u64::from(survivor.is_deleted && if_deleted == IfDeleted::Count);
        (!survivor.is_deleted || if_deleted == IfDeleted::Undelete).then_some(survivor)
    }

    fn count(&mut self, survivor: Survivor) {
        let restored_object = RestoredObject {
            key: survivor.version.key,
            written_ms: survivor.version.last_modified_ms,
        };
        match survivor.is_deleted {
            true => self.undeleted.push(restored_object),
            false => self.restored.push(restored_object),
        }
    }

    fn fail(&mut self, key: &[u8], error: &impl ToString) {
        self.failed.push(SkippedKey {
            key: String::from_utf8_lossy(key).into_owned(),
            reason: error.to_string(),
        });
    }
}

impl RecoveryStep {
    async fn plan(
        tx: &mut Tx<'_>,
        bucket: BucketId,
        principal: Option<String>,
        protection: LaterProtection,
        mut keys: Vec<(Lookup, IfDeleted)>,
    ) -> Result<Self> {
        keys.sort_by(|a, b| a.0.key.cmp(&b.0.key));
        let (lookups, if_deleted): (Vec<_>, Vec<_>) = keys.into_iter().unzip();
        let survivors = survivors::newest(tx, &lookups).await?;
        let (mut keys, mut recovered) = (Vec::new(), Recovered::default());
        for ((lookup, if_deleted), survivor) in lookups.into_iter().zip(if_deleted).zip(survivors) {
            if let Some(survivor) = recovered.admit(&lookup.key, if_deleted, survivor) {
                keys.push((lookup, if_deleted, survivor));
            }
        }
        Ok(Self {
            bucket,
            principal,
            protection,
            keys,
            recovered,
        })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the result that the step would have if no client writes in the meantime.
    pub(crate) fn preview(mut self) -> Recovered {
        for (.., survivor) in self.keys {
            self.recovered.count(survivor);
        }
        self.recovered
    }

    /// Returns the attributes of the key's lost object or, for a deleted key, of its last object.
    async fn later_protection(
        &self,
        tx: &mut Tx<'_>,
        lookup: &Lookup,
    ) -> Result<Option<Attributes>> {
        if self.protection == LaterProtection::Drop {
            return Ok(None);
        }
        let sql = "SELECT attributes FROM versions WHERE bucket_id = $1 AND key = $2 AND is_current = 1 AND is_marker = 0";
        match tx
            .fetch_one(sql, values![self.bucket.0, &lookup.key])
            .await?
        {
            Some(row) => row.json(0).map(Some),
            None => {
                last_state::of_deleted(tx, self.bucket, &lookup.key, lookup.cut.unwrap_or(0)).await
            }
        }
    }

    /// Restores a survivor. The caller holds the key's lock.
    async fn restore_survivor(
        &self,
        tx: &mut Tx<'_>,
        bucket: &Bucket,
        survivor: &Survivor,
    ) -> Result<()> {
        let old = &survivor.version;
        let read = match survivor.is_fallback {
            true => fallbacks::by_uid(&old.uid),
            false => versions::by_uid(&old.uid),
        };
        let origin = Origin {
            cause: ChangeCause::Restore,
            principal: self.principal.clone(),
            ..Origin::default()
        };
        restore_version(tx, bucket, old, read, origin).await?;
        // The bucket's changes are sent to another store, such as an import's source, which may
        // still have the newer object that was lost here. Mark the restored version as older, so
        // that sending it is reported as a conflict.
        let sql = "SELECT uid FROM versions WHERE bucket_id = $1 AND key = $2 AND is_current = 1 AND is_marker = 0";
        if bucket.mode.has_routes
            && let Some(row) = tx.fetch_one(sql, values![bucket.id.0, &old.key]).await?
        {
            mirror::note_restored(tx, bucket, &old.key, &row.uuid(0)?).await?;
        }
        Ok(())
    }
}

#[boxed]
impl Apply for RecoveryStep {
    type Outcome = Recovered;
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Recovered> {
        let bucket = buckets::commands::lock_by_id(tx, self.bucket).await?;
        let (bucket, mut recovered) = (
            bucket.ok_or(MetadataError::NoSuchBucket)?,
            self.recovered.clone(),
        );
        let mut restrictions = Restrictions::default();
        for (lookup, if_deleted, _) in &self.keys {
            write::lock_key(tx, bucket.id, &lookup.key).await?;
            // A client may have changed the key since the plan.
            let mut newest = survivors::newest(tx, std::slice::from_ref(lookup)).await?;
            let Some(mut survivor) = recovered.admit(&lookup.key, *if_deleted, newest.remove(0))
            else {
                continue;
            };
            if let Some(later) = self.later_protection(tx, lookup).await?
                && !restrictions
                    .keep(tx, bucket.id, &mut survivor.version, &later)
                    .await?
            {
                recovered.fail(&lookup.key, &ENCRYPTED_SINCE);
                continue;
            }
            match self.restore_survivor(tx, &bucket, &survivor).await {
                Ok(()) => recovered.count(survivor),
                // These errors occur before the command has written anything.
                Err(
                    refusal @ (MetadataError::Lost
                    | MetadataError::OverQuota(_)
                    | MetadataError::Locked),
                ) => recovered.fail(&lookup.key, &refusal),
                Err(error) => return Err(error),
            }
        }
        Ok(recovered)
    }
}
