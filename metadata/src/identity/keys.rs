//! The rows of access keys, and their last use.
//!
//! The column `status` says whether a key is enabled. Keys that were written by releases before
//! 0.24 may have no `status`. For those, the older columns `disabled` and `policy` decide: see
//! schema 13.

pub(crate) mod fingerprints;
pub(crate) mod root_key;

use std::collections::HashMap;

use holdfast_identity::AccountId;
use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use parking_lot::RwLock;

use super::reads::account_id;
use super::secrets::StoredSecret;
use super::{KEY_USE_INTERVAL, KeyUse, sessions};
use crate::buckets::rate_limits;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{AccessKey, RateLimited};
use crate::sql::{Row, Tx, values};

/// An SQL condition: the row of `access_keys` is enabled. Without a `status`, a row with a `policy`
/// counts as enabled although `disabled` is 1. Such a row has `disabled = 1` only so that releases
/// without key policies refuse the key: see schema 2.
macro_rules! key_is_enabled {
    () => {
        "COALESCE(status = 'active', disabled = 0 OR policy IS NOT NULL)"
    };
}
pub(crate) use key_is_enabled;

macro_rules! select_keys {
    ($rest:literal) => {
        concat!(
            "SELECT access_key, description, created_ms, CAST(CASE WHEN ",
            key_is_enabled!(),
            " THEN 0 ELSE 1 END AS BIGINT), COALESCE(key_limit, policy), account_id, user_id, \
             expires_ms, secret_key, sealed_secret, root_fingerprint FROM access_keys ",
            $rest
        )
    };
}

/// The column `key_limit` holds a key's *limit*, a policy that caps its rights. For a root key,
/// that is either an IAM policy or a policy in the format of earlier releases. The same JSON can be
/// valid in both formats, so an IAM policy is stored with this prefix.
const IAM_LIMIT_PREFIX: &str = "iam:";

/// The document in a stored limit, and whether it is marked as an IAM policy.
pub(super) fn split_limit(stored: &str) -> (&str, bool) {
    let document = stored.strip_prefix(IAM_LIMIT_PREFIX);
    (document.unwrap_or(stored), document.is_some())
}

/// A key with its secret as it is stored. `key.secret_key` is empty if the secret is encrypted.
pub(crate) struct KeyRow {
    pub(crate) key: AccessKey,
    pub(crate) secret: StoredSecret,
}

fn read(row: &Row) -> Result<AccessKey> {
    let stored = row.optional_text(4)?;
    let limit = stored.as_deref().map(split_limit);
    Ok(AccessKey {
        access_key: row.text(0)?,
        description: row.text(1)?,
        created_ms: row.number(2)?,
        disabled: row.truth(3)?,
        policy: limit.map(|(document, _)| document.to_owned()),
        has_iam_limit: limit.is_some_and(|(_, is_marked)| is_marked),
        account: account_id(row, 5)?,
        user: row.optional_text(6)?,
        expires_ms: row.optional_number(7)?,
        secret_key: row.text(8)?,
    })
}

fn read_with_secret(row: &Row) -> Result<KeyRow> {
    Ok(KeyRow {
        key: read(row)?,
        secret: StoredSecret::read(row, 8)?,
    })
}

pub(crate) async fn find_row(tx: &mut Tx<'_>, access_key: &str) -> Result<Option<KeyRow>> {
    let sql = select_keys!("WHERE access_key = $1");
    let row = tx.fetch_one(sql, values![access_key]).await?;
    row.as_ref().map(read_with_secret).transpose()
}

/// The access key of this name, of any account or user, even if disabled or expired. To
/// authenticate a request, use `request_context`.
#[query(lookup)]
pub async fn key(tx: &mut Tx<'_>, access_key: &str) -> Result<Option<AccessKey>> {
    Ok(find_row(tx, access_key).await?.map(|row| row.key))
}

