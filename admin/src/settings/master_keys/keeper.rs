//! The master keys of a process: those from the environment, and those that the process stores. A
//! master key *wraps* (encrypts) the data keys of objects and the secrets of access keys.
//!
//! A new key is durable before it wraps anything. A key is deleted only after the metadata has
//! ensured that it wraps nothing and never will. A single server stores its keys in a [`KeyStorage`].
//!
//! In a cluster, all gateways and workers are given the same keys, and the database decides which
//! key wraps new data keys. A process that lacks a key in use reports that, and serves no request
//! that needs the key.

mod alone;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::cluster::MasterKeysInUse;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_sealing::{Keyring, MasterKey, MasterKeyId};
use holdfast_types::{Clock, DriveId};
use tokio::sync::{Mutex, watch};
use zeroize::Zeroizing;

pub use self::alone::KeyLocations;
use super::custody::KeyStorage;
use super::error::{KeyChangeError, MASTER_KEYS_VARIABLE, MasterKeysError, error_chain, failed};
use super::file::{read, write};
use super::plan::ShapeSource;
use super::survey::Coverage;

/// The master keys, their storage, and the metadata that records what they wrap.
pub struct MasterKeys {
    keyring: Keyring,
    file: PathBuf,
    from_environment: BTreeSet<MasterKeyId>,
    metadata: Metadata,
    clock: Arc<dyn Clock>,
    /// The storage of a single server's keys. `None` in a cluster. A change holds the lock until
    /// its disk I/O has ended, even if its request is dropped.
    storage: Option<Arc<Mutex<KeyStorage>>>,
    /// Which drives can rebuild the keys, as of the last update of the keys' secret shares on the
    /// drives.
    pub(super) coverage: Arc<parking_lot::Mutex<Coverage>>,
    /// The drives that have been offline long enough to count as lost.
    pub(super) lost_drives: parking_lot::Mutex<BTreeSet<DriveId>>,
    /// The lock that serializes commands.
    change_lock: Mutex<()>,
    /// In a cluster, the keys in use that this process lacks.
    missing: Option<watch::Sender<Vec<String>>>,
}

