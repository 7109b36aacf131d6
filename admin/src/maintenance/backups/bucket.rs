//! Writes a metadata backup to a bucket as an ordinary object. A manifest on every drive lists the
//! object's blobs, so that the backup can be found without the metadata.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_admin_api::ADMIN_SERVICE;
use holdfast_gateway::ops::NewObject;
use holdfast_gateway::request::Request;
use holdfast_metadata::model::{LocatedSlice, Version};
use holdfast_metadata::recovery::backup::{
    Backup, Manifest, ManifestPiece, ManifestSeal, Manifests,
};
use holdfast_metadata::{ImageStream, MetadataError};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey};
use http::StatusCode;

use super::keeper::{self, Backups};
use crate::maintenance::orders::CommandError;
use crate::storage::journal_size;

/// Returns the bucket and key of a backup. Without `key`, the name is derived from the time.
pub(super) fn name(
    bucket: BucketName,
    key: Option<ObjectKey>,
    now_ms: u64,
) -> Result<NewObject, CommandError> {
    let key = match key {
        Some(key) => key,
        None => ObjectKey::parse(&timestamped_name(now_ms)).map_err(command_error)?,
    };
    Ok(NewObject { bucket, key })
}

/// Returns a name such as `holdfast-metadata-20130524T000000Z-007.image`.
fn timestamped_name(now_ms: u64) -> String {
    let seconds = Timestamp::from_ms(now_ms).iso8601();
    let seconds = seconds.split('.').next().unwrap_or_default();
    let (seconds, ms) = (seconds.replace(['-', ':'], ""), now_ms % 1000);
    format!("holdfast-metadata-{seconds}Z-{ms:03}.image")
}

/// Formats a backup's location as `s3://BUCKET/KEY`.
pub(super) fn location(object: &NewObject) -> String {
    format!("s3://{}/{}", object.bucket.as_str(), object.key.as_str())
}

impl Backups {
    /// Writes an image (a full copy) of the metadata to a bucket, and its manifest to the drives.
    /// Returns the image's size.
    pub(super) async fn write_object(
        &self,
        object: &NewObject,
        backup: &Backup,
    ) -> Result<u64, CommandError> {
        // The image is taken before the upload begins, so it does not contain the backup's own
        // object.
        let image = self.metadata.image(Some(self.cluster), Some(backup.id));
        let image = image.await.map_err(keeper::command_error)?;
        let request_id = backup.id.simple().to_string();
        let received = Timestamp::from_ms(self.clock.now_ms());
        let context = Arc::new(Request::internal(&request_id, ADMIN_SERVICE, received));
        let put = self.gateway.put_stream(&context, object, chunks(image));
        let version = put.await.map_err(command_error)?;
        let manifest = self.manifest(object, backup, &version).await?;
        self.write_manifest(manifest).await.map_err(|cause| {
            CommandError::Failed(format!(
                "{} was written, but could not be recovered if the metadata were lost: {cause}",
                location(object)
            ))
        })?;
        self.prune_manifests().await;
        Ok(version.size)
    }

    async fn manifest(
        &self,
        object: &NewObject,
        backup: &Backup,
        version: &Version,
    ) -> Result<Manifest, CommandError> {
        let slices = self.metadata.slices(version.uid, 0..version.size).await;
        let slices = slices.map_err(keeper::command_error)?;
        let pieces: Vec<ManifestPiece> = slices.iter().map(piece).collect();
        let len: u64 = pieces.iter().map(|piece| piece.len).sum();
        if len != version.size {
            return Err(CommandError::Failed(format!(
                "{} was removed meanwhile",
                location(object)
            )));
        }
        Ok(Manifest {
            cluster: self.cluster,
            backup: backup.id,
            taken_ms: backup.taken_ms,
            expires_ms: backup.expires_ms,
            bucket: object.bucket.as_str().to_owned(),
            key: object.key.as_str().to_owned(),
            bytes: version.size,
            pieces,
        })
    }

