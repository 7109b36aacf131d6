//! Finds the rights that a store grants beyond its cluster file, for `apply --check`.
//!
//! A plan covers only the settings that the file declares. This module reads every account and
//! every bucket, and reports each principal, right and public access that the file does not
//! mention. The check fails with an error if the access key may not read an account or a bucket.
//!
//! A file can't declare root keys and ACLs. Instead it lists the intended ones under `[check]
//! accept`, by the names that they have in the report. `holdfast admin export` writes that list
//! too.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::api;
use holdfast_admin_api::iam::bucket_access::BucketAccessView;
use holdfast_admin_api::iam::entities::{EntityKind, EntityView};
use holdfast_admin_api::iam::keys::KeysView;
use holdfast_identity::{FIRST_NAME, builtin, policy_json};
use serde_json::{Value, json};

use super::export::policy_name;
use super::file::{BucketEntry, ClusterFile, HolderEntry};
use super::plan::Remark;
use super::plan::iam::note_name;
use crate::Admin;
use crate::buckets::words;

const NOT_IN_FILE: &str = "it is not in the file";

impl Admin {
    /// Returns the principals and rights that the file neither declares nor accepts.
    pub(super) async fn undeclared(&self, file: &ClusterFile) -> anyhow::Result<Vec<Remark>> {
        let mut found = root_keys(&self.fetch(api::ListKeys).await?);
        for account in self.all_entities(EntityKind::Account, None).await?.entities {
            found.extend(self.undeclared_in(&account, file).await?);
        }
        found.extend(self.undeclared_grants(file).await?);
        let entries = BTreeMap::from_iter(file.bucket.iter().map(|it| (it.name(), it)));
        for bucket in self.all_buckets().await?.buckets {
            let name = bucket.name.as_str();
            let access = self.fetch(api::GetBucketAccess::new(name)).await?;
            found.extend(bucket_policy(name, &access, entries.get(name).copied()));
            found.extend(acls(name, &access));
        }
        found.retain(|it| !file.check.accept.contains(&it.what));
        Ok(found)
    }

    /// Reports the grants of webhooks and links. Those of an entry with `grants` are skipped, because
    /// the plan covers them.
    async fn undeclared_grants(&self, file: &ClusterFile) -> anyhow::Result<Vec<Remark>> {
        let mut found = Vec::new();
        for webhook in self.fetch(api::ListWebhooks).await?.webhooks {
            let entry = file.webhook.iter().find(|it| it.name() == webhook.name);
            if entry.is_none_or(|it| it.grants().is_none()) {
                let grants = webhook.grants.iter();
                found.extend(grants.map(|it| format!("grant of webhook {} {it}", webhook.name)));
            }
        }
        for link in self.fetch(api::ListLinks).await?.links {
            let entry = file.link.iter().find(|it| it.name() == link.name);
            if entry.is_none_or(|it| it.grants().is_none()) {
                let grants = link.grants.iter();
                found.extend(grants.map(|it| format!("grant of link {}/{it}", link.name)));
            }
        }
        Ok(found
            .into_iter()
            .map(|it| remark(it, NOT_IN_FILE))
            .collect())
    }

    async fn undeclared_in(
        &self,
        account: &EntityView,
        file: &ClusterFile,
    ) -> anyhow::Result<Vec<Remark>> {
        let is_this_account = |given: Option<&str>| {
            let given = given.unwrap_or(FIRST_NAME);
            given == account.id || given.eq_ignore_ascii_case(&account.name)
        };
        let key = |kind: &str, name: &str| note_name(kind, None, name);
        let declared_names = file.iam_names().filter(|it| is_this_account(it.1));
        let declared_names =
            BTreeSet::from_iter(declared_names.map(|it| key(it.0, it.2.get_ref())));
        let users = file.user.iter().map(|it| ("user", it.clone(), false));
        let groups = file.group.iter().map(|it| ("group", it.clone(), false));
        let roles = file.role.iter();
        let roles = roles.map(|it| ("role", it.holder(), it.settings().trust.is_some()));
        let holders = users.chain(groups).chain(roles);
        let holders = holders.filter(|it| is_this_account(it.1.account.as_deref()));
        let holders = BTreeMap::from_iter(holders.map(|it| (key(it.0, it.1.name.get_ref()), it)));

        let (mut found, mut account_suffix) = (Vec::new(), String::new());
        if account.name != FIRST_NAME {
            account_suffix = format!(" in account {}", account.name);
            if !file
                .account
                .iter()
                .any(|it| is_this_account(Some(it.name.get_ref())))
            {
                found.push(remark(format!("account {}", account.name), NOT_IN_FILE));
            }
        }
        use EntityKind::{Group, Ldap, OidcProvider, Policy, Role, User};
        for kind in [User, Group, Role, OidcProvider, Ldap, Policy] {
            for entity in self.all_entities(kind, Some(&account.id)).await?.entities {
                let (key, what) = (
                    key(&kind.to_string(), &entity.name),
                    format!("IAM {kind} {}{account_suffix}", entity.name),
                );
                // A built-in policy can't be edited, and a policy that is not attached grants nothing.
                let is_harmless = kind == Policy
                    && (entity.attachments == 0 || builtin::find(&entity.arn).is_some());
                if !declared_names.contains(&key) && !is_harmless {
                    found.push(remark(what.clone(), NOT_IN_FILE));
                }
                let declared = holders.get(&key);
                found.extend(undeclared_rights(&what, &entity, declared.map(|it| &it.1)));
                if declared.is_none_or(|it| !it.2) {
                    found.extend(trust(&what, &entity, account));
                }
            }
        }
        Ok(found)
    }
}

