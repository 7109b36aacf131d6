//! The API for reading IAM entities.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_model::ldap::LdapSettings;
use holdfast_model::oidc::OidcSettings;
use serde::{Deserialize, Serialize};

use super::roles::RoleSettings;
use crate::endpoint::endpoints;

endpoints! {
    /// Lists one page of accounts, users, groups, roles, providers or policies.
    ListIamEntities(kind; account, after): GET "/admin/v1/iam/entities/{kind}",
        () => EntitiesView;
    /// Shows an account, a user, a group, a role, a provider or a policy.
    GetIamEntity(kind, name; account): GET "/admin/v1/iam/entities/{kind}/{name}",
        () => EntityView;
    /// Lists the keys of a user, or the root keys of an account, with their last use.
    ListIamKeys(; account, user): GET "/admin/v1/iam/keys",
        () => IamKeysView;
}

/// A kind of entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntityKind {
    /// An account.
    Account,
    /// A user.
    User,
    /// A group.
    Group,
    /// A managed or built-in policy.
    Policy,
    /// A role.
    Role,
    /// An OpenID Connect provider.
    OidcProvider,
    /// An LDAP directory. An account has at most one, with the name `directory`.
    Ldap,
}

impl fmt::Display for EntityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Account => "account",
            Self::User => "user",
            Self::Group => "group",
            Self::Policy => "policy",
            Self::Role => "role",
            Self::OidcProvider => "oidc-provider",
            Self::Ldap => "ldap",
        })
    }
}

/// A page of entities.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EntitiesView {
    /// The entities, by name.
    pub entities: Vec<EntityView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// An account, a user, a group, a role, a provider or a policy. Fields that do not apply to its kind are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EntityView {
    /// Its name.
    pub name: String,
    /// Its id; 12 digits for an account.
    pub id: String,
    /// Its ARN.
    pub arn: String,
    /// When it was created, in milliseconds since 1970; 0 if it is built in.
    pub created_ms: u64,
    /// The groups of a user.
    pub groups: Vec<String>,
    /// The users in a group.
    pub members: Vec<String>,
    /// The ARNs of the policies that are attached to a user, group or role.
    pub policies: Vec<String>,
    /// The documents of the inline policies of a user, group or role, by name.
    pub inline: BTreeMap<String, String>,
    /// The document of a policy that is in force.
    pub document: Option<String>,
    /// The number of users, groups and roles that a policy is attached to.
    pub attachments: u64,
    /// The settings of a role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleSettings>,
    /// The settings of a provider. `docs/roles.md` lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub provider: Option<OidcSettings>,
    /// The settings of a directory, without its bind password. `docs/roles.md` lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub directory: Option<LdapSettings>,
}

/// The keys of one user or account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct IamKeysView {
    /// The keys, by id.
    pub keys: Vec<IamKeyView>,
}

/// A key without its secret. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct IamKeyView {
    /// Its id.
    pub access_key: String,
    /// What it is for.
    pub description: String,
    /// `enabled`, `disabled` or `expired`.
    pub state: String,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Its last recorded use. Uses within the following 15 minutes are not recorded.
    pub last_used_ms: Option<u64>,
    /// The document that limits its rights.
    pub policy: Option<String>,
}
