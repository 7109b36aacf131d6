//! Records which versions the source had when an import finished, so that `import stop` can detect
//! later writes to the source.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. A *pass* is one walk over the source's listing. The last pass records each version
//! that it compares.
//!
//! Nothing else could distinguish a later write from an object that was already imported. The local
//! copy can't, because clients may replace or delete it. The object's date can't, because a source
//! may give a new object an old date.
//!
//! Each version is a row of `import_seen`, whose key is [`PREFIX`] followed by a digest. Such keys
//! sort after all object keys, so queries for object keys never see these rows.

use std::collections::BTreeSet;

use holdfast_metadata_macros::{command, query};

use super::seen::lock_importing;
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Column, ListSql, Tx, list, values};

/// A hash that identifies one version at the source. The import worker computes it.
pub type VersionDigest = [u8; 16];

/// The first byte of these rows' keys. No UTF-8 text has this byte.
pub(super) const PREFIX: &[u8] = &[0xFF];
const ROW_KEY: &[Column] = &[Column::Bytes("wanted")];

fn row_keys(digests: &BTreeSet<VersionDigest>) -> Result<String> {
    let prefix = hex::encode(PREFIX);
    list(digests.iter().map(|it| [prefix.clone() + &hex::encode(it)]))
}

/// Records versions of the source that the last pass compares.
#[command(keeps_settings)]
pub async fn record_at_finish(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    digests: BTreeSet<VersionDigest>,
) -> Result<()> {
    static SQL: ListSql = ListSql::new(
        ROW_KEY,
        "INSERT INTO import_seen (bucket_id, key, version_id, seen) SELECT $2, wanted, '', '' FROM listed WHERE true \
         ON CONFLICT (bucket_id, key, version_id) DO NOTHING",
    );
    lock_importing(tx, bucket).await?;
    let (sql, keys) = (SQL.text(tx.dialect()), row_keys(&digests)?);
    tx.execute(sql, values![&keys, bucket.0]).await.map(drop)
}

/// Returns those `digests` that were recorded by [`crate::Metadata::record_at_finish`].
#[query]
pub async fn recorded_at_finish(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    digests: &BTreeSet<VersionDigest>,
) -> Result<BTreeSet<VersionDigest>> {
    static SQL: ListSql = ListSql::new(
        ROW_KEY,
        "SELECT key FROM import_seen WHERE bucket_id = $2 AND key {IN_LIST}",
    );
    let (sql, keys) = (SQL.text(tx.dialect()), row_keys(digests)?);
    let mut found = BTreeSet::new();
    for row in tx.fetch(sql, values![&keys, bucket.0]).await? {
        found.extend(row.bytes(0)?.last_chunk::<16>().copied());
    }
    Ok(found)
}

/// Deletes some of the rows. Returns whether more may remain.
pub(crate) async fn prune(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    let sql = "DELETE FROM import_seen WHERE bucket_id = $1 AND key IN \
               (SELECT key FROM import_seen WHERE bucket_id = $1 AND key > $2 ORDER BY key LIMIT 500)";
    Ok(tx.execute(sql, values![bucket.0, PREFIX]).await? > 0)
}
