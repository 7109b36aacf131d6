//! The storage node of a cluster process: serves this machine's drives to gateways and workers.

use std::sync::{Arc, Weak};

use holdfast_net::server::Limits;
use holdfast_remote::{Node, NodeApi, NodeConfig};
use holdfast_types::Region;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::joined::OwnDrives;
use super::{SavedCertificate, announce, listen};
use crate::cli::RoleArgs;
use crate::config::{Config, PeersConfig, Role, StorageNodeConfig, default_region, reachable};
use crate::start::{process, stop};

/// The variable that makes the node treat an empty drive folder as a replaced drive. The Helm chart
/// sets it. It is not in the configuration file, because older releases reject a file with an
/// unknown setting.
const REPLACE_EMPTY_DRIVES: &str = "HOLDFAST_REPLACE_EMPTY_DRIVES";

/// Runs `holdfast storage-node`.
pub(super) async fn run(args: RoleArgs) -> anyhow::Result<()> {
    let role = Role::StorageNode;
    let config = Config::load(args.config.as_deref(), role)?;
    let has_admin = args.admin_listen.is_some();
    role.warn_of_flag("--admin-listen", "HOLDFAST_ADMIN_LISTEN", has_admin);
    role.warn_of_flag("--data", "HOLDFAST_DATA", args.data.is_some());
    let mut node_config = config.storage_node;
    node_config.listen = args.listen.unwrap_or(node_config.listen);
    let configured_region = node_config.region.clone().or(config.cluster.region);
    let region = configured_region.unwrap_or_else(default_region);
    let stop = stop::on_signals()?;
    let node = OpenNode::open(&node_config, region, &config.peers).await?;
    node.serve(process::node_limits(1), stop).await;
    tracing::info!("stopped");
    Ok(())
}

/// A node whose drives and listener are open. It needs no database.
pub(super) struct OpenNode {
    node: Arc<Node>,
    listener: TcpListener,
    api: Arc<NodeApi>,
    saved: SavedCertificate,
}

impl OpenNode {
    pub(super) async fn open(
        config: &StorageNodeConfig,
        region: Region,
        peers: &PeersConfig,
    ) -> anyhow::Result<Self> {
        config.require_drives()?;
        let listener = listen(config.listen, "drives").await?;
        let address = listener.local_addr()?;
        let peers = peers.node(&config.node, address)?;
        let node = Node::start(NodeConfig {
            version: env!("CARGO_PKG_VERSION"),
            region,
            folders: config.drives.clone(),
            may_share_disk: config.shared_disk,
            replaces_empty_drives: std::env::var(REPLACE_EMPTY_DRIVES).is_ok_and(|it| it == "true"),
            store: config.node_store_config(),
        })
        .await?;
        announce(&format!(
            "Holdfast storage node {} (zone {}) serves its drives on {}",
            config.node,
            config.zone,
            reachable(address)
        ));
        Ok(Self {
            listener,
            saved: SavedCertificate::load(&peers, None, &config.drives),
            api: Arc::new(NodeApi::new(Arc::clone(&node), peers)),
            node,
        })
    }

    /// Returns a weak reference for the gateway and worker of the same process. It does not keep
    /// the drives open.
    pub(super) fn api(&self) -> Weak<NodeApi> {
        Arc::downgrade(&self.api)
    }

    pub(super) fn own_drives(&self) -> OwnDrives {
        let view = self.node.view();
        OwnDrives {
            are_formatted: view.cluster.is_some(),
            ids: view.drives.iter().map(|it| it.id).collect(),
        }
    }

    /// Serves until `stop`, then closes the drives.
    pub(super) async fn serve(self, mut limits: Limits, stop: CancellationToken) {
        let renewal_task = tokio::spawn(self.saved.watch());
        // Writes need no lower limit than other requests. A fragment write has only one file open,
        // whereas a gateway's object write has many.
        limits.max_writes = limits.max_requests;
        self.api.serve(self.listener, limits, stop).await;
        renewal_task.abort();
        self.node.stop().await;
    }
}
