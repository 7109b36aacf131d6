//! Sets and removes [bandwidth limits](crate::regions::bandwidth).

use holdfast_metadata_macros::command;
use holdfast_types::Region;

use crate::error::Result;
use crate::regions::bandwidth::{BandwidthLimit, DailyWindow};
use crate::sql::{Tx, values};

/// Adds a limit, or replaces the one with the same regions and window.
#[command]
pub async fn set_bandwidth_limit(tx: &mut Tx<'_>, limit: BandwidthLimit) -> Result<()> {
    tx.execute(
        "INSERT INTO bandwidth_limits (from_region, to_region, start_minute, end_minute, \
         bytes_per_second) VALUES ($1, $2, $3, $4, $5) \
         ON CONFLICT (from_region, to_region, start_minute, end_minute) \
         DO UPDATE SET bytes_per_second = excluded.bytes_per_second",
        values![
            limit.from.as_str(),
            limit.to.as_str(),
            limit.during.start_minute,
            limit.during.end_minute,
            limit.bytes_per_second
        ],
    )
    .await?;
    Ok(())
}

/// Removes a limit, and returns whether it existed.
#[command]
pub async fn remove_bandwidth_limit(
    tx: &mut Tx<'_>,
    from: Region,
    to: Region,
    during: DailyWindow,
) -> Result<bool> {
    let removed = tx
        .execute(
            "DELETE FROM bandwidth_limits WHERE from_region = $1 AND to_region = $2 \
             AND start_minute = $3 AND end_minute = $4",
            values![
                from.as_str(),
                to.as_str(),
                during.start_minute,
                during.end_minute
            ],
        )
        .await?;
    Ok(removed > 0)
}
