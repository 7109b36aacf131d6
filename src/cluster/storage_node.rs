//! `holdfast storage-node`: serves the drives of this machine to gateways and workers.

use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_remote::{Node, NodeApi, NodeConfig};
use holdfast_types::Region;

use super::{announce, listen, serve_until};
use crate::cli::RoleArgs;
use crate::config::{Config, DEFAULT_REGION, reachable};
use crate::start::{process, stop};

pub(super) async fn run(args: RoleArgs) -> anyhow::Result<()> {
    let config = match &args.config {
        Some(file) => Config::read(file)?.0,
        None => Config::default(),
    };
    let own = config.storage_node;
    if own.drives.is_empty() {
        bail!(
            "no folder for a drive is named: set storage_node.drives, such as drives = [\"/srv/disk1\"]"
        );
    }
    let stop = stop::on_signals()?;
    let listener = listen(args.listen.unwrap_or(own.listen), "drives").await?;
    let address = listener.local_addr()?;
    let region = match own.region.clone().or(config.cluster.region) {
        Some(region) => region,
        None => Region::parse(DEFAULT_REGION).context("the default region")?,
    };
    let peers = config.peers.node(&own.node, address)?;
    let node = Node::start(NodeConfig {
        version: env!("CARGO_PKG_VERSION"),
        region,
        folders: own.drives.clone(),
        may_share_disk: own.shared_disk,
        store: own.store_of_node(),
    })
    .await?;
    announce(&format!(
        "Holdfast storage node {} (zone {}) serves its drives on {}",
        own.node,
        own.zone,
        reachable(address)
    ));
    let renewing = tokio::spawn(peers.clone().watch());
    let api = NodeApi::new(Arc::clone(&node), peers.clone());
    let mut limits = process::limits();
    // The write of a fragment has one file open, not all of an object's.
    limits.max_writes = limits.max_requests;
    serve_until(listener, peers.server_tls(), Arc::new(api), limits, &stop).await;
    renewing.abort();
    node.stop().await;
    tracing::info!("stopped");
    Ok(())
}
