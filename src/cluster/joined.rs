//! Joins a gateway or worker to its cluster, and leaves it at shutdown.
//!
//! Joining opens the database, checks the settings that were fixed when the cluster was created,
//! loads the keys and connects to the storage nodes. It also starts two tasks. The *heartbeat*
//! keeps this process's rows current in the database's table of running processes. The *marker*
//! records the database's identity and progress on the drives, so that a replaced or rolled-back
//! database is detected.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::settings::https::Https;
use holdfast_admin::settings::master_keys::MasterKeys;
use holdfast_admin::storage::drives::DriveSet;
use holdfast_admin::{AdminFacts, KeyPair, RequestHealth};
use holdfast_erasure::Blobs;
use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::kms::RecentFailure;
use holdfast_gateway::usage::Usage;
use holdfast_iam::oidc::Issuers;
use holdfast_metadata::cluster::{ClusterProcess, ProcessRole, StorageReport};
use holdfast_metadata::{
    DatabaseServer, LogPosition, Metadata, MetadataConfig, MetadataError, OpenError, PostgresUrl,
    SoleServer,
};
use holdfast_net::peers::{PeerIdentity, PeerRole};
use holdfast_remote::{NodeApi, RemoteStore};
use holdfast_types::{Clock, DriveId, Region};
use holdfast_workers::{Marker, Marks, RunningMarker};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::cut_off::CutOffNodes;
use super::folder_use::DataFolderTracker;
use super::forgotten::checked_region;
use super::nodes::Nodes;
use super::{SavedCertificate, renewal};
use crate::config::Role;
use crate::host;
use crate::roles::Cluster;
use crate::roles::reads::ReadsReporter;
use crate::roles::worker::this_process;
use crate::start::first_start::FixedSettings;
use crate::start::{
    DataFolder, MachineClock, RunRecord, Settings, first_start, lifecycle_day, root_key, stop,
};

/// Everything that can be validated and loaded before the database is needed.
#[derive(Clone)]
pub(super) struct JoinConfig {
    /// The process's roles. Each has its own row in the process table, as separate processes would.
    roles: &'static [ProcessRole],
    url: PostgresUrl,
    config: MetadataConfig,
    planned_settings: FixedSettings,
    pub(super) root: KeyPair,
    /// The record from which the next start learns whether this run ended cleanly. It is declared
    /// before `data`, so that it is dropped before the data folder is unlocked.
    run: Arc<RunRecord>,
    pub(super) data: Arc<DataFolder>,
    peers: PeerIdentity,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) usage: Usage,
    /// The storage node in this process, if there is one.
    pub(super) own_node: Weak<NodeApi>,
    pub(super) own_drives: Option<OwnDrives>,
}

/// The drives of the storage node in this process.
#[derive(Clone)]
pub(super) struct OwnDrives {
    /// Whether a cluster has formatted them.
    pub(super) are_formatted: bool,
    pub(super) ids: Vec<DriveId>,
}

impl JoinConfig {
    pub(super) fn prepare(settings: &Settings, role: Role) -> anyhow::Result<Self> {
        let (roles, peer): (&[_], _) = match role {
            Role::Gateway => (&[ProcessRole::Gateway], PeerRole::Gateway),
            Role::Worker => (&[ProcessRole::Worker], PeerRole::Worker),
            _ => (
                &[ProcessRole::Gateway, ProcessRole::Worker],
                PeerRole::Gateway,
            ),
        };
        let Some(url) = settings.metadata_url.clone() else {
            bail!(
                "a cluster keeps its metadata in PostgreSQL: set HOLDFAST_METADATA_URL or [metadata] url"
            );
        };
        let Some(root) = root_key::from_environment()? else {
            bail!(
                "every gateway and worker needs the cluster's root key: set HOLDFAST_ACCESS_KEY and \
                 HOLDFAST_SECRET_KEY"
            );
        };
        let mut config = MetadataConfig::new(url.secret().to_owned());
        config.garbage_grace_seconds = settings.worker.garbage_grace_seconds;
        config.samples = settings.worker.sample_rule();
        config.lifecycle_day_seconds = lifecycle_day::announce(&settings.worker);
        config.in_regions = true;
        config.servers.clone_from(&settings.metadata_servers);
        config.failover = settings.metadata_failover;
        config.postgres_connections = settings.metadata_connections;
        config.local_reads = roles.contains(&ProcessRole::Gateway);
        let data = DataFolder::lock(&settings.data)?;
        let clock = Arc::new(MachineClock::default());
        Ok(Self {
            roles,
            url,
            config,
            root,
            run: Arc::new(RunRecord::begin(data.root())),
            data: Arc::new(data),
            planned_settings: first_start::plan_cluster(&settings.requested)?,
            peers: settings.peers.client_identity(peer)?,
            usage: Usage::new(clock.now_ms()),
            clock,
            own_node: Weak::new(),
            own_drives: None,
        })
    }

