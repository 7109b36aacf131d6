//! Groups and their members. Joining or leaving a group adds or removes all of its policies.
//!
//! The calls are methods of [`Session`], which is one authenticated request. Its method `change`
//! takes a closure that validates the call and returns the changes to commit. The closure runs
//! again after a concurrent change.

use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamGroup, IamUser};

use super::error::{IamError, Result};
use super::names::{self, Entity, MAX_NAME_LEN};
use super::{Page, PageRequest, Session, limits};
use crate::keys::pair::random_id;

impl Session {
    /// Creates a group without members or policies.
    #[boxed]
    pub async fn create_group(&self, name: &str, path: Option<&str>) -> Result<IamGroup> {
        const ACTION: &str = "iam:CreateGroup";
        names::check_name("group", name, MAX_NAME_LEN)?;
        let group = IamGroup {
            id: random_id("AGPA", 17),
            account: self.account,
            name: name.to_owned(),
            path: names::checked_path(path)?,
            created_ms: self.now_ms(),
        };
        self.authorize(ACTION, &group.arn())?;
        self.change(ACTION, name, || async {
            self.check_name_is_free::<IamGroup>(name).await?;
            let count = self.metadata().iam_count::<IamGroup>(self.account).await?;
            limits::check("GroupsPerAccount", count + 1, limits::GROUPS_PER_ACCOUNT)?;
            Ok((group.clone(), vec![IamChange::PutGroup(group.clone())]))
        })
        .await
    }

    /// Returns a group and a page of its members.
    #[boxed]
    pub async fn get_group(
        &self,
        name: &str,
        page: &PageRequest,
    ) -> Result<(IamGroup, Page<IamUser>)> {
        let group: IamGroup = self.find("iam:GetGroup", name).await?;
        let members = self
            .metadata()
            .group_members(&group.id, page.after(), page.fetch_limit()?)
            .await?;
        Ok((
            group,
            page.build_page(members, |user| user.name.to_ascii_lowercase())?,
        ))
    }

    /// Lists the groups, ordered by name.
    #[boxed]
    pub async fn list_groups(&self, page: &PageRequest) -> Result<Page<IamGroup>> {
        self.list("iam:ListGroups", page).await
    }

    /// Renames or moves a group. The action must be allowed on the old and on the new ARN.
    #[boxed]
    pub async fn update_group(
        &self,
        name: &str,
        new_name: Option<&str>,
        new_path: Option<&str>,
    ) -> Result<()> {
        const ACTION: &str = "iam:UpdateGroup";
        self.change(ACTION, name, || async {
            let old: IamGroup = self.find(ACTION, name).await?;
            let new = IamGroup {
                name: new_name.unwrap_or(&old.name).to_owned(),
                path: names::checked_path(new_path.or(Some(&old.path)))?,
                ..old.clone()
            };
            names::check_name("group", &new.name, MAX_NAME_LEN)?;
            self.authorize(ACTION, &new.arn())?;
            if !new.name.eq_ignore_ascii_case(&old.name) {
                self.check_name_is_free::<IamGroup>(&new.name).await?;
            }
            Ok(((), vec![IamChange::PutGroup(new)]))
        })
        .await
    }

    /// Deletes a group that has no members or policies.
    #[boxed]
    pub async fn delete_group(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteGroup";
        self.change(ACTION, name, || async {
            let group: IamGroup = self.find(ACTION, name).await?;
            if !self
                .metadata()
                .group_members(&group.id, None, 1)
                .await?
                .is_empty()
            {
                return Err(IamError::delete_conflict("remove users from group"));
            }
            self.check_holds_no_policies(&group.id).await?;
            Ok(((), vec![IamChange::DeleteGroup(group.id)]))
        })
        .await
    }

    /// Adds a user to a group. Does nothing if the user is already a member.
    #[boxed]
    pub async fn add_user_to_group(&self, group: &str, user: &str) -> Result<()> {
        const ACTION: &str = "iam:AddUserToGroup";
        self.change(ACTION, &format!("{group}/{user}"), || async {
            let group_id = self.find::<IamGroup>(ACTION, group).await?.id;
            let (user_id, groups) = self.memberships(user).await?;
            if groups.iter().any(|it| it.id == group_id) {
                return Ok(((), Vec::new()));
            }
            limits::check("GroupsPerUser", groups.len() + 1, limits::GROUPS_PER_USER)?;
            for document in self.documents_of(&group_id).await? {
                self.check_may_add(&document)?;
            }
            Ok(((), vec![IamChange::AddMember { group_id, user_id }]))
        })
        .await
    }

    /// Removes a user from a group, if it is a member.
    #[boxed]
    pub async fn remove_user_from_group(&self, group: &str, user: &str) -> Result<()> {
        const ACTION: &str = "iam:RemoveUserFromGroup";
        self.change(ACTION, &format!("{group}/{user}"), || async {
            let group_id = self.find::<IamGroup>(ACTION, group).await?.id;
            let (user_id, groups) = self.memberships(user).await?;
            if groups.iter().all(|it| it.id != group_id) {
                return Ok(((), Vec::new()));
            }
            for document in self.documents_of(&group_id).await? {
                self.check_may_remove(&document)?;
            }
            Ok(((), vec![IamChange::RemoveMember { group_id, user_id }]))
        })
        .await
    }

    /// Lists a user's groups, ordered by name.
    #[boxed]
    pub async fn list_groups_for_user(
        &self,
        user: &str,
        page: &PageRequest,
    ) -> Result<Page<IamGroup>> {
        let user: IamUser = self.find("iam:ListGroupsForUser", user).await?;
        let groups = self.metadata().groups_of_user(&user.id).await?;
        page.select(groups, |group| group.name.to_ascii_lowercase())
    }

    /// Returns the id and the groups of a user.
    async fn memberships(&self, name: &str) -> Result<(String, Vec<IamGroup>)> {
        names::check_name("user", name, MAX_NAME_LEN)?;
        let user = self
            .metadata()
            .iam_by_name::<IamUser>(self.account, name)
            .await?;
        let user = user.ok_or_else(|| IamError::not_found("user", name))?;
        let groups = self.metadata().groups_of_user(&user.id).await?;
        Ok((user.id, groups))
    }
}
