//! Encrypts the secrets of existing access keys with the current master key, and reports the
//! secrets that stay unencrypted or can't be decrypted.

use std::sync::Arc;

use holdfast_identity::AccountId;
use holdfast_sealing::{Fingerprint, MasterKey};

use super::{Secrets, SecretsReport, StoredSecret};
use crate::cluster::master_keys;
use crate::error::Result;
use crate::identity::keys::{self, KeyRow, fingerprints, key_is_enabled};
use crate::identity::writes;
use crate::sql::{Tx, values};

/// Maximum number of secrets that one transaction encrypts.
const BATCH_SIZE: usize = 200;

/// A key whose secret can be encrypted with the master key now.
pub(crate) struct Pending {
    access_key: String,
    secret: String,
    /// Whether this is the root key and has no fingerprint yet.
    needs_fingerprint: bool,
}

/// Returns the next keys to encrypt with `to`. Keys whose secret can't be read are left out.
pub(crate) async fn pending(
    tx: &mut Tx<'_>,
    secrets: &Secrets,
    to: &MasterKey,
) -> Result<Vec<Pending>> {
    let with_plain = secrets.plain_reason(tx).await?.is_none();
    let rows = keys::not_sealed_by(tx, to.id().as_str(), with_plain).await?;
    let root = secrets.own_root.get();
    let readable = rows.into_iter().filter_map(|KeyRow { key, secret }| {
        let needs_fingerprint = secret.columns().2.is_none()
            && root.is_some_and(|root| key.has_root_owner() && key.description == root.description);
        Some(Pending {
            secret: secrets.open(&key.access_key, &secret).ok()?,
            access_key: key.access_key,
            needs_fingerprint,
        })
    });
    Ok(readable.take(BATCH_SIZE).collect())
}

/// Encrypts the [`pending`] secrets, and returns how many.
pub(crate) async fn reseal(
    tx: &mut Tx<'_>,
    secrets: Arc<Secrets>,
    to: Arc<MasterKey>,
) -> Result<u64> {
    writes::replace_version(tx, None).await?;
    master_keys::commands::lock_unretired_key(tx, to.id().as_str()).await?;
    let (first_account, mut sealed_count) = (AccountId::FIRST.to_string(), 0);
    for key in pending(tx, &secrets, &to).await? {
        let (id, secret) = (&key.access_key, &key.secret);
        let text = to.seal_secret(id, secret);
        let fingerprint = match key.needs_fingerprint {
            true => Some(fingerprints::stored_form(tx, &Fingerprint::of(id, secret), &[]).await?),
            false => None,
        };
        let sql = concat!(
            "UPDATE access_keys SET secret_key = '', sealed_secret = $2, root_fingerprint = COALESCE(root_fingerprint, $3), \
             status = CASE WHEN ",
            key_is_enabled!(),
            " THEN 'active' ELSE 'inactive' END, account_id = COALESCE(account_id, $4), \
             key_limit = COALESCE(key_limit, policy), policy = NULL, disabled = 1 WHERE access_key = $1"
        );
        sealed_count += tx
            .execute(
                sql,
                values![id, &text, fingerprint.as_deref(), &first_account],
            )
            .await?;
    }
    sealed_count += crate::events::webhooks::reseal(tx, &secrets, &to).await?;
    sealed_count += crate::identity::directory::reseal(tx, &secrets, &to).await?;
    Ok(sealed_count + crate::links::registry::reseal(tx, &secrets, &to).await?)
}

pub(crate) async fn report(tx: &mut Tx<'_>, secrets: &Secrets) -> Result<SecretsReport> {
    let (mut plain, mut unreadable) = (0, Vec::new());
    for KeyRow { key, secret } in keys::rows(tx).await? {
        plain += u64::from(matches!(secret, StoredSecret::Plain(_)));
        unreadable.extend(secrets.open(&key.access_key, &secret).err());
    }
    let reason = secrets.plain_reason(tx).await?.filter(|_| plain > 0);
    Ok(SecretsReport {
        plain: reason.map(|reason| (plain, reason)),
        unreadable,
    })
}
