//! `holdfast serve`: every role in one process.
//!
//! Binds the addresses, creates or opens the store, starts the roles and serves on the two
//! listeners. Shutdown happens in the reverse order, so that no acknowledged write is lost and no
//! request in flight is aborted unnecessarily.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::alerts::Alerts;
use holdfast_admin::settings::https::Https;
use holdfast_admin::storage::journal_size;
use holdfast_admin::{Admin, Api, RequestHealth};
use holdfast_gateway::listeners;
use holdfast_gateway::usage::Usage;
use holdfast_iam::oidc::Watched;
use holdfast_metadata::Metadata;
use holdfast_net::server::{Listener, Transport};
use holdfast_workers::{MarkError, RunningMarker};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cli::ServeArgs;
use crate::minio_server::MinioServer;
use crate::minio_server::variables::Variables;
use crate::roles::console::Addresses;
use crate::roles::storage_node::StorageNode;
use crate::roles::worker::this_process;
use crate::roles::{Cluster, Drives, RoleParts, Roles, WorkerParts};
use crate::start::{
    Banner, DataFolder, PreparedStore, RunRecord, Settings, buckets, check_plan, has_store,
    prepare, process, root_key, stop,
};
use crate::{block_on, minio_server};

/// Serves until it is told to stop.
pub(crate) fn run(args: ServeArgs) -> anyhow::Result<()> {
    crate::logging::start()?;
    Variables::from_process().warn_of_unused(
        &Variables::default(),
        "only `holdfast server` reads MinIO's variables",
    );
    let settings = Settings::new(args)?;
    minio_server::check_data_folder(&settings.data, &settings.requested.folders)?;
    run_with(settings, None)
}

/// Like [`run`], with settings that are already resolved. The second argument is the additional
/// state of the command that replaces MinIO's server.
pub(crate) fn run_with(settings: Settings, minio: Option<MinioServer>) -> anyhow::Result<()> {
    run_server(serve(settings, minio))
}

/// Sets up the process and its runtime, and runs the server's future to completion.
pub(crate) fn run_server(
    server_future: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    process::prepare()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("holdfast")
        .build()
        .context("can't start the runtime")?;
    let served = block_on(&runtime, server_future);
    // Blocked I/O on a hung drive must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(5));
    served
}

async fn serve(mut settings: Settings, mut minio: Option<MinioServer>) -> anyhow::Result<()> {
    let stop = stop::on_signals()?;
    settings.server_folders = minio
        .iter()
        .flat_map(MinioServer::folders)
        .cloned()
        .collect();
    // For a new store, reject invalid drives or an invalid layout before any folder is created.
    check_plan(&settings.data, &settings.requested)?;
    let quiet = (!has_store(&settings.data)).then(crate::logging::QuietGuard::begin);
    let environment_key = root_key::from_environment()?.or_else(|| settings.minio_key.clone());
    if environment_key.is_none() {
        root_key::check_key_location(&settings)?;
    }
    let https = Https::load(settings.tls.clone(), &settings.data).context("can't serve HTTPS")?;
    let extra_certs = minio.iter().flat_map(|it| it.extra_certs.clone());
    let https = https.with_more(extra_certs.collect());
    let tls = https.tls();
    // Bind first, so that a port conflict does not leave a partly created store behind.
    let s3_listener = listen(settings.listen, "S3").await?;
    let admin_listener = listen(settings.admin_listen, "the admin API").await?;
    let addresses = Addresses {
        s3: s3_listener.local_addr()?,
        admin: admin_listener.local_addr()?,
    };

    let extra_addresses = minio.as_ref().map(|it| it.extra_addresses.clone());
    let [extra_s3_addresses, extra_admin_addresses] = extra_addresses.unwrap_or_default();
    let s3_listener = bind_additional(s3_listener, extra_s3_addresses, addresses.s3.port()).await;
    let admin_listener = bind_additional(
        admin_listener,
        extra_admin_addresses,
        addresses.admin.port(),
    )
    .await;

    let mut prepared = prepare(&settings, environment_key).await?;
    let database_lock = prepared.database_lock.take();
    if let Some(database_lock) = &database_lock {
        stop::when_cancelled(database_lock.lost(), &stop);
    }
    if let Some(minio) = &mut minio {
        let applied =
            Box::pin(minio.apply_stored_settings(&prepared.metadata, &mut settings)).await;
        if applied.is_err() {
            prepared.metadata.close().await;
            return applied;
        }
    }
    let mut banner = Banner::new(&prepared, &settings, addresses).await;
    banner.replaces_minio = minio.is_some();
    let (metadata, root) = (prepared.metadata.clone(), prepared.root.pair.clone());
    let root_key_finding = root_key::finding(&prepared, &settings);
    let store = SingleServer::start(prepared, &settings, https, &stop).await?;
    store
        .admin()
        .findings
        .startup_findings
        .lock()
        .extend(root_key_finding);
    if let Some(minio) = &mut minio {
        match Box::pin(minio.start(store.admin(), &root)).await {
            Ok(lines) => banner.minio_volume = lines,
            Err(error) => {
                drop(metadata);
                store.stop().await?;
                return Err(error);
            }
        }
    }
    store.admin().wait_for_census().await;
    banner.protection_view = store.admin().default_promise().await;
    banner.print(&buckets::create_missing(&metadata, &settings).await);
    let folder_watch = minio.map(|it| it.watch_folders(metadata.clone(), settings.clone()));
    drop((quiet, metadata));

    let renewal_task = tls.clone().map(|tls| tokio::spawn(tls.watch()));
    let transport = |proxies| Transport {
        tls: tls.clone(),
        proxies,
    };
    let gateway = &store.roles.gateway;
    let limits = gateway.limits(&settings, process::limits());
    let api = Arc::new(Api::new(Arc::clone(store.admin())));
    let (s3_service, admin_service) = gateway.services(api, &settings, addresses, &stop);
    let s3 = listeners::serve_s3(
        s3_listener,
        transport(settings.proxies.clone()),
        s3_service,
        limits.clone(),
        stop.clone(),
    );
    let admin = holdfast_admin::serve_admin(
        admin_listener,
        transport(settings.proxies.without_proxy_protocol()),
        admin_service,
        limits,
        stop,
    );
    let (s3, _) = tokio::join!(s3, admin);
    drop(folder_watch);
    if let Some(renewal_task) = renewal_task {
        renewal_task.abort();
    }
    store.stop().await?;
    if database_lock.is_some_and(|database_lock| database_lock.lost().is_cancelled()) {
        anyhow::bail!("stopped because another server has taken over the metadata database");
    }
    if s3.cut_connections > 0 {
        tracing::warn!(
            cut_connections = s3.cut_connections,
            "stopped before all requests had finished"
        );
    } else {
        tracing::info!("stopped");
    }
    Ok(())
}

