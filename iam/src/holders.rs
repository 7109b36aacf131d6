//! Finds users, groups and roles for an IAM call, and reads their policies. A *holder* is any of
//! the three, as the owner of inline and attached policies.

use holdfast_metadata::identity::{IamGroup, IamRole, IamUser};

use super::error::{IamError, Result};
use super::names::{self, Entity, MAX_NAME_LEN};
use super::{Page, PageRequest, Session};

/// A user, a group or a role, by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder<'a> {
    /// A user.
    User(&'a str),
    /// A group.
    Group(&'a str),
    /// A role.
    Role(&'a str),
}

impl<'a> Holder<'a> {
    /// Returns the name of the kind, as used in actions and parameters.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::User(_) => "User",
            Self::Group(_) => "Group",
            Self::Role(_) => "Role",
        }
    }

    /// Returns the name of the user, group or role.
    pub const fn name(self) -> &'a str {
        match self {
            Self::User(name) | Self::Group(name) | Self::Role(name) => name,
        }
    }
}

impl Session {
    /// Authorizes `action` on the entity and returns it. Only an authorized caller gets
    /// `NoSuchEntity`.
    pub async fn find<T: Entity>(&self, action: &str, name: &str) -> Result<T> {
        self.find_for_policy(action, name, None).await
    }

    async fn find_for_policy<T: Entity>(
        &self,
        action: &str,
        name: &str,
        policy_arn: Option<&str>,
    ) -> Result<T> {
        names::check_name(T::KIND, name, MAX_NAME_LEN)?;
        let found = self.metadata().iam_by_name::<T>(self.account, name).await?;
        let arn = match &found {
            Some(entity) => entity.arn(),
            None => names::arn(self.account, T::KIND, "/", name),
        };
        self.authorize_tagged(
            action,
            &arn,
            found.as_ref().and_then(Entity::tags),
            policy_arn,
        )?;
        found.ok_or_else(|| IamError::not_found(T::KIND, name))
    }

    /// Like [`Self::find`], but returns only the id. `policy_arn` is the value of `iam:PolicyARN`.
    pub(super) async fn holder_id(
        &self,
        action: &str,
        holder: Holder<'_>,
        policy_arn: Option<&str>,
    ) -> Result<String> {
        Ok(match holder {
            Holder::User(name) => {
                self.find_for_policy::<IamUser>(action, name, policy_arn)
                    .await?
                    .id
            }
            Holder::Role(name) => {
                self.find_for_policy::<IamRole>(action, name, policy_arn)
                    .await?
                    .id
            }
            Holder::Group(name) => {
                self.find_for_policy::<IamGroup>(action, name, policy_arn)
                    .await?
                    .id
            }
        })
    }

    pub(super) async fn check_name_is_free<T: Entity>(&self, name: &str) -> Result<()> {
        match self.metadata().iam_by_name::<T>(self.account, name).await? {
            Some(taken) => Err(IamError::exists(T::KIND, taken.name())),
            None => Ok(()),
        }
    }

    pub(super) async fn list<T: Entity>(
        &self,
        action: &str,
        page: &PageRequest,
    ) -> Result<Page<T>> {
        self.authorize(
            action,
            &names::arn(self.account, T::KIND, page.prefix(), ""),
        )?;
        let limit = page.fetch_limit()?;
        let items = self
            .metadata()
            .iam_list::<T>(self.account, page.prefix(), page.after(), limit)
            .await?;
        page.build_page(items, |item| item.name().to_ascii_lowercase())
    }

    /// Returns the inline and attached policies of a user, group or role.
    pub(super) async fn documents_of(&self, holder_id: &str) -> Result<Vec<String>> {
        let inline = self.metadata().inline_policies(holder_id).await?;
        let mut documents: Vec<String> = inline.into_iter().map(|it| it.document).collect();
        for arn in self.metadata().attached_policies(holder_id).await? {
            documents.push(self.default_document(&arn).await?);
        }
        Ok(documents)
    }

    /// Returns the policies of a role, or of a user and its groups.
    pub(super) async fn documents_with_groups(&self, id: &str) -> Result<Vec<String>> {
        let mut documents = self.documents_of(id).await?;
        for group in self.metadata().groups_of_user(id).await? {
            documents.extend(self.documents_of(&group.id).await?);
        }
        Ok(documents)
    }

    pub(super) async fn check_holds_no_policies(&self, holder_id: &str) -> Result<()> {
        if !self
            .metadata()
            .attached_policies(holder_id)
            .await?
            .is_empty()
        {
            return Err(IamError::delete_conflict("detach all policies"));
        }
        if !self.metadata().inline_policies(holder_id).await?.is_empty() {
            return Err(IamError::delete_conflict("delete policies"));
        }
        Ok(())
    }
}
