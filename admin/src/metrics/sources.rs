//! The state that only the metrics read.

use holdfast_erasure::Blobs;
use holdfast_gateway::metrics::Metrics as GatewayMetrics;
use holdfast_metadata::cluster::vitals::TableStatistics;
use holdfast_metadata::regions::Lags;
use holdfast_workers::{
    InventoryReport, LifecycleReport, ParityReport, RebalanceHandle, ReencodeHandle, SampleReport,
    SpreadHandle,
};
use tokio::sync::watch;

use crate::status::sampled::Sampled;

/// The handles that only the metrics page reads.
pub struct Sources {
    /// The gateway's request metrics.
    pub gateway: GatewayMetrics,
    /// The data path.
    pub blobs: Blobs,
    /// Statistics of the fragments moved to drives that had less than their share.
    pub rebalance: RebalanceHandle,
    /// Statistics of the fragments moved to other zones and nodes.
    pub spread: SpreadHandle,
    /// The progress of the current re-encode.
    pub reencode: ReencodeHandle,
    /// The result of the last complete inventory, which compares the metadata with the files on the
    /// drives.
    pub inventory: watch::Receiver<InventoryReport>,
    /// The completed lifecycle actions and their backlog.
    pub lifecycle: watch::Receiver<LifecycleReport>,
    /// The results of reading a sample of the writes back as a check.
    pub samples: watch::Receiver<SampleReport>,
    /// The results of parity checks.
    pub parity: watch::Receiver<ParityReport>,
    /// The replication backlog of the regions.
    pub lag: Sampled<Lags>,
    /// The statistics of PostgreSQL's tables.
    pub tables: Sampled<Vec<TableStatistics>>,
}
