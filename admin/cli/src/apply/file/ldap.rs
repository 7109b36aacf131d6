//! The `[[ldap]]` sections of a cluster file: one directory for each account. The bind password is
//! read from a separate file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use holdfast_model::ldap::{BindPassword, DIRECTORY_NAME, LdapSettings};
use serde::Deserialize;
use toml::Spanned;

use super::{ClusterFile, links};
use crate::iam::document::read_password;

/// `[[ldap]]`. The entry replaces all settings of the directory.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct LdapEntry {
    /// The name among the file's IAM entities, which the file does not give.
    #[serde(skip, default = "name")]
    pub(super) name: Spanned<String>,
    pub(in crate::apply) account: Option<String>,
    servers: Spanned<Vec<String>>,
    /// PEM text or a path.
    ca: Option<String>,
    bind_dn: Option<String>,
    bind_password_file: Option<PathBuf>,
    #[serde(skip)]
    pub(in crate::apply) bind_password: Option<BindPassword>,
    bases: Vec<String>,
    user_filter: Option<String>,
    #[serde(default)]
    group_bases: Vec<String>,
    group_filter: Option<String>,
    #[serde(default)]
    groups: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    people: BTreeMap<String, Vec<String>>,
    #[serde(default, deserialize_with = "super::roles::key_lifetime")]
    key_lifetime: Option<u32>,
}

fn name() -> Spanned<String> {
    Spanned::new(0..0, DIRECTORY_NAME.to_owned())
}

impl LdapEntry {
    pub(in crate::apply) fn settings(&self) -> LdapSettings {
        let entry = self.clone();
        LdapSettings {
            servers: entry.servers.into_inner(),
            ca: entry.ca,
            bind_dn: entry.bind_dn,
            bases: entry.bases,
            user_filter: entry.user_filter,
            group_bases: entry.group_bases,
            group_filter: entry.group_filter,
            groups: entry.groups,
            people: entry.people,
            key_lifetime_seconds: entry.key_lifetime,
        }
    }
}

impl ClusterFile {
    /// Gives each entry's name the position of its `servers`, for messages.
    pub(super) fn locate_directories(&mut self) {
        for entry in &mut self.ldap {
            entry.name = Spanned::new(entry.servers.span(), DIRECTORY_NAME.to_owned());
        }
    }

    /// Reads the files that the entries refer to, relative to `folder`.
    pub(super) fn load_directories(&mut self, folder: &Path) -> anyhow::Result<()> {
        for entry in &mut self.ldap {
            if let Some(file) = &entry.bind_password_file {
                let password = read_password(&folder.join(file));
                entry.bind_password = Some(password.context("bind_password_file of [[ldap]]")?);
            }
            if let Some(ca) = entry.ca.as_mut().filter(|it| !it.contains("-----BEGIN")) {
                *ca = links::read(&folder.join(&*ca)).context("ca of [[ldap]]")?;
            }
        }
        Ok(())
    }
}
