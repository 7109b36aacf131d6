//! Roles, their trust policies and their tags.
//!
//! The author of a trust policy could let themselves assume the role. So writing a trust policy
//! requires all of the role's permissions.

mod instance_profiles;

use std::collections::BTreeMap;

pub use holdfast_identity::limits::MAX_SESSION_SECONDS;
use holdfast_identity::{AccountId, Identity, PolicyKind, arn};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamRole};
use serde_json::json;

use super::error::{IamError, Result};
use super::names::{self, MAX_USER_NAME_LEN, TagCase};
use super::{Page, PageRequest, Session, limits, rights};
use crate::keys::pair::random_id;

const MAX_DESCRIPTION_CHARS: usize = 1000;

/// A role to create.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRole<'a> {
    /// The role's name.
    pub name: &'a str,
    /// The role's path. Defaults to `/`.
    pub path: Option<&'a str>,
    /// The role's settings. The trust policy defaults to [`account_trust`].
    pub settings: RoleUpdate<'a>,
    /// The role's tags.
    pub tags: &'a [(String, String)],
}

/// Changes to a role's settings. `None` leaves a setting unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoleUpdate<'a> {
    /// The trust policy.
    pub trust: Option<&'a str>,
    /// The description.
    pub description: Option<&'a str>,
    /// The maximum session duration.
    pub max_session_seconds: Option<u32>,
}

/// Returns the trust policy that lets the account's identity policies decide who may assume a role.
pub fn account_trust(account: AccountId) -> String {
    let statement = json!({"Effect": "Allow", "Principal": {"AWS": arn::root(account)}, "Action": "sts:AssumeRole"});
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

impl RoleUpdate<'_> {
    fn applied_to(self, mut role: IamRole) -> Result<IamRole> {
        if let Some(trust) = self.trust {
            rights::check_syntax_as(trust, PolicyKind::Trust)?;
            rights::check_denies(trust, Some(&role.trust), PolicyKind::Trust)?;
            trust.clone_into(&mut role.trust);
        }
        if let Some(description) = self.description {
            let is_forbidden = |it: char| it.is_control() && !it.is_ascii_whitespace();
            if description.chars().count() > MAX_DESCRIPTION_CHARS
                || description.contains(is_forbidden)
            {
                return Err(IamError::Validation(format!(
                    "A role's description has at most {MAX_DESCRIPTION_CHARS} printable characters."
                )));
            }
            description.clone_into(&mut role.description);
        }
        role.max_session_seconds = self.max_session_seconds.unwrap_or(role.max_session_seconds);
        if !MAX_SESSION_SECONDS.contains(&role.max_session_seconds) {
            return Err(IamError::Validation(
                "The longest session of a role must be from 1 to 12 hours (3600 to 43200 seconds)."
                    .to_owned(),
            ));
        }
        Ok(role)
    }
}

impl Session {
    /// Creates a role without permissions. Setting tags also requires `iam:TagRole`.
    #[boxed]
    pub async fn create_role<'a>(&'a self, new: NewRole<'a>) -> Result<IamRole> {
        const ACTION: &str = "iam:CreateRole";
        names::check_name("role", new.name, MAX_USER_NAME_LEN)?;
        let role = new.settings.applied_to(IamRole {
            id: random_id("AROA", 17),
            account: self.account,
            name: new.name.to_owned(),
            path: names::checked_path(new.path)?,
            instance_profile: None,
            description: String::new(),
            trust: account_trust(self.account),
            max_session_seconds: *MAX_SESSION_SECONDS.start(),
            created_ms: self.now_ms(),
            tags: TagCase::Ignored.edit(&BTreeMap::new(), new.tags, &[])?,
        })?;
        self.authorize_on(ACTION, &role)?;
        if !new.tags.is_empty() {
            self.authorize_on("iam:TagRole", &role)?;
        }
        let identity = Identity {
            user: Some(role.user("")),
            ..Identity::root(self.caller.account.clone(), "")
        };
        self.change(ACTION, new.name, || async {
            self.check_name_is_free::<IamRole>(new.name).await?;
            let count = self.metadata().iam_count::<IamRole>(self.account).await?;
            limits::check("RolesPerAccount", count + 1, limits::ROLES_PER_ACCOUNT)?;
            self.check_may_act_as(&identity).await?;
            self.check_subject_claims(&role.trust).await?;
            Ok((role.clone(), vec![IamChange::PutRole(role.clone())]))
        })
        .await
    }

    /// Returns a role.
    #[boxed]
    pub async fn get_role(&self, name: &str) -> Result<IamRole> {
        self.find("iam:GetRole", name).await
    }

    /// Lists the roles, ordered by name.
    #[boxed]
    pub async fn list_roles(&self, page: &PageRequest) -> Result<Page<IamRole>> {
        self.list("iam:ListRoles", page).await
    }

    /// Changes a role. The trust policy requires `iam:UpdateAssumeRolePolicy`, and the other
    /// settings `iam:UpdateRole`. Existing sessions stay valid.
    #[boxed]
    pub async fn update_role<'a>(&'a self, name: &str, update: RoleUpdate<'a>) -> Result<IamRole> {
        const UPDATE: &str = "iam:UpdateRole";
        let action = update
            .trust
            .map_or(UPDATE, |_| "iam:UpdateAssumeRolePolicy");
        self.change(action, name, || async {
            let old: IamRole = self.find(action, name).await?;
            let role = update.applied_to(old.clone())?;
            if role.trust != old.trust {
                self.check_subject_claims(&role.trust).await?;
            }
            if update.description.is_some() || update.max_session_seconds.is_some() {
                self.authorize_on(UPDATE, &role)?;
            }
            if update.trust.is_some() {
                let identity = self.metadata().role_identity(&role.id).await?;
                self.check_may_act_as(&identity.ok_or_else(|| IamError::not_found("role", name))?)
                    .await?;
            }
            Ok((role.clone(), vec![IamChange::PutRole(role)]))
        })
        .await
    }

    /// Deletes a role that has no policies, and ends its sessions.
    #[boxed]
    pub async fn delete_role(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteRole";
        self.change(ACTION, name, || async {
            let role: IamRole = self.find(ACTION, name).await?;
            self.check_holds_no_policies(&role.id).await?;
            Ok(((), vec![IamChange::DeleteRole(role.id)]))
        })
        .await
    }

    /// Lists a role's tags, ordered by key.
    #[boxed]
    pub async fn list_role_tags(
        &self,
        name: &str,
        page: &PageRequest,
    ) -> Result<Page<(String, String)>> {
        let role: IamRole = self.find("iam:ListRoleTags", name).await?;
        page.select(role.tags.into_iter().collect(), |(key, _)| key.clone())
    }

    /// Adds, replaces and removes tags. `action` is `iam:TagRole` or `iam:UntagRole`.
    #[boxed]
    pub async fn edit_role_tags(
        &self,
        action: &str,
        name: &str,
        added: &[(String, String)],
        removed: &[String],
    ) -> Result<()> {
        self.change(action, name, || async {
            let old: IamRole = self.find(action, name).await?;
            let new = IamRole {
                tags: TagCase::Ignored.edit(&old.tags, added, removed)?,
                ..old.clone()
            };
            self.check_may_relabel(old.user(""), new.user("")).await?;
            Ok(((), vec![IamChange::PutRole(new)]))
        })
        .await
    }
}
