//! Connects, shows and deletes an account's directory. The calls need the same `iam:` actions as
//! those for an OpenID Connect provider.

use std::collections::BTreeMap;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_metadata::identity::{
    Directory, IamChange, IamEntity as _, OidcProvider, OidcSettings,
};
use holdfast_model::ldap::{BindPassword, LdapSettings};
use sha2::{Digest as _, Sha256};

use super::entry::{fill, name_tests};
use super::people::Kind;
use super::server::{Server, parse_address};
use super::{CONCURRENT_LOOKUPS, DirectoryError, PROVIDER_NAME};
use crate::error::{IamError, Result};
use crate::providers::{check_ca, check_key_lifetime};
use crate::{PageRequest, Session, limits, names};

const ACTION: &str = "iam:UpdateOpenIDConnectProvider";
/// People are checked continually, so a long lifetime does not extend a former employee's access.
const DEFAULT_KEY_LIFETIME_SECONDS: u32 = 30 * 24 * 3600;
const MAX_SERVERS: usize = 8;
const MAX_BASES: usize = 16;
const MAX_PEOPLE: usize = 2000;
const MAX_TEXT_BYTES: usize = 2048;

/// How to treat a group or person that the directory does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownNames {
    /// Refuse the settings.
    Refuse,
    /// Leave it out, with a warning. This is for the settings of another store.
    Skip,
}

/// A group or person that the settings give policies.
struct Holder<'a> {
    kind: Kind,
    name: &'a str,
    /// Its key in [`Directory::ids`].
    label: String,
    policies: &'a [String],
}

impl Session {
    /// Returns the account's directory.
    #[boxed]
    pub async fn directory(&self) -> Result<Option<OidcProvider>> {
        self.find_directory("iam:GetOpenIDConnectProvider").await
    }

    /// Returns whether the account has a directory. Needs only the right to list providers.
    #[boxed]
    pub async fn has_directory(&self) -> Result<bool> {
        let all = PageRequest::default();
        let providers = self.list::<OidcProvider>("iam:ListOpenIDConnectProviders", &all);
        Ok(providers
            .await?
            .items
            .iter()
            .any(|it| it.directory.is_some()))
    }

    /// Deletes the directory, and ends the sessions of its people.
    #[boxed]
    pub async fn delete_directory(&self) -> Result<()> {
        const ACTION: &str = "iam:DeleteOpenIDConnectProvider";
        let deleted = self.change(ACTION, PROVIDER_NAME, || async {
            let id = self.find_directory(ACTION).await?.ok_or_else(missing)?.id;
            Ok((id.clone(), vec![IamChange::DeleteProvider(id)]))
        });
        let id = deleted.await?;
        self.iam.issuers.forget_failure(&id);
        Ok(())
    }

    /// Returns whether the directory has this bind password.
    #[boxed]
    pub async fn has_bind_password(&self, password: &BindPassword) -> Result<bool> {
        self.check_is_operator(Some(password))?;
        let provider = self.find_directory(ACTION).await?.ok_or_else(missing)?;
        // Compare hashes, so that the timing reveals nothing about the password.
        let stored = self.metadata().bind_password(&provider);
        Ok(stored.is_some_and(|it| Sha256::digest(it.0) == Sha256::digest(&password.0)))
    }