    /// Opens the database. May be retried after an error.
    pub(super) async fn open(&self) -> Result<Metadata, OpenError> {
        self.open_in(self.planned_settings.region.clone()).await
    }

    async fn open_in(&self, region: Region) -> Result<Metadata, OpenError> {
        Metadata::open(&self.config, region, Arc::clone(&self.clock)).await
    }

    /// See [`Metadata::open_without_leader`].
    pub(super) fn open_without_leader(&self, saved: LogPosition) -> Result<Metadata, OpenError> {
        let (region, clock) = (
            self.planned_settings.region.clone(),
            Arc::clone(&self.clock),
        );
        Metadata::open_without_leader(&self.config, region, clock, saved)
    }

    pub(super) fn own_drive_ids(&self) -> Option<&[DriveId]> {
        self.own_drives.as_ref().map(|it| &it.ids[..])
    }

    pub(super) fn peers(&self) -> PeerIdentity {
        self.peers.clone()
    }

    /// Adds the database's address to an error.
    pub(super) fn error_with_url(&self, error: &OpenError) -> anyhow::Error {
        anyhow!("{}: {error}", self.url)
    }
}

/// A process that has joined its cluster.
pub(super) struct JoinedProcess {
    /// The exclusive lock on the data folder, which holds this process's keys.
    data: Arc<DataFolder>,
    pub(super) cluster: Cluster,
    pub(super) nodes: Nodes,
    pub(super) marker: RunningMarker,
    pub(super) facts: AdminFacts,
    /// The worker's id in the process table, if this process has a worker.
    pub(super) worker_id: Option<Uuid>,
    /// The gateway's id in the process table, if this process has a gateway.
    pub(super) gateway_id: Option<Uuid>,
    /// Once this is set, heartbeats report slow drives and the failures of external services.
    pub(super) reported_parts: Arc<OnceLock<ReportedParts>>,
    /// A shared lock on the database, which excludes `holdfast serve` and schema migrations.
    database_lock: Option<SoleServer>,
    heartbeat: HeartbeatTask,
}

