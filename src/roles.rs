//! Starts and stops the roles of a process. The storage node owns the drives, the gateway serves
//! S3, and the worker does background work. [`Roles`] runs all three in one process.

pub(crate) mod admin;
pub(crate) mod console;
pub(crate) mod gateway;
pub(crate) mod reads;
mod shared_compat;
mod storage_node;
pub(crate) mod worker;

use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::alerts::Alerts;
use holdfast_admin::settings::https::Https;
use holdfast_admin::storage::journal_size;
use holdfast_admin::{Admin, AdminService, Api, RequestHealth};
use holdfast_gateway::pipeline::Pipeline;
use holdfast_iam::oidc::Watched;
use holdfast_metadata::Metadata;
use holdfast_net::server::Pressure;
use holdfast_storage_node::LocalMarks;
use holdfast_storage_node::{AsyncFileStore, FileStoreFolder};
use holdfast_types::{Clock, ClusterId, Layout, Region};
use holdfast_workers::{ClockWatch, MarkError, Marker, Marks, RunningMarker};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::admin::AdminParts;
use self::console::Addresses;
use self::gateway::Gateway;
use self::reads::ReadsReporter;
use self::storage_node::StorageNode;
use self::worker::{Worker, WorkerContext, this_process};
use crate::start::{DataFolder, Prepared, RunRecord, Settings, journal};

/// The context that all roles share.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    /// The first region. S3 clients use its name for the store in every region.
    pub(crate) first_region: Region,
    /// The region that this process is in.
    pub(crate) region: Region,
    /// The default layout, which a policy can override.
    pub(crate) layout: Layout,
    pub(crate) metadata: Metadata,
    pub(crate) clock: Arc<dyn Clock>,
    /// Reports the reads of this process to sweepers in other processes. `None` for `serve`, which
    /// has no other processes.
    pub(crate) reads: Option<ReadsReporter>,
    pub(crate) https: Https,
    pub(crate) requests: RequestHealth,
}

/// All roles of a running process.
pub(crate) struct Roles {
    /// Must be dropped before the folder is unlocked.
    run: RunRecord,
    /// The exclusive lock on the data folder, held until the last role has stopped.
    data: DataFolder,
    metadata: Metadata,
    node: StorageNode,
    marker: Option<RunningMarker>,
    clock_watch: ClockWatch,
    gateway: Gateway,
    worker: Worker,
    pub(crate) admin: Arc<Admin>,
    alerts: Option<Alerts>,
    journal_size: Option<AbortOnDropHandle<()>>,
    key_shares: AbortOnDropHandle<()>,
    deferred_changes: Option<AbortOnDropHandle<()>>,
}

