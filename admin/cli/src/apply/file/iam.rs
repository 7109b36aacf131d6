//! The access sections of a *cluster file* (the TOML description of a store for `holdfast admin
//! apply`): accounts, users, groups and policies. The file never contains a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_identity::arn::provider_name;
use holdfast_identity::{
    AccessPolicy, AccountId, Impact, PolicyKind, StoreFacts, builtin, policy_json,
};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::{ClusterFile, invalid_at};
use crate::iam::document::read_text;
use crate::text::invalid::Invalid;

/// The entity kind of an OpenID Connect provider. A provider's name is its issuer.
const PROVIDER: &str = "oidc-provider";

/// `[[account]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct AccountEntry {
    pub(in crate::apply) name: Spanned<String>,
    id: Option<AccountId>,
    #[serde(default, deserialize_with = "super::values::quota")]
    pub(in crate::apply) quota: Option<QuotaView>,
    #[serde(default, deserialize_with = "super::values::rate_limit")]
    pub(in crate::apply) rate_limit: Option<RateLimitView>,
}

impl AccountEntry {
    pub(in crate::apply) fn id(&self) -> Option<String> {
        self.id.map(String::from)
    }
}

/// `[[user]]` or `[[group]]`. A given list replaces the current list, and an omitted list is left
/// unchanged.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct HolderEntry {
    pub(in crate::apply) name: Spanned<String>,
    pub(in crate::apply) account: Option<String>,
    /// Only for users.
    pub(in crate::apply) groups: Option<Vec<String>>,
    /// Only for users.
    pub(in crate::apply) keys: Option<Vec<super::KeyEntry>>,
    pub(in crate::apply) policies: Option<Vec<String>>,
    /// Inline policy documents by name.
    pub(in crate::apply) inline: Option<BTreeMap<String, String>>,
}

/// `[[iam_policy]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct IamPolicyEntry {
    pub(in crate::apply) name: Spanned<String>,
    pub(in crate::apply) account: Option<String>,
    pub(in crate::apply) document: String,
}

impl ClusterFile {
    /// Returns whether the file names an account, a user, a group, a role, a provider, a
    /// directory or an IAM policy.
    pub(in crate::apply) fn has_iam(&self) -> bool {
        self.iam_names().next().is_some()
    }

    /// Returns the kind, the account and the name of each IAM entry.
    pub(in crate::apply) fn iam_names(
        &self,
    ) -> impl Iterator<Item = (&'static str, Option<&str>, &Spanned<String>)> {
        let accounts = self.account.iter().map(|it| ("account", None, &it.name));
        let users = self
            .user
            .iter()
            .map(|it| ("user", it.account.as_deref(), &it.name));
        let groups = self
            .group
            .iter()
            .map(|it| ("group", it.account.as_deref(), &it.name));
        let policies = self
            .iam_policy
            .iter()
            .map(|it| ("policy", it.account.as_deref(), &it.name));
        let roles = self
            .role
            .iter()
            .map(|it| ("role", it.account.as_deref(), &it.name));
        let providers = self
            .oidc_provider
            .iter()
            .map(|it| (PROVIDER, it.account.as_deref(), &it.issuer));
        let directories = self
            .ldap
            .iter()
            .map(|it| ("ldap", it.account.as_deref(), &it.name));
        accounts
            .chain(users)
            .chain(groups)
            .chain(policies)
            .chain(roles)
            .chain(providers)
            .chain(directories)
    }