    /// Tests a directory, and then connects it or replaces its settings. Without `password`, the
    /// stored one is kept. Returns warnings.
    ///
    /// During an outage only the policies of known groups and people, and the key lifetime, can be
    /// changed.
    #[boxed]
    pub async fn put_directory(
        &self,
        settings: &LdapSettings,
        password: Option<BindPassword>,
        unknown_names: UnknownNames,
    ) -> Result<Vec<String>> {
        self.check_is_operator(password.as_ref())?;
        let old = self.find_directory(ACTION).await?;
        self.iam.check_upgraded("Directories").await?;
        check_settings(settings)?;
        let bind_password = self.password_for(settings, password.as_ref(), old.as_ref())?;
        let mut directory = (old.as_ref())
            .and_then(|it| it.directory.clone())
            .unwrap_or_default();
        let connection = LdapSettings {
            groups: BTreeMap::new(),
            people: BTreeMap::new(),
            ..settings.clone()
        };
        directory.settings.key_lifetime_seconds = settings.key_lifetime_seconds;
        let stored_password = old
            .as_ref()
            .and_then(|it| self.metadata().bind_password(it));
        let is_same =
            directory.settings == connection && stored_password.as_ref() == Some(&bind_password);
        directory.settings = connection;

        let (server, errors) = Server::open_each(&directory.settings, &bind_password).await;
        let holders = holders(settings);
        let found = match server {
            Some(server) => server.run(look_up(&server, &holders)).await,
            None => {
                let known_id = |it: &Holder<'_>| Some(vec![directory.ids.get(&it.label)?.clone()]);
                let known: Option<Vec<_>> = holders.iter().map(known_id).collect();
                (known.filter(|_| is_same)).ok_or_else(|| DirectoryError::join(&errors))
            }
        };
        let found =
            found.map_err(|error| invalid(format!("The directory can't be used: {error}")))?;
        let mut warnings = Vec::from_iter(errors.iter().map(|it| format!("can't use {it}")));
        let groups = assign_ids(
            &holders,
            found,
            &mut directory,
            unknown_names,
            &mut warnings,
        )?;

        let lifetime = settings.key_lifetime_seconds;
        let derived = OidcSettings {
            issuer: PROVIDER_NAME.to_owned(),
            groups,
            key_lifetime_seconds: lifetime.or(Some(DEFAULT_KEY_LIFETIME_SECONDS)),
            ..OidcSettings::default()
        };
        let mut provider = old.clone().unwrap_or_else(|| self.new_provider(&derived));
        if settings.bind_dn.is_none() {
            directory.sealed_password.clear();
        }
        (provider.settings, provider.directory) = (derived, Some(directory));
        self.store_directory(old.as_ref(), &provider, password.as_ref())
            .await?;
        match errors.is_empty() {
            true => self.iam.issuers.forget_failure(&provider.id),
            false => (self.iam.issuers).record_failure(&provider, &DirectoryError::join(&errors)),
        }
        Ok(warnings)
    }

    async fn store_directory(
        &self,
        old: Option<&OidcProvider>,
        provider: &OidcProvider,
        password: Option<&BindPassword>,
    ) -> Result<()> {
        self.change(ACTION, PROVIDER_NAME, || async {
            // The stored password and ids that were tested must be those that are saved.
            if self.find_directory(ACTION).await?.as_ref() != old {
                return Err(IamError::ConcurrentModification);
            }
            if old.is_none() {
                self.check_room_for_provider(PROVIDER_NAME).await?;
            }
            let mut provider = provider.clone();
            self.resolve_group_policies(&mut provider.settings.groups)
                .await?;
            let password = password.map(|it| IamChange::SetBindPassword {
                provider_id: provider.id.clone(),
                password: it.clone(),
            });
            let mut changes = vec![IamChange::PutProvider(Box::new(provider))];
            changes.extend(password);
            Ok(((), changes))
        })
        .await
    }

    async fn find_directory(&self, action: &str) -> Result<Option<OidcProvider>> {
        let arn = names::arn(self.account, OidcProvider::KIND, "/", PROVIDER_NAME);
        self.authorize(action, &arn)?;
        let found = (self.metadata()).iam_by_name::<OidcProvider>(self.account, PROVIDER_NAME);
        Ok(found.await?.filter(|it| it.directory.is_some()))
    }

    fn check_is_operator(&self, password: Option<&BindPassword>) -> Result<()> {
        if !self.caller.account.id.is_first() || !self.has_full_permissions() {
            return Err(IamError::AccessDenied(
                "A directory decides who can get credentials. Use a root key of the first account, or one of its users \
                 with AdministratorAccess and no Deny."
                    .to_owned(),
            ));
        }
        password.map_or(Ok(()), |_| self.connection.check_is_private())
    }

