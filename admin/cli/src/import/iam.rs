//! Creates the entries of a MinIO export through the admin API: policies, then groups, then each
//! user with its keys.
//!
//! A key is created only after all policies and groups of its user. So if the import is refused or
//! interrupted, no key exists without the Deny statements that should restrict it.
//!
//! Nothing is replaced or deleted. If an entry already exists here, the import adds its missing
//! parts only if the entry has nothing that the export lacks. Otherwise the entry may belong to
//! another person, and the two people would get each other's rights.
//!
//! The rights of a user with keys or of a group with members are never changed, because the change
//! would not be atomic. Revocations are the exception: the first step disables each imported key
//! that no longer works in MinIO.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::{HolderName, IamRequest, ImportedKey};
use holdfast_admin_api::iam::entities::{EntityKind, EntityView, IamKeyView};
use holdfast_identity::PolicyKind;
use holdfast_identity::limits::{
    ATTACHED_POLICIES, GROUPS_PER_USER, KEY_LIMIT_CHARS, MANAGED_POLICY_CHARS, check_migrated_key,
};
use holdfast_identity::minio_policy::{imported_name, translate, valid_name};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::ImportIamArgs;
use super::minio_export::{Export, Group, Key, User};
use super::report::{Remark, Report};
use crate::Admin;
use crate::text::progress::{Position, Progress};

/// An allow-all policy for keys that have no policy. A user can have only two keys without a
/// policy, and MinIO's users often have more service accounts.
const UNLIMITED: &str =
    r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}"#;
/// The start of each imported key's description.
pub(super) const ORIGIN: &str = "from MinIO";
const DIFFERS: &str = "it differs from the export, and stays in effect here as it is. Change it with `holdfast admin iam`, or delete it and import again";

/// Marks an error that stops the whole import rather than skipping one entry.
#[derive(Debug, thiserror::Error)]
#[error("the import was interrupted; run the command again to continue")]
struct Interrupted;

struct Importer<'a> {
    admin: &'a Admin,
    account: Option<&'a str>,
    /// The store's entities before the import, by [`entry`].
    existing: BTreeMap<String, EntityView>,
    /// The name of each imported policy in this store, by its name in MinIO.
    policies: BTreeMap<&'a str, String>,
    skipped: BTreeSet<String>,
    /// The keys that this run has disabled, or would disable.
    disabled: BTreeSet<String>,
    report: Report,
}

pub(super) async fn import(
    admin: &Admin,
    args: &ImportIamArgs,
    export: &Export,
) -> anyhow::Result<Report> {
    let progress = Progress::start(admin.json, "reading the store's users");
    let mut importer = Importer::new(admin, args).await?;
    importer.disable_revoked_keys(export).await?;
    let show = |step, done: usize, total: usize| {
        progress.set(Position::new(step, done as u64, total as u64))
    };
    for (done, (name, policy)) in export.policies.iter().enumerate() {
        show("policies", done, export.policies.len());
        let outcome = importer.policy(name, policy).await;
        importer.record(entry("policy", name), outcome)?;
    }
    for (done, (name, group)) in export.groups.iter().enumerate() {
        show("groups", done, export.groups.len());
        let outcome = importer.group(name, group).await;
        importer.record(entry("group", name), outcome)?;
    }
    for (done, (name, user)) in export.users.iter().enumerate() {
        show("users", done, export.users.len());
        let outcome = importer.user(name, user).await;
        importer.record(entry("user", name), outcome)?;
    }
    importer.report.skipped.extend(export.external.iter().map(|name| Remark {
        entry: entry("identity", name),
        text: "it has service accounts or policies, but is not in the export. If it is MinIO's root user, give \
               --root-user. LDAP people need `iam ldap set` and new keys, and OpenID Connect identities a role".to_owned(),
    }));
    Ok(importer.report)
}

