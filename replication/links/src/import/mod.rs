//! Live import: a bucket serves what it lacks from another store, while a worker copies it.
//!
//! `serve` answers the gateway, by `read_through` and `listing`.
//! `pass` walks the source and calls `sync_key`, which calls `copy` and `labels`. `choices` records what remains.
//! [`holdfast_metadata::imports`] states the rules that all of them rely on.

mod choices;
mod copy;
mod emptied;
mod follow_settings;
mod identity;
mod labels;
mod listing;
mod minio_listing;
mod mirrored;
mod page;
mod pass;
mod progress;
mod read_through;
mod serve;
mod setting;
mod settings;
mod source;
mod start;
mod steps;
mod sync_key;

pub use start::{ImportOptions, ImportPreview};
pub use steps::ImportStep;
