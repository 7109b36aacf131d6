//! A bucket's past: snapshots, points in time and change feeds.

pub mod error;
pub mod feed;
pub mod point;
pub mod settings;
pub mod snapshot;
