//! Finds missing and damaged fragments, and rebuilds them.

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

/// Returns the debt for a fragment that is missing or corrupt on `drive`.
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
