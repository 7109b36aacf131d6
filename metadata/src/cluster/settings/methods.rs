//! The handle's methods for store-wide settings, storage policies, access keys and drives.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_types::{Drive, DriveId};

use super::queries;
use crate::cluster::drives::registration::{number_drives, upsert_drives};
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_command, run_query};
use crate::identity::IamChange;
use crate::identity::keys::root_key::set_root_key;
use crate::identity::writes::change_iam;
use crate::model::{AccessKey, Policy};
use crate::placement::drive_numbers::{DriveNumbers, UnknownNumber};

/// Settings, policies, keys, drives.
impl Metadata {
    /// The policy of this name.
    #[boxed]
    pub async fn policy(&self, name: &str) -> Result<Option<Policy>> {
        let query = async { run_query!(self.reader(Lookup), queries::policy(name)) };
        self.cached(name, query).await
    }

    /// Adds an access key.
    ///
    /// # Errors
    /// `Exists`; `NotFound` without its account or user.
    #[boxed]
    pub async fn create_key(&self, key: AccessKey) -> Result<()> {
        self.change_key(IamChange::CreateKey(key)).await
    }

    async fn change_key(&self, change: IamChange) -> Result<()> {
        let expected = None;
        let changes = vec![change];
        let secrets = Arc::clone(&self.inner.secrets);
        run_command!(self, change_iam(expected, changes, secrets))
    }

    /// Makes `key` the root key, in place of any other key with the same description. Records the
    /// fingerprint of the key that it replaces.
    ///
    /// Returns false, without a change, if `key` is itself a former root key. Such a key is
    /// accepted anyway if `may_revive` is set, or if it was imported again as an unrestricted key.
    #[boxed]
    pub async fn set_root_key(&self, key: AccessKey, may_revive: bool) -> Result<bool> {
        let secrets = Arc::clone(&self.inner.secrets);
        let is_set = run_command!(self, set_root_key(key, may_revive, secrets))?;
        *self.inner.secrets.replaced_roots.write() = None;
        Ok(is_set)
    }

    /// Removes an access key.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn delete_key(&self, access_key: &str) -> Result<()> {
        self.change_key(IamChange::DeleteKey(access_key.to_owned()))
            .await
    }

    /// Records the state of drives. Drives that were recorded before keep their class.
    #[boxed]
    pub async fn upsert_drives(&self, drives: Vec<Drive>) -> Result<()> {
        run_command!(self, upsert_drives(drives))?;
        self.reload_drive_numbers().await
    }

    /// Loads all committed drive numbers into the cache.
    pub(crate) async fn reload_drive_numbers(&self) -> Result<()> {
        let numbers = run_query!(self.reader, queries::drive_numbers())?;
        self.queried_drives().remember(numbers);
        Ok(())
    }

    /// Assigns a number to each of `drives` that has none. Placements refer to drives by these
    /// numbers.
    pub(crate) async fn number_drives(
        &self,
        drives: impl Iterator<Item = Option<DriveId>>,
    ) -> Result<()> {
        let numbers = &self.inner.drives;
        let is_new = |id: &DriveId| numbers.number(*id).is_none();
        let new: BTreeSet<DriveId> = drives.flatten().filter(is_new).collect();
        if new.is_empty() {
            return Ok(());
        }
        let ids: Vec<_> = new.into_iter().collect();
        run_command!(self, number_drives(ids))?;
        self.reload_drive_numbers().await
    }

    /// Runs `unpack`, which converts drive numbers to drive ids. Reloads the numbers and tries
    /// again if one is not cached yet.
    pub(crate) async fn named<T>(
        &self,
        unpack: impl Fn(&DriveNumbers) -> std::result::Result<T, UnknownNumber>,
    ) -> Result<T> {
        if let Ok(done) = unpack(self.queried_drives()) {
            return Ok(done);
        }
        self.reload_drive_numbers().await?;
        unpack(self.queried_drives()).map_err(|UnknownNumber(number)| {
            MetadataError::Corrupt(format!("there is no drive number {number}"))
        })
    }
}
