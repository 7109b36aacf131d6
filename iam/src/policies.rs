//! Managed policies and their tags. Built-in policies look like managed ones and can't be changed.

pub(crate) mod attachments;
pub(crate) mod bucket_grants;
pub(crate) mod checker;
mod inline;
pub(crate) mod versions;

use std::collections::BTreeMap;

use holdfast_identity::PolicyKind;
use holdfast_identity::arn::BUILTIN_PREFIX;
use holdfast_identity::builtin::{self, Builtin};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, ManagedPolicy, PolicyVersion};

use super::error::{IamError, Result};
use super::names::{self, MAX_NAME_LEN, TagCase};
use super::{Page, PageRequest, Session, limits, rights};
use crate::keys::pair::random_id;

const MAX_DESCRIPTION_CHARS: usize = 1000;
/// Prefix of the sort keys of built-in policies. It sorts before every character that a name can
/// have.
const BUILT_IN_SORT_PREFIX: char = '!';

/// A managed policy to create.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewPolicy<'a> {
    /// The policy's name.
    pub name: &'a str,
    /// The policy's path. Defaults to `/`.
    pub path: Option<&'a str>,
    /// The policy's description.
    pub description: &'a str,
    /// The document of version 1.
    pub document: &'a str,
    /// The policy's tags. Setting any also requires `iam:TagPolicy`.
    pub tags: &'a [(String, String)],
    /// Whether the policy comes from another store. Such a policy is accepted even if one of its
    /// Deny statements can never match.
    pub is_imported: bool,
}

/// A managed or built-in policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyInfo {
    /// The policy.
    pub policy: ManagedPolicy,
    /// Number of attachments of the policy in this account.
    pub attachments: u64,
}

/// Which policies a list shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyScope {
    /// The built-in policies, then the account's own.
    All,
    /// The built-in policies.
    BuiltIn,
    /// The account's own policies.
    Local,
}

impl Session {
    /// Resolves a policy's ARN, name or built-in short name to an ARN. A policy of the account
    /// takes precedence over a built-in one of the same name. An unknown name yields the ARN that
    /// it would have, so that only an authorized call reveals that it is missing.
    #[boxed]
    pub async fn resolve_policy(&self, name: &str) -> Result<String> {
        if name.starts_with("arn:") {
            return Ok(name.to_owned());
        }
        names::check_name("policy", name, MAX_NAME_LEN)?;
        let account_policy = self
            .metadata()
            .iam_by_name::<ManagedPolicy>(self.account, name)
            .await?;
        Ok(match (account_policy, builtin::find(name)) {
            (Some(account_policy), _) => account_policy.arn,
            (None, Some(built_in)) => built_in.arn.clone(),
            (None, None) => names::arn(self.account, "policy", "/", name),
        })
    }

