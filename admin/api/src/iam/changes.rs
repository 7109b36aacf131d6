//! The API for changes to IAM entities.

use std::fmt;

use holdfast_identity::PolicyKind;
use holdfast_model::ldap::{BindPassword, LdapSettings};
use holdfast_model::oidc::OidcSettings;
use serde::{Deserialize, Serialize};

use super::roles::RoleSettings;
use crate::endpoint::endpoints;
use crate::links::registry::SecretComparisonView;

endpoints! {
    /// Makes one change to accounts, users, groups, roles, providers, policies or keys.
    ChangeIam(; account): POST "/admin/v1/iam/changes",
        IamRequest => IamChangedView;
    /// Reports whether an account's directory has this bind password. It changes nothing.
    CompareBindPassword(; account): POST "/admin/v1/iam/ldap/compare-password",
        BindPasswordRequest => SecretComparisonView, all_rights();
}

/// A password to compare.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BindPasswordRequest {
    /// The password.
    #[cfg_attr(test, schemars(with = "String"))]
    pub bind_password: BindPassword,
}

/// A user, a group or a role, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HolderName {
    /// A user.
    User(String),
    /// A group.
    Group(String),
    /// A role.
    Role(String),
}

impl fmt::Display for HolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Role(name) => write!(f, "role {name}"),
        }
    }
}

/// One change. A `policy` is a name, an ARN or the short name of a built-in policy. A `document` is JSON as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "change", rename_all = "kebab-case", deny_unknown_fields)]
#[allow(missing_docs, reason = "each field is described with its variant")]
pub enum IamRequest {
    /// Creates an account, with a root key unless `without_key` is set. Without `id` it gets a random one.
    CreateAccount {
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        id: Option<String>,
        #[serde(default)]
        without_key: bool,
    },
    /// Renames an account.
    RenameAccount { name: String, new_name: String },
    /// Deletes an account that has only root keys left.
    DeleteAccount { name: String },
    /// Creates a user without rights.
    CreateUser { name: String },
    /// Deletes a user with its keys, sessions, memberships and inline policies.
    DeleteUser { name: String },
    /// Creates a group.
    CreateGroup { name: String },
    /// Deletes a group that has no members or policies.
    DeleteGroup { name: String },
    /// Adds a user to a group.
    AddMember { group: String, user: String },
    /// Removes a user from a group.
    RemoveMember { group: String, user: String },
    /// Creates a role without rights.
    CreateRole {
        name: String,
        #[serde(default)]
        settings: RoleSettings,
    },
    /// Changes the given settings of a role. Its sessions stay.
    UpdateRole {
        name: String,
        settings: RoleSettings,
    },
    /// Deletes a role with its sessions and inline policies.
    DeleteRole { name: String },
    /// Creates the OpenID Connect provider of an issuer, or replaces its settings. `docs/roles.md` lists them.
    PutOidcProvider {
        #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))]
        settings: Box<OidcSettings>,
    },
    /// Deletes a provider by its issuer or name, and ends the sessions that were obtained with its tokens.
    DeleteOidcProvider { name: String },
    /// Tests an LDAP directory, and connects it or replaces its settings. Without `bind_password` the stored one is kept.
    PutLdap {
        #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))]
        settings: Box<LdapSettings>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "Option<String>"))]
        bind_password: Option<BindPassword>,
    },
    /// Disconnects the directory, and ends the sessions of its people.
    DeleteLdap,
    /// Creates a managed policy.
    CreatePolicy { name: String, document: String },
    /// Creates a managed policy that is in force in another store, even if it has a Deny that can never match.
    ImportPolicy { name: String, document: String },
    /// Puts a new version in force, and deletes the oldest one if the policy then has the maximum number.
    UpdatePolicy { policy: String, document: String },
    /// Deletes a policy that is not attached, with all its versions.
    DeletePolicy { policy: String },
    /// Attaches a policy.
    Attach { holder: HolderName, policy: String },
    /// Detaches a policy.
    Detach { holder: HolderName, policy: String },
    /// Creates or replaces an inline policy.
    PutInline {
        holder: HolderName,
        name: String,
        document: String,
    },
    /// Deletes an inline policy.
    DeleteInline { holder: HolderName, name: String },
    /// Creates a key of `user`, or else of the caller or the account. `document` is an upper bound on its rights.
    CreateKey {
        user: Option<String>,
        #[serde(default)]
        description: String,
        expires_ms: Option<u64>,
        document: Option<String>,
    },
    /// Gives a user a key from another store.
    ImportKey { user: String, key: ImportedKey },
    /// Makes requests with a key fail until it is enabled.
    DisableKey { access_key: String },
    /// Accepts a disabled key again.
    EnableKey { access_key: String },
    /// Deletes a key.
    DeleteKey { access_key: String },
}