    /// Returns the bind password. The stored one is sent only to the servers that it was given for.
    fn password_for(
        &self,
        new: &LdapSettings,
        given: Option<&BindPassword>,
        old: Option<&OidcProvider>,
    ) -> Result<BindPassword> {
        let stored = old.and_then(|it| super::access(it, self.metadata()).ok());
        let stored = stored.filter(|(old, _)| {
            (&old.bind_dn, pem_text(old)) == (&new.bind_dn, pem_text(new))
                && new.servers.iter().all(|it| old.servers.contains(it))
        });
        match (&new.bind_dn, given) {
            (None, None) => Ok(BindPassword(String::new())),
            (None, Some(_)) => Err(invalid("A bind password needs a bind DN.")),
            (Some(_), Some(given)) if (1..=MAX_TEXT_BYTES).contains(&given.0.len()) => {
                Ok(given.clone())
            }
            (Some(_), Some(_)) => Err(invalid(format!(
                "The bind password has 1 to {MAX_TEXT_BYTES} bytes."
            ))),
            (Some(_), None) => stored.map(|it| it.1).ok_or_else(|| {
                invalid("Give the bind password. A stored one is kept only for the same servers, CA and bind DN.")
            }),
        }
    }
}

fn missing() -> IamError {
    IamError::NoSuchEntity("The account has no directory.".to_owned())
}

fn invalid(message: impl Into<String>) -> IamError {
    IamError::InvalidInput(message.into())
}

fn pem_text(settings: &LdapSettings) -> Option<String> {
    Some(settings.ca.as_ref()?.split_whitespace().collect())
}

fn holders(settings: &LdapSettings) -> Vec<Holder<'_>> {
    let mut all = Vec::new();
    for (kind, word, named) in [
        (Kind::Group, "group", &settings.groups),
        (Kind::Person, "person", &settings.people),
    ] {
        all.extend(named.iter().map(|(name, policies)| Holder {
            kind,
            name,
            label: format!("{word} {name}"),
            policies,
        }));
    }
    all
}

