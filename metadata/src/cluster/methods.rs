//! Storage nodes, and processes that share the metadata: see [`crate::cluster`].

use async_recursion::async_recursion as boxed;
use uuid::Uuid;

use super::queries;
use crate::cluster::commands::{ReportReads, announce, leave, probe_write, put_node, remove_node};
use crate::cluster::master_keys::wrapping_key::decide_wrapping_key;
use crate::cluster::upgrade::{self, finish_upgrade};
use crate::cluster::{
    ClusterProcess, GatewayReads, MasterKeysInUse, ReadsReport, SeenProcess, StorageNode,
};
use crate::error::Result;
use crate::handle::{Metadata, command, query};

/// Storage nodes and processes.
impl Metadata {
    /// The storage nodes, by name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn nodes(&self) -> Result<Vec<StorageNode>> {
        query!(self.reader, queries::nodes())
    }

    /// Adds or updates a node.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn put_node(&self, node: StorageNode) -> Result<()> {
        command!(self, put_node(node))
    }

    /// Removes a node, and returns whether it existed. None of its drives may still be in use.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn remove_node(&self, name: &str) -> Result<bool> {
        command!(self, remove_node(name))
    }

    /// The oldest release that can start with this store.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn oldest_release(&self) -> Result<String> {
        query!(self.reader, upgrade::oldest_release())
    }

    /// Returns whether older releases are locked out. Features that they would mishandle wait for
    /// this.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn is_upgraded(&self) -> Result<bool> {
        query!(self.reader, upgrade::is_finished())
    }

    /// Locks older releases out, unless one of their gateways or workers may still run. Returns [`Self::is_upgraded`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn finish_upgrade(&self) -> Result<bool> {
        Ok(self.is_upgraded().await? || command!(self, finish_upgrade())?)
    }

    /// Records that a process is running and which master keys it has. Returns the master keys in
    /// use. Call this every few seconds.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn announce(&self, process: ClusterProcess) -> Result<MasterKeysInUse> {
        let (in_use, is_change_due) = command!(self, announce(process))?;
        if !is_change_due {
            return Ok(in_use);
        }
        command!(self, decide_wrapping_key())?;
        let (in_use, _) = command!(self, announce(process))?;
        Ok(in_use)
    }

    /// Records the reads in progress of a gateway. To be called after each [`Metadata::announce`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn report_reads(&self, gateway: Uuid, report: ReadsReport) -> Result<()> {
        self.run(ReportReads(gateway, report)).await
    }

    /// The last report of each gateway that was seen within a day.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn gateway_reads(&self) -> Result<Vec<GatewayReads>> {
        query!(self.reader, queries::gateway_reads())
    }

    /// Checks that object versions can be read.
    ///
    /// # Errors
    /// The error that a read would get.
    #[boxed]
    pub async fn probe_read(&self) -> Result<()> {
        query!(self.reader, queries::probe_read())
    }

    /// Checks that PostgreSQL commits a write of this registered process. No value changes.
    ///
    /// # Errors
    /// The error that a write would get.
    #[boxed]
    pub async fn probe_write(&self, process: Uuid) -> Result<()> {
        command!(self, probe_write(process))
    }

    /// Removes the record of a process that is stopping.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn leave(&self, process: Uuid) -> Result<()> {
        command!(self, leave(process))
    }

    /// The processes that were seen within a day.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn processes(&self) -> Result<Vec<SeenProcess>> {
        query!(self.reader, queries::processes())
    }
}
