//! The settings of an LDAP directory, such as Active Directory or OpenLDAP.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The name of an account's only directory in the admin API and in cluster files.
pub const DIRECTORY_NAME: &str = "directory";

/// The operator's settings for a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LdapSettings {
    /// Servers with the same content, the preferred one first: `ldaps://HOST`, `ldap://HOST` or
    /// `HOST`, each with an optional port.
    pub servers: Vec<String>,
    /// PEM certificates for verifying the servers, instead of the system's roots.
    pub ca: Option<String>,
    /// The DN of the account that searches. `None` searches anonymously.
    pub bind_dn: Option<String>,
    /// The DNs below which people are searched.
    pub bases: Vec<String>,
    /// The filter that finds a person, with `%s` for the name.
    pub user_filter: Option<String>,
    /// The DNs below which groups are searched, instead of `bases`.
    pub group_bases: Vec<String>,
    /// The filter that finds all groups of a person, with `%d` for the DN and `%s` for the name.
    pub group_filter: Option<String>,
    /// The policies of each group, by its `cn` or DN.
    pub groups: BTreeMap<String, Vec<String>>,
    /// The policies of single people, by their name or DN.
    pub people: BTreeMap<String, Vec<String>>,
    /// For how long after a sign-in its personal keys and share links may last.
    pub key_lifetime_seconds: Option<u32>,
}

/// The password of [`LdapSettings::bind_dn`]. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BindPassword(pub String);

impl BindPassword {
    /// Takes the text of a file without its final line break. Spaces belong to the password.
    pub fn from_file(text: &str) -> Self {
        Self(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

impl std::fmt::Debug for BindPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BindPassword")
    }
}