enum Outcome {
    Imported,
    /// The entry grants no rights, for the given reason.
    Unneeded(&'static str),
}

impl<'a> Importer<'a> {
    async fn new(admin: &'a Admin, args: &'a ImportIamArgs) -> anyhow::Result<Self> {
        let (account, mut existing) = (args.account.as_deref(), BTreeMap::new());
        for kind in [EntityKind::Policy, EntityKind::Group, EntityKind::User] {
            let entities = admin.all_entities(kind, account).await?.entities;
            existing.extend(
                entities
                    .into_iter()
                    .map(|it| (entry(&kind.to_string(), &it.name), it)),
            );
        }
        Ok(Self {
            admin,
            account,
            existing,
            policies: BTreeMap::new(),
            skipped: BTreeSet::new(),
            disabled: BTreeSet::new(),
            report: Report {
                dry_run: args.dry_run,
                ..Report::default()
            },
        })
    }

    async fn policy(&mut self, source: &'a str, policy: &Value) -> anyhow::Result<Outcome> {
        let Some(document) =
            self.translate(entry("policy", source), policy, MANAGED_POLICY_CHARS)?
        else {
            return Ok(Outcome::Unneeded("it has no S3 rights"));
        };
        let name = imported_name(source);
        match self.existing.get(&entry("policy", &name)) {
            Some(found) => ensure!(found.document == Some(document), "as {name}, {DIFFERS}"),
            None => {
                self.change(IamRequest::ImportPolicy {
                    name: name.clone(),
                    document,
                })
                .await?
            }
        }
        self.policies.insert(source, name);
        Ok(Outcome::Imported)
    }

    async fn group(&mut self, source: &str, group: &Group) -> anyhow::Result<Outcome> {
        let policies = if group.is_disabled() {
            self.note(
                entry("group", source),
                "it is disabled in MinIO, so it gets no policies, and the keys of its members are disabled".to_owned(),
            );
            BTreeSet::new()
        } else {
            self.imported_policies(&group.policies)?
        };
        let name = valid_name(source);
        // Take the group out of `existing`. If a second MinIO group maps to the same name, creating
        // it then fails, instead of merging the two.
        let found = self.existing.remove(&entry("group", &name));
        let is_member = |user| group.members.as_ref().is_some_and(|it| it.contains(user));
        match &found {
            Some(found) => {
                ensure!(found.members.iter().all(is_member), DIFFERS);
                ensure!(
                    found.members.is_empty() || found.policies.len() == policies.len(),
                    DIFFERS
                );
            }
            None => {
                self.change(IamRequest::CreateGroup { name: name.clone() })
                    .await?
            }
        }
        self.attach(
            HolderName::Group(name),
            &found.unwrap_or_default(),
            policies,
        )
        .await?;
        Ok(Outcome::Imported)
    }

    async fn user(&mut self, name: &str, user: &User) -> anyhow::Result<Outcome> {
        // A user is never renamed, because policies refer to the name as `${aws:username}`.
        ensure!(
            valid_name(name) == name && name.len() <= 64,
            "a user's name is up to 64 of A-Z, a-z, 0-9 and +=,.@_-. Create it under another name"
        );
        let policies = self.imported_policies(&user.policies)?;
        self.ensure_not_skipped("group", &user.groups)?;
        let groups: BTreeSet<String> = user.groups.iter().map(|it| valid_name(it)).collect();
        ensure!(
            groups.len() <= GROUPS_PER_USER,
            "it is in more than {GROUPS_PER_USER} groups. Merge some in MinIO"
        );
        let (found, keys) = self.find_or_create_user(name).await?;
        ensure!(found.groups.iter().all(|it| groups.contains(it)), DIFFERS);
        ensure!(
            keys.iter().all(|it| user.keys.contains_key(&it.access_key)
                || is_imported(it) && it.state != "enabled"),
            DIFFERS
        );
        let is_complete =
            (found.policies.len(), found.groups.len()) == (policies.len(), groups.len());
        ensure!(keys.is_empty() || is_complete, DIFFERS);
        self.attach(HolderName::User(name.to_owned()), &found, policies)
            .await?;
        for group in groups.into_iter().filter(|it| !found.groups.contains(it)) {
            self.change(IamRequest::AddMember {
                group,
                user: name.to_owned(),
            })
            .await?;
        }
        for (id, key) in &user.keys {
            let found = keys.iter().find(|it| it.access_key == *id);
            let outcome = self.key((name, user), (id, key), found).await;
            self.record(entry("key", id), outcome)?;
        }
        Ok(Outcome::Imported)
    }

