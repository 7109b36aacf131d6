//! A bucket's past: snapshots, points in time and change feeds.

pub mod error;
pub mod feed;
pub mod log;
pub mod point;
pub mod restore;
pub mod settings;
pub mod snapshot;
