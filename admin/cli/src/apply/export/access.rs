//! Exports accounts, IAM policies, groups, users, providers, directories and roles, without their
//! secrets. Entries of the built-in *first account* name no account.

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::entities::{EntityKind, EntityView};
use holdfast_identity::{FIRST_NAME, builtin};
use holdfast_model::ldap::LdapSettings;
use holdfast_model::oidc::OidcSettings;
use toml::Value;

use super::document::{Document, Entry, duration, list, quota, rate_limit};
use super::string_table;
use crate::Admin;

impl Admin {
    pub(super) async fn export_access(&self, file: &mut Document) -> anyhow::Result<()> {
        for account in self.sorted_entities(EntityKind::Account, None).await? {
            let name = account.name.as_str();
            let limits = self.fetch(api::GetAccountLimits::new(name)).await?;
            let (quota, rate_limit) = (quota(limits.quota), rate_limit(limits.rate_limit));
            if name != FIRST_NAME || quota.is_some() || rate_limit.is_some() {
                let id = (name != FIRST_NAME).then_some(account.id.as_str());
                let entry = Entry::named("account", name)
                    .with("id", id)
                    .with("quota", quota);
                file.push(entry.with("rate_limit", rate_limit));
            }
            self.export_account(name, file).await?;
        }
        Ok(())
    }

    async fn export_account(&self, name: &str, file: &mut Document) -> anyhow::Result<()> {
        let account = Some(name).filter(|it| *it != FIRST_NAME);
        for policy in self.sorted_entities(EntityKind::Policy, Some(name)).await? {
            if builtin::find(&policy.arn).is_none() {
                let entry = Entry::named("iam_policy", &policy.name).with("account", account);
                file.push(entry.with("document", policy.document));
            }
        }
        let mut kinds = vec![("group", EntityKind::Group), ("user", EntityKind::User)];
        if self.can_list(EntityKind::OidcProvider, name).await? {
            let providers = self
                .sorted_entities(EntityKind::OidcProvider, Some(name))
                .await?;
            for settings in providers.into_iter().filter_map(|it| it.provider) {
                file.push(provider(settings, account));
            }
            let directories = self.sorted_entities(EntityKind::Ldap, Some(name)).await?;
            for settings in directories.into_iter().filter_map(|it| it.directory) {
                file.push(directory(settings, account));
            }
        }
        if self.can_list(EntityKind::Role, name).await? {
            kinds.push(("role", EntityKind::Role));
        }
        for (section, kind) in kinds {
            for holder in self.sorted_entities(kind, Some(name)).await? {
                let policies = holder.policies.iter().map(|arn| policy_name(arn));
                let role = holder.role.unwrap_or_default();
                let entry = Entry::named(section, &holder.name)
                    .with("account", account)
                    .with("groups", sorted(holder.groups.iter().map(String::as_str)))
                    .with("policies", sorted(policies))
                    .with("inline", string_table(&holder.inline))
                    .with("description", role.description.filter(|it| !it.is_empty()))
                    .with(
                        "max_session",
                        role.max_session_seconds.map(|it| duration(it.into())),
                    )
                    .with("trust", role.trust);
                file.push(entry);
            }
        }
        Ok(())
    }

    /// Returns whether the access key may list entities of this kind, and warns if not. The export
    /// must work without the rights for roles and providers.
    async fn can_list(&self, kind: EntityKind, account: &str) -> anyhow::Result<bool> {
        let list = api::ListIamEntities::new(kind).account(Some(account));
        let response = self.client.send(list.request()).await?;
        if response.is_forbidden() {
            eprintln!(
                "holdfast: warning: the export has no {kind}s of account {account}: this key may not list them"
            );
        }
        Ok(!response.is_forbidden())
    }

    async fn sorted_entities(
        &self,
        kind: EntityKind,
        account: Option<&str>,
    ) -> anyhow::Result<Vec<EntityView>> {
        let mut entities = self.all_entities(kind, account).await?.entities;
        entities.sort_by_key(|entity| entity.name.to_lowercase());
        Ok(entities)
    }
}

fn policy_table(by_name: &BTreeMap<String, Vec<String>>) -> Option<toml::Table> {
    let names =
        |arns: &[String]| Value::from(arns.iter().map(|arn| policy_name(arn)).collect::<Vec<_>>());
    let table: toml::Table = by_name
        .iter()
        .map(|(name, arns)| (name.clone(), names(arns)))
        .collect();
    Some(table).filter(|it| !it.is_empty())
}

fn directory(it: LdapSettings, account: Option<&str>) -> Entry {
    let comment = "To connect this directory to another store, add bind_password_file.";
    let comment = it.bind_dn.is_some().then_some(comment);
    Entry::new("ldap")
        .with("servers", list(it.servers))
        .with("account", account)
        .with("bind_dn", it.bind_dn)
        .with("bases", list(it.bases))
        .with("user_filter", it.user_filter)
        .with("group_bases", list(it.group_bases))
        .with("group_filter", it.group_filter)
        .with("groups", policy_table(&it.groups))
        .with("people", policy_table(&it.people))
        .with(
            "key_lifetime",
            it.key_lifetime_seconds.map(|it| duration(it.into())),
        )
        .with("ca", it.ca)
        .with_comment(comment)
}

fn provider(it: OidcSettings, account: Option<&str>) -> Entry {
    Entry::new("oidc_provider")
        .with("issuer", Some(it.issuer))
        .with("account", account)
        .with("audiences", list(it.audiences))
        .with("keys_url", it.keys_url)
        .with("token_file", it.token_file)
        .with("console_client", it.console_client)
        .with("client_secret_file", it.client_secret_file)
        .with("scopes", list(it.scopes))
        .with("groups_claim", it.groups_claim)
        .with("subject_claims", list(it.subject_claims))
        .with("userinfo", it.userinfo.then_some(true))
        .with("groups", policy_table(&it.groups))
        .with(
            "key_lifetime",
            it.key_lifetime_seconds.map(|it| duration(it.into())),
        )
        .with("private_network", it.private_network.then_some(true))
        .with("ca", it.ca)
}

/// Returns the policy's name. The ARN is not exported because it contains the account's id, which
/// differs in another store.
pub(in crate::apply) fn policy_name(arn: &str) -> &str {
    match builtin::find(arn) {
        Some(found) => found.short_name.unwrap_or(found.name),
        None => arn.rsplit('/').next().unwrap_or(arn),
    }
}

fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Option<Value> {
    let mut names: Vec<&str> = names.collect();
    names.sort_unstable();
    list(names)
}
