//! Compares the versions of one key with the source's, and copies those that are missing or outdated.

use std::collections::HashMap;

use futures::{FutureExt, TryStreamExt};
use holdfast_gateway::s3::checksum::ChecksumHasher;
use holdfast_gateway::s3::op::{ByteStream, Checksum, ChecksumAlgorithm};
use holdfast_metadata::foreign::ImportPlace;
use holdfast_metadata::imports::KeyState;
use holdfast_metadata::links::MirroredKey;
use holdfast_metadata::model::{RetentionMode, Version, VersionLock};
use http::Method;

use super::source::Source;
use crate::Engine;
use crate::remote::{Description, Result, TransferError, retrying};

#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Copies instead of reporting.
    pub(super) repairs: bool,
    /// Compares more than a listing shows.
    pub(super) is_deep: bool,
    /// Removes versions that the source no longer has.
    pub(super) deletes: bool,
    pub(super) is_current_only: bool,
}

impl Mode {
    pub(super) const FETCH_ALL: Self = Self {
        repairs: true,
        is_deep: false,
        deletes: false,
        is_current_only: false,
    };
    pub(super) const FETCH_CURRENT: Self = Self {
        is_current_only: true,
        ..Self::FETCH_ALL
    };
}

const UNREADABLE: &str =
    "its copy here can't be read, or is only in a region that is declared down";

/// The differences that remain.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) problem: Option<String>,
    pub(super) deleted_at_source: u64,
    pub(super) removed: u64,
}

pub(super) struct KeySync<'a> {
    pub(super) engine: &'a Engine,
    pub(super) source: &'a Source,
    pub(super) key: &'a str,
    pub(super) mode: Mode,
}

