//! Compares the versions of one key with those at the source of an import, and copies the missing
//! ones.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. The *switch* is the moment from which, according to the operator, no client writes to the
//! source. A client's local change is kept, and *overrides* the source's version. All other keys
//! follow the source. A change at the source that is later than a local change, or than the switch,
//! is returned as a [`Finding`] for the operator.
//!
//! A *mirror* sends local changes back to the source. The keys that it has sent are *detached*: the
//! source no longer affects them. In the code, `theirs` is a version at the source and `own` is one
//! here.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use futures::{FutureExt, TryStreamExt};
use holdfast_metadata::imports::{KeyState, RecordReason, SourceState};
use holdfast_metadata::model::Version;
use holdfast_metadata::objects::foreign::ImportPosition;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::op::{ByteStream, Checksum, ChecksumAlgorithm};
use http::Method;

use super::choices::{Cause, Finding};
use super::copy::CopyMode;
use super::deleted::Disposal;
use super::mirrored::is_unknown;
use super::source::Source;
use crate::Engine;
use crate::remote::{Description, Result, TransferError, retrying};

/// How much of a version is compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    Listing,
    /// Also metadata, tags and the lock.
    Headers,
    Bytes,
}

/// What a comparison examines, and what it may change.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Whether differences are repaired by copying, instead of being reported.
    pub(super) repairs: bool,
    pub(super) depth: Depth,
    /// Removes versions that the source has deleted.
    pub(super) deletes: bool,
    /// The operator has confirmed that the versions which the source lacks were deleted on purpose.
    pub(super) allows_empty: bool,
    pub(super) is_current_only: bool,
    /// Skips noncurrent versions that can't be copied, so that the older ones are still copied.
    pub(super) skips_refused: bool,
    /// Whether this is part of a pass over the whole bucket, not of a client's request or the
    /// mirror.
    pub(super) is_pass: bool,
    /// The key has a recorded conflict, which only the operator can resolve.
    pub(super) is_disputed: bool,
    /// A write to the source after the switch is a conflict, and is not copied.
    pub(super) late_writes_conflict: bool,
}

impl Mode {
    pub(super) const FETCH_ALL: Self = Self {
        repairs: true,
        depth: Depth::Listing,
        deletes: false,
        allows_empty: false,
        is_current_only: false,
        skips_refused: false,
        is_pass: false,
        is_disputed: false,
        late_writes_conflict: false,
    };
    pub(super) const FETCH_CURRENT: Self = Self {
        is_current_only: true,
        ..Self::FETCH_ALL
    };
}

pub(super) const UNREADABLE: &str =
    "its copy here can't be read, or is only in a region that is declared down";

/// The differences that remain.
#[derive(Default)]
pub(super) struct Comparison {
    pub(super) findings: Vec<Finding>,
    pub(super) removed: u64,
    pub(super) set_aside: u64,
    /// The key is mirrored, and its current versions here and at the source may differ, so the
    /// mirror must compare them.
    pub(super) needs_mirror: bool,
}

/// The comparison of one key.
#[derive(Clone, Copy)]
pub(super) struct KeySync<'a> {
    pub(super) engine: &'a Engine,
    pub(super) source: &'a Source,
    pub(super) key: &'a str,
    pub(super) mode: Mode,
}

