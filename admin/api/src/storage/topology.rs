//! The API for the topology and simulated failures.
//!
//! The *topology* is the tree of regions, zones, nodes and drives. A *blob* is the stored bytes of
//! one PUT or part.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::regions::outage::MetadataLossView;
use crate::status::cluster::NodeStatus;
use crate::storage::drives::{DrainView, DriveView};

endpoints! {
    /// Lists the drives of all regions; with `limit`, totals and one page of nodes; with `node` too, that node's
    /// drives.
    GetTopology(; limit, after, node): GET "/admin/v1/topology",
        () => TopologyView;
    /// Shows the effect of losing a drive, node or zone, by default in this region.
    CheckLoss(; region, zone, node, drive): GET "/admin/v1/topology/loss",
        () => LossView;
}

/// `GET /admin/v1/topology`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TopologyView {
    /// The region of the responding worker. Only its drives show the progress of a drain.
    pub here: String,
    /// All drives, by region, zone, node and folder. With `limit`: those of the page's nodes if they are no more than
    /// that, otherwise those of `node`.
    pub drives: Vec<DriveView>,
    /// Present with `limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<TopologyPage>,
}

/// `GET /admin/v1/topology/loss`. Drives that are offline now count as lost too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LossView {
    /// The effect on the metadata. The other fields assume that it survives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataLossView>,
    /// The drives that would be lost.
    pub drives: u64,
    /// The other drives of the region that are offline now.
    pub offline_drives: u64,
    /// The effect on new writes in the region, for the default policy and each other that it can write now.
    pub writes: Vec<WriteEffectView>,
    /// Blobs with a fragment on the lost drives.
    pub blobs: u64,
    /// How many more fragments the worst of them could lose; negative: it could not be read. `null` without blobs.
    pub fewest_spares: Option<i16>,
    /// Those that the region could no longer read.
    pub unreadable_blobs: u64,
    /// Up to 100 object versions with such a blob that no other region has.
    pub lost: Vec<LostVersionView>,
    /// Whether `lost` is the whole list.
    pub is_list_complete: bool,
    /// Whether every blob was counted. If not, placements changed meanwhile or are damaged.
    pub is_count_complete: bool,
}

/// The effect of a loss on the writes of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WriteEffectView {
    /// The policy.
    pub policy: String,
    /// The effect.
    pub effect: WriteEffect,
    /// Why the remaining drives are too few; empty if writes are `unaffected`.
    pub reason: String,
}

/// See [`WriteEffectView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WriteEffect {
    /// They store all fragments.
    Unaffected,
    /// They succeed with fewer fragments.
    Degraded,
    /// They are refused.
    Stopped,
}

/// An object version that would be lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LostVersionView {
    /// The bucket.
    pub bucket: String,
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// The version's id.
    pub version_id: String,
    /// Its length.
    pub size: u64,
}

/// The part of `GET /admin/v1/topology` that `limit` adds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TopologyPage {
    /// Every region and zone, and the nodes of this page. Nodes that are not online are on the first pages.
    pub units: Vec<UnitView>,
    /// More about the nodes of this page; empty for `serve`.
    pub nodes: Vec<NodeStatus>,
    /// The number of nodes with drives.
    pub node_count: u64,
    /// The `after` of the next page.
    pub next: Option<String>,
    /// Changes when a drive is added, is removed or changes its state.
    pub fingerprint: String,
}

/// The totals of a region, a zone or a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnitView {
    /// The region.
    pub region: String,
    /// The zone; `null` for a region.
    pub zone: Option<String>,
    /// The node; `null` for a region or a zone.
    pub node: Option<String>,
    /// The state of its drives.
    pub state: UnitState,
    /// The number of its drives.
    pub drives: u64,
    /// The sum of their capacities.
    pub capacity_bytes: u64,
    /// The sum of their free bytes.
    pub free_bytes: u64,
    /// The combined progress of those that are draining.
    pub draining: Option<DrainView>,
}

/// The state of several drives, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UnitState {
    /// None can be read.
    Offline,
    /// Some can't be read or written.
    Degraded,
    /// Some are draining.
    Draining,
    /// All are online.
    Online,
}
