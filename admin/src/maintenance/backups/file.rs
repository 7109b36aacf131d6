//! Writes a metadata backup to a file on the server's machine.

use std::io;
use std::path::Path;

use holdfast_metadata::recovery::backup::Backup;
use holdfast_runtime::durable::NewFile;
use tokio::io::AsyncWriteExt as _;
use tokio::task::spawn_blocking;

use super::keeper::Backups;
use crate::maintenance::orders::CommandError;

/// Serializes the final renames. If concurrent backups have the same target, the first succeeds and
/// the others fail instead of overwriting it.
static RENAME_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Checks that `file` is an absolute path and does not exist yet.
pub(super) fn check(file: &Path) -> Result<(), CommandError> {
    if !file.is_absolute() {
        return Err(CommandError::Invalid(
            "the file must be an absolute path on the server's machine".to_owned(),
        ));
    }
    if file.exists() {
        return Err(CommandError::Conflict(format!(
            "{} already exists, and a backup never overwrites: choose another name",
            file.display()
        )));
    }
    Ok(())
}

impl Backups {
    /// Writes an image (a full copy) of the metadata to a temporary file next to `target`, and
    /// renames the file once it is complete and durable.
    pub(super) async fn write_file(
        &self,
        target: &Path,
        backup: &Backup,
    ) -> Result<u64, CommandError> {
        let failed =
            |error: io::Error| CommandError::Failed(format!("{}: {error}", target.display()));
        // The temporary name includes the backup's id. A backup continues after its command is
        // interrupted, so a retry may be writing at the same time.
        let partial = target.with_added_extension(format!("{}.partial", backup.id));
        let path = target.to_owned();
        let new = spawn_blocking(move || NewFile::create(&path, partial, 0o600)).await;
        let new = new.unwrap_or_else(|it| Err(it.into())).map_err(failed)?;
        let mut file = tokio::fs::File::from_std(new.file.try_clone().map_err(failed)?);
        let stream = self
            .metadata
            .image(Some(self.cluster), Some(backup.id))
            .await;
        let mut stream = stream.map_err(|error| CommandError::Failed(error.to_string()))?;
        let mut bytes = 0;
        while let Some(chunk) = stream.chunks.recv().await {
            file.write_all(&chunk).await.map_err(failed)?;
            bytes += chunk.len() as u64;
        }
        let ended = stream.done.await.map_err(|error| error.to_string());
        ended
            .and_then(|ended| ended.map_err(|error| error.to_string()))
            .map_err(CommandError::Failed)?;
        // Only the flush reports a failure of the last write.
        file.flush().await.map_err(failed)?;
        file.sync_all().await.map_err(failed)?;
        let _guard = RENAME_LOCK.lock().await;
        check(target)?;
        let renamed = spawn_blocking(move || new.finish()).await;
        renamed
            .unwrap_or_else(|it| Err(it.into()))
            .map_err(failed)?;
        Ok(bytes)
    }
}