impl JoinedProcess {
    /// Joins the cluster. `admin` is the address of this process's admin listener. `metadata` is
    /// replaced if it was opened for another region.
    pub(super) async fn join(
        settings: &Settings,
        join_config: &JoinConfig,
        metadata: &mut Metadata,
        admin: SocketAddr,
        https: Https,
    ) -> anyhow::Result<Self> {
        let planned_settings = &join_config.planned_settings;
        let fixed = first_start::load_or_init_cluster_settings(
            metadata,
            planned_settings,
            &settings.requested,
        )
        .await?;
        let region = checked_region(
            metadata,
            &fixed,
            &settings.requested,
            join_config.own_drive_ids(),
        )
        .await?;
        if region != planned_settings.region {
            metadata.clone().close().await;
            let opened = join_config.open_in(region.clone()).await;
            *metadata = opened.map_err(|error| join_config.error_with_url(&error))?;
        }
        let metadata = metadata.clone();
        let JoinConfig {
            roles,
            config,
            root,
            data,
            peers,
            clock,
            own_node,
            ..
        } = join_config.clone();
        warn_of_missing_database_servers(&metadata, &config.servers).await?;
        let database_lock = metadata.serve_shared().await?;
        first_start::default_policy(&metadata, &fixed).await?;
        let master_keys = MasterKeys::in_cluster(data.master_keys(), &metadata, &clock).await?;
        let master_keys = Arc::new(master_keys);
        let saved =
            SavedCertificate::load(&peers, Some(&settings.data), &settings.storage_node.drives);
        let nodes = Nodes::start(&metadata, peers.clone(), saved, settings.zone.clone());
        let nodes = nodes
            .await
            .context("can't read the list of storage nodes")?;
        nodes.store.set_own_node(own_node);
        // Record the nodes' drives that the database does not know. This must precede the start of
        // the marker task, which needs at least one known drive: after a restore, all drives in the
        // backup may have been replaced.
        DriveSet::adopt_from_nodes(&metadata, &nodes.store, fixed.cluster).await?;
        let marks = Marks::new(metadata.clone(), nodes.fragments(), nodes.store.marks())
            .with_journal(nodes.store.journal());
        let marker = Marker::of_nodes(marks).start().await?;
        let row = |&role: &ProcessRole| ClusterProcess {
            id: Uuid::new_v4(),
            role,
            name: this_process(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            admin_address: address_of(admin, settings.tls.is_some()),
            accepts_peer_tls: peers.admin_wire().is_some(),
            region: Some(region.clone()),
            reaches: Vec::new(),
            audit_failure: None,
            kms_failure: None,
            provider_failures: Vec::new(),
            slow_database: None,
            service: Default::default(),
            https: None,
            storage: StorageReport {
                own_node: (join_config.own_drives.as_ref())
                    .map(|_| settings.storage_node.node.clone()),
                ..StorageReport::default()
            },
            master_keys: None,
        };
        let rows: Vec<ClusterProcess> = roles.iter().map(row).collect();
        let id_of = |role| rows.iter().find(|row| row.role == role).map(|row| row.id);
        let (worker_id, gateway_id) = (id_of(ProcessRole::Worker), id_of(ProcessRole::Gateway));
        let reads = roles
            .contains(&ProcessRole::Gateway)
            .then(|| ReadsReporter::new(config.garbage_grace_seconds));
        let reported_parts = Arc::default();
        let needs_renewal = renewal::is_expired(&peers);
        if !needs_renewal {
            // Fetch the current HTTPS certificate first, so that the process never serves or
            // reports one that was replaced while it was down.
            https.catch_up(&metadata).await;
        }
        let requests = RequestHealth::new(this_process(), settings.alerts.delay())
            .behind(&settings.proxies)
            .with_unclean_restarts(join_config.run.unclean_restarts);
        let mut heartbeat = Heartbeat {
            requests: requests.clone(),
            https: https.clone(),
            rows,
            reported_parts: Arc::clone(&reported_parts),
            reads: reads.clone(),
            metadata: metadata.clone(),
            nodes: nodes.store.clone(),
            cut_off: CutOffNodes::default(),
            folder: DataFolderTracker::begin(&data.lock_metadata()?),
            peers: peers.clone(),
            master_keys: Arc::clone(&master_keys),
            is_upgraded: false,
        };
        // Send the first heartbeat before storing the root key. Its response names the master key
        // with which the root key's secret must be encrypted.
        let registered = heartbeat.send().await;
        registered.context("can't register this process in the database")?;
        root_key::record_in_cluster(&metadata, &root, clock.now_ms()).await?;
        let heartbeat = heartbeat.spawn();
        if needs_renewal && renewal::wait_while_expired(&peers).await {
            nodes.store.look().await;
            https.catch_up(&metadata).await;
        }
        let cluster = Cluster {
            id: fixed.cluster,
            first_region: fixed.region,
            region,
            layout: fixed.layout,
            metadata,
            master_keys,
            root_access_key: root.access_key,
            clock,
            reads,
            https,
            requests,
            usage: join_config.usage.clone(),
        };
        let facts = cluster.facts(settings);
        Ok(Self {
            data,
            cluster,
            nodes,
            marker,
            facts,
            worker_id,
            gateway_id,
            reported_parts,
            database_lock,
            heartbeat,
        })
    }

    /// Stops the process if another server takes exclusive use of the database, or if the drives
    /// are taken over by another database.
    pub(super) fn stop_on_takeover(&self, stop: &CancellationToken) {
        self.marker.stop_when_refused(stop);
        if let Some(database_lock) = &self.database_lock {
            stop::when_cancelled(database_lock.lost(), stop);
        }
    }

    /// Leaves the cluster, after everything else has stopped. Returns an error if the process was
    /// forced to stop.
    pub(super) async fn leave(self) -> anyhow::Result<()> {
        let is_lock_lost = self
            .database_lock
            .as_ref()
            .is_some_and(|it| it.lost().is_cancelled());
        self.heartbeat.end(&self.cluster.metadata).await;
        let marker_result = self.marker.stop().await;
        self.nodes.stop().await;
        self.cluster.metadata.close().await;
        drop((self.database_lock, self.data));
        marker_result?;
        if is_lock_lost {
            bail!(
                "stopped because a `holdfast serve` or a schema migration has taken over the metadata database. If the \
                 database was lost, rebuild it from the drives with `holdfast admin metadata recover-backup` and `metadata restore`"
            );
        }
        tracing::info!("stopped");
        Ok(())
    }
}

/// Warns if `[metadata] servers` lacks the entries that a multi-region cluster needs for local
/// reads, or for checking that commits reach a second region.
async fn warn_of_missing_database_servers(
    metadata: &Metadata,
    servers: &[DatabaseServer],
) -> Result<(), MetadataError> {
    let own_region = metadata.region();
    if !servers.is_empty() && servers.iter().all(|server| server.region != *own_region) {
        tracing::warn!(
            "metadata.servers has no server in {own_region}: all reads here go to the leader"
        );
    }
    let spans_regions = servers
        .iter()
        .any(|server| server.region != servers[0].region);
    if !spans_regions && !metadata.regions().await?.is_empty() {
        tracing::warn!(
            "nothing checks that commits reach a second region, so the loss of the database leader's \
             region may lose acknowledged writes: list PostgreSQL servers of several regions in \
             metadata.servers"
        );
    }
    Ok(())
}

/// Returns the URL at which other processes reach a listener. It uses the listener's address, or
/// the host's name if it listens on all addresses.
pub(super) fn address_of(listener: SocketAddr, is_https: bool) -> String {
    let scheme = if is_https { "https" } else { "http" };
    let port = listener.port();
    if !listener.ip().is_unspecified() {
        return format!("{scheme}://{listener}");
    }
    let advertised_host = std::env::var("HOLDFAST_ADVERTISE_HOST")
        .ok()
        .filter(|it| !it.is_empty());
    let host = advertised_host
        .or_else(host::name)
        .unwrap_or_else(|| "localhost".to_owned());
    match host.parse() {
        Ok(address) => format!("{scheme}://{}", SocketAddr::new(address, port)),
        Err(_) => format!("{scheme}://{host}:{port}"),
    }
}

/// The gateway components whose state is reported in heartbeats.
type ReportedParts = (AuditLog, RecentFailure, Arc<Issuers>, Blobs);

/// Updates this process's rows in the database every few seconds, with its health and the master
/// keys that it has. Each response says which master keys are in use.
struct Heartbeat {
    requests: RequestHealth,
    https: Https,
    rows: Vec<ClusterProcess>,
    reported_parts: Arc<OnceLock<ReportedParts>>,
    reads: Option<ReadsReporter>,
    metadata: Metadata,
    nodes: RemoteStore,
    cut_off: CutOffNodes,
    folder: DataFolderTracker,
    peers: PeerIdentity,
    master_keys: Arc<MasterKeys>,
    is_upgraded: bool,
}

impl Heartbeat {
    /// Completes an upgrade as soon as no gateway, worker or node is known to run an older release.
    /// From then on, older releases can't use the database.
    async fn finish_upgrade(&mut self) {
        if self.is_upgraded || self.nodes.has_older_node() {
            return;
        }
        match self.metadata.finish_upgrade().await {
            Ok(is_upgraded) => self.is_upgraded = is_upgraded,
            Err(error) => tracing::debug!(%error, "can't finish the upgrade yet"),
        }
    }

