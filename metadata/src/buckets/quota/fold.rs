//! Folds the usage deltas that requests append into one row of totals per bucket.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::sql::{Tx, values};

/// Folds up to `limit` deltas whose number is at least `min_delta_number`, and returns how many there were.
pub(crate) async fn fold_usage(
    tx: &mut Tx<'_>,
    min_delta_number: u64,
    limit: usize,
) -> Result<u64> {
    // Exactly the deleted rows are folded. A row that commits late is folded in a later call.
    let deltas = tx
        .fetch(
            "DELETE FROM usage_deltas WHERE delta_number >= $2 AND delta_number IN \
             (SELECT delta_number FROM usage_deltas WHERE delta_number >= $2 ORDER BY delta_number LIMIT $1) \
             RETURNING bucket_id, versions, bytes, part_bytes",
            values![limit, min_delta_number],
        )
        .await?;
    let mut sums: BTreeMap<i64, [i64; 3]> = BTreeMap::new();
    for delta in &deltas {
        let sum = sums.entry(delta.signed(0)?).or_default();
        for (column, total) in sum.iter_mut().enumerate() {
            *total += delta.signed(column + 1)?;
        }
    }
    for (bucket, [versions, bytes, part_bytes]) in sums {
        tx.execute(
            "INSERT INTO usage (bucket_id, versions, bytes, part_bytes) \
             VALUES ($1, $2, $3, $4) \
             ON CONFLICT (bucket_id) DO UPDATE SET \
             versions = usage.versions + excluded.versions, \
             bytes = usage.bytes + excluded.bytes, \
             part_bytes = usage.part_bytes + excluded.part_bytes",
            values![bucket, versions, bytes, part_bytes],
        )
        .await?;
    }
    Ok(deltas.len() as u64)
}
