//! The changes that [`crate::Metadata::change_iam`] applies.

use holdfast_identity::AccountId;
use holdfast_model::ldap::BindPassword;

use super::{
    AccountRecord, IamGroup, IamRole, IamUser, InlinePolicy, ManagedPolicy, OidcProvider,
    PolicyVersion,
};
use crate::model::AccessKey;

/// Identifies one state of all accounts, IAM records and access keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IamVersion(pub(crate) String);

/// One change. A holder is a user, a group or a role.
///
/// `Put…` creates a record or replaces the one with the same id. A name that is taken fails with
/// `Exists`. A record that is referred to or deleted and does not exist, or is in another account,
/// fails with `NotFound`.
///
/// Deleting a user or role, or renaming a user, also ends the grants to its name in all bucket and
/// trust policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IamChange {
    /// Creates or renames an account.
    PutAccount(AccountRecord),
    /// Deletes an account with its users, groups, policies and keys. Refused while it owns buckets,
    /// and for the built-in first account.
    DeleteAccount(AccountId),
    /// Creates or updates a user.
    PutUser(IamUser),
    /// Deletes the user with this id, with its keys, memberships, inline policies and attachments.
    DeleteUser(String),
    /// Creates or updates a group.
    PutGroup(IamGroup),
    /// Deletes the group with this id, with its memberships, inline policies and attachments.
    DeleteGroup(String),
    /// Creates or updates a role.
    PutRole(IamRole),
    /// Deletes the role with this id, with its sessions, inline policies and attachments.
    DeleteRole(String),
    /// Creates or updates a provider. The policies of its groups count as attached to it.
    PutProvider(Box<OidcProvider>),
    /// Encrypts and stores the bind password of a directory.
    SetBindPassword {
        /// The directory.
        provider_id: String,
        /// The password.
        password: BindPassword,
    },
    /// Deletes the provider with this id, with the sessions that its tokens were exchanged for.
    DeleteProvider(String),
    /// Creates or updates a managed policy. Its default version must exist when all changes are
    /// applied.
    PutPolicy(ManagedPolicy),
    /// Deletes the managed policy with this id, with its versions and attachments.
    DeletePolicy(String),
    /// Adds a version to a managed policy.
    PutPolicyVersion {
        /// The policy.
        policy_id: String,
        /// The version.
        version: PolicyVersion,
    },
    /// Deletes a version other than the default one.
    DeletePolicyVersion {
        /// The policy.
        policy_id: String,
        /// The version.
        number: u32,
    },
    /// Adds a user to a group, unless it is a member.
    AddMember {
        /// The group.
        group_id: String,
        /// The user.
        user_id: String,
    },
    /// Removes a user from a group.
    RemoveMember {
        /// The group.
        group_id: String,
        /// The user.
        user_id: String,
    },
    /// Creates or replaces an inline policy.
    PutInlinePolicy {
        /// The user, group or role.
        holder_id: String,
        /// The policy.
        policy: InlinePolicy,
    },
    /// Deletes an inline policy.
    DeleteInlinePolicy {
        /// The user, group or role.
        holder_id: String,
        /// The policy's name.
        name: String,
    },
    /// Attaches a managed or built-in policy, unless it is attached.
    Attach {
        /// The user, group or role.
        holder_id: String,
        /// Exactly [`ManagedPolicy::arn`], or the ARN of a built-in policy.
        policy_arn: String,
    },
    /// Detaches a policy.
    Detach {
        /// The user, group or role.
        holder_id: String,
        /// The ARN exactly as it was attached.
        policy_arn: String,
    },
    /// Adds an access key.
    CreateKey(AccessKey),
    /// Disables or enables an access key.
    SetKeyDisabled {
        /// The key.
        access_key: String,
        /// Whether it is refused from now on.
        disabled: bool,
    },
    /// Deletes this access key.
    DeleteKey(String),
}
