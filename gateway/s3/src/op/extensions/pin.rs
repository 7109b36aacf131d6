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
    /// The pin's prefix. ListPins returns the pins whose prefix begins with it.
    pub prefix: String,
    /// `None` for the gateway's own region, or for all regions in ListPins.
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
