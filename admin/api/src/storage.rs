//! The API for drives, storage nodes, storage policies and space.

pub mod drives;
pub mod nodes;
pub mod policies;
pub mod reencodes;
pub mod space;
pub mod topology;
