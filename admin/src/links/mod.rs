//! Other stores: links, replication to other buckets, and imports.
//!
//! Their workers are here because they need the gateway's read and write paths, which `replication` can't import.

pub mod imports;
mod jobs;
pub mod registry;
pub mod routes;
mod workers;

use holdfast_gateway::ops::TransferError;
use http::StatusCode;

pub use self::workers::{ImportWorker, LinkWorker};
use crate::error::AdminError;

impl From<TransferError> for AdminError {
    fn from(error: TransferError) -> Self {
        match &error {
            TransferError::Local(local) if local.status().is_server_error() => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailable",
                error.to_string(),
            ),
            _ => Self::invalid(error.to_string()),
        }
    }
}
