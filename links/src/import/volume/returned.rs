//! Finds the conflicts after a *return*: the operator has imported from the drive folders of a
//! stopped MinIO, and then run MinIO on them again. Each earlier change in this store is then a
//! conflict.
//!
//! MinIO's clients never saw such a change, and may have built on the state that it replaced. So
//! until an operator has chosen a side, the key is not copied, MinIO's files of it are not deleted,
//! and clients keep getting the local state.
//!
//! A conflict is detected by the date of the local change, but another write to the key would
//! replace that date. So the key gets a *mark*: a record with the version id [`MARK`]. The mark's
//! ETag is empty while the conflict is unresolved. Afterwards it is the *stamp*, a string that
//! identifies MinIO's last run.

use futures::FutureExt;
use holdfast_metadata::imports::{KeyState, RecordReason, SourceState};
use holdfast_metadata::links::{
    Choice, Difference, DifferenceKind, DifferenceRecord, Pair, Subject,
};
use holdfast_metadata::model::{BucketId, Version, VersionId};
use http::Method;
use serde_json::json;

use super::space::{Space, needed_bytes};
use crate::Engine;
use crate::import::choices::{Outcome, digest, keeps_local};
use crate::import::copy::CopyMode;
use crate::import::labels;
use crate::import::read_through::none_if_ended;
use crate::import::source::Source;
use crate::import::sync_key::{KeySync, Mode, current_etag, listed_fields};
use crate::remote::{Result, TransferError, retrying};

/// The version id of a mark, which no real version has. It is also the prefix of the fingerprints
/// of these conflicts.
const MARK: &str = "after-return";

/// What the walk over the bucket does next with a key.
pub(crate) enum AfterReturn {
    /// Compare the key as usual.
    Unaffected,
    /// Compare the key as usual, but its record has been cleared and its state may have changed.
    Resolved,
    /// Copy the missing versions, and keep MinIO's files.
    KeptBoth,
    /// Skip the key, because the conflict is unresolved.
    Open(Outcome),
}

/// The details of a conflict: how a key that was changed here differs from MinIO's. `theirs` has
/// MinIO's versions, and `current` is the current local version.
struct KeyConflict {
    theirs: Vec<Version>,
    current: Option<Version>,
    /// The current object here differs from MinIO's.
    is_replaced: bool,
    /// A write here has taken the id `null` of one of MinIO's old versions.
    hides_old_version: bool,
    /// MinIO's versions that were deleted here.
    removed: Vec<Version>,
    /// The copies whose tags or lock were changed here, each with MinIO's tags and lock.
    relabelled: Vec<(Version, SourceState)>,
    /// MinIO's versions that have an unchanged or relabelled copy here.
    copied: Vec<VersionId>,
}

impl Source {
    /// Returns when MinIO was found to have run again, if it has. Local changes up to this time
    /// count as made before that run.
    pub(crate) fn returned_ms(&self) -> Option<u64> {
        self.facts.volume.as_ref()?.returned_ms
    }

    pub(crate) fn stamp(&self) -> &str {
        self.facts.volume.as_ref().map_or("", |it| &it.activity)
    }

    /// Returns whether the key has an unresolved change from before MinIO's last run.
    pub(super) fn has_unresolved_change(&self, state: &KeyState) -> bool {
        let Some(returned_ms) = self.returned_ms().filter(|_| !state.is_detached()) else {
            return false;
        };
        let written = state.versions.iter().filter(|it| !it.is_imported());
        let mut changes =
            (written.map(|it| it.last_modified_ms)).chain(state.overrides.values().copied());
        match state.seen.get(MARK) {
            Some(mark) => mark.etag != self.stamp(),
            None => changes.any(|ms| ms <= returned_ms),
        }
    }
}

