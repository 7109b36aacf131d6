//! The record of an LDAP directory, and the encryption of its bind password.
//!
//! A directory is stored as a provider. The keys of that provider's `groups` are the ids of
//! directory entries, so a renamed group keeps its policies, and a reused name inherits none. A
//! person's own id counts as one of their groups.

mod authors;
mod people;

use std::collections::BTreeMap;

use holdfast_metadata_macros::query;
use holdfast_model::ldap::{BindPassword, LdapSettings};
use holdfast_sealing::MasterKey;
use serde::{Deserialize, Serialize};

pub use self::authors::ChangedAuthor;
pub(super) use self::authors::changed_author;
pub use self::people::DirectoryPerson;
use super::secrets::Secrets;
use super::{IamEntity as _, OidcProvider, PlainReason, reads};
use crate::cluster::master_keys;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::handle::Metadata;
use crate::sql::{Tx, values};

/// The part of a provider's record that only a directory has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Its settings, without `groups` and `people`. [`OidcProvider::ldap_settings`] adds those.
    pub settings: LdapSettings,
    /// The id of each entry that has policies, by `group NAME` or `person NAME`.
    pub ids: BTreeMap<String, String>,
    /// The encrypted bind password. Empty if the searches are anonymous.
    pub sealed_password: String,
}

impl OidcProvider {
    /// Returns all settings of a directory, or `None` for an OpenID Connect provider.
    pub fn ldap_settings(&self) -> Option<LdapSettings> {
        let directory = self.directory.as_ref()?;
        let policies_by_name = |prefix: &str| -> BTreeMap<String, Vec<String>> {
            let named = directory.ids.iter().filter_map(|(entry, id)| {
                let policies = self.settings.groups.get(id)?.clone();
                Some((entry.strip_prefix(prefix)?.to_owned(), policies))
            });
            named.collect()
        };
        Some(LdapSettings {
            groups: policies_by_name("group "),
            people: policies_by_name("person "),
            ..directory.settings.clone()
        })
    }
}

impl Metadata {
    /// Returns a directory's bind password, which is empty for anonymous searches. Returns `None`
    /// if this process can't decrypt it.
    pub fn bind_password(&self, provider: &OidcProvider) -> Option<BindPassword> {
        match provider.directory.as_ref()?.sealed_password.is_empty() {
            true => Some(BindPassword(String::new())),
            false => open_password(&self.inner.secrets, provider),
        }
    }
}

/// No access key contains a space, so this differs from the associated data of a key's secret.
fn associated_data(provider: &OidcProvider) -> String {
    format!("directory {}", provider.id)
}

fn open_password(secrets: &Secrets, provider: &OidcProvider) -> Option<BindPassword> {
    let (keyring, directory) = (secrets.keyring.get()?, provider.directory.as_ref()?);
    let opened = keyring.open_secret(&associated_data(provider), &directory.sealed_password);
    opened.ok().map(BindPassword)
}

fn is_sealed_by(provider: &OidcProvider, master_key: &str) -> bool {
    let directory = provider.directory.as_ref();
    directory.is_some_and(|it| it.sealed_password.starts_with(master_key))
}

async fn find(tx: &mut Tx<'_>, id: &str) -> Result<Option<OidcProvider>> {
    let sql = "SELECT detail FROM iam_entities WHERE entity_id = $1 AND kind = $2";
    let row = tx.fetch_one(sql, values![id, OidcProvider::KIND]).await?;
    row.map(|it| it.json(0)).transpose()
}

/// Returns the directories of all accounts.
#[query]
pub async fn directories(tx: &mut Tx<'_>) -> Result<Vec<OidcProvider>> {
    let mut found = Vec::new();
    for text in reads::of_all_accounts(tx, OidcProvider::KIND).await? {
        let provider: OidcProvider = serde_json::from_str(&text)
            .map_err(|error| MetadataError::Corrupt(format!("a provider: {error}")))?;
        if provider.directory.is_some() {
            found.push(provider);
        }
    }
    Ok(found)
}

/// Encrypts and stores a bind password. The caller holds the lock of all IAM writers.
pub(super) async fn set_password(
    tx: &mut Tx<'_>,
    provider_id: &str,
    password: &BindPassword,
    secrets: &Secrets,
) -> Result<()> {
    let is_shared = secrets.plain_reason(tx).await? != Some(PlainReason::MasterKeyNotShared);
    let Some(master) = secrets.wrapping().ok().filter(|_| is_shared) else {
        return Err(MetadataError::conflict(
            "the bind password is encrypted: first give all gateways and workers the same master key",
        ));
    };
    master_keys::commands::lock_unretired_key(tx, master.id().as_str()).await?;
    let provider = find(tx, provider_id).await?;
    let provider = provider.ok_or(MetadataError::NotFound("directory"))?;
    store_password(tx, provider, password, &master).await
}

async fn store_password(
    tx: &mut Tx<'_>,
    mut provider: OidcProvider,
    password: &BindPassword,
    master: &MasterKey,
) -> Result<()> {
    let sealed = master.seal_secret(&associated_data(&provider), &password.0);
    if let Some(directory) = &mut provider.directory {
        directory.sealed_password = sealed;
    }
    let (sql, detail) = (
        "UPDATE iam_entities SET detail = $2 WHERE entity_id = $1",
        json(&provider)?,
    );
    tx.execute(sql, values![&provider.id, &detail]).await?;
    Ok(())
}

/// Returns the directories whose bind password is readable, but not encrypted with `to`.
pub(crate) async fn not_sealed_by(
    tx: &mut Tx<'_>,
    secrets: &Secrets,
    to: &MasterKey,
) -> Result<Vec<(BindPassword, OidcProvider)>> {
    let all = directories(tx).await?.into_iter();
    Ok(all
        .filter(|it| !is_sealed_by(it, to.id().as_str()))
        .filter_map(|it| Some((open_password(secrets, &it)?, it)))
        .collect())
}

/// Encrypts the bind passwords with `to`, and returns their number. The caller holds the lock of
/// all IAM writers, and that of the master key.
pub(crate) async fn reseal(tx: &mut Tx<'_>, secrets: &Secrets, to: &MasterKey) -> Result<u64> {
    let mut count = 0;
    for (password, provider) in not_sealed_by(tx, secrets, to).await? {
        store_password(tx, provider, &password, to).await?;
        count += 1;
    }
    Ok(count)
}

/// Returns whether this master key encrypts a bind password.
pub(crate) async fn is_any_sealed_by(tx: &mut Tx<'_>, master_key: &str) -> Result<bool> {
    let all = directories(tx).await?;
    Ok(all.iter().any(|it| is_sealed_by(it, master_key)))
}
