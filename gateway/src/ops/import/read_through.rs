//! Clients' reads and writes of keys that have not arrived yet.

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_metadata::imports::KeyState;
use holdfast_metadata::model::{Bucket, BucketId, Found, ObjectPart, Version, Versioning};
use http::Method;

use super::sync_key::{KeySync, Mode};
use crate::ops::error::Target;
use crate::ops::overlay::KeyWrite;
use crate::ops::remote::{Result, TransferError};
use crate::ops::{Gateway, Handler, convert};
use crate::s3::error::S3Error;
use crate::s3::name::{BucketName, ObjectKey, VersionId};
use crate::s3::op::{ByteStream, OperationKind, WriteCondition};

/// Keys of one DeleteObjects that are imported at once.
const KEYS_AT_ONCE: usize = 8;

/// Whether a version was found at the source of an import, and has no rows here.
pub(in crate::ops) const fn is_at_source(version: &Version) -> bool {
    version.uid.is_nil()
}

/// A request that began during an import continues after its end with the rows that are here.
pub(super) fn unless_ended<T>(
    result: std::result::Result<T, impl Into<TransferError>>,
) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(TransferError::Changed) => Ok(None),
        other => other.map(Some),
    }
}

impl Gateway {
    pub(super) async fn key_state(&self, bucket: BucketId, key: &str) -> Result<KeyState> {
        let mut states = self.metadata.import_states(bucket, &[key]).await?;
        Ok(states.pop_first().unwrap_or_default().1)
    }

    /// The source's version. `None` if the rows here decide, which the caller must read after this call.
    pub(in crate::ops) async fn find_at_source(
        &self,
        bucket: &Bucket,
        key: &ObjectKey,
        id: Option<&VersionId>,
    ) -> Result<Option<Found>> {
        let (key, id) = (key.as_str(), id.map(VersionId::as_str));
        let is_open = match id {
            None => unless_ended(self.metadata.import_touched(bucket.id, &[key], &[]).await)?
                .is_some_and(|it| it.is_empty()),
            Some(id) => unless_ended(self.key_state(bucket.id, key).await)?.is_some_and(|state| {
                !state.is_overridden(id) && state.versions.iter().all(|it| it.version_id.0 != id)
            }),
        };
        if !is_open {
            return Ok(None);
        }
        let Some(source) = unless_ended(self.source(bucket.id).await)? else {
            return Ok(None);
        };
        let found = |version| Found {
            bucket: bucket.clone(),
            version,
            first: None,
            replication: None,
            durable_in: Vec::new(),
        };
        Ok(source.find(key, id).await?.map(found))
    }

    /// The bytes of a version at the source; `None` if it has to be looked up again.
    pub(in crate::ops) async fn read_at_source(
        &self,
        version: &Version,
        range: std::ops::Range<u64>,
    ) -> Result<Option<ByteStream>> {
        let read = async {
            self.source(version.bucket)
                .await?
                .read(version, range)
                .await
        };
        let sent = self.metrics.bytes_out.clone();
        let body = unless_ended(read.await)?
            .map(|it| it.inspect_ok(move |piece| sent.inc_by(piece.len() as u64)));
        Ok(body.map(|it| {
            it.map_err(|error| TransferError::Local(error).into())
                .boxed()
        }))
    }

