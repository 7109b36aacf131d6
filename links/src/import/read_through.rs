//! Serves clients' reads, and prepares their writes, in a bucket that is being imported from
//! another S3 service (the *source*).
//!
//! The *switch* is the moment from which, according to the operator, no client writes to the
//! source. Until a sync after the switch has ended, the source is authoritative for each key that
//! no client has changed here. A local change *overrides* the source's version. The source's
//! versions that clients have read are recorded as *seen*, so that replacing them later is no
//! conflict. A version's *labels* are its tags and object lock. A *mirror* sends local changes back
//! to the source.

use futures::{FutureExt, StreamExt, TryStreamExt};
use holdfast_gateway::ops::transfer::{SourceLookup, provoked};
use holdfast_metadata::imports::{KeyState, RecordReason, VersionState};
use holdfast_metadata::model::{Bucket, BucketId, LookupResult, ObjectPart, Version, Versioning};
use holdfast_s3::name::{ObjectKey, VersionId};
use holdfast_s3::op::ByteStream;
use http::Method;

use super::labels;
use super::source::Source;
use super::sync_key::{KeySync, Mode, is_same_write};
use super::volume::pass::missing_bytes;
use super::volume::space::Reservation;
use crate::Engine;
use crate::remote::{Description, Result, TransferError};

/// Maps `TransferError::Changed`, which here means that the import has ended, to `None`. A request
/// that outlasts the import then continues with the local rows.
pub(super) fn none_if_ended<T>(
    result: std::result::Result<T, impl Into<TransferError>>,
) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(TransferError::Changed) => Ok(None),
        other => other.map(Some),
    }
}

/// Returns whether the local state alone answers a read, without a request to the source. A version
/// whose labels were changed here does not answer a read of the current version in a versioned
/// bucket, because the source can have a newer version.
fn is_authoritative(own: &VersionState, id: Option<&str>) -> bool {
    match &own.version {
        Some(version) => {
            !version.is_imported()
                || own.is_overridden && (id.is_some() || version.version_id.is_null())
        }
        None => own.is_overridden,
    }
}

/// Returns whether the source's version is at least as new as the copy `own`. Before returning
/// true, checks that the source's bucket has not been replaced by another, and fails if it may have
/// been.
async fn is_newer(source: &Source, key: &str, theirs: &Version, own: &Version) -> Result<bool> {
    let mut written_ms = theirs.last_modified_ms;
    // The date from a HEAD has whole seconds. Within the same second, get the milliseconds from a
    // listing.
    if written_ms / 1000 == own.last_modified_ms / 1000 {
        written_ms = source
            .versions_of(key)
            .await?
            .first()
            .map_or(u64::MAX, |it| it.last_modified_ms);
    }
    if written_ms < own.last_modified_ms {
        return Ok(false);
    }
    source.check_identity().await.map(|()| true)
}

impl Engine {
    pub(super) async fn key_state(&self, bucket: BucketId, key: &str) -> Result<KeyState> {
        let mut states = self.metadata.import_states(bucket, &[key]).await?;
        Ok(states.pop_first().unwrap_or_default().1)
    }

    pub(crate) async fn find_at_source(
        &self,
        bucket: &Bucket,
        key: &ObjectKey,
        id: Option<&VersionId>,
    ) -> Result<SourceLookup> {
        let lookup = self.look_up(bucket, key.as_str(), id.map(VersionId::as_str));
        Ok(none_if_ended(lookup.await)?.unwrap_or(SourceLookup::Here))
    }