impl Engine {
    /// Records the mark of a key that a client is about to change, if the key has a change from
    /// before MinIO's last run and no mark yet.
    pub(crate) async fn mark_earlier_change(&self, bucket: BucketId, key: &str) -> Result<()> {
        let source = match none_if_ended(self.source(bucket).await) {
            Ok(Some(source)) if source.returned_ms().is_some() => source,
            // A client's write must succeed even if the source is unusable.
            Ok(_) | Err(TransferError::Refused(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        let state = self.key_state(bucket, key).await?;
        if state.seen.contains_key(MARK) || !source.has_unresolved_change(&state) {
            return Ok(());
        }
        let sync = KeySync {
            engine: self,
            source: &source,
            key,
            mode: Mode::FETCH_ALL,
        };
        let stamp = match sync.conflict(&state).await {
            Ok(None) => source.stamp(),
            _ => "",
        };
        sync.mark(stamp, RecordReason::First).await
    }
}

impl KeySync<'_> {
    /// Records the key's conflict, or carries out the operator's choice. `space` is set in a pass
    /// that copies objects.
    pub(crate) async fn resolve_return(
        &self,
        known: Option<&KeyState>,
        record: Option<&DifferenceRecord>,
        space: Option<&Space>,
    ) -> Result<AfterReturn> {
        let source = self.source;
        let record = record.filter(|it| it.difference.fingerprint.starts_with(MARK));
        let may_be_unresolved = source.returned_ms().is_some()
            && known.is_none_or(|it| source.has_unresolved_change(it));
        if record.is_none() && !may_be_unresolved {
            return Ok(AfterReturn::Unaffected);
        }
        let attempt = |_| self.try_resolve_return(record, space).boxed();
        match retrying(TransferError::is_brief, attempt).await {
            Err(error) => Ok(unresolved(error.to_string())),
            resolved => resolved,
        }
    }

    async fn try_resolve_return(
        &self,
        record: Option<&DifferenceRecord>,
        space: Option<&Space>,
    ) -> Result<AfterReturn> {
        let (metadata, pair) = (&self.engine.metadata, Pair::import(self.source.bucket));
        let state = self.engine.key_state(pair.bucket, self.key).await?;
        let mut has_record = record.is_some();
        if self.source.has_unresolved_change(&state) {
            if let Some(conflict) = self.conflict(&state).await? {
                self.mark("", RecordReason::First).await?;
                let difference = conflict.difference(self.key, record);
                let reason = difference.reason.clone();
                match (metadata.record_difference(pair, difference).await?, space) {
                    (Some(Choice::Both), _) => return Ok(AfterReturn::KeptBoth),
                    (Some(Choice::Here), _) => {}
                    (Some(Choice::There), Some(space)) => {
                        self.restore_minio_state(&conflict, space).boxed().await?
                    }
                    _ => return Ok(unresolved(reason)),
                }
                self.record_minio_versions(&conflict).await?;
                has_record = true;
            }
            self.mark(self.source.stamp(), RecordReason::Latest).await?;
        }
        if !has_record {
            return Ok(AfterReturn::Unaffected);
        }
        let subject = Subject::Key(self.key.to_owned());
        metadata.clear_difference(pair, subject).await?;
        Ok(AfterReturn::Resolved)
    }

    /// Copies the key's missing versions after the operator has chosen to keep both sides
    /// ([`AfterReturn::KeptBoth`]). A version that can't be copied is no problem, because all of
    /// MinIO's files of the key are kept.
    pub(crate) async fn copy_missing(&self) -> Result<Outcome> {
        let mode = Mode {
            skips_refused: true,
            ..Mode::FETCH_ALL
        };
        let error = KeySync { mode, ..*self }.run(None).boxed().await.err();
        Ok(Outcome {
            problem: error
                .filter(|it| it.is_transient())
                .map(|it| it.to_string()),
            ..Outcome::default()
        })
    }

    async fn mark(&self, stamp: &str, reason: RecordReason) -> Result<()> {
        let mark_version =
            Version::at_source(self.source.bucket, self.key, VersionId(MARK.to_owned()));
        let seen = SourceState {
            etag: stamp.to_owned(),
            ..SourceState::default()
        };
        let metadata = &self.engine.metadata;
        Ok(metadata
            .record_import_seen(&mark_version, seen, reason)
            .await?)
    }

    /// Compares the key with MinIO's. Returns `None` if the local changes neither hide any of
    /// MinIO's data nor add any.
    async fn conflict(&self, state: &KeyState) -> Result<Option<KeyConflict>> {
        let theirs = self.source.versions_of(self.key).await?;
        let is_authoritative = |own: &Version| {
            let id = &own.version_id;
            // With versioning, MinIO's newer versions are imported above a copy of which only the
            // tags or lock were changed here.
            let stays_current = id.is_null() || theirs.iter().all(|it| it.version_id != *id);
            !own.is_imported() || state.is_overridden(&id.0) && stays_current
        };
        let is_replaced = match state.versions.first().filter(|it| is_authoritative(it)) {
            None => false,
            Some(_) if current_etag(&state.versions) != current_etag(&theirs) => true,
            Some(own) => self.has_other_attributes(own, theirs.first()).await?,
        };
        let mut conflict = KeyConflict {
            is_replaced,
            current: state.versions.first().cloned(),
            hides_old_version: false,
            removed: Vec::new(),
            relabelled: Vec::new(),
            copied: Vec::new(),
            theirs: Vec::new(),
        };
        for version in &theirs {
            let id = &version.version_id;
            let is_overridden = state.is_overridden(&id.0);
            match state.versions.iter().find(|it| it.version_id == *id) {
                None if is_overridden => conflict.removed.push(version.clone()),
                None => {}
                Some(own) if own.is_imported() && listed_fields(own) == listed_fields(version) => {
                    conflict.copied.push(id.clone());
                    if is_overridden && let Some(labels) = self.differing_labels(own).await? {
                        conflict.relabelled.push((own.clone(), labels));
                    }
                }
                Some(own) => {
                    conflict.hides_old_version |= (is_overridden || !own.is_imported())
                        && !version.is_current
                        && !version.is_delete_marker
                        && own.etag != version.etag;
                }
            }
        }
        let differs = conflict.is_replaced
            || conflict.hides_old_version
            || !conflict.removed.is_empty()
            || !conflict.relabelled.is_empty();
        Ok(differs.then_some(KeyConflict { theirs, ..conflict }))
    }

    /// For a local upload with the same bytes as MinIO's object: returns whether its metadata or
    /// tags differ, or it lacks MinIO's encryption or lock.
    async fn has_other_attributes(&self, own: &Version, theirs: Option<&Version>) -> Result<bool> {
        let is_upload = !own.is_imported() && !own.is_delete_marker;
        let Some(theirs) = theirs.filter(|it| is_upload && !it.is_delete_marker) else {
            return Ok(false);
        };
        let (description, _) = self.source.open(Method::HEAD, theirs).await?;
        let (ours, lock) = (self.engine.labels_of(own).await?, description.lock);
        let now_ms = self.engine.metadata.now_ms();
        let retention = lock.retention.filter(|it| it.until_ms > now_ms);
        Ok(!description.has_metadata(&own.attributes)
            || description.stored().tags != ours.tags
            || description.is_encrypted && own.attributes.encryption.is_none()
            || lock.legal_hold == Some(true) && ours.lock.legal_hold != Some(true)
            || retention.is_some() && retention != ours.lock.retention)
    }

    /// Returns MinIO's tags and lock of a version, if they differ from those of its copy.
    async fn differing_labels(&self, own: &Version) -> Result<Option<SourceState>> {
        if own.is_delete_marker {
            return Ok(None);
        }
        let (description, _) = self.source.open(Method::HEAD, own).await?;
        let theirs = description.to_source_state(&own.etag);
        let ours = self.engine.labels_of(own).await?;
        let merged = labels::merge(None, &ours, &theirs, self.engine.metadata.now_ms());
        Ok(merged.is_none().then_some(theirs))
    }

    /// Replaces the local state with MinIO's. The ordinary comparison that follows restores deleted
    /// versions.
    async fn restore_minio_state(&self, conflict: &KeyConflict, space: &Space) -> Result<()> {
        let (engine, refused) = (self.engine, |it: &str| {
            TransferError::Refused(it.to_owned())
        });
        if conflict.hides_old_version {
            return Err(refused(
                "a write here has taken the id null of an old version, which can't return: choose --keep both, which leaves MinIO's files",
            ));
        }
        if conflict.is_replaced {
            let absent = Version {
                is_delete_marker: true,
                ..Version::at_source(self.source.bucket, self.key, VersionId("null".to_owned()))
            };
            let theirs = conflict.theirs.first().unwrap_or(&absent);
            let reservation = space.reserve_key(needed_bytes(1, theirs.size)).await;
            let _reservation = reservation.ok_or_else(|| {
                refused(
                    "MinIO's object does not fit beside the one here: add space, and sync again",
                )
            })?;
            let mode = CopyMode::on_top_of(conflict.current.as_ref());
            let copy = engine.copy_version(self.source, theirs, mode);
            copy.await?;
        }
        for version in &conflict.removed {
            engine.metadata.readmit_imported(version).await?;
        }
        for (own, theirs) in &conflict.relabelled {
            let relabel = (engine.metadata).relabel_imported(own, theirs.clone(), theirs.clone());
            relabel.await?;
        }
        Ok(())
    }

    /// Records MinIO's versions as seen, so that the ordinary comparison does not report the same
    /// conflict again.
    async fn record_minio_versions(&self, conflict: &KeyConflict) -> Result<()> {
        let hidden = conflict.theirs.iter().filter(|it| {
            (it.is_current || it.version_id.is_null()) && !conflict.copied.contains(&it.version_id)
        });
        let mut seen_versions: Vec<_> = hidden
            .map(|it| (it.clone(), SourceState::from(it)))
            .collect();
        seen_versions.extend(conflict.relabelled.clone());
        for (version, seen) in seen_versions {
            let metadata = &self.engine.metadata;
            (metadata.record_import_seen(&version, seen, RecordReason::Latest)).await?;
        }
        Ok(())
    }
}

fn unresolved(reason: String) -> AfterReturn {
    AfterReturn::Open(Outcome {
        problem: Some(reason),
        ..Outcome::default()
    })
}

impl KeyConflict {
    /// Builds the conflict's record. A choice that keeps the local state stays valid while only
    /// that state changes.
    fn difference(&self, key: &str, record: Option<&DifferenceRecord>) -> Difference {
        let listed: Vec<_> = self.theirs.iter().map(listed_fields).collect();
        let labels: Vec<_> = self.relabelled.iter().map(|it| &it.1).collect();
        let minio_digest = format!("{MARK}{}", digest(&json!([listed, labels])));
        let kept = record
            .filter(|it| keeps_local(it) && it.difference.fingerprint.starts_with(&minio_digest));
        let current = self.current.as_ref().map(|it| it.uid.to_string());
        Difference {
            subject: Subject::Key(key.to_owned()),
            kind: DifferenceKind::Conflict,
            reason: self.reason().to_owned(),
            fingerprint: match kept {
                Some(record) => record.difference.fingerprint.clone(),
                None => minio_digest + &digest(&json!([current, self.removed.len()])),
            },
        }
    }

    fn reason(&self) -> &'static str {
        let exists_here = self.current.as_ref().is_some_and(|it| !it.is_delete_marker);
        match (exists_here, current_etag(&self.theirs).is_some()) {
            (false, true) => "it was deleted here before MinIO ran again, and MinIO has it",
            (true, false) if self.is_replaced => {
                "it was written here before MinIO ran again, and MinIO does not have it"
            }
            _ if self.is_replaced => {
                "it was changed here before MinIO ran again, and MinIO has other bytes or attributes"
            }
            _ if self.hides_old_version || !self.removed.is_empty() => {
                "a version was deleted here before MinIO ran again, and MinIO has it"
            }
            _ => "its tags or object lock were changed here before MinIO ran again",
        }
    }
}