    async fn find_or_create_user(
        &mut self,
        name: &str,
    ) -> anyhow::Result<(EntityView, Vec<IamKeyView>)> {
        let Some(found) = self.existing.remove(&entry("user", name)) else {
            self.change(IamRequest::CreateUser {
                name: name.to_owned(),
            })
            .await?;
            return Ok(Default::default());
        };
        let mut keys = self.keys_of(name).await?;
        for key in keys
            .iter_mut()
            .filter(|it| self.disabled.contains(&it.access_key))
        {
            // Treat the key as disabled even in a dry run, which has not actually disabled it.
            "disabled".clone_into(&mut key.state);
        }
        Ok((found, keys))
    }

    async fn keys_of(&self, user: &str) -> anyhow::Result<Vec<IamKeyView>> {
        let list = api::ListIamKeys::new()
            .account(self.account)
            .user(Some(user));
        Ok(self
            .admin
            .fetch(list.request())
            .await
            .context(Interrupted)?
            .keys)
    }

    /// Disables the keys that an earlier run imported and that have since been disabled, deleted or
    /// expired in MinIO.
    async fn disable_revoked_keys(&mut self, export: &Export) -> anyhow::Result<()> {
        let names = self
            .existing
            .keys()
            .filter_map(|it| it.strip_prefix("user "));
        // Skip the users that are not in the export but own service accounts, such as MinIO's root
        // user without --root-user. The export does not show the state of their keys.
        let names = Vec::from_iter(
            names
                .filter(|it| !export.external.contains(*it))
                .map(str::to_owned),
        );
        for name in names {
            for local_key in self.keys_of(&name).await? {
                let (id, user) = (local_key.access_key.clone(), export.users.get(&name));
                let reason = match user.and_then(|user| Some((user, user.keys.get(&id)?))) {
                    _ if local_key.state != "enabled" || !is_imported(&local_key) => continue,
                    None => "is not in this export",
                    Some((user, key)) if user.is_disabled || key.is_disabled() => {
                        "is disabled in MinIO"
                    }
                    Some((_, key)) if has_expired(key) => "has expired in MinIO",
                    Some(_) => continue,
                };
                self.note(
                    entry("key", &id),
                    format!("it {reason}, so it is disabled here"),
                );
                self.disabled.insert(id.clone());
                self.change(IamRequest::DisableKey { access_key: id })
                    .await?;
            }
        }
        Ok(())
    }

    async fn key(
        &mut self,
        (name, user): (&str, &User),
        (id, key): (&str, &Key),
        found: Option<&IamKeyView>,
    ) -> anyhow::Result<Outcome> {
        let unneeded = |reason| {
            ensure!(found.is_none_or(|it| it.state != "enabled"), DIFFERS);
            Ok(Outcome::Unneeded(reason))
        };
        let expiry = expiry(key)?;
        if has_expired(key) {
            return unneeded("it has expired");
        }
        let document = match key.policy() {
            None => key.parent.as_ref().map(|_| UNLIMITED.to_owned()),
            Some(policy) => match self.translate(entry("key", id), policy, KEY_LIMIT_CHARS)? {
                None => return unneeded("its policy has no S3 rights"),
                document => document,
            },
        };
        check_migrated_key(id, &key.secret_key)?;
        let key = ImportedKey {
            access_key: id.to_owned(),
            secret_key: key.secret_key.clone(),
            description: description(key),
            expires_ms: expiry.map(|at| at.unix_timestamp().unsigned_abs() * 1000),
            document,
            disabled: user.is_disabled || key.is_disabled(),
        };
        match found {
            Some(found) => ensure!(
                (&found.policy, found.expires_ms, found.state == "disabled")
                    == (&key.document, key.expires_ms, key.disabled),
                DIFFERS
            ),
            None => {
                self.change(IamRequest::ImportKey {
                    user: name.to_owned(),
                    key,
                })
                .await?
            }
        }
        Ok(Outcome::Imported)
    }

