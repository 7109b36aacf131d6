//! The failures that a storage policy survives.
//!
//! A *layout* is `K+M` erasure coding or a number of full copies. The *promise* says which drive
//! losses the store survives.

use holdfast_types::DriveClass;
use serde::{Deserialize, Serialize};

use crate::regions::outage::MetadataLossView;
use crate::status::promise::ProtectionView;

/// `GET /admin/v1/policies/NAME/check`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyCheckView {
    /// The effect on the metadata of a loss within a region, then of the loss of each of several regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metadata: Vec<MetadataLossView>,
    /// The policy.
    pub policy: String,
    /// The loss of drives that it survives now; `null` if the metadata can't be read.
    pub promise: Option<ProtectionView>,
    /// Its generation.
    pub generation: u64,
    /// Drives that can be written to, of all.
    pub drives_online: usize,
    /// All drives of the classes that the policy uses.
    pub drives: usize,
    /// Each layout that the policy uses.
    pub layouts: Vec<LayoutCheckView>,
    /// What the durability was computed from.
    pub inputs: DurabilityInputsView,
    /// The model, in words.
    pub model: Vec<String>,
}

/// What a layout does on these drives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayoutCheckView {
    /// The layout.
    pub layout: String,
    /// The class of the drives that it is stored on.
    #[cfg_attr(test, schemars(with = "String"))]
    pub drive_class: DriveClass,
    /// Which objects it is for.
    pub used_for: String,
    /// Bytes on drives for each byte of an object.
    pub overhead: f64,
    /// Fragments that are durable when a write is acknowledged, of all.
    pub write_quorum: u8,
    /// All fragments.
    pub width: u8,
    /// What failures do, the single ones first.
    pub failures: Vec<FailureView>,
    /// Hours in which a lost drive's fragments are made anew.
    pub repair_hours: f64,
    /// Objects lost, of one, in a year, by the formula.
    pub losses_per_year: f64,
    /// The same as nines.
    pub nines: f64,
    /// The same by the exact chain.
    pub nines_by_chain: f64,
    /// With the loss of whole zones; `null` with fewer than two zones.
    pub nines_with_zone_losses: Option<f64>,
}

/// What failures of one kind do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailureView {
    /// What fails: `any one drive`, `any two drives`, `node n1 with drive d7`.
    pub what: String,
    /// Fragments of one object that go with it at worst.
    pub fragments: usize,
    /// Whether objects are lost if it never comes back (and can't be read until it does).
    pub loses: bool,
    /// `whole`, `owing` or `blocked`.
    pub writes: String,
    /// All of that in plain words.
    pub words: String,
}

/// What durability was computed from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DurabilityInputsView {
    /// Of 100 drives, how many fail in a year, as a fraction.
    pub afr: f64,
    /// How many of a million fragments rot unnoticed in a year, as a fraction.
    pub rot_per_year: f64,
    /// Days between two scrubs of a fragment.
    pub scrub_days: f64,
    /// Where the repair time comes from, in words.
    pub repair: String,
    /// Years between two losses of one zone; only with several zones.
    pub zone_loss_years: Option<f64>,
    /// Days until a lost zone is made anew.
    pub zone_rebuild_days: Option<f64>,
}
