//! Finds the copies that are damaged beyond their parity, at a bounded cost.
//!
//! A *debt* is a row that records a missing or damaged fragment for repair. A *placement set* is
//! the blobs that have the same layout, drives and missing fragments. The placement index counts
//! and lists the members of each set.
//!
//! If there are few debts, all are examined. After the loss of a node there are millions, and
//! nearly all of their blobs are readable. The placement index then supplies the candidates: the
//! members of unreadable sets, and the blobs that are not indexed yet. If there are too many
//! candidates as well, the result lists the regions for which it is incomplete.
//!
//! Cache pins, snapshots and safe points (a bucket's last fully replicated state) record that a
//! region has received their objects. A copy can be damaged after that, so their status reports use
//! this module to correct the recorded progress.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use super::DAMAGE_COST;
use crate::error::Result;
use crate::model::{BucketId, MAX_COUNTED_ROWS};
use crate::regions;
use crate::regions::demand::table::is_on_demand;
use crate::regions::intact::{is_damaged, is_damaged_copy, is_readable, spare_fragments};
use crate::regions::queries::region;
use crate::snapshots::view::View;
use crate::sql::{Reads, Row, Statement, Tx, values};

#[derive(Default)]
pub(crate) struct Damage {
    /// The length and write time of each damaged copy, by region, bucket name and blob.
    pub(super) copies: BTreeMap<(Region, String, BlobId), (u64, u64)>,
    /// The regions and buckets of `copies`. Also covers damaged copies that only snapshots use, or
    /// that are a blob's only copy.
    pub(super) buckets: BTreeSet<(Region, String)>,
    /// Regions that may have further damaged copies.
    pub(super) incomplete: BTreeSet<Region>,
    /// The versions that a region can't serve, because its full copy or cached copy (copy on
    /// demand) is damaged.
    versions: BTreeMap<(Region, BucketId), BTreeMap<Uuid, DamagedVersion>>,
}

#[derive(Default)]
struct DamagedVersion {
    key: Vec<u8>,
    lacks_source: bool,
}

/// The damage to some objects in one region.
pub(crate) struct DamagedObjects {
    /// Whether none of the objects is damaged. False if the region has too much damage to tell.
    pub(crate) is_intact: bool,
    pub(crate) bytes: u64,
    /// Whether one of the objects is unreadable in every region.
    pub(crate) lacks_source: bool,
}

/// Selects the damaged copies among the `blob_id` and `region` pairs of `$candidates`, once for
/// each version that uses them. `kind` is 0 for a copy on demand, 1 for the only copy, and 2 for
/// one of several.
macro_rules! damaged_among {
    ($candidates:expr) => {
        concat!(
            "SELECT DISTINCT hurt.region, buckets.name, hurt.blob_id, blobs.len, blobs.since_ms, versions.bucket_id, \
             hurt.kind, hurt.has_source, buckets.bucket_id, slices.owner, \
             COALESCE(versions.key, (SELECT key FROM history WHERE history.uid = slices.owner LIMIT 1)) \
             FROM (SELECT blob_id, region, CAST(CASE WHEN ",
            is_damaged_copy!("candidate.blob_id", "candidate.region"),
            " THEN 2 WHEN ",
            is_on_demand!("candidate.blob_id", "candidate.region"),
            " THEN 0 ELSE 1 END AS BIGINT) AS kind, CAST(CASE WHEN ",
            is_readable!("candidate.blob_id"),
            " THEN 1 ELSE 0 END AS BIGINT) AS has_source FROM (",
            $candidates,
            ") AS candidate WHERE ",
            is_damaged!("candidate.blob_id", "candidate.region"),
            " ORDER BY blob_id LIMIT $1) AS hurt JOIN blobs ON blobs.blob_id = hurt.blob_id \
             JOIN slices ON slices.blob_id = hurt.blob_id LEFT JOIN versions ON versions.uid = slices.owner \
             JOIN buckets ON buckets.bucket_id = COALESCE(versions.bucket_id, \
             (SELECT bucket_id FROM history WHERE history.uid = slices.owner LIMIT 1))"
        )
    };
}

/// Finds damaged copies, examining up to `limit` candidates from each source. Must run in a
/// database snapshot.
pub(super) async fn all(tx: &mut Tx<'_>, limit: u64) -> Result<Damage> {
    let mut damage = Damage::default();
    let sql = "SELECT region, COUNT(*) FROM (SELECT region FROM debts ORDER BY blob_id LIMIT $1) AS front \
               GROUP BY region";
    let (mut debt_count, mut regions_with_debts) = (0, BTreeSet::new());
    for row in tx.fetch(sql, values![limit + 1]).await? {
        regions_with_debts.insert(region(&row, 0)?);
        debt_count += row.number(1)?;
    }
    if debt_count == 0 {
        return Ok(damage);
    }
    if debt_count > limit {
        let all_regions = regions::queries::regions(tx).await?;
        if all_regions.is_empty() {
            return Ok(damage);
        }
        if damage.add_from_index(tx, limit).await? {
            return Ok(damage);
        }
        damage.incomplete.extend(regions_with_debts);
        damage
            .incomplete
            .extend(all_regions.into_iter().map(|it| it.name));
    }
    let sql = damaged_among!(
        "SELECT DISTINCT blob_id, region FROM (SELECT blob_id, region FROM debts ORDER BY blob_id LIMIT $1) AS front"
    );
    damage.add(&tx.fetch(sql, values![limit]).await?)?;
    Ok(damage)
}