/// Returns the ids of the entries that have each holder's name.
async fn look_up(server: &Server, holders: &[Holder<'_>]) -> super::Result<Vec<Vec<String>>> {
    server.check_user_filter().await?;
    let mut found = Vec::new();
    for batch in holders.chunks(CONCURRENT_LOOKUPS) {
        let lookups = Vec::from_iter(batch.iter().map(|it| server.ids_of(it.kind, it.name)));
        for ids in join_all(lookups).await {
            found.push(ids?);
        }
    }
    Ok(found)
}

/// Replaces the directory's `ids`, and returns the policies by id. A name keeps the id that it had,
/// so that repeating a command never passes rights on to the next owner of a name.
fn assign_ids(
    holders: &[Holder<'_>],
    found: Vec<Vec<String>>,
    directory: &mut Directory,
    unknown_names: UnknownNames,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, Vec<String>>> {
    let earlier_ids = std::mem::take(&mut directory.ids);
    let mut by_id = BTreeMap::<String, Vec<String>>::new();
    for (holder, ids) in holders.iter().zip(found) {
        let label = &holder.label;
        let id = match (earlier_ids.get(label), &ids[..]) {
            (Some(earlier), _) if ids.contains(earlier) => earlier,
            (Some(earlier), _) => {
                warnings.push(format!(
                    "the {label} was renamed or deleted, and the policies stay with that entry. To give them to another \
                     entry of this name, first save the settings without it"
                ));
                earlier
            }
            (None, [id]) => id,
            (None, []) if unknown_names == UnknownNames::Skip => {
                warnings.push(format!("the {label} is not in the directory"));
                continue;
            }
            (None, []) => {
                return Err(invalid(format!(
                    "The {label} is not in the directory. Check the name, and that the entry is below the base."
                )));
            }
            (None, _) => {
                return Err(invalid(format!(
                    "The directory has more than one {label}. Give its DN."
                )));
            }
        };
        if by_id.contains_key(id) && unknown_names == UnknownNames::Refuse {
            return Err(invalid(format!(
                "The {label} is also listed under another name. List it once."
            )));
        }
        let policies = by_id.entry(id.clone()).or_default();
        policies.extend_from_slice(holder.policies);
        directory.ids.insert(label.clone(), id.clone());
    }
    Ok(by_id)
}

fn check_settings(settings: &LdapSettings) -> Result<()> {
    if settings.servers.is_empty() || settings.bases.is_empty() {
        return Err(invalid("A directory needs a server and a base."));
    }
    let bases = settings.bases.len() + settings.group_bases.len();
    limits::check("ServersPerDirectory", settings.servers.len(), MAX_SERVERS)?;
    limits::check("BasesPerDirectory", bases, MAX_BASES)?;
    limits::check("PeoplePerDirectory", settings.people.len(), MAX_PEOPLE)?;
    let groups = settings.groups.len();
    limits::check("GroupsPerProvider", groups, limits::GROUPS_PER_PROVIDER)?;
    check_ca(settings.ca.as_deref())?;
    check_key_lifetime(settings.key_lifetime_seconds)?;
    if settings
        .servers
        .iter()
        .any(|it| parse_address(it).is_none())
    {
        return Err(invalid(
            "A server is ldaps://HOST or ldap://HOST, with an optional port and nothing else.",
        ));
    }
    let mut texts = (settings.servers.iter().chain(&settings.bind_dn))
        .chain(settings.bases.iter().chain(&settings.group_bases))
        .chain(settings.user_filter.iter().chain(&settings.group_filter))
        .chain(settings.groups.keys().chain(settings.people.keys()));
    if let Some(text) =
        texts.find(|it| it.is_empty() || it.len() > MAX_TEXT_BYTES || it.contains(char::is_control))
    {
        return Err(invalid(format!(
            "`{text:.40}` is not valid: a DN, a name or a filter has 1 to {MAX_TEXT_BYTES} bytes of printable text."
        )));
    }
    if let Some(holder) = holders(settings).iter().find(|it| it.policies.is_empty()) {
        let label = &holder.label;
        return Err(invalid(format!(
            "The {label} has no policy. Give one, or leave it out."
        )));
    }
    check_filters(settings)
}

fn check_filters(settings: &LdapSettings) -> Result<()> {
    let is_filter = |text: String| text.starts_with('(') && ldap3::parse_filter(&text).is_ok();
    if let Some(filter) = &settings.user_filter {
        // The check of people replaces the name by a wildcard.
        let tests = name_tests(filter).count();
        if tests == 0
            || tests != filter.matches('%').count()
            || !is_filter(filter.replace("%s", "*"))
        {
            return Err(invalid(
                "The user filter must be an LDAP filter that compares an attribute with %s, such as (uid=%s).",
            ));
        }
    }
    if let Some(filter) = &settings.group_filter {
        let filled = fill(filter, "name", "cn=name");
        if filled == *filter || !is_filter(filled) {
            return Err(invalid(
                "The group filter must be an LDAP filter with %d or %s, such as (member=%d).",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_must_depend_on_the_person() {
        let accepts = |user: &str, group: &str| {
            let settings = LdapSettings {
                user_filter: Some(user.to_owned()),
                group_filter: Some(group.to_owned()),
                ..LdapSettings::default()
            };
            check_filters(&settings).is_ok()
        };
        let nested = "(member:1.2.840.113556.1.4.1941:=%d)";
        assert!(accepts("(|(uid=%s)(mail=%s@acme.test))", nested));
        for user in ["(uid=ann)", "uid=%s", "(uid=%s", "(uid=*%s)", "(uid=%s*)"] {
            assert!(!accepts(user, nested), "{user}");
        }
        for group in ["(objectClass=group)", "(member=%d"] {
            assert!(!accepts("(uid=%s)", group), "{group}");
        }
    }
}
