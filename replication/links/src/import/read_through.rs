//! Clients' reads and writes of keys that have not arrived yet.

use futures::{FutureExt, StreamExt, TryStreamExt};
use holdfast_gateway::s3::name::{ObjectKey, VersionId};
use holdfast_gateway::s3::op::ByteStream;
use holdfast_metadata::imports::KeyState;
use holdfast_metadata::model::{Bucket, BucketId, Found, ObjectPart, Version, Versioning};
use http::Method;

use super::sync_key::{KeySync, Mode};
use crate::Engine;
use crate::remote::{Result, TransferError};

/// A request that began during an import continues after its end with the rows that are here.
pub(super) fn unless_ended<T>(
    result: std::result::Result<T, impl Into<TransferError>>,
) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(TransferError::Changed) => Ok(None),
        other => other.map(Some),
    }
}

impl Engine {
    pub(super) async fn key_state(&self, bucket: BucketId, key: &str) -> Result<KeyState> {
        let mut states = self.metadata.import_states(bucket, &[key]).await?;
        Ok(states.pop_first().unwrap_or_default().1)
    }

    /// The source's version. `None` if the rows here decide, which the caller must read after this call.
    pub(crate) async fn find_at_source(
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
    pub(crate) async fn read_at_source(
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
        Ok(unless_ended(read.await)?.map(|it| {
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

    pub(super) async fn fetch_key(&self, bucket: BucketId, key: &str, mode: Mode) -> Result<()> {
        let Some(source) = &unless_ended(self.source(bucket).await)? else {
            return Ok(());
        };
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
    pub(super) async fn refresh_description(&self, own: &Version, key: &str) -> Result<()> {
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
                engine: self,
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

    /// Whether the source has overwritten an imported version that no client has changed here.
    pub(super) async fn is_outdated(&self, own: &Version) -> Result<bool> {
        let key = &String::from_utf8_lossy(&own.key);
        if self
            .key_state(own.bucket, key)
            .await?
            .is_overridden(&own.version_id.0)
        {
            return Ok(false);
        }
        let versions = self.source(own.bucket).await?.versions_of(key).await?;
        Ok(versions
            .first()
            .is_some_and(|it| !it.is_delete_marker && it.etag != own.etag))
    }

    /// Makes a key independent of the source, so that the import does not take a mirrored write for a new version.
    pub(crate) async fn detach_key(&self, bucket: &Bucket, key: &str) -> Result<()> {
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
