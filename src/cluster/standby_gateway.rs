//! The gateway of a process that has found no database leader since it started.
//!
//! Joining the cluster needs writes to the database. This gateway instead takes the cluster's
//! settings, keys and nodes from the region's PostgreSQL standby. It serves only *local reads*:
//! those whose read mode accepts slightly stale metadata from a standby. Its metadata handle
//! rejects everything else. The ordinary gateway replaces it once there is a leader.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_admin::settings::master_keys::MasterKeys;
use holdfast_admin::{AdminFacts, RequestHealth};
use holdfast_iam::oidc::Watched;
use holdfast_metadata::{Metadata, ReadMode};
use holdfast_types::DriveId;
use holdfast_workers::{Marker, Marks};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::SavedCertificate;
use super::forgotten::checked_region;
use super::gateway::GatewayServer;
use super::nodes::Nodes;
use super::server::Listeners;
use super::waiting::DatabaseWait;
use crate::config::Destination;
use crate::roles::worker::this_process;
use crate::roles::{Cluster, Drives, RoleParts, Roles};
use crate::start::first_start::FixedSettings;
use crate::start::{Settings, root_key};

/// A gateway that serves local reads from the standby.
pub(super) struct StandbyGateway {
    settings: Settings,
    cluster: Cluster,
    facts: AdminFacts,
    nodes: Nodes,
    roles: Roles,
}

/// The conditions under which the standby gateway may serve.
pub(super) struct StandbyChecks<'a> {
    settings: &'a Settings,
    own_drives: Option<&'a [DriveId]>,
    /// A metadata handle for the standby. Its queries fail once the standby has restarted.
    standby: Metadata,
    /// Compares the database identity that is recorded on the drives with the standby's, to check
    /// that the drives still belong to this database.
    marker: Marker,
}

impl StandbyGateway {
    /// Starts the gateway, and returns it with the checks that the caller must keep running.
    /// `metadata` must have been opened without a leader.
    pub(super) async fn start<'a>(
        waiting: &DatabaseWait<'a>,
        metadata: &Metadata,
    ) -> anyhow::Result<(Self, StandbyChecks<'a>)> {
        let (settings, join_config) = (waiting.settings, waiting.join_config);
        ensure!(
            !matches!(
                settings.audit.destination(),
                Ok(Some(Destination::Bucket(..)))
            ),
            "audit.target is a bucket, so the reads could not be recorded"
        );
        let view = metadata.local_view(ReadMode::Local, None).await;
        let standby = view.context(NO_STANDBY)?.metadata;
        let fixed = FixedSettings::load(&standby).await?;
        let fixed = fixed.context("the standby has no cluster")?;
        let (peers, clock) = (join_config.peers(), &join_config.clock);
        metadata.use_root_key(root_key::row(&join_config.root, clock.now_ms()));
        let master_keys = MasterKeys::in_cluster(join_config.data.master_keys(), &standby, clock);
        let master_keys = Arc::new(master_keys.await?);
        let saved =
            SavedCertificate::load(&peers, Some(&settings.data), &settings.storage_node.drives);
        let nodes = Nodes::start(&standby, peers.clone(), saved, settings.zone.clone()).await?;
        nodes.store.set_own_node(join_config.own_node.clone());
        let marks = Marks::new(standby.clone(), nodes.fragments(), nodes.store.marks());
        let checks = StandbyChecks {
            settings,
            own_drives: join_config.own_drive_ids(),
            standby,
            marker: Marker::of_nodes(marks),
        };
        checks.run().await?;
        let cluster = Cluster {
            id: fixed.cluster,
            first_region: fixed.region,
            region: metadata.region().clone(),
            layout: fixed.layout,
            metadata: metadata.clone(),
            master_keys,
            root_access_key: join_config.root.access_key.clone(),
            clock: Arc::clone(clock),
            reads: None,
            https: waiting.listeners.https.clone().with_peers(peers),
            requests: RequestHealth::new(this_process(), settings.alerts.delay()),
            usage: join_config.usage.clone(),
        };
        let roles = Roles::start(RoleParts {
            cluster: &cluster,
            settings,
            drives: Drives::Remote(&nodes.store),
            standby: Some(&checks.standby),
            providers: Watched::RecentlySet,
            worker: None,
        })
        .await?;
        let started = Self {
            roles,
            settings: Settings {
                stop_timeout: HANDOVER_DEADLINE,
                ..settings.clone()
            },
            facts: cluster.facts(settings),
            cluster,
            nodes,
        };
        Ok((started, checks))
    }

    /// Serves until `end`, and then until the requests in flight have ended.
    pub(super) async fn serve(
        self,
        s3: TcpListener,
        mut listeners: Listeners,
        end: CancellationToken,
    ) {
        tracing::warn!("serving only local reads, from the standby, until there is a leader");
        listeners.https = self.cluster.https.clone();
        let tls = listeners.https.tls();
        let _renewal_task = tls.map(|it| AbortOnDropHandle::new(tokio::spawn(it.watch())));
        let server = GatewayServer {
            settings: &self.settings,
            cluster: &self.cluster,
            id: None,
            facts: &self.facts,
            nodes: &self.nodes,
            gateway: &self.roles.gateway,
            worker: None,
        };
        server.serve(s3, listeners, &end).await;
        self.roles.stop().await;
        self.nodes.stop().await;
    }
}

impl StandbyChecks<'_> {
    pub(super) async fn until_failure(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(error) = self.run().await {
                return error;
            }
        }
    }

    async fn run(&self) -> anyhow::Result<()> {
        let fixed = FixedSettings::load(&self.standby).await?;
        let fixed = fixed.context("the standby has no cluster")?;
        let requested = &self.settings.requested;
        let region = checked_region(&self.standby, &fixed, requested, self.own_drives).await?;
        ensure!(
            region == *self.standby.region(),
            "set cluster.region to {region}"
        );
        ensure!(
            self.marker.holds_drives().await?,
            "the standby's database was replaced, or has not yet claimed the drives"
        );
        Ok(())
    }
}

const NO_STANDBY: &str = "this region's PostgreSQL server is offline, or lacks changes that the leader had when this gateway last reached it";

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// How long downloads may continue after the ordinary gateway has taken over. A process shutdown
/// has its own deadline.
const HANDOVER_DEADLINE: Duration = Duration::from_secs(24 * 3600);
