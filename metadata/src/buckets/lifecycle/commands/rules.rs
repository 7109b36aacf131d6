//! Replaces or removes the lifecycle rules of a bucket.
//!
//! Each set of rules has a random id, its *generation*. Each version and upload has a *due time*,
//! at which the lifecycle worker applies the rules to it. After a change of the rules, a *walk*
//! over the bucket recomputes the due times of existing rows.
//!
//! The bucket is locked exclusively. All earlier writes have therefore ended, and every later write
//! sees the new generation and computes its due times from it. The walk starts after this command
//! commits, so it visits every row whose due time came from other rules.

use holdfast_metadata_macros::command;

use crate::buckets;
use crate::buckets::lifecycle::{LifecycleChange, LifecycleRules};
use crate::buckets::mode::Capability;
use crate::error::Result;
use crate::sql::{Tx, values};

/// The bucket setting that stores the rules as the S3 layer wrote them.
pub(crate) const SETTING: &str = "lifecycle";

/// Sets a bucket's lifecycle rules. `generation` is nonzero and unique to these rules.
pub(crate) async fn set_lifecycle(
    tx: &mut Tx<'_>,
    bucket: String,
    change: Option<LifecycleChange>,
    generation: u64,
) -> Result<()> {
    let bucket = buckets::commands::lock_exclusive(tx, &bucket).await?;
    if change.is_some() {
        bucket.check_allows(Capability::Lifecycle)?;
    }
    let id = bucket.id;
    let enabled = change.as_ref().filter(|change| !change.rules.0.is_empty());
    match enabled {
        Some(change) => put_rules(tx, id.0, generation, &change.rules).await?,
        None => {
            tx.execute(
                "DELETE FROM lifecycle_rules WHERE bucket_id = $1",
                values![id.0],
            )
            .await?;
        }
    }
    let document = change.as_ref().map(|it| it.document.as_str());
    buckets::settings::store(tx, id, SETTING, document).await?;
    let generation = enabled.map_or(0, |_| generation);
    tx.execute(
        "UPDATE buckets SET lifecycle_generation = $2 WHERE bucket_id = $1",
        values![id.0, generation],
    )
    .await?;
    Ok(())
}

async fn put_rules(
    tx: &mut Tx<'_>,
    bucket: i64,
    generation: u64,
    rules: &LifecycleRules,
) -> Result<()> {
    let day_ms = tx.rules().day().as_ms();
    let json = crate::engine::apply::json(rules)?;
    let walk = if rules.apply_to_versions() {
        "versions"
    } else {
        "uploads"
    };
    tx.execute(
        "INSERT INTO lifecycle_rules (bucket_id, generation, rules, day_ms, walk, walked) \
         VALUES ($1, $2, $3, $4, $5, 0) ON CONFLICT (bucket_id) DO UPDATE SET \
         generation = excluded.generation, rules = excluded.rules, day_ms = excluded.day_ms, \
         walk = excluded.walk, after_key = NULL, after_sequence = NULL, after_upload = NULL, \
         walked = 0",
        values![bucket, generation, &json, day_ms, walk],
    )
    .await?;
    Ok(())
}

/// Restarts the walks of all buckets whose due times were computed with a different day length.
/// Returns the number of those buckets.
#[command]
pub async fn restart_lifecycle_walks(tx: &mut Tx<'_>) -> Result<u64> {
    let day_ms = tx.rules().day().as_ms();
    tx.execute(
        "UPDATE lifecycle_rules SET day_ms = $1, walk = 'versions', after_key = NULL, \
         after_sequence = NULL, after_upload = NULL, walked = 0 WHERE day_ms <> $1",
        values![day_ms],
    )
    .await
}
