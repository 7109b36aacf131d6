//! The lifecycle of a process with a gateway, a worker, or both, from joining the cluster to
//! leaving it.
//!
//! It binds the listeners, joins (`joined`), starts the roles (`crate::roles`) and serves. A
//! process that may have to wait for its database goes through `waiting` first. The `marker` is the
//! task that records the database's identity and progress (its `marks`) on the drives, so that a
//! replaced or rolled-back database is detected. A `forgotten` region is one that was given up with
//! `region forget`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use holdfast_admin::alerts::Alerts;
use holdfast_admin::settings::https::Https;
use holdfast_admin::{Api, LocalWorker, serve_admin, watch_peers};
use holdfast_iam::oidc::Watched;
use holdfast_metadata::Metadata;
use holdfast_net::server::{Limits, Proxies, Tls, Transport};
use holdfast_workers::recovery::journal::{JournalDrives, JournalWriter};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::forgotten::ForgottenRegionWatch;
use super::gateway::GatewayServer;
use super::joined::{JoinConfig, JoinedProcess, address_of};
use super::waiting::{self, DatabaseWait};
use super::{announce, leader_position, listen};
use crate::config::{Role, reachable};
use crate::roles::worker::flush_journal;
use crate::roles::{Drives, RoleParts, Roles, WorkerParts};
use crate::start::{Settings, process, stop};

/// Runs `holdfast gateway` or `holdfast worker`.
pub(super) async fn run(role: Role, settings: Settings) -> anyhow::Result<()> {
    let stop = stop::on_signals()?;
    let s3 = match role {
        Role::Gateway => Some(listen(settings.listen, "S3").await?),
        _ => None,
    };
    let listeners = Listeners::open(&settings, process::limits()).await?;
    let join_config = JoinConfig::prepare(&settings, role)?;
    if s3.is_none() || settings.metadata_servers.is_empty() {
        let mut metadata = join_config
            .open()
            .await
            .map_err(|it| join_config.error_with_url(&it))?;
        let member =
            Member::start(&settings, &join_config, &mut metadata, &listeners, &stop).await?;
        return member.serve(&settings, s3, listeners, &stop).await;
    }
    drop(s3);
    let waiting = DatabaseWait {
        settings: &settings,
        join_config: &join_config,
        listeners: &listeners,
        is_transient: waiting::is_leader_offline,
        responds_immediately: false,
    };
    match waiting.until_started(&stop).await? {
        Some((member, s3)) => member.serve(&settings, Some(s3), listeners, &stop).await,
        None => Ok(()),
    }
}

/// The admin listener, and the settings that it shares with the S3 listener.
pub(super) struct Listeners {
    pub(super) admin: TcpListener,
    pub(super) admin_address: SocketAddr,
    pub(super) https: Https,
    pub(super) limits: Limits,
    proxies: Proxies,
    /// The task that posts alerts to the webhook. It must run exactly as long as the admin
    /// listener, because other processes take a response from that listener to mean that this
    /// process is posting the alerts.
    pub(super) alerts: Option<Alerts>,
}

impl Listeners {
    pub(super) async fn open(settings: &Settings, limits: Limits) -> anyhow::Result<Self> {
        let https = Https::load(settings.tls.clone(), &settings.data)?;
        let admin = listen(settings.admin_listen, "the admin API").await?;
        let address = address_of(admin.local_addr()?, settings.tls.is_some());
        Ok(Self {
            alerts: settings.alerts.start(&settings.data, Some(address))?,
            admin_address: admin.local_addr()?,
            admin,
            https,
            limits,
            proxies: settings.proxies.without_proxy_protocol(),
        })
    }

    /// Duplicates the admin listener, for a temporary service that runs until the process has
    /// joined the cluster. The alerts stay with the original.
    pub(super) fn duplicate(&self) -> io::Result<Self> {
        Ok(Self {
            admin: duplicate(&self.admin)?,
            admin_address: self.admin_address,
            https: self.https.clone(),
            limits: self.limits.clone(),
            proxies: self.proxies.clone(),
            alerts: None,
        })
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.https.tls().is_some() {
            "https"
        } else {
            "http"
        }
    }

    pub(super) fn admin_transport(&self) -> Transport {
        Transport {
            tls: self.https.admin_tls(),
            proxies: self.proxies.clone(),
        }
    }

    pub(super) fn admin_url(&self) -> String {
        format!("{}://{}", self.scheme(), reachable(self.admin_address))
    }
}