    /// Creates a policy. It grants nothing until it is attached.
    #[boxed]
    pub async fn create_policy<'a>(&'a self, new: NewPolicy<'a>) -> Result<PolicyInfo> {
        const ACTION: &str = "iam:CreatePolicy";
        let policy = self.new_policy(new)?;
        self.authorize_on(ACTION, &policy)?;
        if !new.tags.is_empty() {
            self.authorize_on("iam:TagPolicy", &policy)?;
        }
        check_document(new.document)?;
        if !new.is_imported {
            rights::check_denies(new.document, None, PolicyKind::Identity)?;
        }
        self.change(ACTION, &policy.arn, || async {
            self.check_name_is_free::<ManagedPolicy>(new.name).await?;
            let count = self
                .metadata()
                .iam_count::<ManagedPolicy>(self.account)
                .await?;
            limits::check(
                "PoliciesPerAccount",
                count + 1,
                limits::POLICIES_PER_ACCOUNT,
            )?;
            let version = PolicyVersion {
                number: 1,
                document: new.document.to_owned(),
                created_ms: policy.created_ms,
            };
            let policy_id = policy.id.clone();
            Ok((
                (),
                vec![
                    IamChange::PutPolicy(policy.clone()),
                    IamChange::PutPolicyVersion { policy_id, version },
                ],
            ))
        })
        .await?;
        Ok(PolicyInfo {
            policy,
            attachments: 0,
        })
    }

    /// Returns a policy.
    #[boxed]
    pub async fn get_policy(&self, arn: &str) -> Result<PolicyInfo> {
        self.policy_info(self.find_policy("iam:GetPolicy", arn).await?)
            .await
    }

    /// Lists the policies in `scope`, ordered by name.
    #[boxed]
    pub async fn list_policies(
        &self,
        scope: PolicyScope,
        page: &PageRequest,
    ) -> Result<Page<PolicyInfo>> {
        self.authorize(
            "iam:ListPolicies",
            &names::arn(self.account, "policy", page.prefix(), ""),
        )?;
        let mut policies = Vec::new();
        if scope != PolicyScope::Local && page.prefix() == "/" {
            policies.extend(builtin::all().iter().map(|it| self.built_in_record(it)));
            policies.retain(|it| {
                page.after()
                    .is_none_or(|after| sort_key(it).as_str() > after)
            });
            policies.sort_by_key(sort_key);
        }
        if scope != PolicyScope::BuiltIn {
            let after = page
                .after()
                .filter(|marker| !marker.starts_with(BUILT_IN_SORT_PREFIX));
            let limit = page.fetch_limit()?;
            policies.extend(
                self.metadata()
                    .iam_list::<ManagedPolicy>(self.account, page.prefix(), after, limit)
                    .await?,
            );
        }
        let found = page.build_page(policies, sort_key)?;
        let mut items = Vec::new();
        for policy in found.items {
            items.push(self.policy_info(policy).await?);
        }
        Ok(Page {
            items,
            marker: found.marker,
        })
    }

    /// Deletes a policy that is not attached and has only its default version.
    #[boxed]
    pub async fn delete_policy(&self, arn: &str) -> Result<()> {
        const ACTION: &str = "iam:DeletePolicy";
        self.change(ACTION, arn, || async {
            let policy = self.find_own_policy(ACTION, arn).await?;
            if self.metadata().attachment_count(self.account, arn).await? > 0 {
                return Err(IamError::delete_conflict(
                    "detach the policy from all users, groups, roles and providers",
                ));
            }
            if self.metadata().policy_versions(&policy.id).await?.len() > 1 {
                return Err(IamError::delete_conflict(
                    "delete the versions other than the default version",
                ));
            }
            Ok(((), vec![IamChange::DeletePolicy(policy.id)]))
        })
        .await
    }

    /// Adds or replaces tags.
    #[boxed]
    pub async fn tag_policy(&self, arn: &str, tags: &[(String, String)]) -> Result<()> {
        self.edit_policy_tags("iam:TagPolicy", arn, tags, &[]).await
    }

    /// Removes tags. Keys that the policy does not have are ignored.
    #[boxed]
    pub async fn untag_policy(&self, arn: &str, keys: &[String]) -> Result<()> {
        self.edit_policy_tags("iam:UntagPolicy", arn, &[], keys)
            .await
    }

    /// Lists a policy's tags, ordered by key.
    #[boxed]
    pub async fn list_policy_tags(
        &self,
        arn: &str,
        page: &PageRequest,
    ) -> Result<Page<(String, String)>> {
        let policy = self.find_policy("iam:ListPolicyTags", arn).await?;
        page.select(policy.tags.into_iter().collect(), |(key, _)| key.clone())
    }

    /// Authorizes `action` on a managed or built-in policy and returns it.
    pub(super) async fn find_policy(&self, action: &str, arn: &str) -> Result<ManagedPolicy> {
        check_arn(arn)?;
        let found = self.policy(arn).await;
        self.authorize_tagged(action, arn, found.as_ref().ok().map(|it| &it.tags), None)?;
        found
    }

    /// Like [`Self::find_policy`], but rejects built-in policies, which can't be changed.
    pub(super) async fn find_own_policy(&self, action: &str, arn: &str) -> Result<ManagedPolicy> {
        let policy = self.find_policy(action, arn).await?;
        if arn.starts_with(BUILTIN_PREFIX) {
            return Err(IamError::AccessDenied(format!(
                "Policy {arn} is built in and can't be changed. Create a policy of your own."
            )));
        }
        Ok(policy)
    }

    /// Looks up a policy. The ARN must match exactly, because another spelling would bypass a Deny
    /// that names the policy.
    pub(super) async fn policy(&self, arn: &str) -> Result<ManagedPolicy> {
        check_arn(arn)?;
        let name = names::name_in(arn);
        let found = match built_in(arn) {
            Some(built_in) => Some(self.built_in_record(built_in)),
            None => {
                self.metadata()
                    .iam_by_name::<ManagedPolicy>(self.account, name)
                    .await?
            }
        };
        found
            .filter(|policy| policy.arn == arn)
            .ok_or_else(|| IamError::NoSuchEntity(format!("Policy {arn} was not found.")))
    }

    fn new_policy(&self, new: NewPolicy<'_>) -> Result<ManagedPolicy> {
        names::check_name("policy", new.name, MAX_NAME_LEN)?;
        if new.description.chars().count() > MAX_DESCRIPTION_CHARS {
            return Err(IamError::Validation(format!(
                "The description must have at most {MAX_DESCRIPTION_CHARS} characters."
            )));
        }
        let path = names::checked_path(new.path)?;
        let now_ms = self.now_ms();
        Ok(ManagedPolicy {
            id: random_id("ANPA", 17),
            account: self.account,
            name: new.name.to_owned(),
            arn: names::arn(self.account, "policy", &path, new.name),
            path,
            description: new.description.to_owned(),
            default_version: 1,
            last_version: 1,
            created_ms: now_ms,
            updated_ms: now_ms,
            tags: TagCase::Significant.edit(&BTreeMap::new(), new.tags, &[])?,
        })
    }

    fn built_in_record(&self, policy: &Builtin) -> ManagedPolicy {
        ManagedPolicy {
            id: policy.id.to_owned(),
            account: self.account,
            name: policy.name.to_owned(),
            path: "/".to_owned(),
            arn: policy.arn.clone(),
            description: policy.description.to_owned(),
            default_version: 1,
            last_version: 1,
            created_ms: 0,
            updated_ms: 0,
            tags: BTreeMap::new(),
        }
    }

    async fn policy_info(&self, policy: ManagedPolicy) -> Result<PolicyInfo> {
        let attachments = self
            .metadata()
            .attachment_count(self.account, &policy.arn)
            .await?;
        Ok(PolicyInfo {
            policy,
            attachments,
        })
    }

    async fn edit_policy_tags(
        &self,
        action: &str,
        arn: &str,
        added: &[(String, String)],
        removed: &[String],
    ) -> Result<()> {
        self.change(action, arn, || async {
            let mut policy = self.find_own_policy(action, arn).await?;
            policy.tags = TagCase::Significant.edit(&policy.tags, added, removed)?;
            Ok(((), vec![IamChange::PutPolicy(policy)]))
        })
        .await
    }
}