/// Reports the groups, attached policies and inline policies of a user, group or role. A list that
/// the file's `entry` declares is skipped, because the plan covers it.
fn undeclared_rights(
    holder: &str,
    entity: &EntityView,
    entry: Option<&HolderEntry>,
) -> Vec<Remark> {
    let mut found = Vec::new();
    if entry.is_none_or(|it| it.groups.is_none()) {
        let member = |group| {
            remark(
                format!("membership of {holder} in group {group}"),
                NOT_IN_FILE,
            )
        };
        found.extend(entity.groups.iter().map(member));
    }
    if entry.is_none_or(|it| it.policies.is_none()) {
        let attached = |arn: &String| format!("policy {} of {holder}", policy_name(arn));
        found.extend(
            entity
                .policies
                .iter()
                .map(|it| remark(attached(it), NOT_IN_FILE)),
        );
    }
    if entry.is_none_or(|it| it.inline.is_none()) {
        let inline = |(name, text): (&String, &String)| {
            document_remark(format!("inline policy {name} of {holder}"), text)
        };
        found.extend(entity.inline.iter().map(inline));
    }
    found
}

/// Reports the trust policy of a role, unless it names only the role's account, as it does by default.
fn trust(role: &str, entity: &EntityView, account: &EntityView) -> Option<Remark> {
    let text = entity.role.as_ref()?.trust.as_deref()?;
    let parsed: Value = serde_json::from_str(policy_json(text)).unwrap_or_default();
    let trusts_own_account = |it: &Value| it["Principal"] == json!({"AWS": account.arn});
    let is_default = words::items(&parsed["Statement"])
        .iter()
        .all(trusts_own_account);
    (!is_default).then(|| document_remark(format!("trust policy of {role}"), text))
}

fn bucket_policy(
    name: &str,
    access: &BucketAccessView,
    entry: Option<&BucketEntry>,
) -> Vec<Remark> {
    let mut found = Vec::new();
    if entry.is_none_or(|it| it.public.is_none()) && !access.blocked {
        let what = |prefix: &String| format!("public objects in {name}/{}", prefix.escape_debug());
        found.extend(
            access
                .published
                .iter()
                .map(|it| remark(what(it), "anyone can download them")),
        );
    }
    if entry.is_none_or(|it| it.access_policy.is_none()) {
        let policy = access.policy.as_deref();
        found.extend(policy.map(|it| document_remark(format!("policy of bucket {name}"), it)));
        // Public access is a separate item, so that accepting a private policy does not also accept
        // a later public one.
        if policy.is_some() && access.otherwise_public {
            let reason = "its policy or ACL gives rights to everyone";
            found.push(remark(format!("public access to bucket {name}"), reason));
        }
    }
    found
}

/// Reports the access to a bucket that ACLs give or can give.
pub(super) fn acls(name: &str, access: &BucketAccessView) -> Vec<Remark> {
    let grant = |grant| {
        remark(
            format!("grant {grant} on bucket {name}"),
            "it is in the bucket's ACL",
        )
    };
    let objects = access.public_object_acls.then(|| {
        let reason = "single objects can be public by their own ACLs";
        remark(format!("object ACLs of bucket {name}"), reason)
    });
    access.acl_grants.iter().map(grant).chain(objects).collect()
}

/// Reports the keys that belong to no user, except for the one that the store starts with.
pub(super) fn root_keys(view: &KeysView) -> Vec<Remark> {
    let keys = view.keys.iter().filter(|it| it.user.is_none() && !it.root);
    keys.map(|it| {
        let reason = format!(
            "it belongs to account {}, and its permissions are: {}",
            it.account, it.may
        );
        remark(format!("root key {}", it.access_key), &reason)
    })
    .collect()
}

fn document_remark(what: String, text: &str) -> Remark {
    remark(what, &words::policy(Some(text)).join("; "))
}

fn remark(what: String, reason: &str) -> Remark {
    let reason = reason.to_owned();
    Remark { what, reason }
}
