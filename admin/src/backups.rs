//! Backups of the metadata, and the end of the wait after a restore.
//!
//! [`Backups`] takes them; what is said of them is here.

mod bucket;
mod file;
pub(crate) mod keeper;

use std::time::Duration;

use holdfast_admin_api::api;
use holdfast_admin_api::backups::{BackupView, BackupsView, TakeBackup};
use holdfast_admin_api::route::DoneView;
use holdfast_metadata::backup::BACKUP_KEPT;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey};
use uuid::Uuid;

use self::keeper::BackupTarget;
pub use self::keeper::Backups;
use crate::error::AdminError;
use crate::route::{Call, Reply, done, handlers};
use crate::state::Admin;

handlers!(Admin: list, take, forget, confirm);

fn backup_target(request: &TakeBackup) -> Result<BackupTarget, AdminError> {
    let invalid = |error: S3Error| AdminError::invalid(error.text().to_owned());
    match (&request.file, &request.bucket, &request.key) {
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

async fn list(admin: &Admin, _: &Call<api::ListBackups>) -> Reply<BackupsView> {
    Ok(admin.backups.list().await?)
}

async fn take(admin: &Admin, call: &Call<api::TakeBackup>) -> Reply<BackupView> {
    let asked: TakeBackup = call.body()?;
    let keep = asked.keep_seconds.map_or(BACKUP_KEPT, Duration::from_secs);
    let taken = admin.backups.take(backup_target(&asked)?, keep).await?;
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