/// A second listener on the same socket. Connections wait in its queue while neither accepts them.
pub(super) fn duplicate(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

/// A process that has joined its cluster and started its roles.
pub(super) struct Member {
    joined: JoinedProcess,
    forgotten: ForgottenRegionWatch,
    roles: Roles,
    /// The temporary gateway that served reads from a PostgreSQL standby before the join. It may
    /// still be finishing its requests.
    pub(super) standby_gateway: Option<TaskTracker>,
}

impl Member {
    /// Joins the cluster and starts the roles. After an error no role is running, so the call can
    /// be retried with a newly opened `metadata`.
    pub(super) async fn start(
        settings: &Settings,
        join_config: &JoinConfig,
        metadata: &mut Metadata,
        listeners: &Listeners,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let https = listeners.https.clone().with_peers(join_config.peers());
        let admin = listeners.admin_address;
        let joined = JoinedProcess::join(settings, join_config, metadata, admin, https).await?;
        let forgotten = ForgottenRegionWatch::start(metadata, stop).await?;
        let roles = Roles::start(RoleParts {
            cluster: &joined.cluster,
            settings,
            drives: Drives::Remote(&joined.nodes.store),
            standby: None,
            providers: joined
                .gateway_id
                .map_or(Watched::RecentlySet, |_| Watched::All),
            worker: joined.worker_id.map(|_| WorkerParts {
                data_folder: &settings.data,
                marks: Some(joined.marker.marks()),
            }),
        })
        .await?;
        let gateway = &roles.gateway;
        joined.reported_parts.get_or_init(|| {
            (
                gateway.audit.clone(),
                gateway.operations.kms_failure(),
                Arc::clone(&gateway.issuers),
                gateway.blobs.clone(),
            )
        });
        joined.stop_on_takeover(stop);
        Ok(Self {
            joined,
            forgotten,
            roles,
            standby_gateway: None,
        })
    }

    /// Serves until `stop`, and leaves the cluster. S3 is served if there is an `s3` listener.
    pub(super) async fn serve(
        self,
        settings: &Settings,
        s3: Option<TcpListener>,
        mut listeners: Listeners,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let (joined, roles) = (self.joined, self.roles);
        let admin = roles.admin();
        let (metadata, https) = (&joined.cluster.metadata, joined.cluster.https.clone());
        listeners.https = https.clone();
        if admin.is_some() {
            let url = listeners.admin_url();
            announce(&format!("Holdfast worker serves the admin API on {url}"));
        }
        let spawn_journal_writer =
            || AbortOnDropHandle::new(tokio::spawn(journal_writer(&joined).stand_by()));
        let journal_task = admin.is_none().then(spawn_journal_writer);

        let spawn_tls_reload = |tls: Tls| AbortOnDropHandle::new(tokio::spawn(tls.watch()));
        let tls_reload_task = https.tls().map(spawn_tls_reload);
        let https_sync_task =
            AbortOnDropHandle::new(tokio::spawn(https.clone().follow(metadata.clone())));
        let peer_watch_task = AbortOnDropHandle::new(tokio::spawn(watch_peers(
            joined.facts.clone(),
            metadata.clone(),
        )));
        if let Some((alerts, admin)) = listeners.alerts.as_ref().zip(admin) {
            alerts.watch_worker(admin);
        }
        let api = admin.cloned().map(Api::new);
        if let Some(s3) = s3 {
            let saving =
                leader_position::save_periodically(metadata.clone(), settings.data.clone());
            let _position_task = AbortOnDropHandle::new(tokio::spawn(saving));
            let local = joined.worker_id.zip(api);
            let server = GatewayServer {
                settings,
                cluster: &joined.cluster,
                id: joined.gateway_id,
                facts: &joined.facts,
                nodes: &joined.nodes,
                gateway: &roles.gateway,
                worker: local.map(|(id, api)| LocalWorker { id, api }),
            };
            let drain_standby_gateway = async {
                if let Some(tasks) = &self.standby_gateway {
                    stop.cancelled().await;
                    let _timed_out =
                        tokio::time::timeout(settings.stop_timeout, tasks.wait()).await;
                }
            };
            tokio::join!(server.serve(s3, listeners, stop), drain_standby_gateway);
        } else if let Some(api) = api {
            let transport = listeners.admin_transport();
            let (listener, limits) = (listeners.admin, listeners.limits);
            let service = https.with_peer_endpoint(Arc::new(api));
            serve_admin(listener, transport, service, limits, stop.clone()).await;
            drop(listeners.alerts);
        }
        drop((
            journal_task,
            tls_reload_task,
            https_sync_task,
            peer_watch_task,
        ));

        roles.gateway.save_usage().await;
        if admin.is_none() {
            flush_journal(journal_writer(&joined)).await;
        }
        roles.stop().await;
        joined.leave().await?;
        self.forgotten.end().await
    }
}

/// Returns a writer for the *journal*, the continuous backup of the metadata on this region's
/// drives. Normally a worker writes it, and a gateway stands in while no worker does.
fn journal_writer(joined: &JoinedProcess) -> JournalWriter {
    let store = joined.nodes.store.in_region(joined.cluster.region.clone());
    let region = JournalDrives {
        metadata: joined.cluster.metadata.clone(),
        files: store.journal(),
        drives: Arc::new(store),
        marks: Some(joined.marker.marks()),
    };
    JournalWriter::new(region, joined.cluster.id)
}
