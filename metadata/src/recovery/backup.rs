//! Metadata backups: their records, and restoring a database from one.
//!
//! A backup is a file with an image ([`crate::recovery::image`]), which is a copy of all rows.
//! Until the backup expires, no data that it refers to is deleted. A restore increases the
//! cluster's *epoch*, a number that the drives record too. The replaced database has a lower epoch,
//! so the drives detect it if it is used again. After a restore, nothing is deleted until an
//! operator has reconciled the metadata with the drives and confirmed the result.

mod access;
mod commands;
mod manifest;
mod methods;
pub(crate) mod restore;

pub use access::{AccessPlan, NewerState, Revocations, plan_access};
pub use manifest::{Manifest, ManifestPiece, ManifestSeal, Manifests};
pub use restore::{Restore, RestoreError, RestoreTarget, Restored, restore};

use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

/// Default time for which a backup protects the data that it refers to.
pub const DEFAULT_BACKUP_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The record of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The backup's id.
    pub id: Uuid,
    /// When the backup began. It contains everything that was committed before then.
    pub taken_ms: u64,
    /// The time until which the data that it refers to is kept.
    pub expires_ms: u64,
    /// Where the backup was written.
    pub place: String,
    /// The backup's length, or 0 while it is incomplete.
    pub bytes: u64,
}
