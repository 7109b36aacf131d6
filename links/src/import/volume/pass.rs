//! The steps around each key's copy from the drive folders of a stopped MinIO (its *volume*), which
//! may share a disk with this store. Space is reserved before the copy. In a *release*, MinIO's
//! files are deleted after it.
//!
//! A key's files are deleted only if all fragments here are intact, and each of its versions was
//! either read back here or replaced or deleted by a client. Before that the key is *detached*: the
//! import ignores it from then on, and so never mistakes its absence from the volume for a delete.
//! A second round over the bucket handles the keys that lacked space or waited for a repair.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_metadata::imports::{Import, KeyState};
use holdfast_metadata::links::{Pair, Subject};
use holdfast_metadata::model::{Quota, Version};
use holdfast_minio::Summary;
use holdfast_workers::healing::verify::first_damage;

use super::release::require_stopped;
use super::space::{MEASUREMENT_LAG, Reservation, Space, needed_bytes};
use crate::Engine;
use crate::import::choices::Outcome;
use crate::import::source::Source;
use crate::import::sync_key::{KeySync, listed_fields};
use crate::remote::volume::MinioVolume;
use crate::remote::{Result, TransferError};

/// The entry in an import's settings that records the quota, in bytes, that the import has set.
const QUOTA: &str = "quota";
/// The seconds between the checks of a key whose repair is queued. An idle repair worker starts within five.
const REPAIR_POLL_SECONDS: [u64; 4] = [2, 4, 4, 8];

pub(crate) struct VolumePass {
    volume: MinioVolume,
    pub(crate) space: Space,
    /// False if the bucket does not fit. Its keys are then not copied, but are still checked for
    /// anything that would prevent reading them.
    copies: bool,
    /// Set if this pass is a release: the time at which the operator first requested the bucket's
    /// release.
    released_ms: Option<u64>,
    /// Whether the pass waits for the repair of a damaged copy. True in the second round, until one
    /// key is still damaged after all of [`REPAIR_POLL_SECONDS`].
    awaits_repairs: AtomicBool,
}

pub(crate) enum Admission {
    Granted(Option<Reservation>),
    Skipped(Outcome),
}

impl VolumePass {
    /// Returns `None` if the source is not a volume. Otherwise also records whether the bucket
    /// fits.
    pub(crate) async fn begin(
        engine: &Engine,
        source: &Source,
        import: &mut Import,
    ) -> Result<Option<Self>> {
        let job = &mut import.job;
        let (Some(volume), Some(facts)) = (&source.remote.volume, &mut job.source.volume) else {
            return Ok(None);
        };
        let policy = engine
            .gateway
            .existing_bucket(&source.name)
            .await?
            .bucket
            .policy
            .clone();
        let (releases, space) = (
            job.pass.releases,
            Space::new(engine, policy, job.pass.releases),
        );
        if !releases && !facts.has_fit && job.pass.saved.unfit_bytes == 0 {
            facts.has_fit = space
                .reserve_bucket(needed_bytes(job.total_versions, job.total_bytes))
                .await;
        }
        if job.pass.is_second_round {
            tokio::time::sleep(MEASUREMENT_LAG).await;
        }
        Ok(Some(Self {
            awaits_repairs: AtomicBool::new(job.pass.is_second_round),
            volume: volume.clone(),
            space,
            copies: releases || facts.has_fit,
            released_ms: facts.released_ms.filter(|_| releases),
        }))
    }

    /// Reserves the space for the key's missing versions.
    pub(crate) async fn admit(
        &self,
        sync: &KeySync<'_>,
        listed: Option<&(Vec<Version>, KeyState)>,
    ) -> Result<Admission> {
        let (source, key) = (sync.source, sync.key);
        if self.released_ms.is_some() {
            sync.engine.require_all_drives().await?;
        }
        let bytes = match listed {
            Some((theirs, state)) => missing_bytes(theirs, state),
            None => missing_bytes(
                &source.versions_of(key).await?,
                &sync.engine.key_state(source.bucket, key).await?,
            ),
        };
        if bytes == 0 {
            return Ok(Admission::Granted(None));
        }
        if self.copies
            && let Some(reservation) = self.space.reserve_key(bytes).await
        {
            return Ok(Admission::Granted(Some(reservation)));
        }
        let [bucket, key] = [&source.remote_name, key].map(str::to_owned);
        let obstacle =
            self.volume
                .run_blocking(move |volume| match volume.versions(&bucket, &key) {
                    Ok(versions) => versions.into_iter().find_map(|it| it.obstacle),
                    Err(error) => Some(error.to_string()),
                });
        Ok(Admission::Skipped(match obstacle.await? {
            Some(reason) => sync.leave_out(&TransferError::Refused(reason)).await?,
            None => Outcome {
                unfit_bytes: bytes,
                ..Outcome::default()
            },
        }))
    }

    /// The key's versions on the volume, if this is a release and the key has no recorded difference.
    pub(crate) async fn releasable_versions(
        &self,
        sync: &KeySync<'_>,
    ) -> Result<Option<Vec<Summary>>> {
        if self.released_ms.is_none() || has_recorded_difference(sync).await? {
            return Ok(None);
        }
        let versions = self
            .volume
            .summaries(&sync.source.remote_name, sync.key)
            .await?;
        Ok(Some(versions).filter(|it| !it.is_empty()))
    }

