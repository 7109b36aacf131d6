//! The state that only the metrics read.

use holdfast_erasure::Blobs;
use holdfast_gateway::metrics::Metrics as GatewayMetrics;
use holdfast_metadata::regions::Lags;
use holdfast_metadata::vitals::TableStatistics;
use holdfast_replication::{
    InventoryReport, LifecycleReport, ParityReport, RebalanceHandle, ReencodeHandle, SampleReport,
    SpreadHandle,
};
use tokio::sync::watch;

use crate::sampled::Sampled;

/// What only the metrics are read from.
pub struct Sources {
    /// What the gateway counts of requests.
    pub gateway: GatewayMetrics,
    /// The data path.
    pub blobs: Blobs,
    /// What was moved to drives that had less than their share.
    pub rebalance: RebalanceHandle,
    /// What was moved to other zones and nodes.
    pub spread: SpreadHandle,
    /// How the re-encode at hand is.
    pub reencode: ReencodeHandle,
    /// The last whole comparison of placements and drives.
    pub inventory: watch::Receiver<InventoryReport>,
    /// What lifecycle has done, and what waits for it.
    pub lifecycle: watch::Receiver<LifecycleReport>,
    /// What reading writes again found.
    pub samples: watch::Receiver<SampleReport>,
    /// What comparing parity found.
    pub parity: watch::Receiver<ParityReport>,
    /// What regions do not have yet.
    pub lag: Sampled<Lags>,
    /// The statistics of PostgreSQL's tables.
    pub tables: Sampled<Vec<TableStatistics>>,
}
