//! Access keys.

use std::collections::BTreeSet;

use async_trait::async_trait;

use super::rate_limits;
use crate::commands::Apply;
use crate::error::MetadataError;
use crate::model::{AccessKey, RateLimited};
use crate::queries::access;
use crate::sql::{Tx, values};

/// Adds a key.
pub(crate) struct CreateKey(pub(crate) AccessKey);

#[async_trait]
impl Apply for CreateKey {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let key = &self.0;
        let inserted = tx
            .execute(
                "INSERT INTO access_keys \
                 (access_key, secret_key, description, created_ms, disabled, policy) \
                 VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (access_key) DO NOTHING",
                values![
                    &key.access_key,
                    &key.secret_key,
                    &key.description,
                    key.created_ms,
                    key.disabled || key.policy.is_some(),
                    key.policy.as_deref()
                ],
            )
            .await?;
        if inserted == 0 {
            return Err(MetadataError::Exists("access key"));
        }
        Ok(())
    }
}

/// Removes a key.
pub(crate) struct DeleteKey {
    pub(crate) access_key: String,
}

#[async_trait]
impl Apply for DeleteKey {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let deleted = tx
            .execute(
                "DELETE FROM access_keys WHERE access_key = $1",
                values![&self.access_key],
            )
            .await?;
        if deleted == 0 {
            return Err(MetadataError::NotFound("access key"));
        }
        rate_limits::remove(tx, RateLimited::Key, &self.access_key).await
    }
}

/// Makes `key` the only key with its description, and retires the keys that had it. `false`: nothing was changed,
/// because `key` is retired itself.
pub(crate) struct SetRootKey {
    pub(crate) key: AccessKey,
    /// Whether a retired key may become the root key again without being imported first.
    pub(crate) may_revive: bool,
    /// Identifies a key together with its secret, without revealing the secret.
    pub(crate) fingerprint: fn(&AccessKey) -> String,
}

#[async_trait]
impl Apply for SetRootKey {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool, MetadataError> {
        let (root, own) = (&self.key, (self.fingerprint)(&self.key));
        let mut retired = lock_retired_root_keys(tx).await?;
        let keys = access::keys(tx).await?;
        let is_valid = |key: &AccessKey| {
            (self.fingerprint)(key) == own && !key.disabled && key.policy.is_none()
        };
        if retired.remove(&own) && !self.may_revive && !keys.iter().any(is_valid) {
            return Ok(false);
        }
        let mut exists = false;
        for key in keys {
            let was_root = key.description == root.description;
            if was_root && is_valid(&key) {
                exists = true;
            } else if was_root || key.access_key == root.access_key {
                retired.extend(was_root.then(|| (self.fingerprint)(&key)));
                let access_key = key.access_key;
                DeleteKey { access_key }.apply(tx).await?;
            }
        }
        if !exists {
            CreateKey(root.clone()).apply(tx).await?;
        }
        let retired = super::json(&retired)?;
        tx.execute(
            "UPDATE settings SET value = $1 WHERE name = 'retired_root_keys'",
            values![&retired],
        )
        .await?;
        Ok(true)
    }
}

/// The fingerprints of former root keys. The row's lock orders processes that start at the same moment.
async fn lock_retired_root_keys(tx: &mut Tx<'_>) -> Result<BTreeSet<String>, MetadataError> {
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
