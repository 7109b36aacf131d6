//! Master keys, the data keys that they wrap, and a bucket's default encryption.

use holdfast_macros::boxed;

use crate::cluster::master_keys::commands::{RetireCondition, retire_master_key, rewrap};
use crate::error::Result;
use crate::handle::{Metadata, run_command};
use crate::model::Rewrapped;

/// Master keys and data keys.
impl Metadata {
    /// Retires a master key that wraps nothing, so that it can never wrap anything again. Returns
    /// false if the key is still in use.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn retire_master_key(&self, key: &str) -> Result<bool> {
        self.retire(key, RetireCondition::Unused).await
    }

    /// Retires a master key that no process of the cluster has, and gives up the data that it
    /// protects. Returns false if a process has the key. The data can still be read if the key is
    /// found later.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn give_up_master_key(&self, key: &str) -> Result<bool> {
        self.retire(key, RetireCondition::Lost).await
    }

    async fn retire(&self, key: &str, condition: RetireCondition) -> Result<bool> {
        let key = key.to_owned();
        run_command!(self, retire_master_key(key, condition))
    }

    /// Stores data keys that were rewrapped with master key `to`, skipping those that changed since
    /// they were read. Returns the number stored.
    ///
    /// # Errors
    /// `KeyRetired`.
    #[boxed]
    pub async fn rewrap(&self, to: &str, keys: Vec<Rewrapped>) -> Result<u64> {
        let to = to.to_owned();
        run_command!(self, rewrap(to, keys))
    }
}
