//! The table `links`, and the encryption of its secrets.
//!
//! A *link* is another S3 service, registered with its address and an access key.

use std::sync::Arc;

use holdfast_metadata_macros::{command, query};
use holdfast_sealing::MasterKey;

use super::routes;
use super::{Comparison, Link, LinkSettings};
use crate::cluster::master_keys;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::grants::{self, GrantKind};
use crate::identity::secrets::Secrets;
use crate::identity::{PlainReason, writes};
use crate::sql::{Row, Tx, values};

/// Returns all links, or only the one with the given name.
#[query]
pub async fn links(tx: &mut Tx<'_>, only: Option<&str>) -> Result<Vec<Link>> {
    let sql =
        "SELECT name, detail, sealed_secret FROM links WHERE name BETWEEN $1 AND $2 ORDER BY name";
    let rows = tx
        .fetch(sql, values![only.unwrap_or(""), only.unwrap_or("~")])
        .await?;
    let read = |row: &Row| {
        Ok(Link {
            name: row.text(0)?,
            settings: row.json(1)?,
            sealed_secret: row.text(2)?,
        })
    };
    rows.iter().map(read).collect()
}

/// Locks a link's row, so that the link can't be removed until the transaction ends. Fails if there
/// is no such link.
pub(crate) async fn hold(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    let row = tx
        .fetch_one(
            "SELECT 1 FROM links WHERE name = $1 FOR UPDATE",
            values![name],
        )
        .await?;
    row.map(drop).ok_or_else(|| {
        MetadataError::conflict(format!(
            "there is no link {name}: see `holdfast admin link list`"
        ))
    })
}

/// Returns the associated data with which a link's secret is encrypted. The secret of an access key
/// uses the key's id as its associated data. No key id contains a space, so the two can't be
/// confused.
fn associated_data(name: &str) -> String {
    format!("link {name}")
}

pub(crate) fn open_secret(secrets: &Secrets, link: &Link) -> Option<String> {
    secrets
        .keyring
        .get()?
        .open_secret(&associated_data(&link.name), &link.sealed_secret)
        .ok()
}

/// Returns the links whose secrets are not yet sealed (encrypted) with the master key `to`, each
/// with its decrypted secret. Omits a link whose secret can't be decrypted.
pub(crate) async fn not_sealed_by(
    tx: &mut Tx<'_>,
    secrets: &Secrets,
    to: &MasterKey,
) -> Result<Vec<(String, Link)>> {
    let links = links(tx, None)
        .await?
        .into_iter()
        .filter(|it| !it.sealed_secret.starts_with(to.id().as_str()));
    Ok(links
        .filter_map(|link| Some((open_secret(secrets, &link)?, link)))
        .collect())
}

/// Re-encrypts the links' secrets with `to`, and returns their number. The caller holds the master
/// key's lock.
pub(crate) async fn reseal(tx: &mut Tx<'_>, secrets: &Secrets, to: &MasterKey) -> Result<u64> {
    let mut resealed_count = 0;
    for (secret, link) in not_sealed_by(tx, secrets, to).await? {
        let sealed = to.seal_secret(&associated_data(&link.name), &secret);
        let sql = "UPDATE links SET sealed_secret = $3 WHERE name = $1 AND sealed_secret = $2";
        resealed_count += tx
            .execute(sql, values![&link.name, &link.sealed_secret, &sealed])
            .await?;
    }
    Ok(resealed_count)
}

/// Adds or replaces a link.
pub(crate) async fn put_link(
    tx: &mut Tx<'_>,
    name: String,
    settings: LinkSettings,
    secret: String,
    secrets: Arc<Secrets>,
) -> Result<()> {
    let is_shared = secrets.plain_reason(tx).await? != Some(PlainReason::MasterKeyNotShared);
    let master = secrets.wrapping().ok().filter(|_| is_shared).ok_or_else(|| {
        MetadataError::conflict("the secret of a link is encrypted: first give all gateways and workers the same master key")
    })?;
    writes::replace_version(tx, None).await?;
    master_keys::commands::lock_unretired_key(tx, master.id().as_str()).await?;
    // If the address changes, the new service may lack the objects that the old one acknowledged.
    // So compare all keys again for each route (a bucket's replication to another bucket) that uses
    // this link.
    let existing = links(tx, Some(&name)).await?;
    let has_moved = existing.iter().any(|it| it.settings.url != settings.url);
    if has_moved {
        hold(tx, &name).await?;
        for route in routes::routes(tx, None).await? {
            if route.plan.destination.link.as_ref() == Some(&name) && !route.plan.is_mirror() {
                routes::compare_route(tx, route.id, Comparison::Own).await?;
            }
        }
    }
    let sealed = master.seal_secret(&associated_data(&name), &secret);
    let sql = "INSERT INTO links (name, detail, sealed_secret) VALUES ($1, $2, $3) \
               ON CONFLICT (name) DO UPDATE SET detail = $2, sealed_secret = $3";
    tx.execute(sql, values![&name, &json(&settings)?, &sealed])
        .await?;
    if has_moved {
        grants::check_new_address(tx, &name).await?;
    }
    Ok(())
}

/// Removes a link with its grants, unless a bucket uses it.
#[command]
pub async fn remove_link(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    writes::replace_version(tx, None).await?;
    hold(tx, name).await?;
    let sql = "SELECT name FROM buckets WHERE bucket_id IN \
               (SELECT bucket_id FROM imports WHERE link = $1 UNION SELECT bucket_id FROM link_routes WHERE link = $1 \
               UNION SELECT bucket_id FROM caches WHERE link = $1) LIMIT 1";
    if let Some(row) = tx.fetch_one(sql, values![name]).await? {
        return Err(MetadataError::conflict(format!(
            "bucket {} uses link {name} for an import, a cache, a mirror or a replication rule",
            row.str(0)?
        )));
    }
    grants::delete_all(tx, GrantKind::Link, name).await?;
    tx.execute("DELETE FROM links WHERE name = $1", values![name])
        .await
        .map(drop)
}
