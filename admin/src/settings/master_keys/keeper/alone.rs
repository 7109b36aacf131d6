//! The master keys of a single server: loads them at startup, creates and deletes them, and keeps
//! their secret shares on the drives up to date.
//!
//! A master key *wraps* (encrypts) the data keys of objects. Every change is a *pass* of
//! [`KeyStorage`], which reads the shares, writes new ones if needed, and then erases the old ones.
//! The shares must survive the *promised loss*: the number of drives that the storage policies
//! allow to fail.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::model::MasterKeyUse;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_sealing::{Keyring, MasterKey, MasterKeyId};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::{Clock, ClusterId};
use tokio::sync::Mutex;

use super::{MasterKeys, environment_keys};
use crate::settings::master_keys::custody::{KeyStorage, ResharePass, StoreState};
use crate::settings::master_keys::error::{
    KeyChangeError, MASTER_KEYS_VARIABLE, MasterKeysError, error_chain, failed,
};
use crate::settings::master_keys::holder::ShareDrive;
use crate::settings::master_keys::plan::{ShapeSource, StoreShape, promised_layouts};
use crate::settings::master_keys::share::ids;

/// The setting that lists the ids of the keys that encrypt only secrets and no objects, separated
/// by spaces.
const SECRETS_ONLY_KEYS_SETTING: &str = "master_keys_for_secrets";

/// The locations of a single server's master keys.
pub struct KeyLocations {
    /// The store's id.
    pub cluster: ClusterId,
    /// The key file.
    pub file: PathBuf,
    /// The store's drives, online or not.
    pub drives: Vec<FoundDrive>,
    /// Drives of this store that its metadata does not know.
    pub unrecorded_drives: Vec<FoundDrive>,
    /// The real paths of the folders of `holdfast server`. Empty for `serve`.
    pub server_folders: Vec<PathBuf>,
}

