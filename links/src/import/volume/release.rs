//! Checks whether a release may start, and retires MinIO's volume afterwards.
//!
//! The *volume* is the set of drive folders of a stopped MinIO. A *release* deletes MinIO's files
//! once they are imported, so it can't be undone, and any *obstacle* keeps it from starting.
//! *Retiring* renames MinIO's own folder, so that the drives no longer count as MinIO's. A *link*
//! is the stored address of an import's source. A *takeover* is `holdfast server` running on
//! MinIO's own drives.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::imports::{Import, ImportPhase, PassCursor};
use holdfast_metadata::links::{Choice, Pair, Subject};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_minio::{Activity, Leftovers, Volume};
use holdfast_workers::placement::drain::drained_drives;
use serde_json::Value;

use super::release_space::SpaceForecast;
use crate::Engine;
use crate::import::source::PAGE_LEN;
use crate::remote::volume::MinioVolume;
use crate::remote::{Result, TransferError};

/// The link that `holdfast server` keeps to the volume on which it runs.
pub const OWN_VOLUME_LINK: &str = "minio-volume";
/// The key in the metadata under which `holdfast server` records its takeover, as JSON.
pub const TAKEOVER_SETTING: &str = "minio_volume";
/// Maximum number of keys of one bucket that a message names.
const MAX_NAMED_KEYS: usize = 20;
/// How long the status waits for a measurement of the free space.
const OUTLOOK_TIMEOUT: Duration = Duration::from_secs(2);

async fn takeover_state(metadata: &Metadata) -> std::result::Result<Value, MetadataError> {
    let state = metadata.setting(TAKEOVER_SETTING).await?;
    Ok(state
        .and_then(|it| serde_json::from_str(&it).ok())
        .unwrap_or_default())
}

/// Returns the *stamp* (the identifier of MinIO's last run) that the volume had when
/// `holdfast server` last compared MinIO's users with its own. The server does that only at
/// startup.
///
/// # Errors
/// If the metadata can't be read.
pub async fn users_activity(
    metadata: &Metadata,
) -> std::result::Result<Option<String>, MetadataError> {
    let state = takeover_state(metadata).await?;
    Ok(state["users_activity"].as_str().map(str::to_owned))
}

/// The forecast of a release. Each text is a statement for an operator.
#[derive(Default)]
pub struct ReleaseForecast {
    /// The open imports that it would release.
    pub imports: Vec<Import>,
    /// Reasons why the release must not start, other than space.
    pub obstacles: Vec<String>,
    /// `None` while a drive or a bucket's files are missing.
    pub space: Option<SpaceForecast>,
    /// The objects, settings and users that MinIO has and this store lacks, or has only with less
    /// protection.
    pub left_out: Vec<String>,
    /// The buckets with keys that tolerate fewer drive failures here than in MinIO.
    pub weaker: Vec<String>,
}

/// The part of a release's forecast that is cheap enough to compute for a status request.
#[derive(Debug, Clone, Default)]
pub struct ReleaseOutlook {
    /// A message that names the offline drives, if there are any.
    pub offline_drives: Option<String>,
    /// The forecast from the sizes recorded by the last copy passes. Known only if a bucket did not
    /// fit, and none is being copied.
    pub space: Option<SpaceForecast>,
}

/// The result of an attempt to retire a volume, with the data that remains on it.
#[derive(Default)]
pub struct VolumeEnd {
    /// Buckets with objects or an open import, which still need MinIO's own folder.
    pub buckets_in_use: Vec<String>,
    /// Buckets whose import has finished, and of which the volume still has objects.
    pub kept_buckets: Vec<String>,
    /// The new paths of MinIO's own folder, once it is renamed.
    pub renamed: Vec<PathBuf>,
    /// See [`ReleaseForecast::left_out`].
    pub left_out: Vec<String>,
}

/// A MinIO volume, and this store's imports from it.
struct Takeover<'a> {
    link: &'a str,
    volume: MinioVolume,
    activity: Activity,
    buckets: Vec<String>,
    /// All imports from the volume, including finished ones.
    imports: Vec<Import>,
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

pub(crate) fn has_run_since_copy(bucket: &str) -> String {
    format!(
        "MinIO has run since bucket {bucket} was copied: run `holdfast admin import sync --all --delete`"
    )
}

