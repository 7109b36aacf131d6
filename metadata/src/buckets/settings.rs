//! Bucket settings: named documents that only the gateway interprets.
//!
//! A change holds the bucket's lock in shared mode, so that no setting outlives its bucket. If two
//! requests change a setting concurrently, the later commit wins.

use holdfast_macros::boxed;

use super::commands;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Tx, values};

/// Sets or removes a bucket setting.
pub(crate) struct SetBucketSetting {
    pub(crate) bucket: String,
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

#[boxed]
impl Apply for SetBucketSetting {
    type Outcome = ();

    fn stores(&self) -> bool {
        self.value.is_some()
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let bucket = commands::lock_shared(tx, &self.bucket).await?;
        store(tx, bucket.id, &self.name, self.value.as_deref()).await
    }
}

/// Sets a setting, or removes it if `value` is `None`.
pub(crate) async fn store(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    name: &str,
    value: Option<&str>,
) -> Result<()> {
    match value {
        Some(value) => {
            let sql = "INSERT INTO bucket_settings (bucket_id, name, value) VALUES ($1, $2, $3) \
                       ON CONFLICT (bucket_id, name) DO UPDATE SET value = excluded.value";
            tx.execute(sql, values![bucket.0, name, value]).await?
        }
        None => {
            let sql = "DELETE FROM bucket_settings WHERE bucket_id = $1 AND name = $2";
            tx.execute(sql, values![bucket.0, name]).await?
        }
    };
    Ok(())
}
