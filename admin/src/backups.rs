//! Backups of the metadata, and the end of the wait after a restore.
//!
//! [`Backups`] takes them; what is said of them is here.

mod bucket;
mod file;
mod keeper;

use std::path::PathBuf;
use std::time::Duration;

use holdfast_metadata::backup::BACKUP_KEPT;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, DoneView, Reply, done};
use crate::{Admin, api};

pub use self::keeper::Backups;

endpoints! {
    /// Lists the backups of the metadata.
    ListBackups: GET "/admin/v1/metadata/backups",
        () => BackupsView, list;
    /// Writes a backup of the metadata, with all secrets, to a file or an object.
    TakeBackup: POST "/admin/v1/metadata/backups",
        TakeBackup => BackupView, take, created(), all_rights(), slow();
    /// Forgets a backup, so that the data it kept may be deleted. Its object is no longer protected from readers of
    /// the bucket.
    ForgetBackup(id): DELETE "/admin/v1/metadata/backups/{id}",
        () => DoneView, forget, all_rights();
    /// Confirms that restored metadata was compared with the drives.
    ConfirmRestore: POST "/admin/v1/metadata/reconciled",
        () => DoneView, confirm, all_rights();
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

/// Where a backup shall be put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BackupTarget {
    /// A new file of the server's machine.
    File(PathBuf),
    /// A new object of a bucket of this Holdfast.
    Bucket {
        /// The bucket.
        bucket: BucketName,
        /// Its key; `None`: one with the time in it.
        key: Option<ObjectKey>,
    },
}

impl TakeBackup {
    fn target(&self) -> Result<BackupTarget, AdminError> {
        let invalid = |error: S3Error| AdminError::invalid(error.text().to_owned());
        match (&self.file, &self.bucket, &self.key) {
            (Some(file), None, None) => Ok(BackupTarget::File(file.into())),
            (None, Some(bucket), key) => Ok(BackupTarget::Bucket {
                bucket: BucketName::parse(bucket).map_err(invalid)?,
                key: key
                    .as_deref()
                    .map(ObjectKey::parse)
                    .transpose()
                    .map_err(invalid)?,
            }),
            _ => Err(AdminError::invalid(
                "give either a file, or a bucket with an optional key",
            )),
        }
    }
}

async fn list(admin: &Admin, _: &Call<api::ListBackups>) -> Reply<BackupsView> {
    Ok(admin.backups.list().await?)
}

async fn take(admin: &Admin, call: &Call<api::TakeBackup>) -> Reply<BackupView> {
    let asked: TakeBackup = call.body()?;
    let keep = asked.keep_seconds.map_or(BACKUP_KEPT, Duration::from_secs);
    let taken = admin.backups.take(asked.target()?, keep).await?;
    tracing::info!(place = taken.place, "backed up the metadata");
    Ok(taken)
}

async fn forget(admin: &Admin, call: &Call<api::ForgetBackup>) -> Reply<DoneView> {
    let id = Uuid::parse_str(&call.params.id)
        .map_err(|_| AdminError::invalid("a backup's id is 32 hexadecimal digits"))?;
    admin.backups.forget(id).await?;
    done("the backup's pin is released: data that only it referred to may now be deleted")
}

/// Takes a restored metadata for compared with the drives.
async fn confirm(admin: &Admin, _: &Call<api::ConfirmRestore>) -> Reply<DoneView> {
    if !admin.backups.confirm().await? {
        return done("there is no restore to reconcile");
    }
    tracing::warn!("an operator confirmed the restored metadata: garbage collection resumes");
    done("the restored metadata is confirmed: garbage collection resumes")
}
