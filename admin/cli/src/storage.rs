//! The commands for storage nodes, storage policies and space.

pub(crate) mod nodes;
pub(crate) mod policies;
pub(crate) mod space;