    async fn send(&mut self) -> Result<(), MetadataError> {
        let nodes = self.nodes.nodes().into_iter();
        let reached = nodes.filter(|(_, view)| view.is_ok());
        let reaches: Vec<String> = reached.map(|(node, _)| node.name).collect();
        let cut_off_from = self.cut_off.update(&self.nodes);
        for row in &mut self.rows {
            row.storage.cut_off_from.clone_from(&cut_off_from);
            row.storage.certificate = renewal::report(&self.peers);
            row.storage.data_folder = Some(self.folder.report());
            row.reaches.clone_from(&reaches);
            row.https = self.https.report();
            row.service = self.requests.report();
            row.service.lacks_master_key = !self.master_keys.missing().is_empty();
            row.slow_database = self.metadata.slow_database();
            row.master_keys = Some(self.master_keys.names());
            if let Some((audit, kms, issuers, blobs)) = self.reported_parts.get() {
                row.provider_failures = issuers.failures();
                row.storage.slow_drives_ms = blobs.slow_drives();
                (row.audit_failure, row.kms_failure) = (audit.failure(), kms.cause());
            }
            let in_use = self.metadata.announce(row.clone()).await?;
            self.master_keys.follow(in_use);
            self.requests.record_heartbeat();
            if let (ProcessRole::Gateway, Some(reads)) = (row.role, &self.reads) {
                let report = reads.report(&self.metadata).await;
                self.metadata.report_reads(row.id, report).await?;
            }
        }
        self.finish_upgrade().await;
        Ok(())
    }