    async fn look_up(&self, bucket: &Bucket, key: &str, id: Option<&str>) -> Result<SourceLookup> {
        let found = |version| {
            SourceLookup::Found(Box::new(LookupResult {
                bucket: bucket.clone(),
                version,
                first: None,
                replication: None,
                durable_in: Vec::new(),
            }))
        };
        let bucket = bucket.id;
        let own = self.metadata.import_version(bucket, key, id).await?;
        if is_authoritative(&own, id) {
            return Ok(SourceLookup::Here);
        }
        let source = self.source(bucket).await?;
        if own.version.is_some() && source.facts.is_switched {
            return Ok(SourceLookup::Here);
        }
        // Releases before 0.13 recorded no address and served their copies without the source, which may be gone by now.
        let serves_without_source = own.version.is_some() && source.facts.url.is_none();
        let theirs = match source.find(key, id).await {
            Ok(Some(theirs)) => theirs,
            Ok(None) if self.is_hidden(&source, &own).await? => return Ok(SourceLookup::Deleted),
            Err(error) if !serves_without_source => return Err(error),
            Ok(None) | Err(_) => return Ok(SourceLookup::Here),
        };
        if let Some(copy) = own.version.as_ref().filter(|it| is_same_write(it, &theirs)) {
            let is_newer = !own.is_overridden && self.has_newer_headers(copy, &theirs).await?;
            return Ok(if is_newer {
                found(theirs)
            } else {
                SourceLookup::Here
            });
        }
        let known = self
            .metadata
            .import_version(bucket, key, Some(&theirs.version_id.0))
            .await?;
        if known.is_overridden || known.version.is_some_and(|it| !it.is_imported()) {
            return Ok(SourceLookup::Here);
        }
        if let Some(copy) = &own.version
            && !is_newer(&source, key, &theirs, copy).await?
        {
            // The source's current version is older than the copy here. That is legitimate if a
            // client has deleted the newer versions there by their ids.
            let newer_versions_were_deleted = copy.version_id != theirs.version_id
                && source.find(key, Some(&copy.version_id.0)).await?.is_none()
                && self.is_hidden(&source, &own).await?;
            return Ok(if newer_versions_were_deleted {
                found(theirs)
            } else {
                SourceLookup::Here
            });
        }
        // A failure to record the read is only logged, so that reads continue while the database
        // takes no writes. Without the record, a later write may be reported as a conflict.
        if known.seen.is_none_or(|it| it.etag != theirs.etag)
            && let Err(error) = none_if_ended(self.record_read(&theirs).await)
        {
            tracing::warn!(%error, bucket = source.name.as_str(), key, "could not record a read from the source of an import");
        }
        if source.is_finishing {
            self.fetch_key(bucket, key, Mode::FETCH_ALL).boxed().await?;
        }
        Ok(found(theirs))
    }

    /// Whether clients must not see a version that the source lacks.
    async fn is_hidden(&self, source: &Source, own: &VersionState) -> Result<bool> {
        let copies = Vec::from_iter(own.version.as_ref().filter(|_| !own.is_overridden));
        Ok(!self.hidden_copies(source, copies).boxed().await?.is_empty())
    }

    async fn has_newer_headers(&self, own: &Version, theirs: &Version) -> Result<bool> {
        let ours = self.labels_of(own).await?;
        let merged = labels::merge(Some(&ours), &ours, &theirs.into(), self.metadata.now_ms());
        Ok(merged.is_some_and(|it| it != ours)
            || Description::metadata_headers(&own.attributes)
                != Description::metadata_headers(&theirs.attributes))
    }

    /// Records that a client has read this version of the source. Clients and the mirror may then
    /// replace it without a conflict, and the background sync visits its key.
    pub(super) async fn record_read(&self, theirs: &Version) -> Result<()> {
        if theirs.is_current || theirs.version_id.is_null() {
            self.metadata
                .note_seen(
                    theirs.bucket,
                    &String::from_utf8_lossy(&theirs.key),
                    &theirs.etag,
                )
                .await?;
        }
        Ok(self
            .metadata
            .record_import_seen(theirs, theirs.into(), RecordReason::Latest)
            .await?)
    }

    /// Reads a version's bytes from the source. Returns `None` if the version has to be looked up
    /// again.
    pub(crate) async fn read_at_source(
        &self,
        version: &Version,
        range: std::ops::Range<u64>,
    ) -> Result<Option<ByteStream>> {
        let read = async {
            let source = self.source(version.bucket).await?;
            if source.cache.is_some() {
                let bytes = source.read_shared(version, range).await;
                return bytes.map_err(|error| source.explain(error));
            }
            let (bytes, has_kms_key) = source.read_with_kms(version, range).await?;
            if has_kms_key {
                source.check_kms_key(self).await?;
            }
            Ok::<_, TransferError>(bytes)
        };
        Ok(none_if_ended(read.await)?.map(|it| {
            it.map_err(|error| TransferError::Local(error).into())
                .boxed()
        }))
    }

