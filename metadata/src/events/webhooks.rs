//! The table `webhooks`, and the encryption of its secrets.
//!
//! The column `token` holds a webhook's secrets as JSON, sealed under a master key and followed by
//! ` sealed`. A value without a space is a bearer token in the clear. That form is written while
//! release 0.23.0 may run, or while the processes don't share a master key, and is sealed afterwards.

use std::sync::Arc;

use holdfast_sealing::MasterKey;

use crate::cluster::{master_keys, upgrade};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::events::{Webhook, WebhookSecrets, commands, webhook_consumer};
use crate::identity::secrets::Secrets;
use crate::sql::{Tx, values};

const SEALED: &str = " sealed";

pub(crate) async fn all(tx: &mut Tx<'_>, keys: &Secrets) -> Result<Vec<Webhook>> {
    let sql = "SELECT name, webhook_number, detail, token FROM webhooks ORDER BY name";
    let mut webhooks = Vec::new();
    for row in tx.fetch(sql, values![]).await? {
        let name = row.text(0)?;
        webhooks.push(Webhook {
            number: row.number(1)?,
            detail: row.json(2)?,
            secrets: match row.optional_text(3)? {
                Some(stored) => open(keys, &name, &stored),
                None => Some(WebhookSecrets::default()),
            },
            name,
        });
    }
    Ok(webhooks)
}

pub(crate) async fn create(tx: &mut Tx<'_>, webhook: Webhook, keys: Arc<Secrets>) -> Result<u64> {
    let (detail, stored) = columns(tx, &webhook, &keys).await?;
    let inserted = tx
        .fetch_one(
            "INSERT INTO webhooks (name, detail, token) VALUES ($1, $2, $3) \
             ON CONFLICT (name) DO NOTHING RETURNING webhook_number",
            values![&webhook.name, &detail, stored.as_deref()],
        )
        .await?;
    let number = inserted
        .ok_or(MetadataError::Exists("webhook"))?
        .number(0)?;
    commands::register(tx, &webhook_consumer(&webhook.name, number)).await?;
    Ok(number)
}

pub(crate) async fn update(tx: &mut Tx<'_>, webhook: Webhook, keys: Arc<Secrets>) -> Result<()> {
    let (detail, stored) = columns(tx, &webhook, &keys).await?;
    // NULL keeps the column, and an empty text clears it.
    let stored = stored.or(webhook.secrets.as_ref().map(|_| String::new()));
    let changed = tx
        .execute(
            "UPDATE webhooks SET detail = $2, token = NULLIF(COALESCE($3, token), '') \
             WHERE webhook_number = $1",
            values![webhook.number, &detail, stored.as_deref()],
        )
        .await?;
    match changed {
        0 => Err(MetadataError::NotFound("webhook")),
        _ => Ok(()),
    }
}

/// Returns the columns `detail` and `token`.
async fn columns(
    tx: &mut Tx<'_>,
    webhook: &Webhook,
    keys: &Secrets,
) -> Result<(String, Option<String>)> {
    let secrets = webhook.secrets.clone().unwrap_or_default();
    let is_bearer_only = !webhook.detail.is_broker()
        && secrets.client_key.is_none()
        && secrets.token.as_ref().is_none_or(|it| !it.contains(' '));
    let is_known_to_older_releases = is_bearer_only && webhook.detail.options.is_default();
    if !is_known_to_older_releases && !upgrade::is_upgraded(tx).await? {
        return Err(MetadataError::conflict(
            "brokers, formats, certificates and tokens with spaces need a finished upgrade: stop \
             the last process of the previous release",
        ));
    }
    let stored = if secrets == WebhookSecrets::default() {
        None
    } else if may_seal(tx, keys).await? {
        let master = keys.wrapping().map_err(|cause| {
            MetadataError::conflict(format!("the webhook's secret can't be encrypted: {cause}"))
        })?;
        master_keys::commands::lock_unretired_key(tx, master.id().as_str()).await?;
        Some(seal(&master, &webhook.name, &secrets)?)
    } else if is_bearer_only {
        secrets.token
    } else {
        return Err(MetadataError::conflict(
            "the webhook's secret is encrypted: first give all gateways and workers the same \
             master key, as encryption.md describes for the secrets of access keys",
        ));
    };
    Ok((json(&webhook.detail)?, stored))
}

/// Returns whether every process can read a sealed secret.
async fn may_seal(tx: &mut Tx<'_>, keys: &Secrets) -> Result<bool> {
    Ok(upgrade::is_upgraded(tx).await? && keys.plain_reason(tx).await?.is_none())
}

/// Binds a secret to its webhook. No access key's id contains a space.
fn associated_data(name: &str) -> String {
    format!("webhook {name}")
}

fn seal(master: &MasterKey, name: &str, secrets: &WebhookSecrets) -> Result<String> {
    Ok(master.seal_secret(&associated_data(name), &json(secrets)?) + SEALED)
}

fn open(keys: &Secrets, name: &str, stored: &str) -> Option<WebhookSecrets> {
    let Some(sealed) = stored.strip_suffix(SEALED) else {
        return Some(WebhookSecrets {
            token: Some(stored.to_owned()),
            client_key: None,
        });
    };
    let text = keys
        .keyring
        .get()?
        .open_secret(&associated_data(name), sealed);
    serde_json::from_str(&text.ok()?).ok()
}

/// Returns the name, the column `token` and the secrets of each webhook that can be sealed under
/// `to` now, and is not yet.
pub(crate) async fn not_sealed_by(
    tx: &mut Tx<'_>,
    keys: &Secrets,
    to: &MasterKey,
) -> Result<Vec<(String, String, WebhookSecrets)>> {
    let sql = "SELECT name, token FROM webhooks WHERE substr(token, 1, 16) <> $1 ORDER BY name";
    let mut pending = Vec::new();
    for row in tx.fetch(sql, values![to.id().as_str()]).await? {
        let (name, stored) = (row.text(0)?, row.text(1)?);
        if let Some(secrets) = open(keys, &name, &stored)
            && (stored.ends_with(SEALED) || may_seal(tx, keys).await?)
        {
            pending.push((name, stored, secrets));
        }
    }
    Ok(pending)
}

/// Seals the secrets under `to`, and returns their number. The caller holds the master key's lock.
pub(crate) async fn reseal(tx: &mut Tx<'_>, keys: &Secrets, to: &MasterKey) -> Result<u64> {
    let mut count = 0;
    for (name, stored, secrets) in not_sealed_by(tx, keys, to).await? {
        let sealed = seal(to, &name, &secrets)?;
        let sql = "UPDATE webhooks SET token = $3 WHERE name = $1 AND token = $2";
        count += tx.execute(sql, values![&name, &stored, &sealed]).await?;
    }
    Ok(count)
}
