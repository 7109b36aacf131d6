//! The API for metadata backups.
//!
//! The *journal* is a continuous backup of the metadata on the drives. If the database loses rows,
//! the journal keeps the state from before that loss as a *restore point*, so that it can be
//! recovered.
//!
//! After a restore, the drives may hold data that the restored metadata does not know. Nothing is
//! deleted until the operator has compared the two and confirmed the result, which is called
//! *reconciling*.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Lists the backups of the metadata.
    ListBackups: GET "/admin/v1/metadata/backups",
        () => BackupsView;
    /// Writes a backup of the metadata, with all secrets, to a file or an object.
    TakeBackup: POST "/admin/v1/metadata/backups",
        TakeBackup => BackupView, created(), all_rights(), slow();
    /// Forgets a backup, so that the data it kept may be deleted. Its object is no longer protected from readers of
    /// the bucket.
    ForgetBackup(id): DELETE "/admin/v1/metadata/backups/{id}",
        () => DoneView, all_rights();
    /// Confirms that restored metadata was compared with the drives. `discard` names restore points, separated by
    /// commas. It is required after a truncated table, a failed drill, or a rollback by over five minutes.
    ConfirmRestore(; discard): POST "/admin/v1/metadata/reconciled",
        () => DoneView, all_rights();
    /// Lists the states that PostgreSQL has lost and the drives keep.
    ListRestorePoints: GET "/admin/v1/metadata/restore-points",
        () => RestorePointsView;
    /// Keeps a restore point longer.
    ExtendRestorePoint(name): POST "/admin/v1/metadata/restore-points/{name}/extend",
        ExtendRestorePoint => RestorePointView, all_rights();
    /// Ends a restore point, so that its data may be deleted.
    ReleaseRestorePoint(name): DELETE "/admin/v1/metadata/restore-points/{name}",
        () => DoneView, all_rights();
}

/// `GET /admin/v1/metadata/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupsView {
    /// All, newest first.
    pub backups: Vec<BackupView>,
    /// When the metadata was restored, while it still has to be reconciled with the drives; no data
    /// is deleted meanwhile. `null` otherwise.
    pub reconcile_pending_since_ms: Option<u64>,
}

/// A backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupView {
    /// Its id.
    pub id: String,
    /// When it started, in milliseconds since 1970. It contains everything committed before then.
    pub taken_ms: u64,
    /// The data that it refers to is kept until this time.
    pub expires_ms: u64,
    /// The file or object that holds it.
    pub place: String,
    /// Its size; 0 while it is incomplete.
    pub bytes: u64,
    /// Bytes of deleted data that it pins on the drives; only in a running server's list. Data
    /// pinned by several backups counts for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds_bytes: Option<u64>,
}

/// The body of `POST /admin/v1/metadata/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeBackup {
    /// The absolute path of a new file on the server's machine. Give this or `bucket`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// A bucket of this store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The key of a new object in that bucket. The default contains the current time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// How long to keep the data that the backup refers to. The default is seven days.
    #[serde(default)]
    pub keep_seconds: Option<u64>,
}

/// `GET /admin/v1/metadata/restore-points`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestorePointsView {
    /// Oldest first.
    pub restore_points: Vec<RestorePointView>,
}

/// A state that the database has lost. No data is deleted from the drives while it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestorePointView {
    /// Its name.
    pub name: String,
    /// How the database lost it.
    pub cause: String,
    /// It contains everything committed before this time, in milliseconds since 1970.
    pub taken_ms: u64,
    /// When it ends; `null` until an operator has restored it or confirmed the database.
    pub expires_ms: Option<u64>,
}

/// The body of `POST /admin/v1/metadata/restore-points/{name}/extend`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExtendRestorePoint {
    /// Keep it for at least this many days from now.
    pub keep_days: u16,
}
