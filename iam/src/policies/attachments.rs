//! The IAM calls that attach managed and built-in policies. A *holder* is the user, group or role
//! that a policy is attached to.

use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamGroup, IamRole, IamUser};

use crate::error::{IamError, Result};
use crate::{Holder, Page, PageRequest, Session, limits};

/// A user, group or role that a policy is attached to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyHolder {
    /// A group.
    Group(IamGroup),
    /// A role.
    Role(IamRole),
    /// A user.
    User(IamUser),
}

impl PolicyHolder {
    /// Returns the API's name for the holder's kind, and the holder's name and id.
    pub fn parts(&self) -> (&'static str, &str, &str) {
        match self {
            Self::Group(group) => ("Group", &group.name, &group.id),
            Self::Role(role) => ("Role", &role.name, &role.id),
            Self::User(user) => ("User", &user.name, &user.id),
        }
    }

    fn sort_key(&self) -> String {
        let (kind, name, _) = self.parts();
        format!("{kind}:{name}").to_ascii_lowercase()
    }

    fn path(&self) -> &str {
        match self {
            Self::Group(group) => &group.path,
            Self::Role(role) => &role.path,
            Self::User(user) => &user.path,
        }
    }
}

impl Session {
    /// Attaches a policy. Does nothing if it is already attached.
    #[boxed]
    pub async fn attach_policy<'a>(&'a self, holder: Holder<'a>, arn: &str) -> Result<()> {
        let action = format!("iam:Attach{}Policy", holder.noun());
        let quota = format!("PoliciesPer{}", holder.noun());
        self.change(&action, &format!("{} {arn}", holder.name()), || async {
            let holder_id = self.holder_id(&action, holder, Some(arn)).await?;
            let document = self.default_document(arn).await?;
            let attached = self.metadata().attached_policies(&holder_id).await?;
            if attached.iter().any(|it| it == arn) {
                return Ok(((), Vec::new()));
            }
            limits::check(&quota, attached.len() + 1, limits::ATTACHED_POLICIES)?;
            self.check_may_add(&document)?;
            let policy_arn = arn.to_owned();
            Ok((
                (),
                vec![IamChange::Attach {
                    holder_id,
                    policy_arn,
                }],
            ))
        })
        .await
    }

    /// Detaches a policy.
    #[boxed]
    pub async fn detach_policy<'a>(&'a self, holder: Holder<'a>, arn: &str) -> Result<()> {
        let action = format!("iam:Detach{}Policy", holder.noun());
        self.change(&action, &format!("{} {arn}", holder.name()), || async {
            let holder_id = self.holder_id(&action, holder, Some(arn)).await?;
            let attached = self.metadata().attached_policies(&holder_id).await?;
            let Some(policy_arn) = attached.into_iter().find(|it| it == arn) else {
                let name = holder.name();
                return Err(IamError::NoSuchEntity(format!(
                    "Policy {arn:.700} is not attached to {name}."
                )));
            };
            self.check_may_remove(&self.default_document(arn).await?)?;
            Ok((
                (),
                vec![IamChange::Detach {
                    holder_id,
                    policy_arn,
                }],
            ))
        })
        .await
    }

    /// Lists the ARNs of the policies that are attached to a user, group or role.
    #[boxed]
    pub async fn list_attached_policies<'a>(
        &'a self,
        holder: Holder<'a>,
        page: &PageRequest,
    ) -> Result<Page<String>> {
        let action = format!("iam:ListAttached{}Policies", holder.noun());
        let holder_id = self.holder_id(&action, holder, None).await?;
        let mut arns = self.metadata().attached_policies(&holder_id).await?;
        arns.retain(|arn| path_in(arn).starts_with(page.prefix()));
        page.select(arns, String::clone)
    }

    /// Lists the groups, then the roles and then the users that a policy is attached to.
    #[boxed]
    pub async fn list_entities_for_policy(
        &self,
        arn: &str,
        page: &PageRequest,
    ) -> Result<Page<PolicyHolder>> {
        self.find_policy("iam:ListEntitiesForPolicy", arn).await?;
        let limit = page.fetch_limit()?;
        let after = |kind: &str| page.after().and_then(|marker| marker.strip_prefix(kind));
        let mut holders = Vec::new();
        if after("user:").or(after("role:")).is_none() {
            let groups = self
                .metadata()
                .policy_holders::<IamGroup>(self.account, arn, after("group:"), limit)
                .await?;
            holders.extend(groups.into_iter().map(PolicyHolder::Group));
        }
        if after("user:").is_none() {
            let roles = self
                .metadata()
                .policy_holders::<IamRole>(self.account, arn, after("role:"), limit)
                .await?;
            holders.extend(roles.into_iter().map(PolicyHolder::Role));
        }
        let users = self
            .metadata()
            .policy_holders::<IamUser>(self.account, arn, after("user:"), limit)
            .await?;
        holders.extend(users.into_iter().map(PolicyHolder::User));
        let mut found = page.build_page(holders, PolicyHolder::sort_key)?;
        found
            .items
            .retain(|holder| holder.path().starts_with(page.prefix()));
        Ok(found)
    }
}

fn path_in(arn: &str) -> &str {
    match (arn.find('/'), arn.rfind('/')) {
        (Some(first), Some(last)) => &arn[first..=last],
        _ => "/",
    }
}
