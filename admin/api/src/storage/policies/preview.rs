//! The cost and fault tolerance of a storage policy that is not saved yet.
//!
//! A *layout* is `K+M` erasure coding or a number of full copies.

use holdfast_types::FailureDomain;
use serde::{Deserialize, Serialize};

use crate::regions::outage::MetadataLossView;
use crate::storage::topology::WriteEffect;

/// `POST /admin/v1/policies/NAME/preview`. It assumes that all drives are online.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyPreviewView {
    /// Each layout in this region, then in the regions that get copies. A region's main layout comes first.
    pub layouts: Vec<LayoutPreviewView>,
    /// The effect on the metadata of a loss within a region, then of the loss of each of several regions.
    pub metadata: Vec<MetadataLossView>,
}

/// One layout in one region.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayoutPreviewView {
    /// The region.
    pub region: String,
    /// The layout.
    pub layout: String,
    /// Which objects it is for.
    pub used_for: String,
    /// Bytes on drives for each byte of an object.
    pub overhead: f64,
    /// How many drives an object with all its fragments can lose.
    pub spares: u8,
    /// The same at the moment when its write is acknowledged.
    pub spares_at_acknowledgement: u8,
    /// The worst case for one drive, one node and one zone.
    pub failures: Vec<WorstCaseView>,
}

/// The worst effect of losing one drive, node or zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorstCaseView {
    /// `drive`, `node` or `zone`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub domain: FailureDomain,
    /// Whether the region could no longer read an object that had all its fragments.
    pub loses: bool,
    /// The effect on new writes.
    pub writes: WriteEffect,
}
