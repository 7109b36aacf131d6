//! Pins, an extension of S3. A pin keeps the objects of a prefix cached in a region.

pub use holdfast_model::regions::PinStatus;

use crate::name::BucketName;

/// CreatePin, ListPins and DeletePin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinInput {
    /// The bucket.
    pub bucket: BucketName,
    /// See [`PinStatus::name`]. ListPins ignores it.
    pub name: String,
    /// The pin's prefix. For ListPins, a filter: only pins whose prefix begins with this value are
    /// listed.
    pub prefix: String,
    /// The pin's region. `None` means the gateway's own region, or for ListPins all regions.
    pub region: Option<String>,
    /// How long the pin lasts.
    pub seconds: u64,
}

/// The response to ListPins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pins {
    /// The region of the responding gateway.
    pub here: String,
    /// The pins, sorted by prefix, region and name.
    pub pins: Vec<PinStatus>,
}
