//! Keeps the server settings of MinIO's volume in the metadata, so that they outlast the volume and
//! any one disk.
//!
//! A *volume* is the data that MinIO left in the folders. It is *released* (or *retired*) when
//! `import release` deletes its objects, once they are copied. Only the first volume that the store
//! took over supplies the settings. If MinIO is started again after the release, it creates a new
//! volume with default settings, and using those would lift every restriction.

use std::path::Path;

use anyhow::{Context, anyhow};
use holdfast_metadata::Metadata;
use holdfast_minio::Volume;
use holdfast_runtime::read_text;
use serde::{Deserialize, Serialize};

use super::env_file::EnvFile;
use super::variables::Variables;

const SETTING: &str = "minio_settings";
/// Release 0.22 kept the settings in this file of the data folder.
const OLD_FILE: &str = "minio.env";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSettings {
    /// The id of the volume.
    pub(super) deployment: String,
    pub(super) variables: Variables,
}

pub(super) fn volume_settings(volume: &Volume) -> anyhow::Result<Variables> {
    let mut variables = Variables::new(volume.settings()?).without_ignored();
    variables.remove(&[super::directory::PASSWORD]);
    Ok(variables)
}

impl StoredSettings {
    /// Updates the stored settings and returns them, or `None` if the store has never seen a
    /// volume. `taken_over` is the id of the volume that an earlier start imported. `volumes` are
    /// the readable volumes, released or not.
    pub(super) async fn update(
        metadata: &Metadata,
        data: &Path,
        taken_over: Option<&str>,
        volumes: &[&Volume],
    ) -> anyhow::Result<Option<Self>> {
        let stored = metadata.setting(SETTING).await?;
        let stored = stored
            .as_deref()
            .map(serde_json::from_str::<Self>)
            .transpose()?;
        let stored_volume_id = stored.as_ref().map(|it| it.deployment.as_str());
        let Some(deployment) = stored_volume_id
            .or(taken_over)
            .or(volumes.first().map(|it| it.id()))
        else {
            return Ok(None);
        };
        let (volume, file) = (
            volumes.iter().find(|it| it.id() == deployment),
            data.join(OLD_FILE),
        );
        let variables = match (volume, &stored) {
            (Some(volume), _) if !volume.is_retired() => volume_settings(volume)?,
            _ if file.exists() => read_file(&file)?,
            (_, Some(stored)) => stored.variables.clone(),
            // Nothing is stored, and the file of release 0.22 was lost with its disk. Use what
            // remains of the volume.
            (volume, None) => volume
                .and_then(|it| volume_settings(it).ok())
                .unwrap_or_default(),
        };
        let settings = Self {
            deployment: deployment.to_owned(),
            variables,
        };
        if stored.as_ref() != Some(&settings) {
            let text = serde_json::to_string(&settings)?;
            // Only warn, because the server must be able to start on a full disk.
            if let Err(error) = metadata.put_setting(SETTING, &text).await {
                tracing::warn!(%error, "can't store MinIO's settings; the next start tries again");
                return Ok(Some(settings));
            }
        }
        let _harmless_if_it_fails = std::fs::remove_file(file);
        Ok(Some(settings))
    }
}

fn read_file(file: &Path) -> anyhow::Result<Variables> {
    let text = read_text(file).with_context(|| format!("can't read {}", file.display()))?;
    EnvFile::parse(&text, &Variables::default())
        .map(|it| it.variables)
        .map_err(|line| anyhow!("line {line} of {} is not NAME=VALUE", file.display()))
}
