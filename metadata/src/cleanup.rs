//! Removes unreferenced blobs, abandoned uploads and expired rows.

mod expiry;
pub(crate) mod horizon;
mod methods;
pub(crate) mod queries;
mod sweep;
