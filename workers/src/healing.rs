//! Finds missing and damaged fragments, and rebuilds them.
//!
//! | module | purpose |
//! |---|---|
//! | `census` | counts the blobs that have lost redundancy |
//! | `file_check` | makes each drive compare its index with its files |
//! | `inventory` | compares the metadata with the fragments on the drives |
//! | `local_drives` | monitors and scrubs the drives of this process |
//! | `loss_impact` | computes the effect of losing a given drive |
//! | `lost` | queues the fragments of lost drives for repair |
//! | `parity` | checks the parity of sampled blobs against their data |
//! | `repair` | rebuilds the queued fragments |
//! | `sample` | reads back a sample of recent writes |
//! | `verify` | checks the invariants of the whole store |

pub mod census;
mod file_check;
pub mod inventory;
pub mod local_drives;
pub mod loss_impact;
pub mod lost;
pub mod parity;
pub mod repair;
pub mod sample;
pub mod verify;

use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, DriveId, FragmentId};

/// Builds a debt (a row that queues a repair) for a fragment that is missing or corrupt on `drive`.
pub(crate) const fn debt_on(drive: DriveId, fragment: FragmentId, kind: DebtKind) -> Debt {
    Debt {
        fragment,
        drive: Some(drive),
        kind,
    }
}

/// Returns some of the objects that use a blob, as `BUCKET/KEY`, for a log message.
async fn object_names(metadata: &Metadata, blob: BlobId) -> Result<Vec<String>, MetadataError> {
    let owners = metadata.audit_owners(blob, MAX_REPORTED_OBJECTS).await?;
    let names = owners.iter().map(|owner| {
        let bucket = owner.bucket.as_deref().unwrap_or("?");
        format!("{bucket}/{}", String::from_utf8_lossy(&owner.key))
    });
    Ok(names.collect())
}

/// Maximum number of objects named in a log message about a blob.
const MAX_REPORTED_OBJECTS: usize = 3;
