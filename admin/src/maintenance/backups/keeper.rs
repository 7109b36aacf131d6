//! Takes the metadata backups that an operator requests. A backup is an *image* (a full copy) of
//! the metadata, in one of two places:
//!
//! - A file on this machine, which gets its name only when it is complete and durable.
//! - A bucket of this store. A manifest on every drive then locates it if the metadata is lost.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::maintenance::backups::{BackupView, BackupsView};
use holdfast_admin_api::maintenance::verification::{VerifyState, VerifyView};
use holdfast_gateway::ops::{Gateway, NewObject};
use holdfast_identity::KeyPolicy;
use holdfast_metadata::recovery::backup::Backup;
use holdfast_metadata::recovery::restore_points::RestorePoint;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_s3::name::{BucketName, ObjectKey};
use holdfast_storage_node::FileStoreFolder;
use holdfast_types::{Clock, ClusterId, FileStore};
use uuid::Uuid;

use super::{bucket, file};
use crate::maintenance::control::Maintenance;
use crate::maintenance::orders::{CommandError, WorkerCommand};
use crate::maintenance::verification::live::LiveVerification;

/// Takes backups of the metadata, and confirms a restore.
#[derive(Clone)]
pub struct Backups {
    /// The metadata to back up.
    pub metadata: Metadata,
    /// The id of the cluster that the metadata belongs to.
    pub cluster: ClusterId,
    /// The verification, which shows whether restored metadata was compared with the drives.
    pub verification: Arc<LiveVerification>,
    /// The gateway that writes backups to buckets.
    pub gateway: Gateway,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// Background maintenance, used to reach the drives and to start the inventory (the comparison
    /// of the metadata with the drives' files) after a restore is confirmed.
    pub maintenance_control: Arc<Maintenance>,
}

impl Backups {
    /// Returns each drive's file store for the manifests that locate backups in buckets.
    pub(super) fn file_stores(&self) -> Vec<Arc<dyn FileStore>> {
        self.maintenance_control
            .drives
            .host
            .file_stores(FileStoreFolder::Backups)
    }

    /// Takes a backup. It runs to completion even if the caller stops waiting.
    pub(super) async fn take(
        &self,
        target: BackupTarget,
        keep: Duration,
    ) -> Result<BackupView, CommandError> {
        let backups = self.clone();
        let taken = tokio::spawn(async move { backups.run_backup(target, keep).await });
        taken
            .await
            .map_err(|join_error| CommandError::Failed(join_error.to_string()))?
    }

    /// Lists all recorded backups.
    pub(super) async fn list(&self) -> Result<BackupsView, CommandError> {
        let backups = self.metadata.backups().await.map_err(command_error)?;
        let held = self
            .metadata
            .bytes_held_by_backups(&backups)
            .await
            .map_err(command_error)?;
        let pending = self
            .metadata
            .reconcile_pending()
            .await
            .map_err(command_error)?;
        let all = backups.iter().zip(held);
        Ok(BackupsView {
            backups: all
                .map(|(backup, held)| BackupView {
                    holds_bytes: Some(held),
                    ..backup_view(backup)
                })
                .collect(),
            reconcile_pending_since_ms: pending,
        })
    }

    /// Removes a backup's record. Deleted data that was kept only for that backup can then be
    /// freed.
    pub(super) async fn forget(&self, id: Uuid) -> Result<(), CommandError> {
        self.metadata
            .forget_backup(id)
            .await
            .map_err(command_error)?;
        self.prune_manifests().await;
        Ok(())
    }

    /// Confirms a restore like [`Metadata::confirm_discarding`], but only if a verification has
    /// compared the drives with the metadata since the restore. Returns the restore points (earlier
    /// states of the metadata) that this discards, or `None` if no restore is pending.
    pub(super) async fn confirm(
        &self,
        points_to_discard: &[String],
    ) -> Result<Option<Vec<RestorePoint>>, CommandError> {
        let pending = self
            .metadata
            .reconcile_pending()
            .await
            .map_err(command_error)?;
        let Some(since_ms) = pending else {
            return Ok(None);
        };
        let status = self.verification.status();
        let is_compared = status.state == VerifyState::Ended
            && began_ms(&status).is_some_and(|at| at >= since_ms);
        if !is_compared {
            return Err(CommandError::Conflict(
                "the drives have not been compared with the restored metadata: run `holdfast \
                 admin metadata reconcile` first, and review its report"
                    .to_owned(),
            ));
        }
        let confirmed = self
            .metadata
            .confirm_discarding(points_to_discard)
            .await
            .map_err(command_error)?;
        // Start the inventory now, so that orphans are found before its next scheduled run.
        if let Err(error) = self
            .maintenance_control
            .order("inventory", WorkerCommand::Run)
            .await
        {
            tracing::debug!("can't start the inventory now, so it runs on its schedule: {error}");
        }
        Ok(confirmed)
    }