    pub(super) fn check_iam(&self, text: &str) -> Result<(), Invalid> {
        let is_name = |name: &str| {
            let is_allowed = |it: char| it.is_ascii_alphanumeric() || "+=,.@_-".contains(it);
            !name.is_empty() && name.chars().all(is_allowed)
        };
        let mut seen = BTreeSet::new();
        for (kind, account, spanned) in self.iam_names() {
            let name = match kind {
                PROVIDER => provider_name(spanned.get_ref()),
                _ => spanned.get_ref(),
            };
            let reason = if let Some(bad) = (kind != PROVIDER)
                .then_some(name)
                .into_iter()
                .chain(account)
                .find(|it| !is_name(it))
            {
                format!("`{bad}` is not a valid name: use letters, digits and +=,.@_-")
            } else if !seen.insert((kind, account.map(str::to_lowercase), name.to_lowercase())) {
                format!("{kind} {name} is defined twice; names are not case-sensitive")
            } else if kind == "policy" && builtin::find(name).is_some() {
                format!("{name} is the name of a built-in policy: choose another")
            } else {
                continue;
            };
            return Err(invalid_at(text, spanned, reason));
        }
        let mut ids = BTreeSet::new();
        for account in &self.account {
            if let Some(id) = account.id().filter(|it| !ids.insert(it.clone())) {
                let reason = format!("the id {id} is given to two accounts");
                return Err(invalid_at(text, &account.name, reason));
            }
        }
        match self
            .group
            .iter()
            .find(|it| it.groups.is_some() || it.keys.is_some())
        {
            Some(group) => Err(invalid_at(
                text,
                &group.name,
                "only a [[user]] can have `groups` or `keys`".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Replaces the names of policy files by their contents, and validates all documents.
    pub(super) fn load_documents(&mut self, folder: &Path) -> anyhow::Result<()> {
        for policy in &mut self.iam_policy {
            let title = format!("IAM policy {}", policy.name.get_ref());
            load(
                &title,
                &mut policy.document,
                folder,
                PolicyKind::Identity,
                &mut self.warnings,
            )?;
        }
        let holders = self
            .user
            .iter_mut()
            .chain(&mut self.group)
            .map(|it| (&it.name, &mut it.inline));
        for (holder, inline) in
            holders.chain(self.role.iter_mut().map(|it| (&it.name, &mut it.inline)))
        {
            for (name, document) in inline.iter_mut().flatten() {
                let title = format!("inline policy {name} of {}", holder.get_ref());
                load(
                    &title,
                    document,
                    folder,
                    PolicyKind::Identity,
                    &mut self.warnings,
                )?;
            }
        }
        self.load_trust(folder)?;
        self.load_directories(folder)?;
        for bucket in &mut self.bucket {
            let name = bucket.name.get_ref();
            if let Some(document) = bucket.access_policy.as_mut().filter(|it| !it.is_empty()) {
                let title = format!("access_policy of bucket {name}");
                let policy = load(
                    &title,
                    document,
                    folder,
                    PolicyKind::Bucket,
                    &mut self.warnings,
                )?;
                policy.check_bucket(name).context(title)?;
            }
        }
        Ok(())
    }
}

/// Loads and validates a policy. If `document` begins with `{`, it is the policy itself. Otherwise
/// it is a path relative to `folder`, and is replaced by the file's contents.
pub(super) fn load(
    title: &str,
    document: &mut String,
    folder: &Path,
    kind: PolicyKind,
    warnings: &mut Vec<String>,
) -> anyhow::Result<AccessPolicy> {
    if !policy_json(document).trim_start().starts_with('{') {
        *document = read_text(&folder.join(&*document)).with_context(|| title.to_owned())?;
    }
    let policy =
        AccessPolicy::parse(document, kind).map_err(|error| anyhow!("{title}: {error}"))?;
    let refused = |reason: &dyn std::fmt::Display| {
        format!("{title} will be refused, unless it already has this statement: {reason}")
    };
    if let Err(error) = policy.check_denies_can_match(None) {
        warnings.push(refused(&error));
        return Ok(policy);
    }
    warnings.extend(policy.warnings(&StoreFacts::default()).iter().map(|it| {
        match (kind, it.impact) {
            (PolicyKind::Bucket, Impact::Invalid) => refused(it),
            _ => format!("{title}: {it}"),
        }
    }));
    Ok(policy)
}

/// Parses `public`: the prefixes of a bucket whose objects anyone may read. In the result, the
/// empty prefix stands for the whole bucket. The file must write that as `public = true`.
pub(super) fn public<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<BTreeSet<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "`public` is true, false or a list of prefixes such as [\"posters/\"]"
    )]
    enum Public {
        Whole(bool),
        Prefixes(BTreeSet<String>),
    }
    match Public::deserialize(deserializer)? {
        Public::Whole(is_public) => Ok(Some(is_public.then(String::new).into_iter().collect())),
        Public::Prefixes(prefixes) if prefixes.contains("") => Err(D::Error::custom(
            "a prefix is empty; for the whole bucket, write `public = true`",
        )),
        Public::Prefixes(prefixes) => Ok(Some(prefixes)),
    }
}
