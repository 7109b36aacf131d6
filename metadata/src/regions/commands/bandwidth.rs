//! Sets and removes [bandwidth limits](crate::regions::bandwidth).

use async_trait::async_trait;
use holdfast_types::Region;

use crate::commands::Apply;
use crate::error::Result;
use crate::regions::bandwidth::{BandwidthLimit, DailyWindow};
use crate::sql::{Tx, values};

/// Adds a limit, or replaces the one with the same regions and window.
pub(crate) struct SetLimit(pub(crate) BandwidthLimit);

#[async_trait]
impl Apply for SetLimit {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let limit = &self.0;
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
}

/// Removes a limit; whether there was one.
pub(crate) struct RemoveLimit {
    pub(crate) from: Region,
    pub(crate) to: Region,
    pub(crate) during: DailyWindow,
}

#[async_trait]
impl Apply for RemoveLimit {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let removed = tx
            .execute(
                "DELETE FROM bandwidth_limits WHERE from_region = $1 AND to_region = $2 \
                 AND start_minute = $3 AND end_minute = $4",
                values![
                    self.from.as_str(),
                    self.to.as_str(),
                    self.during.start_minute,
                    self.during.end_minute
                ],
            )
            .await?;
        Ok(removed > 0)
    }
}