impl KeySync<'_> {
    /// `listed` has the source's versions from a listing of the bucket, and the state that was read after it. It is
    /// used only if nothing is here or everything agrees: otherwise the difference may be the listing's age.
    pub(super) async fn run(&self, listed: Option<(Vec<Version>, KeyState)>) -> Result<Outcome> {
        let listed = &listed.filter(|(versions, state)| {
            let imported = state.versions.iter().filter(|it| it.is_imported());
            let agrees = imported
                .map(listed_fields)
                .eq(versions.iter().map(listed_fields));
            agrees || state.is_detached() || state.versions.iter().all(|it| !it.is_imported())
        });
        retrying(TransferError::is_brief, |attempt| async move {
            if let (0, Some((versions, state))) = (attempt, listed) {
                return self.attempt(versions, state).await;
            }
            let state = self.engine.key_state(self.source.bucket, self.key).await?;
            let outcome = self
                .attempt(&self.source.versions_of(self.key).await?, &state)
                .await?;
            // The difference may be a write that was mirrored after the state was read.
            if outcome.problem.is_some()
                && !state.is_detached()
                && self
                    .engine
                    .key_state(self.source.bucket, self.key)
                    .await?
                    .is_detached()
            {
                return Ok(Outcome::default());
            }
            Ok(outcome)
        })
        .await
    }

    async fn attempt(&self, at_source: &[Version], state: &KeyState) -> Result<Outcome> {
        let mut outcome = Outcome {
            problem: lost_and_changed(state),
            ..Outcome::default()
        };
        if state.is_detached() {
            return match outcome.problem.is_some()
                || current_object(at_source).map(|it| &it.etag)
                    == current_object(&state.versions).map(|it| &it.etag)
            {
                true => Ok(outcome),
                false => self.compare_mirrored().boxed().await,
            };
        }
        let mut here: HashMap<_, _> = state
            .versions
            .iter()
            .map(|it| (&it.version_id, it))
            .collect();
        let newest = state
            .versions
            .iter()
            .find(|it| it.is_imported())
            .map(|it| it.uid);
        let mut beneath = None;
        for version in at_source {
            let (id, own) = (&version.version_id, here.remove(&version.version_id));
            let replaced_ms = own
                .filter(|it| !it.is_imported())
                .map(|it| it.last_modified_ms);
            if let Some(changed_ms) = replaced_ms.max(state.overrides.get(&id.0).copied()) {
                if self.is_conflict(version, own, changed_ms) {
                    outcome.problem = Some(MirroredKey::CONFLICT.to_owned());
                }
                if !own.is_some_and(Version::is_imported) {
                    continue;
                }
            } else if let Some(difference) = self.difference(version, own, state).await? {
                if !self.mode.repairs {
                    outcome.problem = Some(if id.is_null() {
                        difference.to_owned()
                    } else {
                        format!("version {}: {difference}", id.0)
                    });
                    return Ok(outcome);
                }
                let place = ImportPlace {
                    beneath,
                    newest,
                    replaces: own.map(|it| it.uid),
                    ..ImportPlace::default()
                };
                self.engine
                    .copy_version(self.source, version, place)
                    .boxed()
                    .await?;
            }
            if self.mode.is_current_only {
                return Ok(outcome);
            }
            beneath = Some(id.clone());
        }
        here.retain(|id, version| version.is_imported() && !state.is_overridden(&id.0));
        for deleted in here.into_values() {
            match self.mode.deletes {
                // MinIO serves keys that it no longer lists.
                true if self
                    .source
                    .find(self.key, Some(&deleted.version_id.0))
                    .await?
                    .is_some() => {}
                true if !self.is_undeletable(deleted).await? => {
                    self.engine.metadata.retract_imported(deleted).await?;
                    outcome.removed += 1;
                }
                _ => outcome.deleted_at_source += 1,
            }
        }
        Ok(outcome)
    }

    /// A source that lacks a version under COMPLIANCE retention has lost it, and not deleted it.
    async fn is_undeletable(&self, own: &Version) -> Result<bool> {
        let metadata = &self.engine.metadata;
        let is_retained = matches!(own.lock, VersionLock::Known(lock) if lock.retention.is_some_and(|it| it.until_ms > metadata.now_ms()));
        Ok(is_retained && metadata.has_deferred_lock(own).await?)
    }

    /// Reports an object at the source that the mirror did not put there.
    async fn compare_mirrored(&self) -> Result<Outcome> {
        let read = || {
            self.engine
                .metadata
                .mirrored_key(self.source.bucket, self.key.as_bytes())
        };
        let Some(mirrored) = read().await? else {
            return Ok(Outcome::default());
        };
        let at_source = self.source.versions_of(self.key).await?;
        let etag = current_object(&at_source).map(|it| &it.etag);
        let differs = etag != mirrored.etag.as_ref() && read().await?.as_ref() == Some(&mirrored);
        Ok(Outcome {
            problem: (differs && etag.is_some()).then(|| mirrored.problem.to_owned()),
            deleted_at_source: (differs && etag.is_none()).into(),
            removed: 0,
        })
    }

    /// Whether a client's change here hides a write to the source that it can't have been meant to replace.
    fn is_conflict(&self, at_source: &Version, own: Option<&Version>, changed_ms: u64) -> bool {
        match own.filter(|it| it.is_imported()) {
            Some(retagged) => listed_fields(retagged) != listed_fields(at_source),
            None => {
                at_source.version_id.is_null()
                    && at_source.last_modified_ms > changed_ms.max(self.source.began_ms)
            }
        }
    }

    async fn difference(
        &self,
        at_source: &Version,
        own: Option<&Version>,
        state: &KeyState,
    ) -> Result<Option<&'static str>> {
        Ok(match own {
            None => Some("it is missing here"),
            Some(own) if state.lost.contains(&own.uid) => Some(UNREADABLE),
            Some(own) if listed_fields(own) != listed_fields(at_source) => {
                Some("it was overwritten at the source")
            }
            Some(own) if self.mode.is_deep && !own.is_delete_marker => {
                self.deep_difference(at_source, own).boxed().await?
            }
            Some(_) => None,
        })
    }

    /// Whether the metadata, the tags and the lock agree.
    pub(super) async fn is_described_by(
        &self,
        own: &Version,
        mut description: Description,
    ) -> Result<bool> {
        if let Some(retention) = description
            .lock
            .retention
            .as_mut()
            .filter(|it| it.mode == RetentionMode::Compliance)
            && self.engine.metadata.has_deferred_lock(own).await?
        {
            retention.mode = RetentionMode::Governance;
        }
        Ok(description.has_metadata(&own.attributes)
            && description.stored().tags == own.attributes.tags
            && VersionLock::Known(description.lock) == own.lock)
    }

    async fn deep_difference(
        &self,
        at_source: &Version,
        own: &Version,
    ) -> Result<Option<&'static str>> {
        let (owner, context) = self
            .engine
            .gateway
            .as_owner(&self.source.name, own.bucket)
            .await?;
        owner.check_region(&context.bucket)?;
        let (description, theirs) = self.source.open(Method::GET, at_source).await?;
        if !self.is_described_by(own, description).await? {
            // A client may have changed them here, and the mirror there.
            if self
                .engine
                .key_state(own.bucket, self.key)
                .await?
                .is_overridden(&own.version_id.0)
            {
                return Err(TransferError::Changed);
            }
            return Ok(Some("its metadata, tags or object lock differ"));
        }
        let ours = async {
            checksum(
                owner
                    .read(&self.source.name, own, 0..own.size)
                    .await?
                    .ok_or(TransferError::Changed)?,
            )
            .await
        };
        match tokio::join!(checksum(theirs), ours) {
            (Ok(_), Err(TransferError::Local(_))) if self.mode.repairs => Ok(Some(UNREADABLE)),
            (theirs, ours) => Ok((theirs? != ours?).then_some("its bytes differ")),
        }
    }
}

/// The problem of a lost version that a client wrote or changed, so that it can't be imported again. The source may have
/// its bytes all the same: by the mirror, or under another key if the version is a copy.
fn lost_and_changed(state: &KeyState) -> Option<String> {
    let lost = state
        .versions
        .iter()
        .filter(|it| !it.is_imported() || state.is_overridden(&it.version_id.0))
        .find(|it| state.lost.contains(&it.uid))?;
    Some(format!(
        "version {}: {UNREADABLE}, and the key was changed here: unless the region comes back, \
         download it from the source and upload it here. The source may have it under the key that it was \
         copied from. If it is an old version, use another key, or it becomes current. Then delete the \
         unreadable version, if it is still there",
        lost.version_id.0
    ))
}

fn current_object(newest_first: &[Version]) -> Option<&Version> {
    newest_first.first().filter(|it| !it.is_delete_marker)
}

pub(super) fn listed_fields(version: &Version) -> (&str, bool, u64, &str, u64) {
    (
        &version.version_id.0,
        version.is_delete_marker,
        version.size,
        &version.etag,
        version.last_modified_ms,
    )
}

async fn checksum(mut bytes: ByteStream) -> Result<Checksum> {
    let mut hasher = ChecksumHasher::new(ChecksumAlgorithm::Crc64Nvme);
    while let Some(piece) = bytes.try_next().await? {
        hasher.update(&piece);
    }
    Ok(hasher.finish())
}