impl Damage {
    /// Finds damaged copies with the same limit as the backlog report. Takes one statement if there
    /// are no debts.
    pub(crate) async fn read(tx: &mut Tx<'_>) -> Result<Self> {
        all(tx, MAX_COUNTED_ROWS / DAMAGE_COST).await
    }

    pub(crate) fn may_affect(&self, region: &Region) -> bool {
        self.incomplete.contains(region) || self.versions.keys().any(|it| it.0 == *region)
    }

    /// Returns the damage in `region` to the objects under `prefix` in `view`, which is a bucket's
    /// current state or one of its snapshots.
    pub(crate) async fn in_view(
        &self,
        tx: &mut Tx<'_>,
        view: &View,
        region: &Region,
        prefix: &[u8],
    ) -> Result<DamagedObjects> {
        let mut found = DamagedObjects {
            is_intact: !self.incomplete.contains(region),
            bytes: 0,
            lacks_source: false,
        };
        for (bucket, _) in Vec::from_iter(view.layers()) {
            let Some(damaged) = self.versions.get(&(region.clone(), bucket)) else {
                continue;
            };
            let keys = damaged.values().map(|it| &it.key);
            let keys = BTreeSet::from_iter(keys.filter(|it| it.starts_with(prefix)));
            for keys in Vec::from_iter(keys.into_iter().cloned()).chunks(KEYS_AT_ONCE) {
                for object in view.objects(tx, keys).await?.values() {
                    if let Some(version) = damaged.get(&object.uid) {
                        found.is_intact = false;
                        found.bytes += object.size;
                        found.lacks_source |= version.lacks_source;
                    }
                }
            }
        }
        Ok(found)
    }

    /// Adds the damage found through the placement index. Returns `false` if the index is
    /// incomplete or far behind.
    async fn add_from_index(&mut self, tx: &mut Tx<'_>, limit: u64) -> Result<bool> {
        let sql = "SELECT (SELECT COUNT(*) FROM (SELECT 1 FROM changed_blobs ORDER BY change_number LIMIT $1) \
                   AS front) FROM placement_index WHERE backfill_after IS NULL";
        match tx.fetch_one(sql, values![limit + 1]).await? {
            Some(row) if row.number(0)? <= limit => {}
            _ => return Ok(false),
        }
        let sql = concat!(
            "SELECT set_id, region, blobs FROM placement_sets AS sets \
             WHERE urgency IS NOT NULL AND blobs > 0 AND debts > ",
            spare_fragments!("sets"),
            " ORDER BY region, urgency, set_id LIMIT $1"
        );
        let sets = tx.fetch(sql, values![limit + 1]).await?;
        if sets.len() as u64 > limit {
            return Ok(false);
        }
        let mut reads = Reads::new();
        let changed = damaged_among!(
            "SELECT DISTINCT debts.blob_id, debts.region FROM (SELECT blob_id FROM changed_blobs \
             ORDER BY change_number LIMIT $2) AS changed JOIN debts ON debts.blob_id = changed.blob_id"
        );
        let mut handles = vec![reads.add(Statement::new(changed, values![u64::MAX, limit]))];
        let members = damaged_among!(
            "SELECT blob_id, (SELECT region FROM placement_sets WHERE set_id = $2) AS region \
             FROM set_members WHERE set_id = $2 ORDER BY blob_id LIMIT $1"
        );
        let mut remaining_blobs = limit;
        for set in &sets {
            let blobs = set.number(2)?;
            if blobs > remaining_blobs || handles.len() > MAX_SETS {
                self.incomplete.insert(region(set, 1)?);
            }
            if remaining_blobs > 0 && handles.len() <= MAX_SETS {
                handles.push(reads.add(Statement::new(
                    members,
                    values![remaining_blobs, set.signed(0)?],
                )));
                remaining_blobs = remaining_blobs.saturating_sub(blobs);
            }
        }
        let mut rows = tx.fetch_batch(&reads).await?;
        for handle in handles {
            self.add(&rows.take(handle))?;
        }
        Ok(true)
    }

    /// Adds rows that `damaged_among!` has selected.
    fn add(&mut self, rows: &[Row]) -> Result<()> {
        for row in rows {
            let copy = (region(row, 0)?, row.text(1)?, row.blob(2)?);
            let region_bucket = (copy.0.clone(), BucketId(row.signed(8)?));
            let bucket_versions = self.versions.entry(region_bucket).or_default();
            let version = bucket_versions.entry(row.uuid(9)?).or_default();
            version.key = row.bytes(10)?;
            version.lacks_source |= !row.truth(7)?;
            let kind = row.number(6)?;
            if kind > 0 {
                self.buckets.insert((copy.0.clone(), copy.1.clone()));
            }
            if kind == 2 && row.optional_signed(5)?.is_some() {
                self.copies.insert(copy, (row.number(3)?, row.number(4)?));
            }
        }
        Ok(())
    }
}

/// Maximum number of placement sets to examine. Each costs a statement.
const MAX_SETS: usize = 200;

const KEYS_AT_ONCE: usize = 1000;
