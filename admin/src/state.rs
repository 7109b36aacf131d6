//! The components of a worker process that the admin handlers use.

use std::sync::Arc;

use holdfast_types::FragmentStore;
use holdfast_workers::{Risk, WebhookBoard};
use tokio::sync::watch;

use crate::catalog::Catalog;
use crate::maintenance::backups::keeper::Backups;
use crate::maintenance::control::Maintenance;
use crate::maintenance::verification::live::LiveVerification;
use crate::regions::lag_history::LagHistory;
use crate::settings::master_keys::keeper::MasterKeys;
use crate::status::forecast;
use crate::status::writability::PolicyCache;
use crate::storage::nodes::set::NodeSet;

/// The state of a worker's admin API, with handles to the components that it manages.
pub struct Admin {
    /// The state that needs no worker. Its fields and methods are available through `Deref`.
    pub catalog: Arc<Catalog>,
    /// The fragment store, which has the current state of the drives.
    pub drives: Arc<dyn FragmentStore>,
    /// The last count of blobs at risk, or `None` before the first count.
    pub risk: watch::Receiver<Option<Risk>>,
    /// The counters that the database and the drives both record, to detect a rollback of either.
    /// `None` with SQLite.
    pub marks: Option<holdfast_workers::Marks>,
    /// Background work and the set of drives.
    pub maintenance_control: Arc<Maintenance>,
    /// The storage nodes. `None` if this process has all drives itself.
    pub nodes: Option<Arc<NodeSet>>,
    /// The manager of metadata backups.
    pub backups: Backups,
    /// The engine for imports and links.
    pub links: holdfast_links::Engine,
    /// The verification of the running store.
    pub verification: Arc<LiveVerification>,
    /// The master keys.
    pub master_keys: Arc<MasterKeys>,
    /// The delivery status of each webhook.
    pub webhooks: WebhookBoard,
    /// The storage policies, used to compute readiness.
    pub policies: PolicyCache,
    /// State that only the metrics need.
    pub metrics: crate::metrics::sources::Sources,
    /// State that only the findings need.
    pub findings: crate::findings::facts::Sources,
    /// Recent readings of the free space, to forecast when the drives are full.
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