impl MasterKeys {
    /// Loads the keys of a process in a cluster. Creates a key if neither the process nor the
    /// cluster has one yet. No key wraps anything until [`MasterKeys::follow`] selects it.
    ///
    /// # Errors
    /// The reason why the keys can't be used, worded for the operator.
    #[boxed]
    pub async fn in_cluster(
        file: PathBuf,
        metadata: &Metadata,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, MasterKeysError> {
        let (from_environment, mut keys) = configured_keys(environment_keys()?, &file)?;
        if keys.is_empty() && metadata.master_keys().await?.is_empty() {
            keys.push(create_first_key(&file, clock)?);
        }
        let keyring = Keyring::shared(keys);
        metadata.use_keyring(keyring.clone());
        Ok(Self {
            keyring,
            file,
            storage: None,
            coverage: Arc::default(),
            lost_drives: parking_lot::Mutex::default(),
            from_environment,
            metadata: metadata.clone(),
            clock: Arc::clone(clock),
            change_lock: Mutex::new(()),
            missing: Some(watch::Sender::default()),
        })
    }

    /// Switches to the key that the cluster has chosen for wrapping new data keys, and records the
    /// keys in use that this process lacks.
    pub fn follow(&self, in_use: MasterKeysInUse) {
        let before = self.keyring.wrapping().ok();
        self.keyring.set_wrapping_key(in_use.wraps);
        if let Ok(now) = self.keyring.wrapping()
            && before.is_none_or(|before| before.id() != now.id())
        {
            tracing::info!(id = %now.id(), "this master key now wraps new data keys");
        }
        let Some(missing) = &self.missing else {
            return;
        };
        for key in &in_use.missing {
            if !missing.borrow().contains(key) {
                tracing::error!("{}", missing_key_message(key));
            }
        }
        missing.send_replace(in_use.missing);
    }

    /// Returns a message for the operator for each master key in use that this process lacks. The
    /// process is not ready while there is any.
    pub fn missing(&self) -> Vec<String> {
        if !self.is_in_cluster() && self.keys().is_empty() {
            return vec![alone::missing_drives_message(&self.file)];
        }
        let missing = self.missing.as_ref().map(|it| it.borrow().clone());
        missing
            .iter()
            .flatten()
            .map(|key| missing_key_message(key))
            .collect()
    }

    /// Returns the ids of all keys, newest first.
    pub fn names(&self) -> Vec<String> {
        let keys = self.keyring.keys();
        keys.iter().map(|key| key.id().to_string()).collect()
    }

    pub(super) const fn is_in_cluster(&self) -> bool {
        self.missing.is_some()
    }

    /// Returns the keyring that the whole process shares.
    pub fn keyring(&self) -> Keyring {
        self.keyring.clone()
    }

    /// Returns all usable keys, newest first.
    pub(super) fn keys(&self) -> Vec<Arc<MasterKey>> {
        self.keyring.keys()
    }

    /// Creates a key that becomes the newest, and stores it durably before it is used.
    pub(super) async fn rotate(
        &self,
        server: &dyn ShapeSource,
    ) -> Result<MasterKeyId, KeyChangeError> {
        let _guard = self.change_lock.lock().await;
        if self.is_in_cluster() {
            return Err(KeyChangeError::Refused(format!(
                "in a cluster, each gateway and worker has its own copy of the master keys. \
                 Generate a new key (openssl rand -base64 32), put it first in {MASTER_KEYS_VARIABLE} on \
                 each of them, and restart them one at a time. The key is used as soon as all \
                 have it; `holdfast admin master-key list` shows which processes lack it"
            )));
        }
        if !self.from_environment.is_empty() {
            return Err(KeyChangeError::Refused(format!(
                "the newest master key comes from {MASTER_KEYS_VARIABLE}: put a new key first in that \
                 variable and restart"
            )));
        }
        self.add_key(server).await
    }

    /// Retires and deletes a key that no longer wraps anything.
    pub(super) async fn retire(
        &self,
        server: &dyn ShapeSource,
        id: &MasterKeyId,
    ) -> Result<(), KeyChangeError> {
        let _guard = self.change_lock.lock().await;
        if self.keyring.wrapping().is_ok_and(|key| key.id() == id) {
            return Err(KeyChangeError::Refused(format!(
                "{id} is the newest master key: create another first with `holdfast admin \
                 master-key rotate`"
            )));
        }
        let resource = format!("master key {id}");
        match self.metadata.check_no_restore_point_needs(&resource).await {
            Ok(()) => {}
            Err(MetadataError::Conflict(text)) => return Err(KeyChangeError::Refused(text)),
            Err(error) => return Err(failed(&error)),
        }
        if self.from_environment.contains(id) {
            return Err(KeyChangeError::Refused(format!(
                "{id} comes from {MASTER_KEYS_VARIABLE}: remove it from that variable, restart, and then \
                 retire it"
            )));
        }
        match self.metadata.retire_master_key(id.as_str()).await {
            Ok(true) => {}
            Ok(false) => {
                return Err(KeyChangeError::Refused(format!(
                    "{id} still wraps keys or secrets: wait until the worker `rewrap` has moved \
                     them to the newest master key"
                )));
            }
            Err(MetadataError::NotFound(_)) => {
                return Err(KeyChangeError::NoSuchKey(id.clone()));
            }
            Err(error) => return Err(failed(&error)),
        }
        let forgotten = self.forget(server, id.clone()).await;
        forgotten.map_err(|error| KeyChangeError::Failed(error_chain(&error)))?;
        self.keyring.remove(id);
        tracing::info!(%id, "a master key was retired");
        Ok(())
    }

    /// Deletes a retired key from the key file and, on a single server, from the shares.
    async fn forget(
        &self,
        server: &dyn ShapeSource,
        id: MasterKeyId,
    ) -> Result<(), MasterKeysError> {
        if !self.is_in_cluster() {
            return self.remove_key(server, id).await;
        }
        let file = self.file.clone();
        let changed = tokio::task::spawn_blocking(move || {
            let mut keys = read(&file)?;
            keys.retain(|key| *key.id() != id);
            write(&file, &keys).map_err(|error| MasterKeysError::Write(file, error))
        });
        changed.await?
    }

    /// Gives up a key that is permanently lost. The data that it encrypts stays unreadable, and no
    /// process waits for the key.
    pub(super) async fn declare_lost(&self, id: &MasterKeyId) -> Result<(), KeyChangeError> {
        let is_in_keyring = self.keyring.keys().iter().any(|key| key.id() == id);
        let given_up = match is_in_keyring {
            true => Ok(false),
            false => self.metadata.give_up_master_key(id.as_str()).await,
        };
        match given_up {
            Ok(true) => {
                tracing::warn!(%id, "a master key was declared lost, with all data encrypted under it");
                Ok(())
            }
            Ok(false) if is_in_keyring => Err(KeyChangeError::Refused(format!(
                "{id} is not lost: this process has it. Retire it without --lost"
            ))),
            Ok(false) => Err(KeyChangeError::Refused(format!(
                "{id} is not lost yet: a gateway or worker reported having it within the last \
                 minute. If that process still runs, copy the key from it. If it crashed, or the \
                 metadata was just restored, try again in a minute"
            ))),
            Err(MetadataError::NotFound(_)) => Err(KeyChangeError::NoSuchKey(id.clone())),
            Err(error) => Err(failed(&error)),
        }
    }
}

/// Returns the ids of the environment's keys, and all keys from the environment and the file,
/// newest first.
fn configured_keys(
    mut keys: Vec<MasterKey>,
    file: &Path,
) -> Result<(BTreeSet<MasterKeyId>, Vec<MasterKey>), MasterKeysError> {
    let from_environment = keys.iter().map(|key| key.id().clone()).collect();
    keys.extend(read(file)?);
    Ok((from_environment, keys))
}

pub(super) fn environment_keys() -> Result<Vec<MasterKey>, MasterKeysError> {
    let variable = std::env::var(MASTER_KEYS_VARIABLE).ok().map(Zeroizing::new);
    from_variable(variable.as_ref().map_or("", |text| text))
}

/// Creates the first key and saves it in the file.
fn create_first_key(file: &Path, clock: &Arc<dyn Clock>) -> Result<MasterKey, MasterKeysError> {
    let keys = [MasterKey::random(clock.now_ms())];
    write(file, &keys).map_err(|error| MasterKeysError::Create(file.to_owned(), error))?;
    tracing::info!(
        "created a master key for encryption in {}: back it up, because encrypted objects can't \
         be read without it",
        file.display()
    );
    let [key] = keys;
    Ok(key)
}

fn missing_key_message(key: &str) -> String {
    format!(
        "master key {key} is in use, but this process does not have it: add it to {MASTER_KEYS_VARIABLE} or \
         to the master key file, and restart"
    )
}

fn from_variable(text: &str) -> Result<Vec<MasterKey>, MasterKeysError> {
    let words = text
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty());
    words
        .map(|word| MasterKey::parse(word, 0).map_err(MasterKeysError::Variable))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_parses_several_keys_and_errors_hide_its_value() {
        let (a, b) = (MasterKey::random(0), MasterKey::random(0));
        let text = |key: &MasterKey| key.line().split(' ').nth(1).unwrap().to_owned();
        let keys = from_variable(&format!("{}, {}", text(&a), text(&b))).unwrap();
        assert_eq!(keys.len(), 2);
        assert_eq!((keys[0].id(), keys[1].id()), (a.id(), b.id()));
        assert!(from_variable("").unwrap().is_empty());
        let error = error_chain(&from_variable("hush").unwrap_err());
        assert!(
            error.contains(MASTER_KEYS_VARIABLE) && !error.contains("hush"),
            "{error}"
        );
    }
}