    async fn write_manifest(&self, manifest: Manifest) -> Result<(), String> {
        let file_stores = self.file_stores();
        let size = journal_size::required(&self.metadata).await;
        let tolerated_drive_losses = size.map_err(|error| error.to_string())?.layout.m();
        let needed = file_stores
            .len()
            .min(usize::from(tolerated_drive_losses) + 1);
        let write_task = tokio::task::spawn_blocking(move || manifest.post(&file_stores));
        let (written, failed) = write_task.await.map_err(|error| error.to_string())?;
        for cause in &failed {
            tracing::warn!("can't write a backup's manifest to a drive: {cause}");
        }
        if written < needed {
            return Err(format!(
                "its manifest is on {written} drives, but {needed} are needed: {}",
                failed.join("; ")
            ));
        }
        Ok(())
    }

    /// Removes the manifests of backups whose record has expired or was removed, and whose object
    /// is deleted. Copies the other manifests to drives that lack them.
    ///
    /// A manifest is kept if its state can't be determined. All manifests are kept while a restore
    /// waits for its confirmation, because restored metadata does not know about later backups.
    pub(super) async fn prune_manifests(&self) {
        if let Err(error) = self.try_prune().await {
            tracing::debug!("can't remove old backup manifests: {error}");
        }
    }

    async fn try_prune(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        if self.metadata.reconcile_pending().await?.is_some() {
            return Ok(());
        }
        let file_stores = self.file_stores();
        let read = file_stores.clone();
        let manifests = tokio::task::spawn_blocking(move || Manifests::read(&read)).await?;
        let backups = self.metadata.backups().await?;
        let now_ms = self.metadata.trusted_ms();
        for manifest in manifests.found {
            let has_unexpired_record = backups
                .iter()
                .any(|backup| backup.id == manifest.backup && backup.expires_ms > now_ms);
            let is_needed = has_unexpired_record || self.is_referenced(&manifest).await?;
            let file_stores = file_stores.clone();
            tokio::task::spawn_blocking(move || {
                if is_needed {
                    // A drive that fails now is retried in the next pass.
                    let _result = manifest.post(&file_stores);
                } else {
                    Manifests::remove(&file_stores, manifest.backup);
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Returns whether the metadata still references the data of a manifest's object.
    async fn is_referenced(&self, manifest: &Manifest) -> Result<bool, MetadataError> {
        let Some(first) = manifest.pieces.first() else {
            return Ok(false);
        };
        let blob = self.metadata.audit_blob(first.blob).await?;
        Ok(blob.is_some_and(|blob| blob.is_referenced))
    }
}

fn piece(slice: &LocatedSlice) -> ManifestPiece {
    ManifestPiece {
        blob: slice.blob.blob,
        len: slice.len,
        seal: slice.seal.as_ref().and_then(|seal| {
            Some(ManifestSeal {
                master_key: seal.master_key.clone()?,
                wrapped_key: hex::encode(&seal.wrapped_key),
            })
        }),
    }
}

/// Streams an image's bytes. The stream ends with an error if producing the image failed.
fn chunks(image: ImageStream) -> impl Stream<Item = Result<Bytes, S3Error>> + Send {
    stream::unfold(Some(image), |image| async move {
        let mut image = image?;
        if let Some(chunk) = image.chunks.recv().await {
            return Some((Ok(chunk), Some(image)));
        }
        match image.done.await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some((Err(S3Error::internal(error)), None)),
            Err(join_error) => Some((Err(S3Error::internal(join_error)), None)),
        }
    })
}

/// Converts an S3 error to the corresponding admin API error.
fn command_error(error: S3Error) -> CommandError {
    let text = match error.cause() {
        Some(cause) => format!("{} ({cause})", error.text()),
        None => error.text().to_owned(),
    };
    match error.status() {
        StatusCode::NOT_FOUND => CommandError::NotFound(text),
        StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT => CommandError::Conflict(
            "the object already exists, and a backup never overwrites: choose another key"
                .to_owned(),
        ),
        status if status.is_client_error() => CommandError::Invalid(text),
        _ => CommandError::Failed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_named_by_its_time() {
        assert_eq!(
            timestamped_name(1_369_353_600_007),
            "holdfast-metadata-20130524T000000Z-007.image"
        );
    }
}