    /// Up to `limit` parts of a version at the source, after a part number.
    pub(crate) async fn parts_at_source(
        &self,
        version: &Version,
        after: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>> {
        let (source, mut parts) = (self.source(version.bucket).await?, Vec::new());
        for part_number in (after + 1..=version.parts.unwrap_or(0)).take(limit) {
            let part = source.part(version, part_number).await;
            let Some(range) = part.map_err(|error| source.explain(error))? else {
                break;
            };
            parts.push(ObjectPart {
                part_number,
                start: range.start,
                size: range.end - range.start,
                checksum: None,
            });
        }
        Ok(parts)
    }

    pub(super) async fn fetch_key(&self, bucket: BucketId, key: &str, mode: Mode) -> Result<()> {
        let Some(source) = &none_if_ended(self.source(bucket).await)? else {
            return Ok(());
        };
        let _reservation = self.reserve_space(source, key, mode).boxed().await?;
        KeySync {
            engine: self,
            source,
            key,
            mode,
        }
        .run(None)
        .await
        .map(drop)
    }

    /// Reserves space for copying a key from MinIO's volume. The volume may share the disk, so a
    /// copy that does not fit would fill it and block all other uploads.
    async fn reserve_space(
        &self,
        source: &Source,
        key: &str,
        mode: Mode,
    ) -> Result<Option<Reservation>> {
        if source.remote.volume.is_none() {
            return Ok(None);
        }
        let mut versions = source.versions_of(key).await?;
        if mode.is_current_only {
            versions.truncate(1);
        }
        let bytes = missing_bytes(&versions, &self.key_state(source.bucket, key).await?);
        let context = self.gateway.existing_bucket(&source.name).await?;
        let reservation = self
            .remotes
            .space
            .reserve_for_client(&context.bucket.policy, bytes);
        reservation.await.map_err(|missing| {
            TransferError::Local(provoked(format!(
                "This request must first copy the object from MinIO's files, which needs {} MiB more free space. Add space, \
                 or move the bucket with `holdfast admin import release`.",
                missing.div_ceil(1 << 20)
            )))
        })
    }

    /// Called by the mirror for a key that no client has changed here. Records a difference if the
    /// source has lost an imported version of the key.
    pub(crate) async fn compare_imported_key(&self, bucket: BucketId, key: &str) -> Result<()> {
        let sync = KeySync {
            engine: self,
            source: &self.source(bucket).await?.in_background(),
            key,
            mode: Mode {
                repairs: false,
                ..Mode::FETCH_ALL
            },
        };
        sync.record_loss_at_source().await
    }

    /// Records the labels of an imported version before a client changes it. They are the base of
    /// later merges with the source's labels.
    pub(super) async fn record_before_change(
        &self,
        bucket: BucketId,
        key: &str,
        id: Option<&str>,
    ) -> Result<()> {
        let state = self.metadata.import_version(bucket, key, id).await?;
        if let Some(own) = state
            .version
            .as_ref()
            .filter(|it| it.is_imported() && !state.is_changed() && state.seen.is_none())
        {
            self.metadata
                .record_import_seen(own, self.labels_of(own).await?, RecordReason::First)
                .await?;
        }
        Ok(())
    }

    /// Applies the source's changes of an imported version's tags and lock. A conflict is left to
    /// the next background pass over the bucket.
    pub(super) async fn refresh_labels(
        &self,
        bucket: BucketId,
        key: &str,
        id: Option<&str>,
    ) -> Result<()> {
        let state = self.metadata.import_version(bucket, key, id).await?;
        let Some(own) = state
            .version
            .clone()
            .filter(|it| it.is_imported() && !it.is_delete_marker)
        else {
            return Ok(());
        };
        if state.is_changed() && own.is_current && self.key_state(bucket, key).await?.is_detached()
        {
            return Ok(());
        }
        let source = &self.source(bucket).await?;
        let (description, _) = source.open(Method::HEAD, &own).await?;
        let ours = self.labels_of(&own).await?;
        let base = if state.is_changed() {
            state.seen.as_ref()
        } else {
            Some(&ours)
        };
        let sync = KeySync {
            engine: self,
            source,
            key,
            mode: Mode::FETCH_CURRENT,
        };
        sync.merge_labels(&own, base, &ours, &description)
            .await
            .map(drop)
    }

    /// Makes a key independent of the source, so that the import does not mistake a mirrored write
    /// for a new version.
    pub(crate) async fn detach_key(&self, bucket: &Bucket, key: &str) -> Result<()> {
        if none_if_ended(self.key_state(bucket.id, key).await)?.is_none_or(|it| it.is_detached()) {
            return Ok(());
        }
        if bucket.versioning != Versioning::Unversioned {
            self.fetch_key(bucket.id, key, Mode::FETCH_ALL).await?;
        }
        Ok(self
            .metadata
            .detach_imported_key(bucket.id, key.as_bytes())
            .await?)
    }
}
