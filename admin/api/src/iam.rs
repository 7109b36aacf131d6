//! The API for identities and their rights.

pub mod account_limits;
pub mod bucket_access;
pub mod changes;
pub mod entities;
pub mod explain;
pub mod keys;
pub mod roles;
pub mod sessions;
