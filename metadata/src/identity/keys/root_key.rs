//! Records the cluster's root key, the administrator's access key from the configuration.
//!
//! The root key is recognised by its description. When it is replaced, the old key is *retired*:
//! its row is deleted, and a hash of its secret (a *fingerprint*) is kept. A process that still has
//! the old key in its configuration therefore can't bring it back.

use std::sync::Arc;

use holdfast_sealing::Fingerprint;

use crate::error::Result;
use crate::identity::keys::{self, KeyRow, fingerprints};
use crate::identity::secrets::Secrets;
use crate::identity::writes;
use crate::model::AccessKey;
use crate::sql::Tx;

/// Makes `root` the only root key with its description, and retires the keys that had that
/// description. Returns false, and changes nothing, if `root` is itself retired. `may_revive`
/// allows a retired key to become the root key again without being imported first.
pub(crate) async fn set_root_key(
    tx: &mut Tx<'_>,
    root: AccessKey,
    may_revive: bool,
    secrets: Arc<Secrets>,
) -> Result<bool> {
    let root_fingerprint = Fingerprint::of(&root.access_key, &root.secret_key);
    let mut retired = fingerprints::lock_retired(tx).await?;
    writes::replace_version(tx, None).await?;
    let rows = keys::rows(tx).await?;
    let secret_of = |row: &KeyRow| secrets.open(&row.key.access_key, &row.secret).ok();
    let is_new_root = |row: &KeyRow| {
        row.key.is_unlimited_root()
            && row.key.access_key == root.access_key
            && match row.secret.columns().2 {
                Some(stored) => root_fingerprint.matches(stored),
                None => secret_of(row).as_ref() == Some(&root.secret_key),
            }
    };
    let was_retired = retired
        .extract_if(.., |it| root_fingerprint.matches(it))
        .count()
        > 0;
    if was_retired && !may_revive && !rows.iter().any(is_new_root) {
        return Ok(false);
    }
    let mut exists = false;
    for row in rows {
        let key = &row.key;
        // Check the owner too, because users and other accounts can give their keys any
        // description.
        let was_root = key.has_root_owner() && key.description == root.description;
        if was_root && is_new_root(&row) {
            exists = true;
        } else if was_root || key.access_key == root.access_key {
            match (row.secret.columns().2, secret_of(&row)) {
                (Some(stored), _) if was_root => retired.push(stored.to_owned()),
                (None, Some(secret)) if was_root => {
                    let former = Fingerprint::of(&key.access_key, &secret);
                    retired.push(fingerprints::stored_form(tx, &former, &retired).await?);
                }
                _ => {}
            }
            keys::delete(tx, &key.access_key).await?;
        }
    }
    if !exists {
        let fingerprint = fingerprints::stored_form(tx, &root_fingerprint, &retired).await?;
        let secret = secrets.store_root(tx, &root, fingerprint).await?;
        keys::insert(tx, &root, &secret).await?;
    }
    fingerprints::write_retired(tx, &retired).await?;
    Ok(true)
}
