//! The subset of instance profiles that Ansible's `iam_role` uses. A profile has the name and path
//! of a role, can hold only that role, and is deleted with it.

use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamRole, InstanceProfile};

use crate::Session;
use crate::error::{IamError, Result};
use crate::names::{self, MAX_NAME_LEN};

const KIND: &str = "instance profile";

impl Session {
    /// Returns the role of the profile `name`.
    #[boxed]
    pub async fn get_instance_profile(&self, name: &str) -> Result<IamRole> {
        let role = self.role_of_profile("iam:GetInstanceProfile", name).await?;
        role.filter(|it| it.instance_profile.is_some())
            .ok_or_else(|| IamError::not_found(KIND, name))
    }

    /// Changes the profile `name` from one state to another, and returns its role. `None` stands for no profile.
    #[boxed]
    pub async fn change_instance_profile(
        &self,
        action: &str,
        name: &str,
        from: Option<InstanceProfile>,
        to: Option<InstanceProfile>,
    ) -> Result<IamRole> {
        self.change(action, name, || async {
            let role = self.role_of_profile(action, name).await?;
            let state = role.as_ref().and_then(|it| it.instance_profile);
            if state != from {
                return Err(match (state, from) {
                    (None, _) => IamError::not_found(KIND, name),
                    (_, None) => IamError::EntityAlreadyExists(format!("Instance Profile {name} already exists.")),
                    (Some(InstanceProfile::Empty), _) => IamError::NoSuchEntity(format!("Instance Profile {name} has no role.")),
                    _ => IamError::InvalidInput(format!("Instance Profile {name} has a role. Remove the role first.")),
                });
            }
            let mut role = role.ok_or_else(|| IamError::InvalidInput(format!("An instance profile needs a role of the same name. Create the role {name} first.")))?;
            role.instance_profile = to;
            Ok((role.clone(), vec![IamChange::PutRole(role)]))
        })
        .await
    }

    async fn role_of_profile(&self, action: &str, name: &str) -> Result<Option<IamRole>> {
        names::check_name(KIND, name, MAX_NAME_LEN)?;
        let role = self
            .metadata()
            .iam_by_name::<IamRole>(self.account, name)
            .await?;
        let (path, name) = role
            .as_ref()
            .map_or(("/", name), |it| (it.path.as_str(), it.name.as_str()));
        self.authorize(
            action,
            &names::arn(self.account, "instance-profile", path, name),
        )?;
        Ok(role)
    }
}