    fn spawn(mut self) -> HeartbeatTask {
        let ids = self.rows.iter().map(|row| row.id).collect();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let pause = || tokio::time::timeout(HEARTBEAT_INTERVAL, stopped.cancelled());
            while pause().await.is_err() {
                if let Err(error) = self.send().await {
                    tracing::debug!("can't renew this process's registration: {error}");
                }
            }
        });
        let task = AbortOnDropHandle::new(task);
        HeartbeatTask { ids, stop, task }
    }
}

struct HeartbeatTask {
    ids: Vec<Uuid>,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl HeartbeatTask {
    async fn end(self, metadata: &Metadata) {
        self.stop.cancel();
        let deregistration = async {
            // Wait for the task, so that no heartbeat arrives after the deregistration.
            self.task.await.ok();
            for id in self.ids {
                metadata.leave(id).await?;
            }
            Ok::<(), MetadataError>(())
        };
        let deregistration = tokio::time::timeout(LEAVE_DEADLINE, deregistration);
        if !matches!(deregistration.await, Ok(Ok(()))) {
            tracing::debug!("can't deregister this process: its registration will expire");
        }
    }
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const LEAVE_DEADLINE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_url_is_never_a_wildcard_address() {
        let address = |text: &str, is_https| address_of(text.parse().unwrap(), is_https);
        assert_eq!(address("127.0.0.1:9201", false), "http://127.0.0.1:9201");
        assert_eq!(address("[::1]:9201", true), "https://[::1]:9201");
        let anywhere = address("0.0.0.0:9201", false);
        assert!(
            anywhere.ends_with(":9201") && !anywhere.contains("0.0.0.0"),
            "{anywhere}"
        );
    }
}
