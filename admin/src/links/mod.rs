//! Handlers for other stores: links, replication to other buckets, imports and caches.
//!
//! A *link* is another S3 service, registered with its address and a key.

pub(crate) mod caches;
pub(crate) mod differences;
pub(crate) mod imports;
pub(crate) mod registry;
pub(crate) mod release;
pub(crate) mod routes;
mod steps;
pub(crate) mod views;

use holdfast_links::TransferError;

use crate::http::error::AdminError;

impl From<TransferError> for AdminError {
    fn from(error: TransferError) -> Self {
        match &error {
            TransferError::Local(local) if local.status().is_server_error() => {
                Self::unavailable(error.to_string())
            }
            _ => Self::invalid(error.to_string()),
        }
    }
}