/// The running store of `holdfast serve`: all roles, and the drives and database that they use.
struct SingleServer {
    /// Records a clean stop when it is dropped, which must happen before the data folder is
    /// unlocked.
    run: RunRecord,
    /// The exclusive lock on the data folder, held until the last role has stopped.
    data: DataFolder,
    metadata: Metadata,
    node: StorageNode,
    roles: Roles,
    alerts: Option<Alerts>,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl SingleServer {
    /// Starts the roles. With PostgreSQL, the node's `marker` writes marks (records that name the
    /// database) to the drives. It cancels `stop` if the drives turn out to belong to another
    /// database.
    async fn start(
        prepared: PreparedStore,
        settings: &Settings,
        https: Https,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let run = RunRecord::begin(prepared.data.root());
        let requests = RequestHealth::new(this_process(), settings.alerts.delay())
            .behind(&settings.proxies)
            .with_unclean_restarts(run.unclean_restarts);
        let cluster = Cluster {
            id: prepared.fixed.cluster,
            first_region: prepared.fixed.region.clone(),
            region: prepared.fixed.region,
            layout: prepared.fixed.layout,
            metadata: prepared.metadata,
            master_keys: prepared.master_keys,
            root_access_key: prepared.root.pair.access_key,
            usage: Usage::new(prepared.clock.now_ms()),
            clock: prepared.clock,
            reads: None,
            requests,
            https,
        };
        let data = prepared.data;
        let node = StorageNode::start(&cluster, prepared.store, data.drives()).await?;
        let roles = Roles::start(RoleParts {
            cluster: &cluster,
            settings,
            drives: Drives::Local(&node),
            standby: None,
            providers: Watched::All,
            worker: Some(WorkerParts {
                data_folder: data.root(),
                marks: node.marker.as_ref().map(RunningMarker::marks),
            }),
        })
        .await?;
        let admin = roles.admin().expect("the roles include a worker");
        let alerts = settings.alerts.start(data.root(), None)?;
        let mut tasks = Vec::from_iter(prepared.deferred_changes);
        if cluster.metadata.is_embedded() {
            let journal_resizing =
                journal_size::follow(cluster.metadata.clone(), admin.risk.clone(), cluster.clock);
            tasks.push(AbortOnDropHandle::new(tokio::spawn(journal_resizing)));
        }
        let lost_after = Duration::from_secs(settings.worker.drive_gone_seconds);
        let key_shares = Arc::clone(admin).maintain_key_shares(lost_after);
        tasks.push(AbortOnDropHandle::new(tokio::spawn(key_shares)));
        if let Some(alerts) = &alerts {
            alerts.watch_worker(admin);
        }
        if let Some(marker) = &node.marker {
            marker.stop_when_refused(stop);
        }
        Ok(Self {
            run,
            data,
            metadata: cluster.metadata,
            node,
            roles,
            alerts,
            tasks,
        })
    }

    fn admin(&self) -> &Arc<Admin> {
        self.roles.admin().expect("the roles include a worker")
    }

    /// Stops the store, after the listeners have stopped. Returns an error if the drives belong to
    /// another database.
    async fn stop(self) -> Result<(), MarkError> {
        drop((self.alerts, self.tasks));
        self.roles.gateway.save_usage().await;
        self.roles.stop().await;
        let node_result = self.node.stop().await;
        self.metadata.close().await;
        drop((self.run, self.data));
        node_result
    }
}

/// Returns a listener with `first` and a socket for each of the further `addresses`. An address
/// that can't be bound is skipped with a warning.
async fn bind_additional(first: TcpListener, addresses: Vec<IpAddr>, port: u16) -> Listener {
    let mut sockets = vec![first];
    for address in addresses {
        match TcpListener::bind((address, port)).await {
            Ok(socket) => sockets.push(socket),
            Err(error) => tracing::warn!("not listening on {address}, port {port}: {error}"),
        }
    }
    Listener(sockets)
}

pub(crate) async fn listen(address: SocketAddr, what: &str) -> anyhow::Result<TcpListener> {
    holdfast_net::server::bind(address)
        .await
        .with_context(|| format!("can't serve {what} on {address}"))
}
