//! What AWS calls a version's replication status, read in the statement that finds the version.

use crate::destinations::{Candidate, destinations};
use crate::error::MetadataError;
use crate::model::{Bucket, Policy, Version};
use crate::regions::Replication;
use crate::sql::Row;
use crate::tables::copies;

/// The columns that [`read`] takes, beside the tables `versions` and `buckets`.
macro_rules! status_columns {
    (sqlite) => {
        status_columns!("json_extract(versions.attributes, '$.storage_class')")
    };
    (postgres) => {
        status_columns!("CAST(versions.attributes AS json)->>'storage_class'")
    };
    ($class:literal) => {
        concat!(
            // The policy of its storage class, or else of its bucket.
            "COALESCE((SELECT detail FROM policies WHERE policies.name = NULLIF(LOWER(REPLACE(",
            $class,
            ", '_', '-')), 'standard')), (SELECT detail FROM policies WHERE policies.name = buckets.policy)), ",
            // The regions that have all its bytes.
            "(SELECT string_agg(held.region, ' ') FROM slices AS opening \
             JOIN placements AS held ON held.blob_id = opening.blob_id \
             WHERE opening.owner = versions.uid AND opening.start = 0 \
             AND NOT EXISTS (SELECT 1 FROM slices AS own WHERE own.owner = versions.uid \
             AND NOT EXISTS (SELECT 1 FROM placements AS there \
             WHERE there.blob_id = own.blob_id AND there.region = held.region))), ",
            // Whether any bytes of its atomic group are still owed.
            "CAST(CASE WHEN EXISTS (SELECT 1 FROM group_writes AS mine \
             JOIN group_writes AS member ON member.group_id = mine.group_id \
             JOIN slices AS theirs ON theirs.owner = member.uid \
             JOIN owed_copies AS owed ON owed.blob_id = theirs.blob_id \
             WHERE mine.uid = versions.uid AND owed.bucket_id = versions.bucket_id) \
             THEN 1 ELSE 0 END AS BIGINT)"
        )
    };
}
pub(crate) use status_columns;

/// `None` if no region is to get the version.
pub(crate) fn read(
    row: &Row,
    bucket: &Bucket,
    version: &Version,
) -> Result<Option<Replication>, MetadataError> {
    let Some(policy) = row.optional_json::<Policy>(0)? else {
        return Ok(None);
    };
    let durable_in = copies::parse_names(&row.optional_text(1)?.unwrap_or_default())?;
    let object = Candidate::new(&version.key, &version.attributes, version.size);
    let wanted = destinations(
        &policy,
        bucket,
        &object.written_at(version.last_modified_ms),
    );
    let has_arrived = version.size == 0 || wanted.iter().all(|to| durable_in.contains(&to.region));
    Ok(
        (!wanted.is_empty()).then_some(match has_arrived && !row.truth(2)? {
            true => Replication::Completed,
            false => Replication::Pending,
        }),
    )
}
