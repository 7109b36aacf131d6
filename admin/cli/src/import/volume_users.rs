//! Imports MinIO's users when `holdfast server` starts on a *volume*: the data folders of a stopped
//! MinIO.

use std::collections::BTreeMap;
use std::path::PathBuf;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::IamRequest;
use holdfast_admin_api::iam::entities::EntityKind;
use holdfast_identity::PolicyKind;
use holdfast_identity::minio_policy::translate;
use holdfast_minio::Volume;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::ImportIamArgs;
use super::iam::{self, ORIGIN};
use super::minio_export::{Export, Key, User};
use crate::Admin;
use crate::snapshots::text::printable;

impl Admin {
    /// Imports MinIO's users, groups, policies and keys. If MinIO has run again since an earlier
    /// import (`has_run`), imports nothing, and only disables the keys that MinIO has changed or
    /// deleted. `key_rights` holds a hash of each key's rights for that comparison, and is updated.
    ///
    /// Returns a line for each entry that needs the operator's attention, and the number of changes
    /// that the import made or, with `has_run`, would make.
    pub async fn import_identities(
        &self,
        volume: &Volume,
        root_user: Option<&str>,
        has_run: bool,
        key_rights: &mut BTreeMap<String, String>,
    ) -> anyhow::Result<(Vec<String>, u64)> {
        let mut export = Export::of_volume(volume, root_user)?;
        export.grant_root_rights_if_used(root_user)?;
        // `holdfast server` gives the DNs of a directory their policies. Their service accounts are
        // still reported.
        export
            .external
            .retain(|it| !it.contains('=') || it.ends_with(" (external)"));
        let mut lines = match has_run {
            true => self.disable_changed_keys(&export, key_rights).await?,
            false => Vec::new(),
        };
        *key_rights = keys(&export)
            .map(|(id, (user, key))| (id.clone(), rights_hash(&export, user, key)))
            .collect();
        let args = ImportIamArgs {
            file: PathBuf::new(),
            dry_run: has_run,
            root_user: None,
            account: None,
        };
        let report = iam::import(self, &args, &export).await?;
        lines.extend(
            report
                .skipped
                .iter()
                .map(|it| printable(&format!("{}: {}", it.entry, it.text))),
        );
        Ok((lines, report.changes))
    }

    async fn disable_changed_keys(
        &self,
        export: &Export,
        previous_hashes: &BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<String>> {
        let (exported, mut lines) = (BTreeMap::from_iter(keys(export)), Vec::new());
        for user in self.all_entities(EntityKind::User, None).await?.entities {
            let local_keys = self
                .fetch(api::ListIamKeys::new().user(Some(&user.name)).request())
                .await?
                .keys;
            for id in local_keys
                .into_iter()
                .filter(|it| it.state == "enabled" && it.description.starts_with(ORIGIN))
                .map(|it| it.access_key)
            {
                let is_changed = match (previous_hashes.get(&id), exported.get(&id)) {
                    (None, _) => false,
                    (Some(_), None) => true,
                    (Some(before), Some((user, key))) => {
                        *before != rights_hash(export, user, key)
                            || self.client.is_secret_wrong(&id, &key.secret_key).await
                    }
                };
                if is_changed {
                    lines.push(printable(&format!(
                        "key {id}: MinIO has changed or deleted it, so it is disabled here. To take the change over, delete user {} \
                         with its keys and policies, and run `holdfast admin import iam`",
                        user.name
                    )));
                    self.fetch(
                        api::ChangeIam::new().with(&IamRequest::DisableKey { access_key: id }),
                    )
                    .await?;
                }
            }
        }
        Ok(lines)
    }
}

fn keys(export: &Export) -> impl Iterator<Item = (&String, (&User, &Key))> {
    let users = export.users.values();
    users.flat_map(|user| user.keys.iter().map(move |(id, key)| (id, (user, key))))
}

/// Returns a hash of everything, except the secret, that determines a key's rights. The policies
/// are translated first, which sorts the lists that MinIO reorders.
fn rights_hash(export: &Export, user: &User, key: &Key) -> String {
    let normalized = |policy: &Value| {
        translate(policy, PolicyKind::Identity, usize::MAX)
            .ok()
            .map(|it| it.document)
    };
    let group_policies = user
        .groups
        .iter()
        .filter_map(|it| export.groups.get(it))
        .flat_map(|it| &it.policies);
    let names = user.policies.iter().chain(group_policies);
    let policies = Vec::from_iter(
        names
            .filter_map(|it| export.policies.get(it))
            .map(normalized),
    );
    let all = json!([
        policies,
        key.policy().map(normalized),
        key.expiration,
        user.is_disabled || key.is_disabled()
    ]);
    hex::encode(&Sha256::digest(all.to_string())[..8])
}