impl KeySync<'_> {
    /// Compares the key. `listed` has the source's versions from a listing of the bucket, and the
    /// local state that was read after that listing. `listed` is used only if nothing is imported
    /// yet or everything matches, because a difference may only mean that the listing is stale.
    pub(super) async fn run(&self, listed: Option<(Vec<Version>, KeyState)>) -> Result<Comparison> {
        let listed = &listed.filter(|(versions, state)| {
            let imported = state.versions.iter().filter(|it| it.is_imported());
            let agrees = imported
                .map(listed_fields)
                .eq(versions.iter().map(listed_fields));
            agrees || state.is_detached() || state.versions.iter().all(|it| !it.is_imported())
        });
        retrying(TransferError::is_brief, |attempt| async move {
            if let (0, Some((versions, state))) = (attempt, listed) {
                let comparison = self.attempt(versions, state).boxed().await?;
                if comparison.findings.is_empty() {
                    return Ok(comparison);
                }
            }
            let state = self.state().await?;
            let mut comparison = self
                .attempt(
                    &self.source.all_versions_of(self.key, &state).await?,
                    &state,
                )
                .boxed()
                .await?;
            if !comparison.findings.is_empty() {
                // The difference may be a change that was mirrored after the state was read.
                let later = self.state().await?;
                if later.is_detached() != state.is_detached() {
                    return Err(TransferError::Changed);
                }
                comparison.findings.retain(|it| {
                    !matches!(it.cause, Cause::Unknown) || is_unknown(&it.version, &later)
                });
            }
            Ok(comparison)
        })
        .await
    }

    async fn state(&self) -> Result<KeyState> {
        self.engine.key_state(self.source.bucket, self.key).await
    }

    async fn attempt(&self, at_source: &[Version], state: &KeyState) -> Result<Comparison> {
        let mut result = Comparison {
            findings: self
                .hidden_writes(at_source, state)
                .chain(lost_and_changed(state))
                .collect(),
            removed: 0,
            set_aside: 0,
            needs_mirror: state.is_detached()
                && (self.mode.depth > Depth::Listing
                    || current_etag(at_source) != current_etag(&state.versions)),
        };
        if at_source.is_empty()
            && state.versions.is_empty()
            && state.overrides.is_empty()
            && state.seen.contains_key(KeyState::ALL_VERSIONS)
        {
            return Err(TransferError::Refused(
                "it was named with --keys, and the source does not have it".to_owned(),
            ));
        }
        let mut unmatched_local: HashMap<_, _> = state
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
        for theirs in at_source {
            let (id, own) = (
                &theirs.version_id,
                unmatched_local.remove(&theirs.version_id),
            );
            if own.map_or(state.is_overridden(&id.0), |it| !it.is_imported()) {
                // The mirror compares the source's current version itself, unless it has a newer
                // version to send first.
                let mut local_noncurrent = state.versions.iter().skip(1);
                if (!theirs.is_current || local_noncurrent.any(|it| it.etag == theirs.etag))
                    && let Some(cause) = self.old_mirrored_difference(theirs, state).boxed().await?
                {
                    result.findings.push(Finding {
                        cause,
                        version: theirs.clone(),
                        own: None,
                    });
                }
                continue;
            }
            let position = ImportPosition {
                beneath: beneath.clone(),
                newest,
                replaces: own.map(|it| it.uid),
                ..ImportPosition::default()
            };
            match self.difference(theirs, own, state, &position).await? {
                Some(Cause::Outdated(_)) if self.is_late_write(theirs, own, state) => {
                    result.findings.push(Finding {
                        cause: Cause::AfterSwitch,
                        version: theirs.clone(),
                        own: own.cloned(),
                    })
                }
                Some(Cause::Outdated(_)) if self.mode.repairs && !state.is_overridden(&id.0) => {
                    let is_copied = self.copy(theirs, state, position).boxed().await?;
                    if !is_copied {
                        continue;
                    }
                }
                Some(cause) => result.findings.push(Finding {
                    cause,
                    version: theirs.clone(),
                    own: own.cloned(),
                }),
                None => {}
            }
            if self.mode.is_current_only {
                return Ok(result);
            }
            beneath = Some(id.clone());
        }
        // Oldest first, so that the newest becomes current in the set-aside bucket.
        let absent = state.versions.iter().rev().filter(|it| {
            unmatched_local.contains_key(&it.version_id)
                && it.is_imported()
                && !state.is_overridden(&it.version_id.0)
        });
        for own in absent.collect::<Vec<_>>() {
            self.follow_delete(own, &mut result).boxed().await?;
        }
        Ok(result)
    }

    async fn follow_delete(&self, own: &Version, result: &mut Comparison) -> Result<()> {
        let cause = match self.disposal_of(own).await? {
            Disposal::RecordConflict => Cause::Absent,
            _ if self.mode.is_disputed && !self.mode.deletes => Cause::Absent,
            _ if !self.mode.deletes => Cause::Deleted,
            disposal => match self.engine.dispose_of(self.source, own, disposal).await {
                Ok(()) => {
                    result.removed += 1;
                    result.set_aside +=
                        u64::from(disposal == Disposal::SetAside && !own.is_delete_marker);
                    return Ok(());
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, bucket = self.source.name.as_str(), key = self.key, "an import keeps a version that its source lacks");
                    Cause::Absent
                }
            },
        };
        result.findings.push(Finding {
            cause,
            version: own.clone(),
            own: None,
        });
        Ok(())
    }

    /// Whether a client wrote `theirs` to the source after the switch, and no client has changed
    /// the key here.
    fn is_late_write(&self, theirs: &Version, own: Option<&Version>, state: &KeyState) -> bool {
        let facts = &self.source.facts;
        self.mode.late_writes_conflict
            && facts.is_switched
            && facts
                .switched_ms
                .is_some_and(|ms| theirs.last_modified_ms > ms)
            && own.is_none_or(|it| listed_fields(it) != listed_fields(theirs))
            && state.overrides.is_empty()
            && state.versions.first().is_none_or(Version::is_imported)
    }

    /// Copies a version. Returns false if it was skipped.
    async fn copy(
        &self,
        theirs: &Version,
        state: &KeyState,
        position: ImportPosition,
    ) -> Result<bool> {
        let source = self.source;
        // The check for a wiped source takes an imported old version as proof that the source is
        // still the same bucket. So a client's request, which is not throttled, must check the
        // source's identity before it imports such a version.
        let would_count_as_proof = !source.is_throttled && source.predates_last_pass(theirs);
        if position.beneath.is_none() && (position.newest.is_some() || would_count_as_proof) {
            source.check_identity().await?;
        }
        let is_noncurrent = position.beneath.is_some()
            || state.versions.first().is_some_and(|it| !it.is_imported());
        let may_skip = self.mode.skips_refused && is_noncurrent && position.replaces.is_none();
        match self
            .engine
            .copy_version(source, theirs, CopyMode::Import(position))
            .await
        {
            Err(error) if may_skip && !error.is_transient() => {
                source.probe().await?;
                self.engine
                    .metadata
                    .record_import_seen(theirs, theirs.into(), RecordReason::Rejected)
                    .await?;
                tracing::warn!(%error, bucket = source.name.as_str(), key = self.key, version = theirs.version_id.0, "an import has left out a version, as accepted");
                Ok(false)
            }
            copied => copied.map(|()| true),
        }
    }

    /// Returns a conflict for each object at the source that is hidden by a client's local change,
    /// if the object is newer than that change and this store never saw the object.
    fn hidden_writes(
        &self,
        at_source: &[Version],
        state: &KeyState,
    ) -> impl Iterator<Item = Finding> {
        let is_hidden = |(index, theirs): &(usize, &Version)| {
            let id = &theirs.version_id;
            let is_replaced = id.is_null()
                && (state.is_overridden(&id.0)
                    || state
                        .versions
                        .iter()
                        .any(|it| it.version_id == *id && !it.is_imported()));
            is_replaced
                || *index == 0
                    && !state.is_overridden(&id.0)
                    && state.versions.first().is_some_and(|it| !it.is_imported())
        };
        let is_unseen = |theirs: &&Version| {
            let is_seen = match state.seen.get(&theirs.version_id.0) {
                Some(seen) => seen.etag == theirs.etag,
                // By starting the import, the operator allowed clients to replace the versions that
                // existed then.
                None => theirs.last_modified_ms <= self.source.began_ms,
            };
            !is_seen
                && !self.is_superseded(theirs, state)
                && !theirs.is_delete_marker
                && !state.is_detached()
                && current_etag(&state.versions) != Some(&theirs.etag)
        };
        at_source
            .iter()
            .enumerate()
            .filter(is_hidden)
            .map(|it| it.1)
            .filter(is_unseen)
            .map(|theirs| Finding {
                cause: Cause::BothWrote,
                version: theirs.clone(),
                own: state.versions.first().cloned(),
            })
    }

    /// Whether `theirs` was written before the switch, and a client wrote or deleted the key here
    /// after that.
    fn is_superseded(&self, theirs: &Version, state: &KeyState) -> bool {
        let id = &theirs.version_id;
        let changed_ms = match state.versions.first().filter(|it| !it.is_imported()) {
            Some(written) => Some(written.last_modified_ms),
            // The copy still exists, so the override only changed its tags or its lock.
            None if state.versions.iter().any(|it| it.version_id == *id) => None,
            None => state.overrides.get(&id.0).copied(),
        };
        let until_ms = changed_ms.map(|ms| self.source.facts.superseded_until_ms(ms));
        !self.mode.is_disputed && Some(theirs.last_modified_ms) <= until_ms
    }

    async fn difference(
        &self,
        theirs: &Version,
        own: Option<&Version>,
        state: &KeyState,
        position: &ImportPosition,
    ) -> Result<Option<Cause>> {
        let Some(own) = own else {
            return Ok(Some(Cause::Outdated("it is missing here")));
        };
        let (is_lost, is_same) = (
            state.lost.contains(&own.uid),
            listed_fields(own) == listed_fields(theirs),
        );
        Ok(if is_same && !is_lost {
            match self.mode.depth == Depth::Listing || own.is_delete_marker {
                true => None,
                false => self.deep_difference(theirs, own, state).boxed().await?,
            }
        } else if state.is_overridden(&own.version_id.0) {
            None
        } else if theirs.last_modified_ms < own.last_modified_ms {
            Some(Cause::Older(position.clone()))
        } else {
            Some(Cause::Outdated(if is_lost {
                UNREADABLE
            } else {
                "it was overwritten at the source"
            }))
        })
    }

    async fn deep_difference(
        &self,
        theirs: &Version,
        own: &Version,
        state: &KeyState,
    ) -> Result<Option<Cause>> {
        let (mut description, byte_difference) = match self.mode.depth {
            Depth::Bytes => self.compare_bytes(theirs, own).await?,
            _ => (self.source.open(Method::HEAD, theirs).await?.0, None),
        };
        let (id, is_changed) = (
            &own.version_id.0,
            state.overrides.contains_key(&own.version_id.0),
        );
        // If a client has changed the current version of a mirrored key, the mirror sends and
        // compares its labels (tags and lock). Otherwise merge them here.
        if !(is_changed && own.is_current && state.is_detached()) {
            let ours = self.engine.labels_of(own).await?;
            let base = if is_changed {
                state.seen.get(id)
            } else {
                Some(&ours)
            };
            // With a kind of lock that this store does not know, the retention date may move each
            // day. A verification can take longer than a day, so ignore the date.
            if description.unknown_lock.is_some() && (is_changed || !self.mode.repairs) {
                description.lock.retention = base.unwrap_or(&ours).lock.retention;
            }
            if let Some(cause) = self.merge_labels(own, base, &ours, &description).await? {
                return Ok(Some(cause));
            }
        }
        let metadata_difference =
            (!description.has_metadata(&own.attributes)).then_some("its metadata differs");
        let outdated = byte_difference.or(metadata_difference).map(Cause::Outdated);
        Ok(outdated.or(description.unknown_lock.map(Cause::UnknownLock)))
    }

    pub(super) async fn merge_labels(
        &self,
        own: &Version,
        base: Option<&SourceState>,
        ours: &SourceState,
        description: &Description,
    ) -> Result<Option<Cause>> {
        let theirs = description.to_source_state(&own.etag);
        let metadata = &self.engine.metadata;
        match self.engine.merged_labels(own, base, ours, &theirs).await? {
            None => {
                return Ok(Some(Cause::Labels {
                    theirs,
                    is_conflict: true,
                }));
            }
            Some(merged) if merged != *ours && !self.mode.repairs => {
                return Ok(Some(Cause::Labels {
                    theirs,
                    is_conflict: false,
                }));
            }
            Some(merged) if base != Some(&theirs) => {
                metadata.relabel_imported(own, merged, theirs).await?
            }
            Some(_) => {}
        }
        Ok(None)
    }

    async fn compare_bytes(
        &self,
        theirs: &Version,
        own: &Version,
    ) -> Result<(Description, Option<&'static str>)> {
        let (owner, context) = self
            .engine
            .gateway
            .as_owner(&self.source.name, own.bucket)
            .await?;
        owner.check_region(&context.bucket)?;
        let (description, theirs) = self.source.open(Method::GET, theirs).await?;
        let ours = async {
            let bytes = owner.read(&self.source.name, own, 0..own.size).await?;
            checksum(bytes.ok_or(TransferError::Changed)?).await
        };
        let difference = match tokio::join!(checksum(theirs), ours) {
            (Ok(_), Err(TransferError::Local(_))) if self.mode.repairs => Some(UNREADABLE),
            (theirs, ours) => (theirs? != ours?).then_some("its bytes differ"),
        };
        let lacks_key = owner.lacks_kms_key(&context.bucket, own)?;
        Ok((
            description,
            difference.or(lacks_key.then_some("it is not encrypted with the bucket's KMS key")),
        ))
    }
}