    /// Maps MinIO's policy names to the names in this store. As in MinIO, a policy that does not
    /// exist has no effect.
    fn imported_policies(&self, sources: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
        self.ensure_not_skipped("policy", sources)?;
        let names: BTreeSet<String> = sources
            .iter()
            .filter_map(|it| self.policies.get(it.as_str()).cloned())
            .collect();
        ensure!(
            names.len() <= ATTACHED_POLICIES,
            "it has more than {ATTACHED_POLICIES} policies. In MinIO, merge some or move them to another group"
        );
        Ok(names)
    }

    fn ensure_not_skipped(&self, kind: &str, names: &BTreeSet<String>) -> anyhow::Result<()> {
        for needed in names.iter().map(|name| entry(kind, name)) {
            ensure!(
                !self.skipped.contains(&needed),
                "it needs {needed}, which was skipped"
            );
        }
        Ok(())
    }

    async fn attach(
        &mut self,
        holder: HolderName,
        found: &EntityView,
        mut policies: BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let mut attached = found
            .policies
            .iter()
            .filter_map(|arn| arn.rsplit('/').next());
        ensure!(
            found.inline.is_empty() && attached.all(|it| policies.remove(it)),
            DIFFERS
        );
        for policy in policies {
            self.change(IamRequest::Attach {
                holder: holder.clone(),
                policy,
            })
            .await?;
        }
        Ok(())
    }

    fn translate(
        &mut self,
        entry: String,
        policy: &Value,
        max_chars: usize,
    ) -> anyhow::Result<Option<String>> {
        let translation = translate(policy, PolicyKind::Identity, max_chars)?;
        if !translation.dropped.is_empty() {
            self.note(
                entry,
                format!("dropped {}", Vec::from_iter(translation.dropped).join(", ")),
            );
        }
        Ok(translation.document)
    }

    async fn change(&mut self, change: IamRequest) -> anyhow::Result<()> {
        if !self.report.dry_run {
            let request = api::ChangeIam::new().account(self.account).with(&change);
            let response = self.admin.client.send(request).await.context(Interrupted)?;
            let changed = match response.is_invalid() || response.is_conflict() {
                true => response.error_for_status()?,
                false => response.error_for_status().context(Interrupted)?,
            };
            for warning in changed.json()?.warnings {
                eprintln!("warning: {change}: {warning}");
            }
        }
        self.report.changes += 1;
        Ok(())
    }

    fn note(&mut self, entry: String, text: String) {
        self.report.notes.push(Remark { entry, text });
    }

    /// Adds the outcome of one entry to the report. Fails only if the import was interrupted.
    fn record(&mut self, entry: String, outcome: anyhow::Result<Outcome>) -> anyhow::Result<()> {
        match outcome {
            Ok(Outcome::Imported) => self.report.imported.push(entry),
            Ok(Outcome::Unneeded(reason)) => {
                self.note(entry, format!("left out, because {reason}"))
            }
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Err(error) => {
                self.skipped.insert(entry.clone());
                self.report.skipped.push(Remark {
                    entry,
                    text: format!("{error:#}"),
                });
            }
        }
        Ok(())
    }
}

fn entry(kind: &str, name: &str) -> String {
    format!("{kind} {name}")
}

/// Parses a key's expiration. MinIO writes "never" as the start of 1970 or of the year 1.
fn expiry(key: &Key) -> anyhow::Result<Option<OffsetDateTime>> {
    let parsed = key
        .expiration
        .as_ref()
        .map(|it| OffsetDateTime::parse(it, &Rfc3339));
    let expiry = parsed.transpose().context("its expiration is not a date")?;
    Ok(expiry.filter(|at| at.unix_timestamp() > 0))
}

fn has_expired(key: &Key) -> bool {
    expiry(key).is_ok_and(|it| it.is_some_and(|at| at <= OffsetDateTime::now_utc()))
}

fn is_imported(key: &IamKeyView) -> bool {
    key.description.starts_with(ORIGIN)
}

fn description(key: &Key) -> String {
    let texts = [
        Some(ORIGIN),
        key.name.as_deref(),
        key.description.as_deref(),
    ];
    let text = Vec::from_iter(texts.into_iter().flatten().filter(|it| !it.is_empty())).join(": ");
    format!("{:.200}", text.replace(char::is_control, " "))
}
