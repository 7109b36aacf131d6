//! This module contains all writes to the tables `versions`, `slices` and `object_parts`.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob.
//!
//! A command locks a key ([`write`](mod@write)) and describes its change as a [`Kind`].
//! [`KeyChange`] turns that into statements, and `effects.rs` decides what else each kind changes.
//! The statements on `versions` are private, so no command can skip an effect.
//!
//! Two kinds of write need no `KeyChange`. [`dating`] sets a version's lifecycle due time, which
//! only schedules a check. [`slices`] writes slices, which also belong to upload parts and to
//! removed versions that are still kept.

mod change;
pub(crate) mod dating;
pub(crate) mod drop_bytes;
mod effects;
mod rows;
pub(crate) mod slices;
pub(crate) mod write;

pub(crate) use change::{AffectedVersions, Edit, KeyChange, Kind, LockEdit, Position};