/// Returns the keys whose secret is encrypted under another master key than `master_key`. If
/// `with_plain` is set, also returns those whose secret is not encrypted.
pub(crate) async fn not_sealed_by(
    tx: &mut Tx<'_>,
    master_key: &str,
    with_plain: bool,
) -> Result<Vec<KeyRow>> {
    let sql = if with_plain {
        select_keys!("WHERE sealed_secret IS NULL OR substr(sealed_secret, 1, 16) <> $1")
    } else {
        select_keys!("WHERE substr(sealed_secret, 1, 16) <> $1")
    };
    let rows = tx.fetch(sql, values![master_key]).await?;
    rows.iter().map(read_with_secret).collect()
}

/// Whether any secret is encrypted under `master_key`.
pub(crate) async fn is_any_sealed_by(tx: &mut Tx<'_>, master_key: &str) -> Result<bool> {
    let sql = "SELECT 1 FROM access_keys WHERE substr(sealed_secret, 1, 16) = $1 \
               UNION ALL SELECT 1 FROM links WHERE substr(sealed_secret, 1, 16) = $1 \
               UNION ALL SELECT 1 FROM webhooks WHERE substr(token, 1, 16) = $1 LIMIT 1";
    tx.exists(sql, values![master_key]).await
}

/// All keys, by name.
pub(crate) async fn rows(tx: &mut Tx<'_>) -> Result<Vec<KeyRow>> {
    let rows = tx
        .fetch(select_keys!("ORDER BY access_key"), values![])
        .await?;
    rows.iter().map(read_with_secret).collect()
}

/// All access keys of all accounts and users, by name.
#[query]
pub async fn keys(tx: &mut Tx<'_>) -> Result<Vec<AccessKey>> {
    Ok(rows(tx).await?.into_iter().map(|row| row.key).collect())
}

/// All keys of a user, or with `None` all root keys of the account, by key id.
#[query]
pub async fn keys_of(
    tx: &mut Tx<'_>,
    account: AccountId,
    user: Option<&str>,
) -> Result<Vec<AccessKey>> {
    let (account, first) = (account.to_string(), AccountId::FIRST.to_string());
    let rows = if let Some(user) = user {
        let sql = select_keys!("WHERE user_id = $2 AND account_id = $1 ORDER BY access_key");
        tx.fetch(sql, values![&account, user]).await?
    } else {
        let sql = select_keys!(
            "WHERE user_id IS NULL AND COALESCE(account_id, $2) = $1 ORDER BY access_key"
        );
        tx.fetch(sql, values![&account, &first]).await?
    };
    rows.iter().map(read).collect()
}

/// Adds a key whose owner exists.
pub(crate) async fn insert(tx: &mut Tx<'_>, key: &AccessKey, secret: &StoredSecret) -> Result<()> {
    insert_row(tx, key, secret).await?;
    // An earlier key with this name may have left sign-ins, links or a record of its last use.
    super::console::credentials::revoke_for_key(tx, &key.access_key).await?;
    forget_use(tx, &key.access_key).await
}

async fn insert_row(tx: &mut Tx<'_>, key: &AccessKey, secret: &StoredSecret) -> Result<()> {
    let prefix = if key.has_iam_limit {
        IAM_LIMIT_PREFIX
    } else {
        ""
    };
    let policy = key.policy.as_ref().map(|text| format!("{prefix}{text}"));
    let policy = policy.as_deref();
    let (plain, sealed, root_fingerprint) = secret.columns();
    let status = if key.disabled { "inactive" } else { "active" };
    let account = key.account.to_string();
    let inserted = tx
        .execute(
            "INSERT INTO access_keys (access_key, secret_key, description, created_ms, disabled, \
             policy, status, account_id, user_id, expires_ms, key_limit, sealed_secret, root_fingerprint) \
             VALUES ($1, $2, $3, $4, 1, NULL, $5, $6, $7, $8, $9, $10, $11) \
             ON CONFLICT (access_key) DO NOTHING",
            values![
                &key.access_key,
                plain,
                &key.description,
                key.created_ms,
                status,
                &account,
                key.user.as_deref(),
                key.expires_ms,
                policy,
                sealed,
                root_fingerprint
            ],
        )
        .await?;
    match inserted {
        0 => Err(MetadataError::Exists("access key")),
        _ => Ok(()),
    }
}

