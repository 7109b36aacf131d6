//! The checks before MinIO's files are deleted, and the end of its volume.

use std::path::PathBuf;

use async_recursion::async_recursion as boxed;
use holdfast_metadata::imports::{Import, ImportPhase};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_minio::{Activity, Leftovers, Volume};

use crate::Engine;
use crate::remote::volume::MinioVolume;
use crate::remote::{Result, TransferError};

/// The link that `holdfast server` keeps to the volume on which it runs.
pub const OWN_VOLUME_LINK: &str = "minio-volume";
/// The key in the metadata under which `holdfast server` records its takeover, as JSON.
pub const TAKEOVER_SETTING: &str = "minio_volume";

/// MinIO's traces when `holdfast server` last compared the users on its volume. Only a start does that.
///
/// # Errors
/// Those of the metadata.
pub async fn users_activity(
    metadata: &Metadata,
) -> std::result::Result<Option<String>, MetadataError> {
    let state = metadata.setting(TAKEOVER_SETTING).await?;
    let state = state.and_then(|it| serde_json::from_str::<serde_json::Value>(&it).ok());
    Ok(state.and_then(|it| Some(it["users_activity"].as_str()?.to_owned())))
}

/// The files that remain on MinIO's volume.
#[derive(Default)]
pub struct VolumeEnd {
    /// The data that no verification reads.
    pub leftovers: Leftovers,
    /// Buckets with objects or an open import, which still need MinIO's own folder.
    pub buckets_in_use: Vec<String>,
    /// Buckets whose import has finished, and of which the volume still has objects.
    pub kept_buckets: Vec<String>,
    /// The new paths of MinIO's own folder, once it is renamed.
    pub renamed: Vec<PathBuf>,
}

pub(super) fn require_stopped(activity: &Activity) -> Result<()> {
    match activity.is_recent() {
        false => Ok(()),
        true => Err(TransferError::Refused(
            "MinIO has used its volume within the last 35 seconds: stop it, and wait that long"
                .to_owned(),
        )),
    }
}

impl Engine {
    async fn volume_at(&self, link: &str) -> Result<MinioVolume> {
        let volume = self.remote(link).await?.volume.clone();
        volume.ok_or_else(|| {
            TransferError::Refused(format!(
                "link {link} is a running store, and only the folders of a stopped MinIO can be released"
            ))
        })
    }

    /// After the release, nothing would disable the keys that MinIO has revoked.
    async fn require_current_users(&self, link: &str, activity: &Activity) -> Result<()> {
        let known = users_activity(&self.metadata).await?;
        if link == OWN_VOLUME_LINK && known.is_some_and(|it| activity.is_after(&it)) {
            return Err(TransferError::Refused(
                "MinIO has run since this server started: restart it, so that it follows MinIO's changes of users and buckets".to_owned(),
            ));
        }
        Ok(())
    }

    /// An object that can't be read in place needs a complete MinIO, so it blocks the release of every bucket.
    pub(super) async fn check_release(&self, import: &Import, link: &str) -> Result<()> {
        let volume = self.volume_at(link).await?;
        let activity = volume.activity().await?;
        require_stopped(&activity)?;
        self.require_current_users(link, &activity).await?;
        volume.with(Volume::check_removable).await??;
        let buckets = volume.with(Volume::buckets).await??;
        for other in self.metadata.imports(None).await? {
            let (name, job) = (&other.name, &other.job);
            let Some(facts) = job
                .source
                .volume
                .as_ref()
                .filter(|_| other.link == import.link)
            else {
                continue;
            };
            let reason = if !buckets.iter().any(|it| it == other.source_bucket()) {
                format!(
                    "MinIO's volume no longer has bucket {name}: `holdfast admin import stop {name} --yes` ends its import, and keeps its copies"
                )
            } else if activity.is_after(&facts.activity) {
                format!(
                    "MinIO has run since bucket {name} was copied: run `holdfast admin import sync --all --delete`"
                )
            } else if job.phase.is_running()
                && job.phase != ImportPhase::Finishing
                && !job.pass.releases
            {
                format!(
                    "bucket {name} is still being copied or verified: follow it with `holdfast admin import status --watch`"
                )
            } else if job.pass.tally.problems > 0 && !job.pass.releases {
                format!(
                    "keys of bucket {name} are missing or differ: see `holdfast admin import status {name}`"
                )
            } else {
                continue;
            };
            return Err(TransferError::Refused(reason));
        }
        Ok(())
    }

    /// Reads all folders of a link's volume. With `retires`, it instead ends the volume and removes the link, unless
    /// buckets are still in use.
    #[boxed]
    pub async fn end_volume(&self, link: &str, retires: bool) -> Result<VolumeEnd> {
        let volume = self.volume_at(link).await?;
        if !retires {
            let is_own =
                |name: &str| name.starts_with("_holdfast") || name.starts_with(".holdfast");
            return Ok(VolumeEnd {
                leftovers: volume.with(move |it| it.leftovers(is_own)).await??,
                ..VolumeEnd::default()
            });
        }
        let (url, mut imports) = (self.url_of(link).await?, self.metadata.imports(None).await?);
        imports.retain(|it| it.link.as_deref() == Some(link) || it.job.source.url == url);
        let (finished, open): (Vec<_>, _) = imports
            .iter()
            .partition(|it| it.job.phase == ImportPhase::Finished);
        let mut end = VolumeEnd::default();
        (end.kept_buckets, end.buckets_in_use) =
            (volume.with(buckets_with_keys).await??.into_iter())
                .partition(|name| finished.iter().any(|it| it.source_bucket() == name));
        end.buckets_in_use
            .extend(open.iter().map(|it| it.source_bucket().to_owned()));
        end.buckets_in_use.sort();
        end.buckets_in_use.dedup();
        if end.buckets_in_use.is_empty() {
            let activity = volume.activity().await?;
            require_stopped(&activity)?;
            self.require_current_users(link, &activity).await?;
            volume.with(Volume::check_removable).await??;
            self.metadata.remove_link(link).await?;
            end.renamed = volume.with(Volume::retire).await??;
        }
        Ok(end)
    }
}

fn buckets_with_keys(volume: &Volume) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for name in volume.buckets()? {
        if volume.has_keys(&name)? {
            names.push(name);
        }
    }
    Ok(names)
}