fn is_being_released(import: &Import) -> bool {
    import.job.pass.releases && import.job.phase == ImportPhase::Copying
}

impl Takeover<'_> {
    fn has_bucket_of(&self, import: &Import) -> bool {
        self.buckets.iter().any(|it| it == import.source_bucket())
    }

    fn has_run_since(&self, import: &Import) -> bool {
        let facts = import.job.source.volume.as_ref();
        facts.is_some_and(|it| self.activity.is_after(&it.activity))
    }

    /// Returns why this import blocks a release. An object that can't be read in place needs a
    /// complete MinIO, so it blocks the release of every bucket.
    fn obstacle_in(&self, import: &Import) -> Option<String> {
        let (name, job) = (&import.name, &import.job);
        if !self.has_bucket_of(import) {
            Some(format!(
                "MinIO's volume no longer has bucket {name}: `holdfast admin import stop {name} --yes` ends its import, and keeps its copies"
            ))
        } else if self.has_run_since(import) {
            Some(has_run_since_copy(name))
        } else if job.pass.releases {
            None
        } else if job.phase.is_running() && job.phase != ImportPhase::Finishing {
            Some(format!(
                "bucket {name} is still being copied or verified: follow it with `holdfast admin import status --watch`"
            ))
        } else {
            (job.pass.tally.problems > 0).then(|| format!(
                "keys of bucket {name} are missing or differ: see `holdfast admin import status {name}`, and decide with `import resolve`"
            ))
        }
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

    async fn takeover<'a>(&self, link: &'a str) -> Result<Takeover<'a>> {
        let (volume, url) = (self.volume_at(link).await?, self.url_of(link).await?);
        let mut imports = self.metadata.imports(None).await?;
        imports.retain(|it| {
            !it.name.is_empty() && (it.link.as_deref() == Some(link) || it.job.source.url == url)
        });
        Ok(Takeover {
            link,
            activity: volume.activity().await?,
            buckets: volume.run_blocking(Volume::buckets).await??,
            volume,
            imports,
        })
    }

    /// Returns a message that names the offline drives. A dead drive whose fragments were all
    /// rebuilt elsewhere does not count.
    async fn offline_drives(&self) -> std::result::Result<Option<String>, MetadataError> {
        let drives = self.gateway.blobs().known_drives();
        let mut offline: Vec<_> = (drives.iter())
            .filter(|it| it.region == *self.metadata.region() && !it.state.readable())
            .collect();
        if !offline.is_empty() {
            let records = self.metadata.drive_records().await?;
            let drained = drained_drives(&self.metadata, &records).await?;
            offline.retain(|it| !drained.contains(&it.id));
        }
        let paths: Vec<_> = offline.iter().map(|it| it.path.as_str()).collect();
        Ok(match &paths[..] {
            [] => None,
            [path] => Some(format!("drive {path} is offline")),
            paths => Some(format!("drives {} are offline", paths.join(", "))),
        })
    }

    /// Fails if a drive is offline, because MinIO's files may then be the only redundancy.
    pub(super) async fn require_all_drives(&self) -> Result<()> {
        match self.offline_drives().await? {
            None => Ok(()),
            Some(offline) => Err(TransferError::Refused(format!(
                "{offline}, so the copies here lack redundancy: `holdfast admin status` shows the next step"
            ))),
        }
    }

    /// Returns the cheap part of the forecast for releasing these open imports from MinIO's
    /// volumes.
    ///
    /// # Errors
    /// If the metadata can't be read.
    #[boxed]
    pub async fn release_outlook(
        &self,
        imports: &[Import],
    ) -> std::result::Result<ReleaseOutlook, MetadataError> {
        let mut outlook = ReleaseOutlook::default();
        let (mut recorded, mut is_known) = (Vec::new(), true);
        for import in imports {
            let Some(facts) = &import.job.source.volume else {
                continue;
            };
            is_known &= facts.release_space.is_some() && import.job.phase != ImportPhase::Copying;
            recorded.push((import, facts.release_space.clone().unwrap_or_default()));
        }
        if recorded.is_empty() {
            return Ok(outlook);
        }
        outlook.offline_drives = self.offline_drives().await?;
        if is_known && outlook.offline_drives.is_none() {
            let space = tokio::time::timeout(OUTLOOK_TIMEOUT, self.forecast_space(&recorded));
            outlook.space = space.await.ok().and_then(Result::ok);
        }
        Ok(outlook)
    }

    /// Checks whether these buckets of a link's volume can be released. Empty `names` means all
    /// buckets. Changes nothing.
    #[boxed]
    pub async fn forecast_release(&self, link: &str, names: &[String]) -> Result<ReleaseForecast> {
        let takeover = self.takeover(link).await?;
        let has_import = |name: &&String| takeover.imports.iter().any(|it| it.name == **name);
        if let Some(name) = names.iter().find(|it| !has_import(it)) {
            return Err(TransferError::Refused(format!(
                "bucket {name} has no import from link {link}: see `holdfast admin import status`"
            )));
        }
        let mut forecast = ReleaseForecast {
            obstacles: self.obstacles(&takeover).await?,
            left_out: self.left_out(&takeover).await?,
            ..ReleaseForecast::default()
        };
        let (mut spaces, mut is_known) = (Vec::new(), self.offline_drives().await?.is_none());
        for import in takeover.imports.iter().filter(|it| it.link.is_some()) {
            let (name, obstacle) = (&import.name, takeover.obstacle_in(import));
            let is_chosen = names.is_empty() || names.contains(name);
            forecast.obstacles.extend(obstacle.clone());
            forecast.imports.extend(is_chosen.then(|| import.clone()));
            is_known &= takeover.has_bucket_of(import);
            if !takeover.has_bucket_of(import) || !is_chosen && !is_being_released(import) {
                continue;
            }
            let survey = match self.survey_bucket(import).await {
                // Its release has ended meanwhile.
                Err(TransferError::Changed) => continue,
                survey => survey?,
            };
            if survey.has_unchecked_change && obstacle.is_none() {
                forecast.obstacles.push(has_run_since_copy(name));
            }
            if survey.weaker_keys > 0 {
                forecast.weaker.push(format!(
                    "bucket {name}: MinIO has a parity of {}, and {} of its keys have less here",
                    survey.minio_parity, survey.weaker_keys
                ));
            }
            spaces.push((import, survey.space));
        }
        if is_known {
            forecast.space = Some(self.forecast_space(&spaces).await?);
        }
        Ok(forecast)
    }

    /// Returns the obstacles that concern the whole volume.
    async fn obstacles(&self, takeover: &Takeover<'_>) -> Result<Vec<String>> {
        let removable = takeover
            .volume
            .run_blocking(Volume::check_removable)
            .await?;
        let mut obstacles = Vec::new();
        for check in [
            self.require_all_drives().await,
            require_stopped(&takeover.activity),
            self.require_current_users(takeover).await,
            removable.map_err(TransferError::from),
        ] {
            match check {
                Err(TransferError::Refused(reason)) => obstacles.push(reason),
                other => other?,
            }
        }
        for import in &takeover.imports {
            if import.job.phase == ImportPhase::Finished
                && takeover.has_bucket_of(import)
                && takeover.has_run_since(import)
            {
                obstacles.extend(self.written_after_finish(import).await?);
            }
        }
        Ok(obstacles)
    }

    /// Fails if MinIO's users may have changed since they were imported. After the release, nothing
    /// would disable the keys that MinIO has revoked.
    async fn require_current_users(&self, takeover: &Takeover<'_>) -> Result<()> {
        let known = users_activity(&self.metadata).await?;
        if takeover.link == OWN_VOLUME_LINK
            && known.is_some_and(|it| takeover.activity.is_after(&it))
        {
            return Err(TransferError::Refused(
                "MinIO has run since this server started: restart it, so that it follows MinIO's changes of users and buckets".to_owned(),
            ));
        }
        Ok(())
    }

    async fn written_after_finish(&self, import: &Import) -> Result<Option<String>> {
        let (mut named_keys, mut count, mut next) = (Vec::new(), 0, Some(PassCursor::default()));
        while let Some(cursor) = next {
            let page = self.late_writes(import.clone(), cursor).await?;
            count += page.keys.len();
            let keys = page.keys.into_iter().map(|it| it.key);
            named_keys.extend(keys.take(MAX_NAMED_KEYS - named_keys.len()));
            next = page.next;
        }
        named_keys.extend(
            (count > MAX_NAMED_KEYS).then(|| format!("and {} more", count - MAX_NAMED_KEYS)),
        );
        Ok((count > 0).then(|| format!(
            "MinIO wrote to bucket {0} after its import had finished, and has the only copy of: {1}. Start MinIO on another \
             port, copy them here with a client, and delete them there. `holdfast admin import stop {0} --yes` gives them up",
            import.name,
            named_keys.join(", ")
        )))
    }

    async fn left_out(&self, takeover: &Takeover<'_>) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        if takeover.link == OWN_VOLUME_LINK {
            let state = takeover_state(&self.metadata).await?;
            let texts = |list: &Value| -> Vec<String> {
                serde_json::from_value(list.clone()).unwrap_or_default()
            };
            for (name, notes) in state["buckets"].as_object().into_iter().flatten() {
                lines.extend(texts(notes).iter().map(|it| format!("bucket {name}: {it}")));
            }
            lines.extend(texts(&state["users_notes"]));
        }
        for import in &takeover.imports {
            if takeover.link != OWN_VOLUME_LINK {
                let skipped = import.job.source.skipped_settings.iter();
                let line = |it| format!("bucket {}: the setting {it} was skipped", import.name);
                lines.extend(skipped.map(line));
            }
            lines.extend(self.accepted_differences(import).await?);
        }
        for name in takeover.volume.run_blocking(buckets_with_keys).await?? {
            if takeover.imports.iter().all(|it| it.source_bucket() != name) {
                lines.push(format!("bucket {name} has objects and no import"));
            }
        }
        Ok(lines)
    }

    /// The differences that an operator has accepted.
    async fn accepted_differences(&self, import: &Import) -> Result<Vec<String>> {
        let (name, pair) = (&import.name, Pair::import(import.bucket));
        let (mut lines, mut count, mut after) = (Vec::new(), 0, None);
        loop {
            let page = self.metadata.differences(pair, after.as_ref(), PAGE_LEN);
            let page = page.await?;
            after = page.last().map(|it| it.difference.subject.clone());
            for record in page.iter().filter(|it| it.choice == Some(Choice::Both)) {
                let subject = match &record.difference.subject {
                    Subject::Key(key) => format!("key {key}"),
                    Subject::Setting(setting) => format!("setting {setting}"),
                };
                count += 1;
                if count <= MAX_NAMED_KEYS {
                    let reason = &record.difference.reason;
                    lines.push(format!("bucket {name}, {subject}: {reason}"));
                }
            }
            if after.is_none() {
                break;
            }
        }
        if count > MAX_NAMED_KEYS {
            lines.push(format!(
                "bucket {name}: {} more, which `holdfast admin import conflicts {name}` lists",
                count - MAX_NAMED_KEYS
            ));
        }
        Ok(lines)
    }

    /// Scans all folders of a link's volume for data that verification does not cover.
    #[boxed]
    pub async fn volume_leftovers(&self, link: &str) -> Result<Leftovers> {
        let belongs_to_holdfast =
            |name: &str| name.starts_with("_holdfast") || name.starts_with(".holdfast");
        let volume = self.volume_at(link).await?;
        Ok(volume
            .run_blocking(move |it| it.leftovers(belongs_to_holdfast))
            .await??)
    }

    /// Retires a link's volume and removes the link, unless buckets are still in use.
    #[boxed]
    pub async fn retire_volume(&self, link: &str) -> Result<VolumeEnd> {
        let takeover = self.takeover(link).await?;
        let (finished, open): (Vec<_>, _) =
            (takeover.imports.iter()).partition(|it| it.job.phase == ImportPhase::Finished);
        let mut end = VolumeEnd {
            left_out: self.left_out(&takeover).await?,
            ..VolumeEnd::default()
        };
        (end.kept_buckets, end.buckets_in_use) = (takeover
            .volume
            .run_blocking(buckets_with_keys)
            .await??
            .into_iter())
        .partition(|name| finished.iter().any(|it| it.source_bucket() == name));
        end.buckets_in_use
            .extend(open.iter().map(|it| it.source_bucket().to_owned()));
        end.buckets_in_use.sort();
        end.buckets_in_use.dedup();
        if end.buckets_in_use.is_empty() {
            let obstacles = self.obstacles(&takeover).await?;
            if !obstacles.is_empty() {
                return Err(TransferError::Refused(obstacles.join("; ")));
            }
            self.metadata.remove_link(link).await?;
            end.renamed = takeover.volume.run_blocking(Volume::retire).await??;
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