impl Roles {
    /// Starts the roles in dependency order.
    pub(crate) async fn start(
        prepared: Prepared,
        settings: &Settings,
        https: Https,
    ) -> anyhow::Result<Self> {
        let run = RunRecord::begin(prepared.data.root());
        let requests =
            RequestHealth::new(this_process(), settings.alerts.delay()).behind(&settings.proxies);
        let cluster = Cluster {
            id: prepared.fixed.cluster,
            first_region: prepared.fixed.region.clone(),
            region: prepared.fixed.region,
            layout: prepared.fixed.layout,
            metadata: prepared.metadata,
            clock: prepared.clock,
            reads: None,
            requests: requests.after_crashes(run.unclean_restarts),
            https,
        };
        let (data, drives) = (prepared.data, &settings.store);
        let node = StorageNode::start(&cluster, prepared.store, data.drives()).await;
        let marker = start_marker(&cluster, &node).await?;
        // This must start before any worker deletes data, because it also records since when the
        // clock is trusted.
        let clock_watch = ClockWatch::start(cluster.metadata.clone()).await;
        let master_keys = prepared.master_keys;
        let gateway = Gateway::start(
            &cluster,
            None,
            node.fragments(),
            master_keys.keyring(),
            settings,
            Watched::All,
        )
        .await?;
        let ground = WorkerContext {
            cluster: &cluster,
            blobs: &gateway.blobs,
            links: &gateway.links,
            fragments: node.fragments(),
            journal_files: Arc::new(AsyncFileStore::Open(
                Arc::clone(&node.store),
                FileStoreFolder::Journal,
            )),
            journal_shelves: journal::kept_on(&node.store, &cluster.metadata),
            data_folder: data.root(),
            host: &|workers| node.host(&cluster, drives, data.root(), workers),
            keyring: master_keys.keyring(),
            marks: marker.as_ref().map(RunningMarker::marks),
        };
        let worker = Worker::start(ground, &settings.worker).await?;
        let admin = AdminParts {
            cluster: &cluster,
            fragments: node.fragments(),
            journal: journal::kept_on(&node.store, &cluster.metadata),
            nodes: None,
            gateway: &gateway,
            worker: &worker,
            worker_config: &settings.worker,
            master_keys,
            root_access_key: prepared.root.pair.access_key,
            metrics_readers: settings.metrics_readers.clone(),
        }
        .api();
        let alerts = settings.alerts.start(data.root(), None)?;
        let journal_size = cluster.metadata.is_embedded().then(|| {
            let (metadata, clock) = (cluster.metadata.clone(), Arc::clone(&cluster.clock));
            let following = journal_size::follow(metadata, worker.checking.risk.clone(), clock);
            AbortOnDropHandle::new(tokio::spawn(following))
        });
        let lost_after = Duration::from_secs(settings.worker.drive_gone_seconds);
        let key_shares = tokio::spawn(Arc::clone(&admin).keep_key_shares(lost_after));
        Ok(Self {
            run,
            key_shares: AbortOnDropHandle::new(key_shares),
            deferred_changes: prepared.deferred_changes,
            journal_size,
            alerts: alerts.inspect(|it| it.watch_worker(&admin)),
            data,
            metadata: cluster.metadata,
            node,
            marker,
            clock_watch,
            gateway,
            worker,
            admin,
        })
    }

    /// Cancels `stop` when the drives turn out to belong to another database.
    pub(crate) fn stop_when_refused(&self, stop: &CancellationToken) {
        if let Some(marker) = &self.marker {
            marker.stop_when_refused(stop);
        }
    }

    /// Returns a probe for whether the memory budget for uploads is exhausted.
    pub(crate) fn pressure(&self) -> Pressure {
        let blobs = self.gateway.blobs.clone();
        Pressure::new(move || blobs.write_memory_is_exhausted())
    }

    /// The services of the S3 listener and of the admin listener.
    pub(crate) fn services(
        &self,
        settings: &Settings,
        addresses: Addresses,
        stop: &CancellationToken,
    ) -> (Arc<Pipeline>, Arc<dyn AdminService>) {
        let admin = Arc::new(Api::new(Arc::clone(&self.admin)));
        self.gateway.services(admin, settings, addresses, stop)
    }

    /// Stops all roles, after the listeners have stopped: first background work, then the tasks
    /// that requests left running, then the metadata. Returns an error if the drives belong to
    /// another database.
    pub(crate) async fn stop(self) -> Result<(), MarkError> {
        drop((self.alerts, self.journal_size, self.key_shares));
        drop(self.deferred_changes);
        self.admin.verification.close();
        self.worker.stop().await;
        self.gateway.drain().await;
        let marked = match self.marker {
            Some(marker) => marker.stop().await,
            None => Ok(()),
        };
        self.node.stop().await;
        self.clock_watch.stop().await;
        drop(self.admin);
        self.gateway.stop().await;
        self.metadata.close().await;
        drop((self.run, self.data));
        marked
    }
}

/// Starts writing marks to the drives. The embedded database needs none, because its journal on the
/// drives reveals a rollback.
async fn start_marker(
    cluster: &Cluster,
    node: &StorageNode,
) -> Result<Option<RunningMarker>, MarkError> {
    if cluster.metadata.is_embedded() {
        return Ok(None);
    }
    let store = Arc::new(LocalMarks::new(Arc::clone(&node.store)));
    let marks = Marks::new(cluster.metadata.clone(), node.fragments(), store);
    let files = AsyncFileStore::Open(Arc::clone(&node.store), FileStoreFolder::Journal);
    let marks = marks.with_journal(Arc::new(files));
    Marker::of_own_drives(marks).start().await.map(Some)
}
