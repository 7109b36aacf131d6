//! The parts of a worker that the admin handlers use.

use std::sync::Arc;

use holdfast_replication::{Risk, WebhookBoard};
use holdfast_types::FragmentStore;
use tokio::sync::watch;

use crate::backups::keeper::Backups;
use crate::catalog::Catalog;
use crate::forecast;
use crate::lag_history::LagHistory;
use crate::master_keys::keeper::MasterKeys;
use crate::nodes::set::NodeSet;
use crate::upkeep::Upkeep;
use crate::verification::live::LiveVerification;
use crate::writability::PolicyCache;

/// The admin API of one process, and what it administers.
pub struct Admin {
    /// What needs no worker. Its fields and methods are reached through `Deref`.
    pub catalog: Arc<Catalog>,
    /// The drives as they are now.
    pub drives: Arc<dyn FragmentStore>,
    /// The last count of blobs at risk, once there is one.
    pub risk: watch::Receiver<Option<Risk>>,
    /// The drives' marks; `None` with the embedded database.
    pub marks: Option<holdfast_replication::Marks>,
    /// Background work and the set of drives.
    pub upkeep: Arc<Upkeep>,
    /// The storage nodes; `None` where all drives are of this process.
    pub nodes: Option<Arc<NodeSet>>,
    /// Takes backups of the metadata.
    pub backups: Backups,
    /// Imports and links.
    pub links: holdfast_links::Engine,
    /// Verifies the store.
    pub verification: Arc<LiveVerification>,
    /// Keeps the master keys.
    pub master_keys: Arc<MasterKeys>,
    /// How the deliveries to webhooks are.
    pub webhooks: WebhookBoard,
    /// The policies, for readiness.
    pub policies: PolicyCache,
    /// What only the metrics are read from.
    pub metrics: crate::metrics::sources::Sources,
    /// State that only the findings need.
    pub findings: crate::findings::facts::Sources,
    /// How fast the drives fill.
    pub space_history: Arc<forecast::SpaceHistory>,
    /// Recent replication lag.
    pub lag_history: Arc<LagHistory>,
}

impl std::ops::Deref for Admin {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}