    /// Up to `limit` parts of a version at the source, after a part number.
    pub(in crate::ops) async fn parts_at_source(
        &self,
        version: &Version,
        after: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>> {
        let (source, mut parts) = (self.source(version.bucket).await?, Vec::new());
        for part_number in (after + 1..=version.parts.unwrap_or(0)).take(limit) {
            let Some(range) = source.part(version, part_number).await? else {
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

    async fn fetch_key(&self, bucket: BucketId, key: &str, mode: Mode) -> Result<()> {
        let Some(source) = &unless_ended(self.source(bucket).await)? else {
            return Ok(());
        };
        KeySync {
            gateway: self,
            source,
            key,
            mode,
        }
        .run(None)
        .await
        .map(drop)
    }

    /// Imports the key again if its current version is an imported one that the source has replaced.
    pub(super) async fn refresh_key(&self, bucket: BucketId, key: &str) -> Result<()> {
        let state = unless_ended(self.key_state(bucket, key).await)?.unwrap_or_default();
        match state.versions.first() {
            Some(current) if current.is_imported() => {
                self.fetch_key(bucket, key, Mode::FETCH_CURRENT).await
            }
            _ => Ok(()),
        }
    }

    /// Imports a version again if its tags or its lock have changed at the source.
    async fn refresh_description(&self, own: &Version, key: &str) -> Result<()> {
        let refresh = async {
            if self
                .key_state(own.bucket, key)
                .await?
                .is_overridden(&own.version_id.0)
            {
                return Ok(());
            }
            let (source, mode) = (
                &self.source(own.bucket).await?,
                Mode {
                    is_deep: true,
                    ..Mode::FETCH_ALL
                },
            );
            let sync = KeySync {
                gateway: self,
                source,
                key,
                mode,
            };
            if !sync
                .is_described_by(own, source.open(Method::HEAD, own).await?.0)
                .await?
            {
                sync.run(None).boxed().await?;
            }
            Ok::<_, TransferError>(())
        };
        unless_ended(refresh.await).map(drop)
    }

    /// Makes a key independent of the source, so that the import does not take a mirrored write for a new version.
    pub(in crate::ops) async fn detach_key(&self, bucket: &Bucket, key: &str) -> Result<()> {
        if unless_ended(self.key_state(bucket.id, key).await)?.is_none_or(|it| it.is_detached()) {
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

impl Handler {
    /// Imports the versions that the commands of these writes have to see.
    pub(in crate::ops) async fn import_before(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        writes: &[KeyWrite<'_>],
    ) -> std::result::Result<(), S3Error> {
        // The versions of one key are imported once, however many of them are deleted.
        let mut seen = std::collections::HashSet::new();
        let mut writes = writes.to_vec();
        writes.retain(|it| {
            !matches!(it, KeyWrite::Replace(_, Some(_), _)) || seen.insert(it.key().as_str())
        });
        let each = stream::iter(0..writes.len())
            .map(|index| self.import_before_one(name, bucket, writes[index]));
        each.buffer_unordered(KEYS_AT_ONCE)
            .boxed()
            .try_collect()
            .await
    }

    async fn import_before_one(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        write: KeyWrite<'_>,
    ) -> std::result::Result<(), S3Error> {
        let (key, target) = (write.key(), Target::object(name, write.key(), None));
        match write {
            KeyWrite::Replace(_, Some(_), _) if bucket.versioning != Versioning::Unversioned => {
                self.fetch_key(bucket.id, key.as_str(), Mode::FETCH_ALL)
                    .await?;
            }
            KeyWrite::Replace(_, _, WriteCondition::Always) if self.group.is_none() => {}
            KeyWrite::Replace(..) | KeyWrite::Rename(_) => {
                let found = self.find_at_source(bucket, key, None).await?;
                let Some(found) = found.filter(|it| !it.version.is_delete_marker) else {
                    return Ok(self.refresh_key(bucket.id, key.as_str()).boxed().await?);
                };
                // A write that will fail needs no copy. DeleteObjects reports that for each key by itself.
                if let KeyWrite::Replace(_, _, condition) = write
                    && self.request.facts.operation() != OperationKind::DeleteObjects
                {
                    let checked =
                        convert::stored_condition(condition).check_early(Some(&found.version));
                    checked.map_err(|error| target.error(error))?;
                }
                self.fetch_key(bucket.id, key.as_str(), Mode::FETCH_CURRENT)
                    .await?;
            }
            KeyWrite::Update(_, id) => {
                let found = self.find(name, key, id).await?.version;
                if is_at_source(&found) {
                    let mode = id.map_or(Mode::FETCH_CURRENT, |_| Mode::FETCH_ALL);
                    self.fetch_key(bucket.id, key.as_str(), mode).await?;
                } else if found.is_imported() {
                    self.refresh_key(bucket.id, key.as_str()).boxed().await?;
                    self.refresh_description(&found, key.as_str())
                        .boxed()
                        .await?;
                }
            }
        }
        Ok(())
    }
}
