//! Handlers for drives, storage nodes, storage policies and space.

pub mod drives;
pub mod journal_size;
pub mod nodes;
pub(crate) mod placement;
pub(crate) mod policies;
pub(crate) mod reencodes;
pub(crate) mod space;
pub(crate) mod topology;
