//! The IAM calls on users and their tags. They are methods of [`Session`], which is one
//! authenticated request. Its method `change` takes a closure that validates the call and returns
//! the changes to commit. The closure runs again after a concurrent change.

use std::collections::BTreeMap;

use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamUser};

use super::error::{IamError, Result};
use super::names::{self, MAX_USER_NAME_LEN, TagCase};
use super::{Page, PageRequest, Session, limits};
use crate::keys::pair::random_id;

impl Session {
    /// Creates a user without permissions. Setting tags also requires `iam:TagUser`.
    #[boxed]
    pub async fn create_user(
        &self,
        name: &str,
        path: Option<&str>,
        tags: &[(String, String)],
    ) -> Result<IamUser> {
        const ACTION: &str = "iam:CreateUser";
        names::check_name("user", name, MAX_USER_NAME_LEN)?;
        let user = IamUser {
            id: random_id("AIDA", 17),
            account: self.account,
            name: name.to_owned(),
            path: names::checked_path(path)?,
            created_ms: self.now_ms(),
            tags: TagCase::Ignored.edit(&BTreeMap::new(), tags, &[])?,
        };
        self.authorize_on(ACTION, &user)?;
        if !tags.is_empty() {
            self.authorize_on("iam:TagUser", &user)?;
        }
        self.change(ACTION, name, || async {
            self.check_name_is_free::<IamUser>(name).await?;
            let count = self.metadata().iam_count::<IamUser>(self.account).await?;
            limits::check("UsersPerAccount", count + 1, limits::USERS_PER_ACCOUNT)?;
            Ok((user.clone(), vec![IamChange::PutUser(user.clone())]))
        })
        .await
    }

    /// Returns a user.
    #[boxed]
    pub async fn get_user(&self, name: &str) -> Result<IamUser> {
        self.find("iam:GetUser", name).await
    }

    /// Lists the users, ordered by name.
    #[boxed]
    pub async fn list_users(&self, page: &PageRequest) -> Result<Page<IamUser>> {
        self.list("iam:ListUsers", page).await
    }

    /// Renames or moves a user. The action must be allowed on the old and on the new ARN.
    #[boxed]
    pub async fn update_user(
        &self,
        name: &str,
        new_name: Option<&str>,
        new_path: Option<&str>,
    ) -> Result<()> {
        const ACTION: &str = "iam:UpdateUser";
        self.change(ACTION, name, || async {
            let old: IamUser = self.find(ACTION, name).await?;
            let new = IamUser {
                name: new_name.unwrap_or(&old.name).to_owned(),
                path: names::checked_path(new_path.or(Some(&old.path)))?,
                ..old.clone()
            };
            names::check_name("user", &new.name, MAX_USER_NAME_LEN)?;
            self.authorize_on(ACTION, &new)?;
            if !new.name.eq_ignore_ascii_case(&old.name) {
                self.check_name_is_free::<IamUser>(&new.name).await?;
            }
            self.check_may_relabel(old.user(), new.user()).await?;
            Ok(((), vec![IamChange::PutUser(new)]))
        })
        .await
    }

    /// Deletes a user that has no keys, policies or groups.
    #[boxed]
    pub async fn delete_user(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteUser";
        self.change(ACTION, name, || async {
            let user: IamUser = self.find(ACTION, name).await?;
            if !self
                .metadata()
                .keys_of(self.account, Some(&user.id))
                .await?
                .is_empty()
            {
                return Err(IamError::delete_conflict("delete access keys"));
            }
            if !self.metadata().groups_of_user(&user.id).await?.is_empty() {
                return Err(IamError::delete_conflict("remove the user from all groups"));
            }
            self.check_holds_no_policies(&user.id).await?;
            Ok(((), vec![IamChange::DeleteUser(user.id)]))
        })
        .await
    }

    /// Adds or replaces tags.
    #[boxed]
    pub async fn tag_user(&self, name: &str, tags: &[(String, String)]) -> Result<()> {
        self.edit_user_tags("iam:TagUser", name, tags, &[]).await
    }

    /// Removes tags. Keys that the user does not have are ignored.
    #[boxed]
    pub async fn untag_user(&self, name: &str, keys: &[String]) -> Result<()> {
        self.edit_user_tags("iam:UntagUser", name, &[], keys).await
    }

    /// Lists a user's tags, ordered by key.
    #[boxed]
    pub async fn list_user_tags(
        &self,
        name: &str,
        page: &PageRequest,
    ) -> Result<Page<(String, String)>> {
        let user: IamUser = self.find("iam:ListUserTags", name).await?;
        page.select(user.tags.into_iter().collect(), |(key, _)| key.clone())
    }

    async fn edit_user_tags(
        &self,
        action: &str,
        name: &str,
        added: &[(String, String)],
        removed: &[String],
    ) -> Result<()> {
        self.change(action, name, || async {
            let old: IamUser = self.find(action, name).await?;
            let new = IamUser {
                tags: TagCase::Ignored.edit(&old.tags, added, removed)?,
                ..old.clone()
            };
            self.check_may_relabel(old.user(), new.user()).await?;
            Ok(((), vec![IamChange::PutUser(new)]))
        })
        .await
    }
}
