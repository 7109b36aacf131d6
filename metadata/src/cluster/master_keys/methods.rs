//! The handle's methods that retire master keys. A master key wraps (encrypts) the data keys of
//! blobs.

use holdfast_macros::boxed;

use crate::cluster::master_keys::commands::RetireCondition;
use crate::error::Result;
use crate::handle::Metadata;

/// Retirement of master keys.
impl Metadata {
    /// Retires a master key that wraps nothing, so that it can never wrap anything again. Returns
    /// false if the key is still in use.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn retire_master_key(&self, key: &str) -> Result<bool> {
        self.retire_key_if(key, RetireCondition::Unused).await
    }

    /// Retires a master key that no process of the cluster has, and gives up the data that it
    /// protects. Returns false if a process has the key. The data can still be read if the key is
    /// found later.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn give_up_master_key(&self, key: &str) -> Result<bool> {
        self.retire_key_if(key, RetireCondition::Lost).await
    }
}
