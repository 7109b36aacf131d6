//! The stored IAM records.
//!
//! Ids are chosen by the IAM service and are unique over all accounts and kinds. Names are unique
//! within an account and kind, without regard to ASCII case.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_identity::{Account, AccountId, User, UserKind};
use holdfast_model::oidc::DEFAULT_KEY_LIFETIME_SECONDS;
pub use holdfast_model::oidc::OidcSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Directory;

/// An account. Every store has a built-in *first account*, whose principals can administer it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountRecord {
    /// Its 12-digit id.
    pub id: AccountId,
    /// Its id in ACLs. It never changes.
    pub canonical_id: String,
    /// Its display name, unique without regard to ASCII case.
    pub name: String,
    /// When it was created; 0 for the first account.
    pub created_ms: u64,
}

impl AccountRecord {
    /// The account as policies and ACLs see it.
    pub fn account(&self) -> Account {
        Account {
            id: self.id,
            canonical_id: self.canonical_id.clone(),
            name: self.name.clone(),
        }
    }
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamUser {
    /// Its stable id.
    pub id: String,
    /// Its account.
    pub account: AccountId,
    /// Its name.
    pub name: String,
    /// Begins and ends with `/`.
    pub path: String,
    /// When it was created.
    pub created_ms: u64,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
}

impl IamUser {
    /// The user as policies see it.
    pub fn user(&self) -> User {
        User {
            kind: UserKind::Iam,
            id: self.id.clone(),
            name: self.name.clone(),
            path: self.path.clone(),
            tags: self.tags.clone().into_iter().collect(),
        }
    }
}

/// A group of users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamGroup {
    /// Its stable id.
    pub id: String,
    /// Its account.
    pub account: AccountId,
    /// Its name.
    pub name: String,
    /// Begins and ends with `/`.
    pub path: String,
    /// When it was created.
    pub created_ms: u64,
}

/// A set of policies that trusted callers can assume for a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamRole {
    /// Its stable id.
    pub id: String,
    /// Its account.
    pub account: AccountId,
    /// Its name.
    pub name: String,
    /// Begins and ends with `/`.
    pub path: String,
    /// Its description.
    pub description: String,
    /// The trust policy, byte for byte.
    pub trust: String,
    /// The longest duration of a session.
    pub max_session_seconds: u32,
    /// When it was created.
    pub created_ms: u64,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// The instance profile of the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_profile: Option<InstanceProfile>,
}

/// An instance profile grants nothing here. It is recorded because Ansible creates one with each
/// role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceProfile {
    /// Its role has not been added.
    Empty,
    /// Its role has been added.
    WithRole,
}

impl IamRole {
    /// One of its sessions as policies see it.
    pub fn user(&self, session_name: &str) -> User {
        User {
            kind: UserKind::Role {
                session_name: session_name.to_owned(),
            },
            id: self.id.clone(),
            name: self.name.clone(),
            path: self.path.clone(),
            tags: self.tags.clone().into_iter().collect(),
        }
    }
}

/// An OpenID Connect provider whose tokens an account accepts, or the account's LDAP directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcProvider {
    /// Its stable id.
    pub id: String,
    /// Its account.
    pub account: AccountId,
    /// The issuer without its scheme and without a final `/`.
    pub name: String,
    /// When it was created.
    pub created_ms: u64,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// Stored for IAM clients, and not used.
    pub thumbprints: Vec<String>,
    /// The operator's settings.
    pub settings: OidcSettings,
    /// Set if it is a directory. Of `settings`, only the groups and the key lifetime then apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Directory>,
}

impl OidcProvider {
    /// Returns whether people can sign in to the console through it.
    pub const fn has_console(&self) -> bool {
        self.settings.console_client.is_some() || self.directory.is_some()
    }

    /// Returns the key lifetime in force, which is 0 if the console does not use the provider.
    pub fn key_lifetime_ms(&self) -> u64 {
        let seconds = self.settings.key_lifetime_seconds;
        match self.has_console() {
            true => u64::from(seconds.unwrap_or(DEFAULT_KEY_LIFETIME_SECONDS)) * 1000,
            false => 0,
        }
    }

    /// A person who signed in through it, as policies see them.
    pub fn user(&self, subject: &str, name: &str) -> User {
        User {
            kind: UserKind::Federated {
                provider: self.name.clone(),
                subject: subject.to_owned(),
            },
            id: self.id.clone(),
            name: name.to_owned(),
            path: "/".to_owned(),
            tags: Vec::new(),
        }
    }
}

/// A policy that can be attached to users, groups and roles. Its documents are [`PolicyVersion`]s.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedPolicy {
    /// Its stable id.
    pub id: String,
    /// Its account.
    pub account: AccountId,
    /// Its name.
    pub name: String,
    /// Begins and ends with `/`.
    pub path: String,
    /// Attachments refer to it by exactly this text. It never changes.
    pub arn: String,
    /// Its description.
    pub description: String,
    /// The number of the version that is in force.
    pub default_version: u32,
    /// The highest version number ever used, so that no number is reused.
    pub last_version: u32,
    /// When it was created.
    pub created_ms: u64,
    /// When a version was last added.
    pub updated_ms: u64,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
}

/// One document of a managed policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyVersion {
    /// 1 for `v1`.
    pub number: u32,
    /// The JSON, byte for byte.
    pub document: String,
    /// When it was created.
    pub created_ms: u64,
}

/// A policy that is part of one user, group or role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InlinePolicy {
    /// Unique within its holder, without regard to ASCII case.
    pub name: String,
    /// The JSON, byte for byte.
    pub document: String,
}

/// The last recorded use of an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyUse {
    /// The time of the use. Later uses within [`KEY_USE_INTERVAL`] are not recorded.
    pub used_ms: u64,
    /// The service that was called, such as `s3`.
    pub service: String,
    /// The region of the process that was called.
    pub region: String,
}

/// A process records the use of a key at most once in this time. AWS uses the same interval.
pub const KEY_USE_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// A user, group, role, provider or managed policy.
pub trait IamEntity: Serialize + DeserializeOwned + Send {
    /// The word for its kind, as in its ARN.
    const KIND: &'static str;
}

impl IamEntity for IamUser {
    const KIND: &'static str = "user";
}

impl IamEntity for IamGroup {
    const KIND: &'static str = "group";
}

impl IamEntity for ManagedPolicy {
    const KIND: &'static str = "policy";
}

impl IamEntity for IamRole {
    const KIND: &'static str = "role";
}

impl IamEntity for OidcProvider {
    const KIND: &'static str = "oidc-provider";
}
