//! Accounts, which own buckets, and their users.
//!
//! The *first account* is the built-in account that every store starts with. Only its principals
//! can administer the cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The canonical id of the first account. It must not change, because clients have seen it as the
/// owner of buckets and objects.
pub const FIRST_CANONICAL_ID: &str =
    "d1580d2df7f24b6f5e2a861eba2918755c3a7246b7068817e349d8adc66a8566";
/// The display name of the first account.
pub const FIRST_NAME: &str = "holdfast";

/// The stable id of an account. It is written as 12 digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct AccountId(u64);

impl AccountId {
    /// The built-in account that every store has. Only its principals can administer the cluster.
    pub const FIRST: Self = Self(100_000_000_001);

    /// Returns `None` if the number has more than 12 digits.
    pub const fn new(number: u64) -> Option<Self> {
        if number < 1_000_000_000_000 {
            Some(Self(number))
        } else {
            None
        }
    }

    /// Parses an id of exactly 12 digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|_| is_valid).map(Self)
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Whether this is [`Self::FIRST`].
    pub const fn is_first(self) -> bool {
        self.0 == Self::FIRST.0
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012}", self.0)
    }
}

impl From<AccountId> for String {
    fn from(id: AccountId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for AccountId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("an account id has 12 digits")
    }
}

/// An owner of buckets, objects and users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The id in ARNs.
    pub id: AccountId,
    /// The id in ACLs and in `Owner` elements.
    pub canonical_id: String,
    /// The display name.
    pub name: String,
}

impl Account {
    /// Returns the account with the id [`AccountId::FIRST`].
    pub fn first() -> Self {
        Self {
            id: AccountId::FIRST,
            canonical_id: FIRST_CANONICAL_ID.to_owned(),
            name: FIRST_NAME.to_owned(),
        }
    }
}

/// A principal that has only the permissions of its policies, with the attributes that policies can
/// refer to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The kind of record that `id` and `name` belong to.
    pub kind: UserKind,
    /// The id of the IAM user, the role or the provider.
    pub id: String,
    /// The name of the IAM user or the role. For a federated user, a name to display.
    pub name: String,
    /// The IAM path, which begins and ends with `/`.
    pub path: String,
    /// Keys and values for `aws:PrincipalTag/KEY`.
    pub tags: Vec<(String, String)>,
}

/// The source of a [`User`]'s policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserKind {
    /// An IAM user and its groups.
    Iam,
    /// A role that was assumed.
    Role {
        /// The session name that the client chose.
        session_name: String,
    },
    /// The groups of a person who signed in to the console through an OpenID Connect provider.
    Federated {
        /// The provider's name: its issuer without the scheme.
        provider: String,
        /// The claim `sub`.
        subject: String,
    },
}
