//! Records which storage classes have caused a bucket's objects to be copied to other regions, as
//! `copied_class:POLICY` rows in `bucket_settings`.
//!
//! - The transaction that gives an object such a class adds the row. A backfill adds it for older
//!   objects.
//! - Only the first insert of a class changes the table. That change replaces `context_generation`,
//!   so that cached settings are reloaded and the bucket gets safe points in the class's regions.
//! - The row stays until the bucket is deleted, even if no object has the class any more. For
//!   example, a training job may delete its last checkpoint in that class. That is when the safe
//!   point, which still has the checkpoint, is needed most.
//!
//! A *safe point* is the newest snapshot of a bucket whose objects have all reached a region. A
//! class is named after the storage policy that implements it.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Statement, Tx, values};

/// Records a class, by the name of its policy.
pub(crate) fn record(bucket: BucketId, class: &str) -> Statement<'_> {
    Statement::new(
        "INSERT INTO bucket_settings (bucket_id, name, value) SELECT bucket_id, 'copied_class:' || $2, $2 \
         FROM buckets WHERE bucket_id = $1 ON CONFLICT (bucket_id, name) DO NOTHING",
        values![bucket.0, class],
    )
}

/// Returns the recorded classes of one bucket.
pub(crate) async fn of_bucket(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Vec<String>> {
    let sql = "SELECT value FROM bucket_settings WHERE bucket_id = $1 AND substr(name, 1, 13) = 'copied_class:'";
    let rows = tx.fetch(sql, values![bucket.0]).await?;
    rows.iter().map(|row| row.text(0)).collect()
}

/// Returns the recorded classes of all buckets.
pub(crate) async fn all(tx: &mut Tx<'_>) -> Result<BTreeMap<BucketId, Vec<String>>> {
    let sql =
        "SELECT bucket_id, value FROM bucket_settings WHERE substr(name, 1, 13) = 'copied_class:'";
    let mut classes = BTreeMap::<_, Vec<_>>::new();
    for row in tx.fetch(sql, values![]).await? {
        let of_bucket = classes.entry(BucketId(row.signed(0)?)).or_default();
        of_bucket.push(row.text(1)?);
    }
    Ok(classes)
}
