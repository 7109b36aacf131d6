//! Storage nodes, and processes that share the metadata: see [`crate::cluster`].

use holdfast_macros::boxed;

use crate::cluster::commands::announce;
use crate::cluster::master_keys::wrapping_key::decide_wrapping_key;
use crate::cluster::upgrade::finish_upgrade;
use crate::cluster::{ClusterProcess, MasterKeysInUse};
use crate::error::Result;
use crate::handle::{Metadata, run_command};

/// Storage nodes and processes.
impl Metadata {
    /// Prevents older releases from opening the store from now on, unless one of their gateways or
    /// workers may still run. Returns [`Self::is_upgraded`].
    #[boxed]
    pub async fn finish_upgrade(&self) -> Result<bool> {
        Ok(self.is_upgraded().await? || run_command!(self, finish_upgrade())?)
    }

    /// Records that a process is running and which master keys it has. Returns the master keys in
    /// use. Call this every few seconds.
    #[boxed]
    pub async fn announce(&self, process: ClusterProcess) -> Result<MasterKeysInUse> {
        let (in_use, is_change_due) = run_command!(self, announce(process))?;
        if !is_change_due {
            return Ok(in_use);
        }
        run_command!(self, decide_wrapping_key())?;
        let (in_use, _) = run_command!(self, announce(process))?;
        Ok(in_use)
    }
}
