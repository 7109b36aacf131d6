//! Replaces or removes the lifecycle rules of a bucket.
//!
//! Each set of rules has a random id, its *generation*. Each version and upload has a *due time*,
//! at which the lifecycle worker applies the rules to it. After a change of the rules, a *walk*
//! over the bucket recomputes the due times of existing rows.
//!
//! The bucket is locked exclusively. All earlier writes have therefore ended, and every later write
//! sees the new generation and computes its due times from it. The walk starts after this command
//! commits, so it visits every row whose due time came from other rules.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;

use crate::buckets;
use crate::buckets::lifecycle::{LifecycleChange, LifecycleRules};
use crate::buckets::mode::Capability;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::sql::{Tx, values};

/// The bucket setting that stores the rules as the S3 layer wrote them.
pub(crate) const SETTING: &str = "lifecycle";

/// Sets a bucket's lifecycle rules. `generation` is nonzero and unique to these rules.
pub(crate) struct SetLifecycle {
    pub(crate) bucket: String,
    pub(crate) change: Option<LifecycleChange>,
    pub(crate) generation: u64,
}

#[boxed]
impl Apply for SetLifecycle {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let bucket = buckets::commands::lock_exclusive(tx, &self.bucket).await?;
        if self.change.is_some() {
            bucket.check_allows(Capability::Lifecycle)?;
        }
        let bucket = bucket.id.0;
        let enabled = self
            .change
            .as_ref()
            .filter(|change| !change.rules.0.is_empty());
        match enabled {
            Some(change) => self.put_rules(tx, bucket, &change.rules).await?,
            None => {
                tx.execute(
                    "DELETE FROM lifecycle_rules WHERE bucket_id = $1",
                    values![bucket],
                )
                .await?;
            }
        }
        match &self.change {
            Some(change) => {
                tx.execute(
                    "INSERT INTO bucket_settings (bucket_id, name, value) VALUES ($1, $2, $3) \
                     ON CONFLICT (bucket_id, name) DO UPDATE SET value = excluded.value",
                    values![bucket, SETTING, &change.document],
                )
                .await?
            }
            None => {
                tx.execute(
                    "DELETE FROM bucket_settings WHERE bucket_id = $1 AND name = $2",
                    values![bucket, SETTING],
                )
                .await?
            }
        };
        let generation = enabled.map_or(0, |_| self.generation);
        tx.execute(
            "UPDATE buckets SET lifecycle_generation = $2 WHERE bucket_id = $1",
            values![bucket, generation],
        )
        .await?;
        Ok(())
    }
}

impl SetLifecycle {
    async fn put_rules(&self, tx: &mut Tx<'_>, bucket: i64, rules: &LifecycleRules) -> Result<()> {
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
            values![bucket, self.generation, &json, day_ms, walk],
        )
        .await?;
        Ok(())
    }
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
