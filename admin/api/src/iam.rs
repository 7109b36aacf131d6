//! The API for identities and their rights.

pub mod bucket_access;
pub mod changes;
pub mod entities;
pub mod explain;
pub mod roles;
pub mod sessions;
