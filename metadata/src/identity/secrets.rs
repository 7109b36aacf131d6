//! Stores the secrets of access keys. They are encrypted with a master key, provided that every
//! process has that key.
//!
//! The root key must work without any master key. Its row therefore also holds a *fingerprint* (a
//! hash) of its secret. A process that was started with the matching secret uses that copy, and
//! need not decrypt the stored one. A former root key does not match the fingerprint, so it stays
//! invalid.

mod methods;
mod resealing;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use holdfast_sealing::{Fingerprint, Keyring, MasterKey, NoWrappingKey, SecretError};
use parking_lot::RwLock;

use crate::cluster::master_keys::{self, wrapping_key};
use crate::cluster::{self, ProcessHeartbeat, ProcessRole};
use crate::error::{MetadataError, Result};
use crate::model::AccessKey;
use crate::sql::{Row, Tx, values};

/// Why the secret of an access key can't be read or stored. The message holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretFault {
    /// It can't be decrypted.
    #[error("access key {0} can't be used: {1}")]
    Unreadable(String, SecretError),
    /// The root key was replaced by a process that had no master key, and this process has the
    /// former one.
    #[error(
        "root key {0} was set by a server without a master key: start this server with that root key too"
    )]
    RootNotShared(String),
    /// A new secret can't be encrypted.
    #[error("the secret of the new access key can't be encrypted: {0}")]
    NoMasterKey(NoWrappingKey),
}

/// Why secrets are stored without encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainReason {
    /// Some gateway or worker lacks the current master key, and no secret has been encrypted yet.
    MasterKeyNotShared,
    /// All running processes have the master key, but one that ran earlier lacked it and may come
    /// back.
    MasterKeyWasNotShared,
    /// Only workers run, so it is not known whether the gateways have the master key.
    NoGateway,
}

/// The secrets that need an operator's attention.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretsReport {
    /// The number of secrets stored without encryption, and the reason. `None` if they are about to
    /// be encrypted.
    pub plain: Option<(u64, PlainReason)>,
    /// The keys that this process can't use.
    pub unreadable: Vec<SecretFault>,
}

/// The columns `secret_key`, `sealed_secret` and `root_fingerprint` of a key.
#[derive(Clone)]
pub(crate) enum StoredSecret {
    Plain(String),
    Sealed {
        /// Empty for a root key that was recorded while no master key could be used.
        text: String,
        root_fingerprint: Option<String>,
    },
}

impl StoredSecret {
    /// From the three columns that start at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self> {
        Ok(match row.optional_text(first + 1)? {
            None => Self::Plain(row.text(first)?),
            Some(text) => Self::Sealed {
                text,
                root_fingerprint: row.optional_text(first + 2)?,
            },
        })
    }

    /// The values of the three columns.
    pub(crate) fn columns(&self) -> (&str, Option<&str>, Option<&str>) {
        match self {
            Self::Plain(secret) => (secret, None, None),
            Self::Sealed {
                text,
                root_fingerprint,
            } => ("", Some(text), root_fingerprint.as_deref()),
        }
    }
}

/// The keys with which a process encrypts and decrypts secrets. Offline commands have neither a
/// keyring nor a root key.
#[derive(Default)]
pub(crate) struct Secrets {
    pub(crate) keyring: OnceLock<Keyring>,
    /// The root key that the process was started with. It may have been replaced since.
    pub(crate) own_root: OnceLock<AccessKey>,
    /// Set while the store is read-only, so that `own_root` can't be recorded as the new root key.
    /// It lists the root keys in the database, which this process refuses meanwhile.
    pub(crate) replaced_roots: RwLock<Option<Vec<String>>>,
    own_fingerprint: OnceLock<Fingerprint>,
    /// Set once neither the database nor its backup journal has a fingerprint in the fast,
    /// guessable form of older releases.
    pub(crate) are_fingerprints_slow: AtomicBool,
    /// When this process first requested a new full copy of the database in the journal, to replace
    /// the copy that has fast fingerprints.
    pub(crate) image_requested_ms: OnceLock<u64>,
}

