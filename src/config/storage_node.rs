//! `[storage_node]`: the settings of the drives, and of a cluster's storage node.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::bail;
use holdfast_storage_node::StoreConfig;
use holdfast_types::Region;
use serde::Deserialize;

use super::listener;

/// `[storage_node]`. The fields of [`StoreConfig`] are documented there.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct StorageNodeConfig {
    /// See [`StoreConfig`].
    pub(crate) node: String,
    /// See [`StoreConfig`].
    pub(crate) zone: String,
    /// See [`StoreConfig`].
    pub(crate) region: Option<Region>,
    /// See [`StoreConfig`].
    pub(crate) reserve_bytes: u64,
    /// See [`StoreConfig`].
    pub(crate) segment_bytes: u64,
    /// See [`StoreConfig`]. Its default depends on the role.
    pub(crate) packed_bytes: Option<u64>,
    /// See [`StoreConfig`].
    pub(crate) scrub_period_seconds: u64,
    /// See [`StoreConfig`].
    pub(crate) direct_io: bool,
    /// Where `holdfast storage-node` serves its drives to gateways and workers.
    #[serde(deserialize_with = "listener::read")]
    pub(crate) listen: SocketAddr,
    /// The folders of the node's drives.
    pub(crate) drives: Vec<PathBuf>,
    /// Whether several drives may share one file system.
    pub(crate) shared_disk: bool,
}

impl Default for StorageNodeConfig {
    fn default() -> Self {
        let StoreConfig {
            node,
            zone,
            region,
            reserve_bytes,
            segment_bytes,
            packed_bytes: _,
            scrub_period_seconds,
            direct_io,
            index_changes: _,
        } = StoreConfig::default();
        Self {
            node,
            zone,
            region,
            reserve_bytes,
            segment_bytes,
            scrub_period_seconds,
            packed_bytes: None,
            direct_io,
            listen: SocketAddr::from(([127, 0, 0, 1], 9100)),
            drives: Vec::new(),
            shared_disk: false,
        }
    }
}

impl StorageNodeConfig {
    /// Fails if no drives are configured, because a storage node can't start without any.
    pub(crate) fn require_drives(&self) -> anyhow::Result<()> {
        if self.drives.is_empty() {
            bail!(
                "the storage node has no drives: set storage_node.drives, such as drives = [\"/srv/disk1\"]"
            );
        }
        Ok(())
    }

    /// Returns the configured region of a process that runs this node and a gateway in region
    /// `gateway`. The two must agree.
    pub(crate) fn region_with(&self, gateway: Option<&Region>) -> anyhow::Result<Option<Region>> {
        match (&self.region, gateway) {
            (Some(node), Some(gateway)) if node != gateway => bail!(
                "storage_node.region is {node}, but cluster.region is {gateway}: one process is in \
                 one region, so remove one of them"
            ),
            (node, gateway) => Ok(node.as_ref().or(gateway).cloned()),
        }
    }

    /// Returns the drive settings for `serve`.
    pub(crate) fn store(&self) -> StoreConfig {
        self.store_with_packed_default(StoreConfig::PACKED_BYTES.1)
    }

    /// Returns the drive settings for a cluster's node. Its default for `packed_bytes` is lower
    /// than that of `serve`, so that the node can still be downgraded to the previous release.
    pub(crate) fn node_store_config(&self) -> StoreConfig {
        self.store_with_packed_default(StoreConfig::default().packed_bytes)
    }

    fn store_with_packed_default(&self, default_packed_bytes: u64) -> StoreConfig {
        StoreConfig {
            node: self.node.clone(),
            zone: self.zone.clone(),
            region: self.region.clone(),
            reserve_bytes: self.reserve_bytes,
            segment_bytes: self.segment_bytes,
            packed_bytes: self.packed_bytes.unwrap_or(default_packed_bytes),
            scrub_period_seconds: self.scrub_period_seconds,
            direct_io: self.direct_io,
            ..StoreConfig::default()
        }
    }
}
