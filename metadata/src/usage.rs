//! The history of usage: who stored and requested how much, and when each folder was last read.
//!
//! No request reads or writes these tables. Gateways count in memory and add a [`UsageBatch`] every
//! few seconds, and a worker records the size of each bucket. The running totals that quotas check
//! are in `buckets/quota.rs`.

mod folders;
mod quotas;
mod report;
mod space;
mod traffic;

use holdfast_metadata_macros::command;
use holdfast_model::usage::{DAY_MS, KEPT_DAYS, KEPT_MINUTES, MINUTE_MS, start_of_day};

pub(crate) use self::folders::note_lost_reads;
pub use self::folders::{FolderRead, UNRECORDED};
pub use self::quotas::QuotaLevel;
pub use self::report::Audience;
pub use self::traffic::{Consumer, TrafficCounts, UsageBatch};
use crate::error::Result;
use crate::sql::{Tx, values};

/// Deletes about `limit` expired rows of each kind, and returns their number.
#[command(keeps_settings)]
pub async fn expire_usage(tx: &mut Tx<'_>, limit: usize) -> Result<u64> {
    let now_ms = tx.trusted_ms();
    let oldest_day_ms = start_of_day(now_ms).saturating_sub(KEPT_DAYS * DAY_MS);
    let oldest_minute_ms = now_ms.saturating_sub(KEPT_MINUTES * MINUTE_MS);
    let mut deleted = folders::delete_orphans(tx).await?;
    for (period_ms, oldest_ms) in [(MINUTE_MS, oldest_minute_ms), (DAY_MS, oldest_day_ms)] {
        let sql = "DELETE FROM usage_traffic WHERE period_ms = $1 AND start_ms < $2 \
                   AND (start_ms, account_id, bucket, user_name, access_key) IN \
                   (SELECT start_ms, account_id, bucket, user_name, access_key FROM usage_traffic \
                   WHERE period_ms = $1 AND start_ms < $2 ORDER BY start_ms LIMIT $3)";
        let values = values![period_ms, oldest_ms, limit];
        deleted += tx.execute(sql, values).await?;
    }
    for sql in [
        "DELETE FROM usage_space WHERE start_ms < $1 AND (start_ms, account_id, bucket) IN \
         (SELECT start_ms, account_id, bucket FROM usage_space WHERE start_ms < $1 ORDER BY start_ms LIMIT $2)",
        "DELETE FROM usage_sources WHERE source_id IN \
         (SELECT source_id FROM usage_sources WHERE saved_ms < $1 LIMIT $2)",
    ] {
        deleted += tx.execute(sql, values![oldest_day_ms, limit]).await?;
    }
    Ok(deleted)
}