/// Checks the document of a managed policy.
pub(super) fn check_document(document: &str) -> Result<()> {
    limits::check(
        "PolicySize",
        limits::policy_chars(document),
        limits::MANAGED_POLICY_CHARS,
    )?;
    rights::check_syntax(document)
}

pub(super) fn built_in_document(arn: &str) -> Option<&'static str> {
    built_in(arn).map(|policy| policy.text)
}

fn built_in(arn: &str) -> Option<&'static Builtin> {
    builtin::find(arn).filter(|policy| policy.arn == arn)
}

fn check_arn(arn: &str) -> Result<()> {
    let is_text = arn.len() <= 2048 && arn.bytes().all(|byte| byte.is_ascii_graphic());
    if is_text && arn.starts_with("arn:aws:iam::") && arn.contains(":policy/") {
        return Ok(());
    }
    Err(IamError::InvalidInput(format!(
        "ARN {arn:.700} is not valid. A policy's ARN is arn:aws:iam::ACCOUNT:policy/NAME."
    )))
}

fn sort_key(policy: &ManagedPolicy) -> String {
    let prefix = policy
        .arn
        .starts_with(BUILTIN_PREFIX)
        .then_some(BUILT_IN_SORT_PREFIX);
    prefix
        .into_iter()
        .chain(policy.name.to_ascii_lowercase().chars())
        .collect()
}
