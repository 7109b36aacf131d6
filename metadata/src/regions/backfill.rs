//! Backfill scans: each scans one bucket for objects that a region needs but that were not queued
//! for it when they were written.
//!
//! A change of settings that may add a destination region restarts the scans in the same
//! transaction. Transactions that are still running may write objects under the old settings, and
//! the scan must not miss those. So a scan records a transaction id (`begins_after`), and begins
//! only once all lower ids have ended. A running transaction may have read the old settings without
//! having an id yet. The id is therefore recorded not when the scan is created, but at the next
//! call of `register_scans`, seconds later.
//!
//! A scan is a row of `region_searches`. It queues copies in `owed_copies`, and the region's copy
//! worker runs it.

use std::collections::BTreeSet;

use holdfast_types::Region;

use crate::error::Result;
use crate::model::{Attributes, Bucket, BucketId};
use crate::objects::locks::transaction_id;
use crate::objects::lookup::versions::versions_and_kept_after;
use crate::regions::copying::table::Policies;
use crate::regions::demand::table::has_full_copy;
use crate::regions::destinations::{Candidate, may_copy_to};
use crate::regions::{CopyPriority, StoredBytes, classes, copying};
use crate::sql::{Row, Tx, values};

/// Restarts the scans of all buckets.
pub(crate) async fn restart_all(tx: &mut Tx<'_>) -> Result<()> {
    tx.execute("DELETE FROM region_searches", values![]).await?;
    Ok(())
}

/// Restarts the scan of each bucket and region that has no safe point (a state of the bucket of
/// which the region has every object).
pub(crate) async fn restart_without_safe_points(tx: &mut Tx<'_>) -> Result<()> {
    let sql = "DELETE FROM region_searches WHERE NOT EXISTS (SELECT 1 FROM safe_points \
               WHERE safe_points.bucket_id = region_searches.bucket_id AND safe_points.region = region_searches.region)";
    tx.execute(sql, values![]).await.map(drop)
}

/// Restarts the scans of one bucket.
pub(crate) async fn restart_for_bucket(tx: &mut Tx<'_>, bucket: &str) -> Result<()> {
    tx.execute(
        "DELETE FROM region_searches WHERE bucket_id IN \
         (SELECT bucket_id FROM buckets WHERE name = $1)",
        values![bucket],
    )
    .await?;
    Ok(())
}

/// Creates a scan for each bucket that has none for the region. Also gives the scans from an
/// earlier call the transaction id that they wait for.
pub(crate) async fn register_scans(tx: &mut Tx<'_>, region: &Region) -> Result<()> {
    // SQLite has a single writer, so no other transaction is running.
    let assign_ids = tx.dialect().pick(
        "UPDATE region_searches SET begins_after = 0 \
         WHERE region = $1 AND (begins_after IS NULL OR begins_after > 0)",
        // Also replace an id that is above all current ids. It came from another PostgreSQL server,
        // from which the metadata was moved here, and the scan would never begin.
        concat!(
            "UPDATE region_searches SET begins_after = now.next FROM (SELECT ",
            transaction_id!(),
            " AS next) AS now WHERE region = $1 AND (begins_after IS NULL OR begins_after > now.next)"
        ),
    );
    tx.execute(assign_ids, values![region.as_str()]).await?;
    macro_rules! new {
        ($begins_after:literal) => {
            concat!(
                "INSERT INTO region_searches (region, bucket_id, begins_after, after_key, \
                 after_sequence, versions, is_done) SELECT $1, buckets.bucket_id, ",
                $begins_after,
                ", $2, 0, 0, 0 FROM buckets WHERE NOT EXISTS (SELECT 1 FROM region_searches AS old \
                 WHERE old.region = $1 AND old.bucket_id = buckets.bucket_id) \
                 ON CONFLICT (region, bucket_id) DO NOTHING"
            )
        };
    }
    let new = tx.dialect().pick(new!("0"), new!("CAST(NULL AS BIGINT)"));
    let empty_key: &[u8] = &[];
    tx.execute(new, values![region.as_str(), empty_key]).await?;
    Ok(())
}

/// A backfill scan that is ready to continue.
pub(crate) struct BackfillScan {
    pub(crate) bucket: BucketId,
    begins_after: u64,
    after: (Vec<u8>, u64),
    versions: u64,
}

