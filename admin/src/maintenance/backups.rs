//! Handlers for metadata backups, restore points, and the confirmation of a restore. [`Backups`]
//! takes the backups; this module parses the requests and builds the responses.
//!
//! A *restore point* is a state of the metadata from before the database lost rows. The journal on
//! the drives keeps it, so that it can be recovered.
//!
//! Deleted objects keep their data while a backup refers to them. *Forgetting* the backup removes
//! its record, so that this data can be freed. After a restore, no data is deleted until the
//! operator has compared the metadata with the drives and *confirmed* the restore.

mod bucket;
mod file;
pub(crate) mod keeper;

use std::time::Duration;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::maintenance::backups::{
    BackupView, BackupsView, ExtendRestorePoint, RestorePointView, RestorePointsView, TakeBackup,
};
use holdfast_metadata::recovery::backup::DEFAULT_BACKUP_RETENTION;
use holdfast_metadata::recovery::restore_points::RestorePoint;
use holdfast_metadata::recovery::row_journal::rfc3339;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey};
use uuid::Uuid;

use self::keeper::BackupTarget;
pub use self::keeper::Backups;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::state::Admin;

handlers!(Admin: list, take, forget, confirm, list_points, extend_point, release_point);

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
    let request: TakeBackup = call.body()?;
    let keep = request
        .keep_seconds
        .map_or(DEFAULT_BACKUP_RETENTION, Duration::from_secs);
    let backup = admin.backups.take(backup_target(&request)?, keep).await?;
    tracing::info!(place = backup.place, "backed up the metadata");
    Ok(backup)
}

async fn forget(admin: &Admin, call: &Call<api::ForgetBackup>) -> Reply<DoneView> {
    let id = Uuid::parse_str(&call.params.id)
        .map_err(|_| AdminError::invalid("a backup's id is 32 hexadecimal digits"))?;
    admin.backups.forget(id).await?;
    done("the backup is forgotten: data that only it referred to may now be deleted")
}

/// Confirms that the restored metadata has been compared with the drives.
async fn confirm(admin: &Admin, call: &Call<api::ConfirmRestore>) -> Reply<DoneView> {
    let points_to_discard = Vec::from_iter(
        call.params
            .discard
            .iter()
            .flat_map(|it| it.split(','))
            .map(str::to_owned),
    );
    let Some(discarded) = admin.backups.confirm(&points_to_discard).await? else {
        return done("there is no restore to reconcile");
    };
    let kept = admin.metadata.restore_points().await?;
    publish(admin, &kept).await;
    let mut text = "the restored metadata is confirmed: garbage collection resumes".to_owned();
    if let Some(end_ms) = kept.iter().map(|it| it.expires_ms).max() {
        text += &format!(
            " when the restore points end, at {} or with `holdfast admin metadata restore-point release NAME`",
            rfc3339(end_ms)
        );
    }
    for point in discarded {
        text += &format!(
            ". That discards the objects and changes up to {} that only {} has",
            rfc3339(point.taken_ms),
            point.name()
        );
    }
    tracing::warn!("{text}");
    done(text)
}

async fn list_points(admin: &Admin, _: &Call<api::ListRestorePoints>) -> Reply<RestorePointsView> {
    let points = admin.metadata.restore_points().await?;
    Ok(RestorePointsView {
        restore_points: points.iter().map(restore_point_view).collect(),
    })
}

async fn extend_point(
    admin: &Admin,
    call: &Call<api::ExtendRestorePoint>,
) -> Reply<RestorePointView> {
    let ExtendRestorePoint { keep_days } = call.body()?;
    let keep_ms = u64::from(keep_days) * 24 * 3_600_000;
    let point = admin
        .metadata
        .extend_restore_point(&call.params.name, keep_ms)
        .await?;
    publish(admin, &[point]).await;
    Ok(restore_point_view(&point))
}

async fn release_point(admin: &Admin, call: &Call<api::ReleaseRestorePoint>) -> Reply<DoneView> {
    let point = admin
        .metadata
        .release_restore_point(&call.params.name)
        .await?;
    tracing::warn!("an operator released restore point {}", point.name());
    publish(admin, &[point]).await;
    done("the restore point is released: data that only it referred to may now be deleted")
}

/// Writes the changed restore points to the journal on the drives. A failure is retried in the
/// background.
async fn publish(admin: &Admin, points: &[RestorePoint]) {
    if let Some(journal) = &admin.maintenance_control.drives.journal
        && let Err(error) = journal.publish(points).await
    {
        tracing::warn!("{error}: the worker journal-upkeep tries again");
    }
}

/// Converts a restore point to the form that the API and the commands show.
pub fn restore_point_view(point: &RestorePoint) -> RestorePointView {
    RestorePointView {
        name: point.name(),
        cause: point.cause.text().to_owned(),
        taken_ms: point.taken_ms,
        expires_ms: (!point.is_open).then_some(point.expires_ms),
    }
}