    /// Deletes MinIO's files of a key. `verified` are its versions, which were just compared with
    /// their copies here.
    pub(crate) async fn release(
        &self,
        sync: &KeySync<'_>,
        verified: Vec<Summary>,
    ) -> Result<Outcome> {
        let (engine, source) = (sync.engine, sync.source);
        require_stopped(&self.volume.recent_activity().await?)?;
        // Without versioning here, the older versions were never copied.
        if has_recorded_difference(sync).await? || !source.is_versioned && verified.len() > 1 {
            return Ok(Outcome::default());
        }
        let problem = |reason: String| Outcome {
            problem: Some(reason),
            ..Outcome::default()
        };
        // A key that an earlier release has detached is no longer compared. So a version that MinIO
        // wrote after that release has no copy here.
        if verified
            .iter()
            .any(|it| Some(it.modified_ms) > self.released_ms)
            && engine
                .key_state(source.bucket, sync.key)
                .await?
                .is_detached()
        {
            return Ok(problem(
                "MinIO wrote it after its release: copy it here from a running MinIO, and delete it there".to_owned(),
            ));
        }
        if let Some(damage) = self.unrepaired_damage(sync).await? {
            return Ok(problem(format!(
                "its copy here is not intact ({damage}), so MinIO's files stay: repeat the release after the repair"
            )));
        }
        engine
            .metadata
            .detach_imported_key(source.bucket, sync.key.as_bytes())
            .await?;
        let [bucket, key] = [&source.remote_name, sync.key].map(str::to_owned);
        match self
            .volume
            .run_blocking(move |it| it.remove_key(&bucket, &key, &verified))
            .await?
        {
            Err(holdfast_minio::Error::Object(reason)) => Ok(problem(reason)),
            removed => Ok(removed.map(|()| Outcome::default())?),
        }
    }

    async fn unrepaired_damage(&self, sync: &KeySync<'_>) -> Result<Option<String>> {
        let mut pauses = REPAIR_POLL_SECONDS.into_iter();
        loop {
            let damage = damage_of_key(sync).await?;
            // Check the drives afterwards, because a drive's open files stay readable after its
            // folder is gone.
            sync.engine.require_all_drives().await?;
            if damage.is_none() || !self.awaits_repairs.load(Ordering::Relaxed) {
                return Ok(damage);
            }
            match pauses.next() {
                Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
                None => self.awaits_repairs.store(false, Ordering::Relaxed),
            }
        }
    }
}

impl Engine {
    /// Gives a bucket the quota that it has on MinIO's volume, unless an operator has set another
    /// one. While `is_copying`, the quota is removed, because the copied objects would count
    /// against it.
    pub(crate) async fn follow_quota(&self, import: &Import, is_copying: bool) -> Result<()> {
        let source = self.source_of(import).await?;
        let Some(volume) = &source.remote.volume else {
            return Ok(());
        };
        let mut seen = self.metadata.import_settings(import.bucket).await?;
        let byte_quota = |bytes| Quota {
            bytes,
            objects: None,
        };
        let imported_bytes = seen
            .get(QUOTA)
            .and_then(|it| it.here.as_ref()?.parse().ok());
        let current = self.metadata.bucket(&import.name).await?.quota;
        let name = source.remote_name.clone();
        let bytes = match is_copying {
            true => None,
            false => volume
                .run_blocking(move |it| it.bucket(&name))
                .await??
                .quota_bytes(),
        };
        if current == byte_quota(bytes)
            || !current.is_none() && current != byte_quota(imported_bytes)
        {
            return Ok(());
        }
        if let Some(bytes) = bytes {
            seen.entry(QUOTA.to_owned()).or_default().here = Some(bytes.to_string());
            self.metadata
                .save_import_settings(import.bucket, seen)
                .await?;
        }
        Ok(self
            .metadata
            .set_quota(&import.name, byte_quota(bytes))
            .await?)
    }
}

/// Returns the first damage among the key's copies. Checks all versions, so that all their repairs
/// are queued at once.
async fn damage_of_key(sync: &KeySync<'_>) -> Result<Option<String>> {
    let (engine, mut first) = (sync.engine, None);
    let state = engine.key_state(sync.source.bucket, sync.key).await?;
    for version in &state.versions {
        let damage = first_damage(&engine.metadata, engine.gateway.blobs(), version).await?;
        first = first.or(damage);
    }
    Ok(first)
}

async fn has_recorded_difference(sync: &KeySync<'_>) -> Result<bool> {
    let (pair, subject) = (
        Pair::import(sync.source.bucket),
        Subject::Key(sync.key.to_owned()),
    );
    Ok(sync
        .engine
        .metadata
        .difference(pair, &subject)
        .await?
        .is_some())
}

/// Returns the space to reserve for the copy of a key.
pub(crate) fn missing_bytes(theirs: &[Version], state: &KeyState) -> u64 {
    let missing = missing_versions(theirs, state).into_iter();
    missing.map(|it| needed_bytes(1, it.size)).sum()
}

pub(super) fn missing_versions<'v>(theirs: &'v [Version], state: &KeyState) -> Vec<&'v Version> {
    let here: std::collections::HashMap<_, _> = state
        .versions
        .iter()
        .map(|it| (&it.version_id, it))
        .collect();
    let is_missing = |it: &&Version| {
        let is_outdated =
            |own: &&Version| own.is_imported() && listed_fields(own) != listed_fields(it);
        !state.is_overridden(&it.version_id.0) && here.get(&it.version_id).is_none_or(is_outdated)
    };
    theirs.iter().filter(is_missing).collect()
}
