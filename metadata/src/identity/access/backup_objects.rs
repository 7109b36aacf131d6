//! Tracks which objects are metadata backups. Such an object contains the secrets of access keys,
//! so access to it is restricted.
//!
//! The rows of `backups` name these objects. When a backup's row is deleted, its object may remain,
//! and the secrets in it are still valid. The object's key is therefore kept as a bucket setting.
//! All backups with a default name share one such setting, which holds their common prefix.

use uuid::Uuid;

use crate::error::Result;
use crate::model::Bucket;
use crate::sql::{Tx, values};

/// The start of the key of a backup that was not given a name.
pub(crate) const DEFAULT_KEY_PREFIX: &str = "holdfast-metadata-";

/// The prefix of the column `backups.place`, which says where a backup was written, for the backups
/// in a bucket.
pub(crate) fn place_prefix(bucket: &str) -> String {
    format!("s3://{bucket}/")
}

/// Whether a bucket holds metadata backups, or has held one.
pub(crate) async fn has_backups(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<bool> {
    let sql = "SELECT 1 FROM backups WHERE substr(place, 1, length($2)) = $2 UNION ALL \
               SELECT 1 FROM bucket_settings WHERE bucket_id = $1 AND substr(name, 1, 7) = 'backup:' LIMIT 1";
    tx.exists(sql, values![bucket.id.0, &place_prefix(&bucket.name)])
        .await
}

/// Records the key of a complete backup in its bucket's settings, before its row is deleted.
pub(crate) async fn remember_backup_key(tx: &mut Tx<'_>, backup: &Uuid) -> Result<()> {
    let sql = "SELECT place FROM backups WHERE backup_id = $1 AND bytes > 0";
    let Some(row) = tx.fetch_one(sql, values![backup]).await? else {
        return Ok(());
    };
    let place = row.text(0)?;
    let Some((bucket, key)) = place
        .strip_prefix("s3://")
        .and_then(|rest| rest.split_once('/'))
    else {
        return Ok(());
    };
    let key = if key.starts_with(DEFAULT_KEY_PREFIX) {
        DEFAULT_KEY_PREFIX
    } else {
        key
    };
    tx.execute(
        "INSERT INTO bucket_settings (bucket_id, name, value) \
         SELECT bucket_id, $2, $3 FROM buckets WHERE name = $1 ON CONFLICT (bucket_id, name) DO NOTHING",
        values![bucket, &format!("backup:{key}"), key],
    )
    .await
    .map(drop)
}
