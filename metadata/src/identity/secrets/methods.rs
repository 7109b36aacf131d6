//! The encryption of the secrets of access keys.
//!
//! To *seal* a secret is to encrypt it with a master key. A *fingerprint* is a hash of the root
//! key's secret. Older releases stored fast hashes, which are replaced by slow ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_macros::boxed;
use holdfast_sealing::Keyring;

use crate::cluster::master_keys::wrapping_key::{self, confirm_shared};
use crate::error::Result;
use crate::events::webhooks;
use crate::handle::{Metadata, run_command, run_query};
use crate::identity::keys::fingerprints::{self, convert_to_slow};
use crate::identity::secrets::resealing::{self, reseal};
use crate::identity::{SecretsReport, directory, keys};
use crate::links::registry;
use crate::model::AccessKey;

/// Secrets of access keys.
impl Metadata {
    /// Gives this handle and all its clones the master keys of the process. Only the first call has
    /// an effect.
    pub fn use_keyring(&self, keyring: Keyring) {
        self.inner.secrets.keyring.get_or_init(|| keyring);
    }

    /// Sets the root key that the process was started with. While it is the store's current root
    /// key, it works without any master key. Only the first call has an effect.
    pub fn use_root_key(&self, root: AccessKey) {
        self.inner.secrets.own_root.get_or_init(|| root);
    }

    /// Replaces the root key in this process only, for a read-only store that can't record the new
    /// key. Until [`Metadata::set_root_key`] succeeds, the key of [`Metadata::use_root_key`] is
    /// accepted. The `recorded` root keys and their sessions are refused. Call this before the
    /// first request, and only if the store has one process.
    pub fn replace_root_keys_in_memory(&self, recorded: Vec<String>) {
        *self.inner.secrets.replaced_roots.write() = Some(recorded);
    }

    /// Assumes that stopped gateways and workers have the master key. New secrets are encrypted
    /// from then on, and [`Metadata::reseal_secrets`] encrypts the existing ones.
    #[boxed]
    pub async fn enable_secret_encryption(&self) -> Result<()> {
        if run_query!(self.reader, wrapping_key::was_unshared())? {
            run_command!(self, confirm_shared())?;
        }
        Ok(())
    }

    /// The secret of a key, even of a disabled one.
    ///
    /// # Errors
    /// `Secret` if it can't be decrypted.
    #[boxed]
    pub async fn key_secret(&self, access_key: &str) -> Result<Option<String>> {
        let row = run_query!(self.reader(Lookup), keys::find_row(access_key))?;
        let secret = row.map(|row| self.inner.secrets.open(access_key, &row.secret));
        Ok(secret.transpose()?)
    }

    /// Encrypts a batch of secrets with the current master key: unencrypted secrets, and those
    /// encrypted with another master key. Returns their number. Also converts the fingerprints of
    /// older releases. Writes nothing if there is nothing to do.
    ///
    /// # Errors
    /// `KeyRetired`.
    #[boxed]
    pub async fn reseal_secrets(&self) -> Result<u64> {
        let secrets = Arc::clone(&self.inner.secrets);
        if !secrets.are_fingerprints_slow.load(Ordering::Relaxed) {
            let is_done = self.harden_fingerprints().await?;
            (secrets.are_fingerprints_slow).store(is_done, Ordering::Relaxed);
        }
        let Ok(master_key) = secrets.wrapping() else {
            return Ok(0);
        };
        if run_query!(self.reader, resealing::pending(&secrets, &master_key))?.is_empty()
            && run_query!(self.reader, directory::not_sealed_by(&secrets, &master_key))?.is_empty()
            && run_query!(self.reader, registry::not_sealed_by(&secrets, &master_key))?.is_empty()
            && run_query!(self.reader, webhooks::not_sealed_by(&secrets, &master_key))?.is_empty()
        {
            return Ok(0);
        }
        run_command!(self, reseal(secrets, master_key))
    }

    /// Runs one step of removing the fast hashes of secrets that older releases stored. Returns
    /// whether none is left.
    async fn harden_fingerprints(&self) -> Result<bool> {
        if !self.is_upgraded().await? {
            return Ok(false);
        }
        if run_query!(self.reader, fingerprints::has_fast())? {
            run_command!(self, convert_to_slow())?;
        }
        if self.setting(fingerprints::IN_JOURNAL).await?.as_deref() != Some("1") {
            return Ok(true);
        }
        // The backup journal still has the fast hashes, until a new full copy of the database (an
        // *image*) replaces its older files. Wait for an image that this process took, because an
        // earlier process may have stopped before it removed those files.
        let secrets = &self.inner.secrets;
        let since_ms = *secrets.image_requested_ms.get_or_init(|| self.now_ms());
        if (self.journal_status()).is_some_and(|it| it.image_ms <= Some(since_ms)) {
            self.request_journal_image();
            return Ok(false);
        }
        self.put_setting(fingerprints::IN_JOURNAL, "0").await?;
        Ok(true)
    }

    /// The secrets that are not encrypted, or that this process can't decrypt.
    #[boxed]
    pub async fn secrets_report(&self) -> Result<SecretsReport> {
        run_query!(self.reader, resealing::report(&self.inner.secrets))
    }
}