/// A key whose secret its applications already have.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedKey {
    /// Its id.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
    /// Its purpose.
    #[serde(default)]
    pub description: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// An upper bound on its rights.
    pub document: Option<String>,
    /// Whether it starts disabled.
    #[serde(default)]
    pub disabled: bool,
}

impl fmt::Debug for ImportedKey {
    /// Never shows the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access_key)
    }
}

impl IamRequest {
    /// Returns the policy document that the request stores, if any, and its kind.
    pub fn policy(&self) -> Option<(&str, PolicyKind)> {
        let document = match self {
            Self::CreateRole { settings, .. } | Self::UpdateRole { settings, .. } => {
                return Some((settings.trust.as_deref()?, PolicyKind::Trust));
            }
            Self::CreatePolicy { document, .. }
            | Self::ImportPolicy { document, .. }
            | Self::UpdatePolicy { document, .. }
            | Self::PutInline { document, .. } => document,
            Self::CreateKey { document, .. } => document.as_ref()?,
            Self::ImportKey { key, .. } => key.document.as_ref()?,
            _ => return None,
        };
        Some((document, PolicyKind::Identity))
    }
}

/// Formats the change as an instruction, such as `create user ann`.
impl fmt::Display for IamRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateAccount { name, .. } => write!(f, "create account {name}"),
            Self::RenameAccount { name, new_name } => {
                write!(f, "rename account {name} to {new_name}")
            }
            Self::DeleteAccount { name } => write!(f, "delete account {name}"),
            Self::CreateUser { name } => write!(f, "create user {name}"),
            Self::DeleteUser { name } => write!(f, "delete user {name}"),
            Self::CreateGroup { name } => write!(f, "create group {name}"),
            Self::DeleteGroup { name } => write!(f, "delete group {name}"),
            Self::AddMember { group, user } => write!(f, "add user {user} to group {group}"),
            Self::RemoveMember { group, user } => {
                write!(f, "remove user {user} from group {group}")
            }
            Self::CreateRole { name, .. } => write!(f, "create role {name}"),
            Self::UpdateRole { name, settings } => {
                let given = [
                    ("trust policy", settings.trust.is_some()),
                    ("description", settings.description.is_some()),
                    ("longest session", settings.max_session_seconds.is_some()),
                ];
                let names: Vec<&str> = given.iter().filter(|it| it.1).map(|it| it.0).collect();
                write!(f, "set the {} of role {name}", names.join(" and "))
            }
            Self::DeleteRole { name } => write!(f, "delete role {name}"),
            Self::PutOidcProvider { settings } => {
                write!(f, "set OpenID Connect provider {}", settings.issuer)
            }
            Self::DeleteOidcProvider { name } => write!(f, "delete OpenID Connect provider {name}"),
            Self::PutLdap { settings, .. } => {
                write!(f, "set LDAP directory {}", settings.servers.join(", "))
            }
            Self::DeleteLdap => write!(f, "delete the LDAP directory"),
            Self::CreatePolicy { name, .. } | Self::ImportPolicy { name, .. } => {
                write!(f, "create IAM policy {name}")
            }
            Self::UpdatePolicy { policy, .. } => write!(f, "update IAM policy {policy}"),
            Self::DeletePolicy { policy } => write!(f, "delete IAM policy {policy}"),
            Self::Attach { holder, policy } => write!(f, "attach policy {policy} to {holder}"),
            Self::Detach { holder, policy } => write!(f, "detach policy {policy} from {holder}"),
            Self::PutInline { holder, name, .. } => {
                write!(f, "put inline policy {name} of {holder}")
            }
            Self::DeleteInline { holder, name } => {
                write!(f, "delete inline policy {name} of {holder}")
            }
            Self::CreateKey { .. } => write!(f, "create an access key"),
            Self::ImportKey { user, key } => {
                write!(f, "import access key {} of user {user}", key.access_key)
            }
            Self::DisableKey { access_key } => write!(f, "disable access key {access_key}"),
            Self::EnableKey { access_key } => write!(f, "enable access key {access_key}"),
            Self::DeleteKey { access_key } => write!(f, "delete access key {access_key}"),
        }
    }
}

/// The result of a change. It is the only response that has the secret of a new key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct IamChangedView {
    /// The change, as a message for an operator.
    pub done: String,
    /// The id of the account that the change was made in, or of the new account.
    pub account: String,
    /// The id of a new key.
    pub access_key: Option<String>,
    /// The secret of a new key.
    pub secret_key: Option<String>,
    /// When a new key expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// Why the change may not have its intended effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
