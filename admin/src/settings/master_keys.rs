//! Handlers that list, rotate and retire master keys. A *master key* encrypts the data keys of
//! objects and the secrets of access keys. Encrypting a data key is called *wrapping* it.
//!
//! [`MasterKeys`] stores the keys. The metadata records which data uses each key.

mod custody;
mod error;
mod file;
mod holder;
pub(crate) mod keeper;
mod offline;
mod plan;
mod resharing;
pub(crate) mod secrets;
mod share;
mod survey;

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::settings::master_keys::{MasterKeyView, MasterKeysView};
use holdfast_metadata::cluster::{ClusterProcess, ProcessHeartbeat};
use holdfast_metadata::model::MasterKeyUse;
use holdfast_sealing::MasterKeyId;

use self::error::KeyChangeError;
pub use self::error::MasterKeysError;
pub use self::keeper::{KeyLocations, MasterKeys};
pub use self::offline::StoredKeys;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, handlers};
use crate::state::Admin;

handlers!(Admin: list, rotate, retire, encrypt_secrets);

async fn list(admin: &Admin, _: &Call<api::ListMasterKeys>) -> Reply<MasterKeysView> {
    list_keys(admin).await
}

async fn encrypt_secrets(admin: &Admin, _: &Call<api::EncryptSecrets>) -> Reply<MasterKeysView> {
    admin.metadata.enable_secret_encryption().await?;
    while admin.metadata.reseal_secrets().await? > 0 {}
    match admin.metadata.secrets_report().await?.plain {
        Some((count, reason)) => Err(AdminError::conflict(secrets::plain(count, reason))),
        None => list_keys(admin).await,
    }
}

async fn list_keys(admin: &Admin) -> Reply<MasterKeysView> {
    let local_keys = admin.master_keys.keys();
    let wrapping = admin.master_keys.keyring().wrapping().ok();
    let newest = local_keys.iter().position(|key| {
        let wrapping = wrapping.as_ref();
        wrapping.is_some_and(|wrapping| wrapping.id() == key.id())
    });
    let usage = admin.metadata.master_keys().await?;
    let mut uses: BTreeMap<String, MasterKeyUse> = usage
        .into_iter()
        .map(|usage| (usage.key.clone(), usage))
        .collect();
    let mut keys = Vec::with_capacity(local_keys.len());
    for (index, key) in local_keys.iter().enumerate() {
        let usage = uses.remove(key.id().as_str());
        let state = match &usage {
            Some(usage) if usage.retired => "retired",
            _ if newest == Some(index) => "newest",
            _ if newest.is_none_or(|newest| index < newest) => "waiting",
            _ => "opens",
        };
        let created_ms = (key.created_ms() > 0).then(|| key.created_ms());
        keys.push(master_key(
            key.id().to_string(),
            state,
            created_ms,
            usage.as_ref(),
        ));
    }
    if !admin.metadata.restore_points().await?.is_empty() {
        keys.iter_mut()
            .for_each(|it| it.kept_for_restore_point = it.state != "retired");
    }
    for (id, usage) in uses {
        let state = if usage.retired { "retired" } else { "missing" };
        keys.push(master_key(id, state, None, Some(&usage)));
    }
    if admin.master_keys.is_in_cluster() {
        mark_missing_in_processes(&mut keys, &admin.metadata.processes().await?);
    }
    Ok(MasterKeysView { keys })
}

/// Records for each key which processes lack it, and adds the keys that only other processes have.
fn mark_missing_in_processes(keys: &mut Vec<MasterKeyView>, processes: &[ProcessHeartbeat]) {
    let processes = processes.iter().filter(|heartbeat| heartbeat.may_serve());
    let processes: Vec<&ClusterProcess> = processes.map(|heartbeat| &heartbeat.process).collect();
    for id in processes
        .iter()
        .flat_map(|it| it.master_keys.iter().flatten())
    {
        if keys.iter().all(|key| key.id != *id) {
            keys.push(master_key(id.clone(), "waiting", None, None));
        }
    }
    for key in keys.iter_mut().filter(|key| key.state != "retired") {
        let lacking = processes.iter().filter(|it| !it.has_master_key(&key.id));
        key.lacked_by = lacking.map(|it| it.name.clone()).collect();
    }
}

/// Creates a master key, which wraps all new data keys from then on.
async fn rotate(admin: &Admin, _: &Call<api::RotateMasterKey>) -> Reply<MasterKeyView> {
    let id = admin.master_keys.rotate(admin).await?.to_string();
    let made_ms = Some(admin.clock.now_ms());
    Ok(master_key(id, "newest", made_ms, None))
}

/// Retires a master key that no longer wraps anything. With `?lost=accept`, gives up a key that no
/// process has, even if it still wraps data.
async fn retire(admin: &Admin, call: &Call<api::RetireMasterKey>) -> Reply<DeletedView> {
    let id = call.params.id.as_str();
    let key: MasterKeyId = id
        .parse()
        .map_err(|error| AdminError::invalid(format!("{error}")))?;
    match call.params.lost.as_deref() {
        None => admin.master_keys.retire(admin, &key).await?,
        Some("accept") => admin.master_keys.declare_lost(&key).await?,
        Some(_) => return Err(AdminError::invalid("`lost` must be `accept`")),
    }
    deleted(id)
}

fn master_key(
    id: String,
    state: &str,
    made_ms: Option<u64>,
    usage: Option<&MasterKeyUse>,
) -> MasterKeyView {
    let blobs = usage.map_or(0, |usage| usage.blobs);
    MasterKeyView {
        id,
        state: state.to_owned(),
        made_ms,
        blobs,
        or_more: blobs >= MasterKeyUse::COUNTED,
        secrets: usage.map_or(0, |usage| usage.secrets),
        kept_for_restore_point: false,
        lacked_by: Vec::new(),
    }
}

impl From<KeyChangeError> for AdminError {
    fn from(error: KeyChangeError) -> Self {
        let message = error.to_string();
        match error {
            KeyChangeError::Refused(_) => Self::conflict(message),
            KeyChangeError::NoSuchKey(_) => Self::not_found(message),
            KeyChangeError::Failed(_) => Self::internal(message),
        }
    }
}
