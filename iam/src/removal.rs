//! Deletes a user or role together with its dependent records, in one transaction. AWS's own calls
//! don't allow that.
//!
//! The caller must be allowed the action of each individual step, so that a Deny of any step
//! applies here too. Normally, removing a policy with a Deny also requires the permissions that it
//! denies. That check is skipped here, because the user or role that would gain them is deleted
//! too.

use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamRole, IamUser};

use super::error::Result;
use super::{Holder, Session};

impl Session {
    /// Deletes a user with its keys, sessions, memberships and policies.
    #[boxed]
    pub async fn remove_user(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteUser";
        self.change(ACTION, name, || async {
            let user: IamUser = self.find(ACTION, name).await?;
            let keys = self.metadata().keys_of(self.account, Some(&user.id));
            if !keys.await?.is_empty() {
                self.authorize_on("iam:DeleteAccessKey", &user)?;
            }
            for group in self.metadata().groups_of_user(&user.id).await? {
                self.authorize_on("iam:RemoveUserFromGroup", &group)?;
            }
            self.authorize_policy_removal(Holder::User(name), &user.id)
                .await?;
            Ok(((), vec![IamChange::DeleteUser(user.id)]))
        })
        .await
    }

    /// Deletes a role with its sessions and policies.
    #[boxed]
    pub async fn remove_role(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteRole";
        self.change(ACTION, name, || async {
            let role: IamRole = self.find(ACTION, name).await?;
            self.authorize_policy_removal(Holder::Role(name), &role.id)
                .await?;
            Ok(((), vec![IamChange::DeleteRole(role.id)]))
        })
        .await
    }

    async fn authorize_policy_removal(&self, holder: Holder<'_>, id: &str) -> Result<()> {
        for arn in self.metadata().attached_policies(id).await? {
            let action = format!("iam:Detach{}Policy", holder.noun());
            self.holder_id(&action, holder, Some(&arn)).await?;
        }
        if !self.metadata().inline_policies(id).await?.is_empty() {
            let action = format!("iam:Delete{}Policy", holder.noun());
            self.holder_id(&action, holder, None).await?;
        }
        Ok(())
    }
}
