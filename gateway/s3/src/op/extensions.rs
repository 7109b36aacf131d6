//! Inputs and outputs of Holdfast's own operations, which S3 does not have.

pub mod get_objects;
pub mod group;
pub mod history;
pub mod pin;
pub mod snapshot;
pub mod usage;