impl Source {
    /// Like [`Self::versions_of`], but also handles a key that MinIO serves and does not list. For
    /// such a key, it finds only the current version and the versions with known ids.
    pub(super) async fn all_versions_of(
        &self,
        key: &str,
        state: &KeyState,
    ) -> Result<Vec<Version>> {
        let mut versions = self.versions_of(key).await?;
        if !versions.is_empty() {
            return Ok(versions);
        }
        let imported = state.versions.iter().filter(|it| it.is_imported());
        let imported: HashMap<_, _> = imported.map(|it| (&it.version_id.0, it)).collect();
        let mut ids: BTreeSet<_> = imported.keys().copied().chain(state.seen.keys()).collect();
        versions.extend(self.find(key, None).await?);
        ids.retain(|id| {
            self.is_versioned && !id.is_empty() && versions.iter().all(|it| it.version_id.0 != **id)
        });
        for id in ids {
            versions.extend(self.find(key, Some(id)).await?);
        }
        for version in &mut versions {
            if let Some(own) = imported
                .get(&version.version_id.0)
                .filter(|own| is_same_write(own, version))
            {
                version.last_modified_ms = own.last_modified_ms;
            }
        }
        // The current version is a delete marker that was not found. Keep only versions that are
        // already imported, because a newly imported old version would become current here.
        if versions.iter().all(|it| !it.is_current) {
            versions.retain(|it| imported.contains_key(&it.version_id.0));
        }
        versions.sort_by_key(|it| Reverse((it.is_current, it.last_modified_ms)));
        Ok(versions)
    }
}