    async fn run_backup(
        &self,
        target: BackupTarget,
        keep: Duration,
    ) -> Result<BackupView, CommandError> {
        let (place, write) = match target {
            BackupTarget::File(file) => {
                file::check(&file)?;
                (file.display().to_string(), ValidatedTarget::File(file))
            }
            BackupTarget::Bucket { bucket, key } => {
                let object = bucket::name(bucket, key, self.clock.now_ms())?;
                self.refuse_readable_bucket(object.bucket.as_str()).await?;
                (bucket::location(&object), ValidatedTarget::Bucket(object))
            }
        };
        // Record the backup first, so that no data it may refer to is deleted from now on.
        let begun = self.metadata.begin_backup(&place, keep).await;
        let mut backup = begun.map_err(command_error)?;
        let written = match &write {
            ValidatedTarget::File(file) => self.write_file(file, &backup).await,
            ValidatedTarget::Bucket(object) => self.write_object(object, &backup).await,
        };
        match written {
            Ok(bytes) => {
                let finished = self.metadata.finish_backup(backup.id, bytes).await;
                finished.map_err(command_error)?;
                backup.bytes = bytes;
                Ok(backup_view(&backup))
            }
            Err(error) => {
                // Ignore a failure: a leftover record only delays the deletion of garbage.
                let _result = self.metadata.forget_backup(backup.id).await;
                Err(error)
            }
        }
    }

    /// Refuses a bucket that is readable with a limited key (a root key that a policy restricts),
    /// because a backup contains the secrets of all keys.
    async fn refuse_readable_bucket(&self, bucket: &str) -> Result<(), CommandError> {
        // Only keys that belong to no user need this check. Gateways never let a user's key read a
        // backup, and gateways of older releases have no users.
        let keys = self.metadata.keys().await.map_err(command_error)?;
        for key in keys.iter().filter(|key| key.has_root_owner()) {
            // A policy that can't be parsed allows nothing.
            let policy = key.policy.as_deref().map(serde_json::from_str::<KeyPolicy>);
            if matches!(policy, Some(Ok(policy)) if policy.reads(bucket)) {
                return Err(CommandError::Conflict(format!(
                    "a backup contains the secrets of all access keys, and the limited key {} \
                     can read {bucket}: choose a bucket that no limited key can read, or a file \
                     (--to)",
                    key.access_key
                )));
            }
        }
        Ok(())
    }
}

/// A validated backup target.
enum ValidatedTarget {
    File(PathBuf),
    Bucket(NewObject),
}

fn began_ms(status: &VerifyView) -> Option<u64> {
    status.report.as_ref()?.get("began_ms")?.as_u64()
}

fn backup_view(backup: &Backup) -> BackupView {
    BackupView {
        id: backup.id.simple().to_string(),
        taken_ms: backup.taken_ms,
        expires_ms: backup.expires_ms,
        place: backup.place.clone(),
        bytes: backup.bytes,
        holds_bytes: None,
    }
}

pub(super) fn command_error(error: MetadataError) -> CommandError {
    match error {
        MetadataError::NotFound(_) => CommandError::NotFound("there is no such backup".to_owned()),
        MetadataError::Exists(_) => CommandError::Conflict(
            "the limit of 1000 unexpired backups is reached: remove some with `holdfast \
                 admin metadata backups forget`"
                .to_owned(),
        ),
        MetadataError::Conflict(text) => CommandError::Conflict(text),
        error => CommandError::Failed(error.to_string()),
    }
}

/// The destination of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BackupTarget {
    /// A new file on the server's machine.
    File(PathBuf),
    /// A new object in a bucket of this store.
    Bucket {
        /// The bucket.
        bucket: BucketName,
        /// The object's key. `None` selects a name derived from the time.
        key: Option<ObjectKey>,
    },
}