/// Returns a region's next scan whose earlier transactions have all ended. `oldest` is the oldest
/// running transaction.
pub(crate) async fn next(
    tx: &mut Tx<'_>,
    region: &Region,
    oldest: u64,
) -> Result<Option<BackfillScan>> {
    let row = tx
        .fetch_one(
            "SELECT bucket_id, begins_after, after_key, after_sequence, versions \
             FROM region_searches WHERE region = $1 AND is_done = 0 AND begins_after <= $2 \
             ORDER BY bucket_id LIMIT 1",
            values![region.as_str(), oldest],
        )
        .await?;
    row.map(|row| {
        Ok(BackfillScan {
            bucket: BucketId(row.number(0)?.cast_signed()),
            begins_after: row.number(1)?,
            after: (row.bytes(2)?, row.number(3)?),
            versions: row.number(4)?,
        })
    })
    .transpose()
}

/// Scans the next `limit` versions and queues the copies that the region lacks. `bucket` is the
/// scan's bucket, or `None` if it was deleted.
pub(crate) async fn scan_page(
    tx: &mut Tx<'_>,
    region: &Region,
    scan: &BackfillScan,
    bucket: Option<&Bucket>,
    limit: usize,
) -> Result<()> {
    let policies = Policies::fetch(tx).await?;
    // Consider every policy that names the region, not only the bucket's, because an object can
    // select any policy as its storage class.
    let may_need_copies =
        |bucket: &&Bucket| may_copy_to(policies.with_region(region), bucket, region);
    let (mut page, mut found_bytes) = (Vec::new(), 0);
    if let Some(bucket) = bucket.filter(may_need_copies) {
        page = next_versions(tx, region, scan, limit).await?;
        found_bytes = queue_copies(tx, region, bucket, &policies, &page).await?;
    }
    let (last_key, last_sequence) = match page.last() {
        Some(row) => (row.bytes(0)?, row.number(1)?),
        None => scan.after.clone(),
    };
    let found_ms = (found_bytes > 0).then_some(tx.now_ms());
    // If the scan was restarted in the meantime, this matches no row.
    tx.execute(
        "UPDATE region_searches SET after_key = $5, after_sequence = $6, versions = $7, is_done = $8, \
         found_bytes = COALESCE(found_bytes, 0) + $9, began_ms = COALESCE(began_ms, $10) \
         WHERE region = $1 AND bucket_id = $2 AND begins_after = $3 AND versions = $4",
        values![
            region.as_str(),
            scan.bucket.0,
            scan.begins_after,
            scan.versions,
            &last_key,
            last_sequence,
            scan.versions + page.len() as u64,
            i64::from(page.len() < limit),
            found_bytes,
            found_ms
        ],
    )
    .await?;
    Ok(())
}

/// Reads the next page of versions. The last column is the number of the version's bytes that the
/// region lacks.
async fn next_versions(
    tx: &mut Tx<'_>,
    region: &Region,
    scan: &BackfillScan,
    limit: usize,
) -> Result<Vec<Row>> {
    let (key, sequence) = &scan.after;
    tx.fetch(
        concat!(
            "SELECT key, sequence, uid, size, last_modified_ms, attributes, \
         (SELECT CAST(COALESCE(SUM(slices.len), 0) AS BIGINT) FROM slices \
         WHERE slices.owner = versions.uid AND NOT ",
            has_full_copy!("slices.blob_id", "$5"),
            ") FROM ",
            versions_and_kept_after!("$1", "$2", "$3", "$4"),
            " AS versions ORDER BY key, sequence DESC"
        ),
        values![scan.bucket.0, key, *sequence, limit, region.as_str()],
    )
    .await
}

/// Queues copies of the versions in `page` that the region needs, and returns the number of missing
/// bytes.
async fn queue_copies(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: &Bucket,
    policies: &Policies,
    page: &[Row],
) -> Result<u64> {
    let (mut copies, mut found_classes, mut found_bytes) = (Vec::new(), BTreeSet::new(), 0);
    for row in page {
        let (key, lacking_bytes) = (row.bytes(0)?, row.number(6)?);
        // One corrupt row must not stop the scan. `verify` reports it.
        let attributes: Attributes = row.json(5).unwrap_or_default();
        let object = Candidate::new(&key, &attributes, row.number(3)?).written_at(row.number(4)?);
        let mut copy_plan = policies.owed(bucket, &object);
        found_classes.extend(copy_plan.class.take());
        copy_plan.to.retain(|to| to.region == *region);
        if lacking_bytes > 0 && !copy_plan.to.is_empty() {
            found_bytes += lacking_bytes;
            copies.push((copy_plan, StoredBytes::Version(row.uuid(2)?)));
        }
    }
    for class in &found_classes {
        tx.execute_statement(&classes::record(bucket.id, class))
            .await?;
    }
    copying::table::queue_all(tx, &copies, CopyPriority::Older).await?;
    Ok(found_bytes)
}
