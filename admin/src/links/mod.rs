//! Other stores: links, replication to other buckets, and imports.

pub mod differences;
pub mod imports;
pub mod registry;
pub mod routes;

use holdfast_links::TransferError;
use http::StatusCode;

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
