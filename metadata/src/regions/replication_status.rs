//! A version's S3 replication status, read by the same statement that finds the version.

use holdfast_types::Region;

use crate::error::Result;
use crate::model::{Bucket, Policy, Version};
use crate::objects::groups;
use crate::regions::destinations::{Candidate, destinations};
use crate::regions::{Replication, copying};
use crate::sql::{Row, Tx};

/// The columns that [`read`] expects. The statement must join `versions` and `buckets`.
macro_rules! status_columns {
    (sqlite) => {
        status_columns!("json_extract(versions.attributes, '$.storage_class')")
    };
    (postgres) => {
        status_columns!("CAST(versions.attributes AS json)->>'storage_class'")
    };
    ($class:literal) => {
        concat!(
            // The policy of its storage class.
            "(SELECT detail FROM policies WHERE policies.name = NULLIF(LOWER(REPLACE(",
            $class,
            ", '_', '-')), 'standard')), ",
            // The regions that have all its bytes. This reads every slice (reference to a blob), so
            // it is NULL for a read from the middle ($3) of an object with many parts. Otherwise a
            // ranged download would be quadratic in the number of parts.
            "CASE WHEN COALESCE($3, 0) <= 0 OR COALESCE(versions.parts, 0) <= 100 THEN \
             (SELECT string_agg(held.region, ' ') FROM slices AS opening \
             JOIN placements AS held ON held.blob_id = opening.blob_id \
             WHERE opening.owner = versions.uid AND opening.start = 0 AND ",
            $crate::regions::intact::is_complete!("versions.uid", "held.region"),
            ") END, ",
            // The atomic group of writes that it belongs to, if any.
            "(SELECT group_id FROM group_writes WHERE group_writes.uid = versions.uid LIMIT 1), ",
            // The policy of its bucket.
            "(SELECT detail FROM policies WHERE policies.name = buckets.policy)"
        )
    };
}
pub(crate) use status_columns;

/// Returns the regions that have all bytes of the version, ordered by name.
pub(crate) fn durable_in(row: &Row) -> Result<Vec<Region>> {
    let mut regions = copying::table::parse_names(&row.optional_text(1)?.unwrap_or_default())?;
    regions.sort();
    regions.dedup();
    Ok(regions)
}

/// Returns the replication status, or `None` if the version has no destination region.
pub(crate) async fn read(
    tx: &mut Tx<'_>,
    row: &Row,
    bucket: &Bucket,
    version: &Version,
) -> Result<Option<Replication>> {
    let policies: [Option<Policy>; 2] = [row.optional_json(0)?, row.optional_json(3)?];
    let durable_in = durable_in(row)?;
    let object = Candidate::new(&version.key, &version.attributes, version.size);
    let targets = destinations(
        policies.iter().flatten(),
        bucket,
        &object.written_at(version.last_modified_ms),
    );
    if targets.is_empty() {
        return Ok(None);
    }
    if durable_in.is_empty()
        && version.size > 0
        && copying::table::has_lost(tx, &version.uid).await?
    {
        return Ok(Some(Replication::Failed));
    }
    let mut has_arrived =
        version.size == 0 || targets.iter().all(|to| durable_in.contains(&to.region));
    if has_arrived && let Some(group) = row.optional_uuid(2)? {
        has_arrived = !groups::table::has_pending_copies(tx, bucket.id, &group).await?;
    }
    Ok(Some(match has_arrived {
        true => Replication::Completed,
        false => Replication::Pending,
    }))
}
