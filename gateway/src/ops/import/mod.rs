//! Live import: a bucket serves what it lacks from another store, while a worker copies it.
//!
//! `read_through` and `listing` serve clients. `pass` walks the source and calls `sync_key`, which calls `copy`.
//! [`holdfast_metadata::imports`] states the rules that all of them rely on.

mod copy;
mod emptied;
mod listing;
mod minio_listing;
mod moves;
mod page;
mod pass;
mod progress;
mod read_through;
mod settings;
mod source;
mod start;
mod sync_key;

pub(super) use read_through::is_at_source;
pub use start::{ImportOptions, ImportPreview};
