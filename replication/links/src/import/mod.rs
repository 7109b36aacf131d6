//! Live import: a bucket serves what it lacks from another store, while a worker copies it.
//!
//! `serve` answers the gateway, by `read_through` and `listing`.
//! `pass` walks the source and calls `sync_key`, which calls `copy`.
//! [`holdfast_metadata::imports`] states the rules that all of them rely on.

mod copy;
mod emptied;
mod listing;
mod minio_listing;
mod page;
mod pass;
mod progress;
mod read_through;
mod serve;
mod settings;
mod source;
mod start;
mod sync_key;

pub use start::{ImportOptions, ImportPreview};