pub(crate) async fn set_disabled(tx: &mut Tx<'_>, access_key: &str, disabled: bool) -> Result<()> {
    let key = find_row(tx, access_key).await?;
    let KeyRow { key, secret } = key.ok_or(MetadataError::NotFound("access key"))?;
    // Delete and insert the row instead of updating it, which also converts an old row without a
    // `status`.
    delete_row(tx, access_key).await?;
    // End the key's sessions when it is disabled, and again when it is re-enabled. A request that
    // was in flight during the disabling may have created another session.
    if disabled || key.disabled {
        sessions::revoke_for_key(tx, access_key).await?;
    }
    insert_row(tx, &AccessKey { disabled, ..key }, &secret).await
}

/// Deletes a key with its sessions, its rate limit and its last use.
pub(crate) async fn delete(tx: &mut Tx<'_>, access_key: &str) -> Result<()> {
    delete_row(tx, access_key).await?;
    sessions::revoke_for_key(tx, access_key).await?;
    forget_use(tx, access_key).await?;
    rate_limits::commands::remove(tx, RateLimited::Key, access_key).await
}

async fn delete_row(tx: &mut Tx<'_>, access_key: &str) -> Result<()> {
    let sql = "DELETE FROM access_keys WHERE access_key = $1";
    match tx.execute(sql, values![access_key]).await? {
        0 => Err(MetadataError::NotFound("access key")),
        _ => Ok(()),
    }
}

async fn forget_use(tx: &mut Tx<'_>, access_key: &str) -> Result<()> {
    let sql = "DELETE FROM key_uses WHERE access_key = $1";
    tx.execute(sql, values![access_key]).await.map(drop)
}

/// The last recorded use of a key.
#[query(lookup)]
pub async fn key_use(tx: &mut Tx<'_>, access_key: &str) -> Result<Option<KeyUse>> {
    let sql = "SELECT used_ms, service, region FROM key_uses WHERE access_key = $1";
    let Some(row) = tx.fetch_one(sql, values![access_key]).await? else {
        return Ok(None);
    };
    Ok(Some(KeyUse {
        used_ms: row.number(0)?,
        service: row.text(1)?,
        region: row.text(2)?,
    }))
}

/// Records a use, unless the key is gone or a later use is recorded.
pub(crate) struct RecordUse {
    pub(crate) access_key: String,
    pub(crate) used: KeyUse,
}

#[boxed]
impl Apply for RecordUse {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let used = &self.used;
        tx.execute(
            "INSERT INTO key_uses (access_key, used_ms, service, region) \
             SELECT access_key, $2, $3, $4 FROM access_keys WHERE access_key = $1 \
             ON CONFLICT (access_key) DO UPDATE SET used_ms = excluded.used_ms, \
             service = excluded.service, region = excluded.region \
             WHERE key_uses.used_ms < excluded.used_ms",
            values![&self.access_key, used.used_ms, &used.service, &used.region],
        )
        .await
        .map(drop)
    }
}

/// When this process last recorded a use of each key.
#[derive(Default)]
pub(crate) struct RecentUses(RwLock<HashMap<String, u64>>);

/// With more keys than this in use, some are recorded more often than [`KEY_USE_INTERVAL`].
const MAX_RECENT_USES: usize = 100_000;

impl RecentUses {
    /// Returns whether this use should be recorded. This is true for one caller per key and
    /// interval.
    pub(crate) fn claim(&self, access_key: &str, now_ms: u64) -> bool {
        let is_recent = |uses: &HashMap<String, u64>| {
            let age_ms = uses.get(access_key).map(|at_ms| now_ms.abs_diff(*at_ms));
            age_ms.is_some_and(|age_ms| u128::from(age_ms) < KEY_USE_INTERVAL.as_millis())
        };
        if is_recent(&self.0.read()) {
            return false;
        }
        let mut uses = self.0.write();
        if is_recent(&uses) {
            return false;
        }
        if uses.len() >= MAX_RECENT_USES {
            uses.clear();
        }
        uses.insert(access_key.to_owned(), now_ms);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::RecentUses;

    #[test]
    fn a_key_is_recorded_once_in_each_interval() {
        let uses = RecentUses::default();
        assert!(uses.claim("a", 1000));
        assert!(!uses.claim("a", 900_999));
        assert!(uses.claim("b", 900_999));
        assert!(uses.claim("a", 901_000));
    }
}