impl Secrets {
    /// Decrypts a stored secret. For the root key, falls back to the secret that this process was
    /// started with.
    pub(crate) fn open(
        &self,
        access_key: &str,
        stored: &StoredSecret,
    ) -> std::result::Result<String, SecretFault> {
        let (text, root_fingerprint) = match stored {
            StoredSecret::Plain(secret) => return Ok(secret.clone()),
            StoredSecret::Sealed {
                text,
                root_fingerprint,
            } => (text, root_fingerprint),
        };
        let keyring = self.keyring.get().cloned();
        let keyring = keyring.unwrap_or_else(Keyring::empty);
        // Try to decrypt first, because a fingerprint is slow to compute.
        keyring.open_secret(access_key, text).or_else(|cause| {
            let own = self.own_root.get().filter(|it| it.access_key == access_key);
            if let (Some(own), Some(expected)) = (own, root_fingerprint) {
                let compute = || Fingerprint::of(access_key, &own.secret_key);
                if self.own_fingerprint.get_or_init(compute).matches(expected) {
                    return Ok(own.secret_key.clone());
                }
            }
            Err(match text.is_empty() {
                true => SecretFault::RootNotShared(access_key.to_owned()),
                false => SecretFault::Unreadable(access_key.to_owned(), cause),
            })
        })
    }

    /// The master key for new secrets.
    pub(crate) fn wrapping(&self) -> std::result::Result<Arc<MasterKey>, NoWrappingKey> {
        let keyring = self.keyring.get();
        keyring.ok_or(NoWrappingKey::Undecided)?.wrapping()
    }

    /// Returns the reason to store secrets without encryption, or `None` if they must be encrypted.
    pub(crate) async fn plain_reason(&self, tx: &mut Tx<'_>) -> Result<Option<PlainReason>> {
        // Once any secret other than the root key's is encrypted, all new ones must be. A process
        // without the master key then fails its readiness check, and is no reason to store secrets
        // unencrypted.
        let sql = "SELECT 1 FROM access_keys WHERE sealed_secret IS NOT NULL AND root_fingerprint IS NULL LIMIT 1";
        // A standalone server may keep its master key on its drives. While it waits for those
        // drives, it has no master key, but must not store secrets unencrypted.
        let is_standalone = self.keyring.get().is_some_and(|it| !it.is_shared());
        if (is_standalone && self.wrapping().is_err()) || tx.exists(sql, values![]).await? {
            return Ok(None);
        }
        let processes = cluster::queries::processes(tx).await?;
        let is_shared = self.wrapping().is_ok_and(|key| {
            let mut serving = processes.iter().filter(|heartbeat| heartbeat.may_serve());
            serving.all(|heartbeat| heartbeat.process.has_master_key(key.id().as_str()))
        });
        if !is_shared {
            return Ok(Some(PlainReason::MasterKeyNotShared));
        }
        if wrapping_key::was_unshared(tx).await? {
            return Ok(Some(PlainReason::MasterKeyWasNotShared));
        }
        // A standalone server has no process rows.
        let is_gateway = |heartbeat: &ProcessHeartbeat| {
            heartbeat.may_serve() && heartbeat.process.role == ProcessRole::Gateway
        };
        let has_gateway = processes.is_empty() || processes.iter().any(is_gateway);
        Ok((!has_gateway).then_some(PlainReason::NoGateway))
    }

    /// The stored form of a new key's secret.
    pub(crate) async fn store(&self, tx: &mut Tx<'_>, key: &AccessKey) -> Result<StoredSecret> {
        if self.plain_reason(tx).await?.is_some() {
            return Ok(StoredSecret::Plain(key.secret_key.clone()));
        }
        Ok(StoredSecret::Sealed {
            text: self.seal(tx, key).await?,
            root_fingerprint: None,
        })
    }

    async fn seal(&self, tx: &mut Tx<'_>, key: &AccessKey) -> Result<String> {
        let master = self.wrapping().map_err(SecretFault::NoMasterKey)?;
        master_keys::commands::lock_unretired_key(tx, master.id().as_str()).await?;
        Ok(master.seal_secret(&key.access_key, &key.secret_key))
    }

    /// Like `store`, for the root key. This works without a master key, because the root key is
    /// needed to give up a lost master key.
    pub(crate) async fn store_root(
        &self,
        tx: &mut Tx<'_>,
        root: &AccessKey,
        fingerprint: String,
    ) -> Result<StoredSecret> {
        // Processes that are stopped don't matter here: each is started with its own copy of the
        // root key.
        if let Some(PlainReason::MasterKeyNotShared) = self.plain_reason(tx).await? {
            return Ok(StoredSecret::Plain(root.secret_key.clone()));
        }
        let text = match self.seal(tx, root).await {
            Err(MetadataError::Secret(_) | MetadataError::KeyRetired) => String::new(),
            sealed_or_failed => sealed_or_failed?,
        };
        Ok(StoredSecret::Sealed {
            text,
            root_fingerprint: Some(fingerprint),
        })
    }
}