impl MasterKeys {
    /// Loads the keys at startup, in this order: the environment's keys, `derived` (a key derived
    /// from MinIO's key), and the keys in the file and on the drives. If there is no key, it
    /// creates one, unless offline drives may hold the missing shares of an existing key. No key
    /// can wrap data keys before [`MasterKeys::admit`] has registered it.
    ///
    /// # Errors
    /// The reason why the keys can't be used, worded for the operator.
    #[boxed]
    pub async fn open(
        locations: KeyLocations,
        derived: Option<MasterKey>,
        metadata: &Metadata,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, MasterKeysError> {
        let shape = StoreShape {
            drives: locations.drives.len(),
            layouts: promised_layouts(metadata, None).await?,
            ..StoreShape::default()
        };
        let mut store_state = store_state(metadata, clock, shape, locations.drives).await?;
        store_state.unrecorded_drives = locations
            .unrecorded_drives
            .into_iter()
            .map(ShareDrive::from)
            .collect();
        let known = store_state.known.clone();
        let is_retired = |key: &MasterKey| {
            known
                .iter()
                .any(|it| it.retired && it.key == key.id().as_str())
        };
        let mut supplied = environment_keys()?;
        supplied.extend(derived.filter(|it| !is_retired(it)));
        let folders = locations.server_folders;
        let storage = KeyStorage {
            cluster: locations.cluster,
            is_file_in_drive_folder: folders.len() > 1
                && folders.iter().any(|it| locations.file.starts_with(it)),
            file: locations.file.clone(),
            supplied: ids(&supplied).into_iter().collect(),
            keys: Vec::new(),
        };
        let this = Self {
            keyring: Keyring::empty(),
            file: locations.file,
            from_environment: supplied.iter().map(|it| it.id().clone()).collect(),
            metadata: metadata.clone(),
            clock: Arc::clone(clock),
            storage: Some(Arc::new(Mutex::new(storage))),
            coverage: Arc::default(),
            lost_drives: parking_lot::Mutex::default(),
            change_lock: Mutex::new(()),
            missing: None,
        };
        let found = this.pass(store_state.clone(), |pass| {
            if let Err(error) = update_shares(pass) {
                // Only warn, because the server must start on a full disk.
                tracing::warn!("{}", error_chain(&error));
            }
            Ok((pass.storage.keys.clone(), pass.awaits_drives(), pass.plan))
        });
        let (kept, awaits_drives, plan) = found.await?;
        this.keyring.append(supplied.into_iter().chain(kept));
        if this.keys().is_empty() && awaits_drives {
            tracing::error!("{}", missing_drives_message(&this.file));
        } else if this.keys().is_empty() {
            refuse_lost_keys(&this.file, &known)?;
            let is_new_server = known.is_empty() && !folders.is_empty();
            let is_for_secrets_only =
                is_new_server && (folders.len() == 1 || plan.needs_single_drive);
            this.make_first_key(store_state, is_for_secrets_only)
                .await?;
        }
        check_newest_is_not_retired(&this.keyring, &known)?;
        warn_of_missing(&this.keyring, &known);
        this.keyring
            .reserve_for_secrets(this.secrets_only_key_ids().await?);
        metadata.use_keyring(this.keyring.clone());
        Ok(this)
    }

    /// Registers in the metadata the keys that may wrap new data keys: those of the environment, or
    /// else the newest. Later passes register the other stored keys.
    ///
    /// # Errors
    /// The metadata could not be read or changed.
    #[boxed]
    pub async fn admit(&self) -> Result<(), MetadataError> {
        let (mut unknown, known) = (self.names(), self.metadata.master_keys().await?);
        unknown.truncate(self.from_environment.len().max(1));
        unknown.retain(|key| known.iter().all(|it| it.key != *key));
        if !unknown.is_empty() {
            self.metadata.register_master_keys(unknown).await?;
        }
        Ok(())
    }

    async fn make_first_key(
        &self,
        store_state: StoreState,
        is_for_secrets_only: bool,
    ) -> Result<(), MasterKeysError> {
        let key = MasterKey::random(self.clock.now_ms());
        if is_for_secrets_only {
            self.restrict_to_secrets(key.id()).await?;
        }
        let new = key.clone();
        let stored = self.pass(store_state, move |pass| {
            pass.storage.keys.push(new);
            match pass.share(true) {
                Some(set) => pass.finish(Some(&set)),
                // Too few drives took a share, so save the key in the file. If the file is on a
                // drive's disk, a later pass erases it once the shares are written.
                None => pass.write_file(Vec::new()),
            }
        });
        stored.await?;
        tracing::info!(id = %key.id(), "created a master key");
        self.keyring.add(key);
        Ok(())
    }

    /// Creates a key that wraps all new data keys from now on.
    pub(super) async fn add_key(
        &self,
        server: &dyn ShapeSource,
    ) -> Result<MasterKeyId, KeyChangeError> {
        let key = MasterKey::random(self.clock.now_ms());
        let (id, new) = (key.id().clone(), key.clone());
        let stored = async {
            let is_exposed_by_one_disk = self.coverage.lock().is_exposed_by_one_disk;
            if is_exposed_by_one_disk
                && !self.keys().is_empty()
                && self.keyring.wrapping_key_for_objects().is_err()
            {
                self.restrict_to_secrets(&id).await?;
            }
            let pass = self.pass(self.store_state_of(server).await?, move |pass| {
                pass.storage.keys.insert(0, new);
                let Some(set) = pass.share(false) else {
                    pass.storage.keys.remove(0);
                    return Ok(false);
                };
                pass.finish(Some(&set)).map(|()| true)
            });
            pass.await
        };
        if !stored
            .await
            .map_err(|error| KeyChangeError::Failed(error_chain(&error)))?
        {
            return Err(KeyChangeError::Refused(
                "too few drives can take shares of a new master key, so it would survive less than the objects: \
                 bring back or replace the drives that `holdfast admin status` names, and try again"
                    .to_owned(),
            ));
        }
        let registered = self
            .metadata
            .register_master_keys(vec![id.to_string()])
            .await;
        registered.map_err(|error| failed(&error))?;
        self.keyring.add(key);
        tracing::info!(%id, "created a new master key");
        Ok(id)
    }

    /// Deletes a key that the metadata has retired.
    pub(super) async fn remove_key(
        &self,
        server: &dyn ShapeSource,
        id: MasterKeyId,
    ) -> Result<(), MasterKeysError> {
        let pass = self.pass(self.store_state_of(server).await?, move |pass| {
            pass.storage.keys.retain(|it| *it.id() != id);
            update_shares(pass).map(drop)
        });
        pass.await
    }

    /// Updates the shares, and loads any key that can be rebuilt now because drives have returned.
    /// Returns whether the shares survive the promised loss.
    pub(crate) async fn reshare(&self, server: &dyn ShapeSource) -> Result<bool, MasterKeysError> {
        if self.is_in_cluster() {
            return Ok(true);
        }
        let _guard = self.change_lock.lock().await;
        let store_state = self.store_state_of(server).await?;
        let known = Vec::from_iter(store_state.known.iter().map(|it| it.key.clone()));
        let pass = self.pass(store_state, |pass| {
            Ok((update_shares(pass), pass.storage.keys.clone()))
        });
        let (result, keys) = pass.await?;
        let mut unknown = ids(&keys);
        unknown.retain(|it| !known.contains(it));
        self.keyring.append(keys);
        if !unknown.is_empty() {
            self.metadata.register_master_keys(unknown).await?;
        }
        result
    }

    /// Gathers the keys and runs `steps`, in a thread that may block.
    async fn pass<T: Send + 'static>(
        &self,
        store_state: StoreState,
        steps: impl FnOnce(&mut ResharePass<'_>) -> Result<T, MasterKeysError> + Send + 'static,
    ) -> Result<T, MasterKeysError> {
        let storage = self.storage.clone().expect("a single server has one");
        let (mut storage, coverage) = (storage.lock_owned().await, Arc::clone(&self.coverage));
        let task = tokio::task::spawn_blocking(move || {
            let mut pass = storage.gather(&store_state)?;
            let result = steps(&mut pass);
            let after = pass.coverage();
            *coverage.lock() = after;
            result
        });
        task.await?
    }

    async fn store_state_of(&self, server: &dyn ShapeSource) -> Result<StoreState, MetadataError> {
        let (shape, drives) = server.shape_for_keys().await?;
        store_state(&self.metadata, &self.clock, shape, drives).await
    }

    async fn secrets_only_key_ids(&self) -> Result<Vec<String>, MetadataError> {
        let ids = self
            .metadata
            .setting(SECRETS_ONLY_KEYS_SETTING)
            .await?
            .unwrap_or_default();
        Ok(ids.split_whitespace().map(str::to_owned).collect())
    }

    /// Records that a new key may encrypt only the secrets of access keys, and no objects. It is
    /// called before the key is stored.
    async fn restrict_to_secrets(&self, id: &MasterKeyId) -> Result<(), MetadataError> {
        let mut ids = self.secrets_only_key_ids().await?;
        ids.push(id.to_string());
        self.metadata
            .put_setting(SECRETS_ONLY_KEYS_SETTING, &ids.join(" "))
            .await?;
        self.keyring.reserve_for_secrets(ids);
        Ok(())
    }
}

async fn store_state(
    metadata: &Metadata,
    clock: &Arc<dyn Clock>,
    shape: StoreShape,
    drives: Vec<FoundDrive>,
) -> Result<StoreState, MetadataError> {
    Ok(StoreState {
        shape,
        holders: drives.into_iter().map(ShareDrive::from).collect(),
        unrecorded_drives: Vec::new(),
        known: metadata.master_keys().await?,
        is_upgraded: metadata.is_upgraded().await?,
        now_ms: clock.now_ms(),
    })
}

/// Writes the shares of the current keys. Returns whether they survive the promised loss.
fn update_shares(pass: &ResharePass<'_>) -> Result<bool, MasterKeysError> {
    let has_keys = !pass.storage.keys.is_empty();
    let set = has_keys.then(|| pass.share(true)).flatten();
    pass.finish(set.as_ref())?;
    Ok(set.is_some() || !has_keys)
}

pub(super) fn missing_drives_message(file: &Path) -> String {
    format!(
        "too few drives are online to rebuild the master keys: bring the others back, or restore an exported key file as {}. \
         If both are lost, so are the encrypted objects; to continue without them, set a new key in {MASTER_KEYS_VARIABLE}",
        file.display()
    )
}

/// Fails if objects need keys that were not found, because a new key could not decrypt them.
fn refuse_lost_keys(file: &Path, known: &[MasterKeyUse]) -> Result<(), MasterKeysError> {
    let lost: Vec<&str> = known
        .iter()
        .filter(|known| known.blobs > 0)
        .map(|known| known.key.as_str())
        .collect();
    if lost.is_empty() {
        return Ok(());
    }
    Err(MasterKeysError::Lost(file.to_owned(), lost.join(", ")))
}

fn check_newest_is_not_retired(
    keyring: &Keyring,
    known: &[MasterKeyUse],
) -> Result<(), MasterKeysError> {
    let Ok(newest) = keyring.wrapping() else {
        return Ok(());
    };
    let is_newest = |known: &&MasterKeyUse| known.key == newest.id().as_str();
    match known.iter().find(is_newest) {
        Some(known) if known.retired => Err(MasterKeysError::Retired(newest.id().clone())),
        _ => Ok(()),
    }
}

fn warn_of_missing(keyring: &Keyring, known: &[MasterKeyUse]) {
    let loaded_keys = keyring.keys();
    for known in known.iter().filter(|known| known.blobs + known.secrets > 0) {
        if loaded_keys.iter().all(|key| key.id().as_str() != known.key) {
            tracing::error!(
                id = known.key,
                blobs = known.blobs,
                secrets = known.secrets,
                "a master key is missing: objects encrypted under it can't be read until it is \
                 restored"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_or_retired_keys_fail_the_startup_checks() {
        let used = |key: &str, blobs, retired| MasterKeyUse {
            key: key.to_owned(),
            retired,
            blobs,
            secrets: 0,
        };
        let file = Path::new("master-keys");
        assert!(refuse_lost_keys(file, &[used("a", 0, false), used("b", 0, true)]).is_ok());
        let error = refuse_lost_keys(file, &[used("a", 3, false)]).unwrap_err();
        assert!(error.to_string().contains("backup"), "{error}");
        let ring = Keyring::new([MasterKey::random(0)]).unwrap();
        let newest = ring.wrapping().unwrap().id().to_string();
        assert!(check_newest_is_not_retired(&ring, &[used(&newest, 0, false)]).is_ok());
        assert!(check_newest_is_not_retired(&ring, &[used(&newest, 0, true)]).is_err());
    }
}
