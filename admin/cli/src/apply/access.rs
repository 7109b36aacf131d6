//! Reads the IAM entities and bucket access settings that a cluster file refers to.
//!
//! A file without such entries needs no rights to read them.
//!
//! A *note* name, such as `iam//user/ann`, identifies an entity in the server's record of the
//! values that `apply` last set. Its parts are `iam`, the account, the kind and the name.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::BindPasswordRequest;
use holdfast_admin_api::iam::entities::{EntityKind, EntityView};

use super::Run;
use super::file::KeyEntry;
use super::plan::Cluster;
use super::plan::iam::{directory_note, note_name};
use super::plan::keys::user_note_name;

impl Run<'_> {
    pub(super) async fn read_access(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let entries = self.file.bucket.iter();
        let names: Vec<String> = entries
            .filter(|it| it.public.is_some() || it.access_policy.is_some())
            .filter(|entry| cluster.buckets.iter().any(|it| it.name == entry.name()))
            .map(|entry| entry.name().to_owned())
            .collect();
        for name in names {
            let access = self.get(api::GetBucketAccess::new(&name).request()).await?;
            cluster.access.insert(name, access);
        }
        let has_grants = self.file.webhook.iter().any(|it| it.grants().is_some())
            || self.file.link.iter().any(|it| it.grants().is_some());
        if has_grants || self.file.bucket.iter().any(|it| it.account.is_some()) {
            let accounts = self.admin.all_entities(EntityKind::Account, None).await?;
            cluster.accounts = accounts.entities;
        }
        if self.file.has_iam() {
            cluster.iam = Some(self.read_entities(&cluster.applied).await?);
        } else if cluster.applied.keys().any(|it| it.starts_with("iam/")) {
            // The file has no IAM entries, but earlier runs applied some. Ignore an error here: the
            // plan then reports that those entities could not be read.
            cluster.iam = self.read_entities(&cluster.applied).await.ok();
        }
        let entries = self.file.account.iter();
        let limited_accounts: Vec<String> = entries
            .filter(|it| it.quota.is_some() || it.rate_limit.is_some())
            .map(|it| it.name.get_ref().clone())
            .filter(|name| cluster.entity(&note_name("account", None, name)).is_some())
            .collect();
        for name in limited_accounts {
            let limits = self
                .get(api::GetAccountLimits::new(&name).request())
                .await?;
            cluster.account_limits.insert(name, limits);
        }
        self.compare_bind_passwords(cluster).await?;
        self.read_keys(cluster).await
    }

    async fn compare_bind_passwords(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        for entry in self.file.ldap.clone() {
            let note = directory_note(&entry);
            let Some(bind_password) = entry
                .bind_password
                .filter(|_| cluster.entity(&note).is_some())
            else {
                continue;
            };
            let compare = api::CompareBindPassword::new().account(entry.account);
            let request = compare.with(&BindPasswordRequest { bind_password });
            if !self.get(request).await?.is_equal {
                cluster.outdated_passwords.push(note);
            }
        }
        Ok(())
    }

    async fn read_keys(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        for user in self.file.user.clone() {
            let note = user_note_name(&user);
            let Some(wanted) = user.keys.filter(|_| cluster.entity(&note).is_some()) else {
                continue;
            };
            let list = api::ListIamKeys::new().account(user.account);
            let found = self
                .get(list.user(Some(user.name.get_ref())).request())
                .await?
                .keys;
            for KeyEntry { pair, .. } in wanted {
                let id = &pair.access_key;
                let Some(key) = found.iter().find(|it| it.access_key == *id) else {
                    continue;
                };
                if key.state != "enabled" {
                    cluster.unusable_keys.push(id.clone());
                } else if self
                    .admin
                    .client
                    .is_secret_wrong(id, &pair.secret_key)
                    .await
                {
                    cluster.keys_with_other_secrets.push(id.clone());
                }
            }
            cluster
                .keys
                .insert(note, found.into_iter().map(|it| it.access_key).collect());
        }
        Ok(())
    }

    /// Reads the entities of all accounts that the file or an earlier run names.
    async fn read_entities(
        &self,
        applied: &BTreeMap<String, String>,
    ) -> anyhow::Result<BTreeMap<String, EntityView>> {
        let noted_accounts = applied
            .keys()
            .filter_map(|note| note.strip_prefix("iam/")?.split('/').next());
        let declared_accounts = self
            .file
            .iam_names()
            .map(|(_, account, _)| account.unwrap_or_default());
        let wanted: BTreeSet<String> = noted_accounts
            .chain(declared_accounts)
            .map(str::to_lowercase)
            .collect();
        let accounts = self
            .admin
            .all_entities(EntityKind::Account, None)
            .await?
            .entities;
        let mut kinds = vec![EntityKind::User, EntityKind::Group, EntityKind::Policy];
        // Roles and providers are listed only if used, because the access key may lack the rights
        // for them.
        let is_used = |kind: &EntityKind| {
            let kind = kind.to_string();
            let mut notes = applied.keys().filter(|it| it.starts_with("iam/"));
            self.file.iam_names().any(|it| it.0 == kind)
                || notes.any(|it| it.split('/').nth(2) == Some(&kind))
        };
        kinds.extend(
            [EntityKind::Role, EntityKind::OidcProvider, EntityKind::Ldap]
                .into_iter()
                .filter(is_used),
        );
        let mut entities = BTreeMap::new();
        for name in &wanted {
            let account = Some(name.as_str()).filter(|it| !it.is_empty());
            let is_this_account =
                |it: &EntityView| it.id == *name || it.name.eq_ignore_ascii_case(name);
            if account.is_some() && !accounts.iter().any(is_this_account) {
                continue;
            }
            for &kind in &kinds {
                for entity in self.admin.all_entities(kind, account).await?.entities {
                    entities.insert(note_name(&kind.to_string(), account, &entity.name), entity);
                }
            }
        }
        entities.extend(
            accounts
                .into_iter()
                .map(|it| (note_name("account", None, &it.name), it)),
        );
        Ok(entities)
    }
}
