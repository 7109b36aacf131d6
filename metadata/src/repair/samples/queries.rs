//! Queries for samples: written blobs that are read back later as a check.

use holdfast_metadata_macros::query;
use holdfast_types::Region;

use crate::error::{MetadataError, Result};
use crate::model::MAX_COUNTED_ROWS;
use crate::placement::placements::concerns_region;
use crate::repair::samples::Sample;
use crate::sql::{Tx, values};

/// Returns the due samples, ordered by due time. Blobs stored only in other regions are left to
/// those regions.
pub(crate) async fn due(
    tx: &mut Tx<'_>,
    region: &Region,
    floor: u64,
    limit: usize,
) -> Result<Vec<Sample>> {
    let now_ms = tx.now_ms();
    let is_single_region = i64::from(!tx.has_regions());
    let rows = tx
        .fetch(
            concat!(
                "SELECT due_ms, blob_id, stage, written_ms FROM samples WHERE due_ms BETWEEN $5 AND $1 AND ",
                concerns_region!("samples", "$3", "$4"),
                " ORDER BY due_ms, blob_id LIMIT $2"
            ),
            values![now_ms, limit, is_single_region, region.as_str(), floor],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(Sample {
                due_ms: row.number(0)?,
                blob: row.blob(1)?,
                stage: row.small(2)?,
                written_ms: row.number(3)?,
            })
        })
        .collect()
}

/// Returns the number of scheduled read-backs, due or not. The count stops at `MAX_COUNTED_ROWS`.
#[query]
pub async fn pending_samples(tx: &mut Tx<'_>) -> Result<u64> {
    let row = tx
        .fetch_one(
            "SELECT COUNT(*) FROM (SELECT 1 FROM samples ORDER BY due_ms LIMIT $1) AS front",
            values![MAX_COUNTED_ROWS],
        )
        .await?;
    row.ok_or_else(|| MetadataError::Corrupt("no count".to_owned()))?
        .number(0)
}
