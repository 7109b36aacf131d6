//! The root key of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_sealing::secret_fingerprint;

use crate::error::{MetadataError, Result};
use crate::identity::keys::{self, KeyRow};
use crate::identity::secrets::Secrets;
use crate::identity::writes;
use crate::model::AccessKey;
use crate::sql::{Tx, values};

/// Makes `key` the only key with its description, and retires the keys that had it. `false`: nothing was changed,
/// because `key` is retired itself.
/// `may_revive`: whether a retired key may become the root key again without being imported first.
pub(crate) async fn set_root_key(
    tx: &mut Tx<'_>,
    root: AccessKey,
    may_revive: bool,
    secrets: Arc<Secrets>,
) -> Result<bool> {
    let own = secret_fingerprint(&root.access_key, &root.secret_key);
    let mut retired = lock_retired_root_keys(tx).await?;
    writes::replace_version(tx, None).await?;
    let rows = keys::rows(tx).await?;
    let fingerprint = |row: &KeyRow| secrets.fingerprint(&row.key.access_key, &row.secret);
    let is_valid =
        |row: &KeyRow| row.key.is_unlimited_root() && fingerprint(row).as_ref() == Some(&own);
    if retired.remove(&own) && !may_revive && !rows.iter().any(is_valid) {
        return Ok(false);
    }
    let mut exists = false;
    for row in rows {
        let key = &row.key;
        // Users and other accounts choose the descriptions of their keys.
        let was_root = key.has_root_owner() && key.description == root.description;
        if was_root && is_valid(&row) {
            exists = true;
        } else if was_root || key.access_key == root.access_key {
            retired.extend(fingerprint(&row).filter(|_| was_root));
            keys::delete(tx, &key.access_key).await?;
        }
    }
    if !exists {
        let secret = secrets.store_root(tx, &root).await?;
        keys::insert(tx, &root, &secret).await?;
    }
    let retired = super::json(&retired)?;
    tx.execute(
        "UPDATE settings SET value = $1 WHERE name = 'retired_root_keys'",
        values![&retired],
    )
    .await?;
    Ok(true)
}

/// The fingerprints of former root keys. The row's lock orders processes that start at the same moment.
async fn lock_retired_root_keys(tx: &mut Tx<'_>) -> Result<BTreeSet<String>> {
    tx.execute(
        "INSERT INTO settings (name, value) VALUES ('retired_root_keys', '[]') \
         ON CONFLICT (name) DO UPDATE SET value = settings.value",
        values![],
    )
    .await?;
    let row = tx
        .fetch_one(
            "SELECT value FROM settings WHERE name = 'retired_root_keys'",
            values![],
        )
        .await?;
    row.ok_or(MetadataError::NotFound("setting"))?.json(0)
}
