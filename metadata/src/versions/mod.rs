//! Changes of versions.

pub(crate) mod change;
pub(crate) mod dating;
pub(crate) mod drop_bytes;
pub(crate) mod slices;
pub(crate) mod write;
