//! Plans changes to the settings of LDAP directories.

use holdfast_admin_api::iam::changes::IamRequest;
use holdfast_model::ldap::{DIRECTORY_NAME, LdapSettings};

use super::{Cluster, DesiredEntity, Setting, digest, note_name, policy_key};
use crate::apply::file::LdapEntry;

/// Returns the name under which `apply` records the entry's directory.
pub(in crate::apply) fn directory_note(entry: &LdapEntry) -> String {
    note_name("ldap", entry.account.as_deref(), DIRECTORY_NAME)
}

pub(super) fn directory(entry: &LdapEntry, cluster: &Cluster) -> DesiredEntity {
    let note = directory_note(entry);
    let put = IamRequest::PutLdap {
        settings: Box::new(entry.settings()),
        bind_password: entry.bind_password.clone(),
    };
    let stored = cluster.entity(&note).and_then(|it| it.directory.clone());
    let setting = stored.map(|stored| {
        let mut wanted = digest(&comparable_directory(entry.settings()).to_string());
        // The record of applied values must not allow guessing the password, so it has no digest.
        if cluster.outdated_passwords.contains(&note) {
            wanted.push_str(" with another password");
        }
        Setting {
            note: format!("{note}/settings"),
            now: digest(&comparable_directory(stored).to_string()),
            wanted: Some(wanted),
            default_value: None,
            words: None,
        }
    });
    DesiredEntity {
        note,
        account: entry.account.clone(),
        settings: Vec::from_iter(setting.map(|it| (it, Some(put.clone())))),
        create: put,
    }
}

/// Returns the settings in a form that does not depend on how policies are named, or on line
/// endings.
pub(super) fn comparable_directory(mut settings: LdapSettings) -> serde_json::Value {
    for policies in (settings.groups.values_mut()).chain(settings.people.values_mut()) {
        *policies = policies.iter().map(|it| policy_key(it)).collect();
        policies.sort();
    }
    settings.ca = settings.ca.map(|it| it.split_whitespace().collect());
    serde_json::json!(settings)
}