/// Returns a finding for a version whose local bytes are lost, and that can't be imported again
/// because a client wrote or changed it.
fn lost_and_changed(state: &KeyState) -> Option<Finding> {
    let mut changed = state
        .versions
        .iter()
        .filter(|it| !it.is_imported() || state.is_overridden(&it.version_id.0));
    let lost = changed.find(|it| state.lost.contains(&it.uid))?;
    Some(Finding {
        cause: Cause::Lost,
        version: lost.clone(),
        own: None,
    })
}

pub(super) fn current_etag(newest_first: &[Version]) -> Option<&String> {
    newest_first
        .first()
        .filter(|it| !it.is_delete_marker)
        .map(|it| &it.etag)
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

/// Returns whether two versions are the same write. `theirs` comes from a HEAD, whose date has
/// whole seconds and may be missing for a delete marker.
pub(super) fn is_same_write(own: &Version, theirs: &Version) -> bool {
    own.version_id == theirs.version_id
        && own.etag == theirs.etag
        && (own.is_delete_marker || own.last_modified_ms / 1000 == theirs.last_modified_ms / 1000)
}

async fn checksum(mut bytes: ByteStream) -> Result<Checksum> {
    let mut hasher = ChecksumHasher::new(ChecksumAlgorithm::Crc64Nvme);
    while let Some(piece) = bytes.try_next().await? {
        hasher.update(&piece);
    }
    Ok(hasher.finish())
}
