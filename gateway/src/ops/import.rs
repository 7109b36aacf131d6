//! The gateway's part of an *import*, which copies a bucket from another S3 service (the *source*)
//! while clients already use it here.
//!
//! Reads of objects that are not copied yet go to the source. Before a write changes a key, the
//! versions that it depends on are *copied up*, that is, imported at once. This module decides what
//! each request needs. The `links` crate implements [`ImportSource`]. A *cache* is an import that
//! takes no writes, and copies only what is read or pinned.

mod moves;
pub(crate) mod overlay;

use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_macros::boxed;
use holdfast_metadata::imports::caches::Cache;
use holdfast_metadata::model::{
    Bucket, BucketId, BucketLock, ListPage, ListQuery, LookupResult, ObjectPart, Version,
    Versioning,
};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey, VersionId};
use holdfast_s3::op::{ByteStream, OperationKind, WriteCondition};

use super::error::{Target, unavailable};
use super::{Gateway, Handler, convert};
use overlay::KeyWrite;

/// Number of keys of one DeleteObjects request that are imported concurrently.
const CONCURRENT_KEYS: usize = 8;

/// The data to import from the source before a client writes to a key.
#[derive(Clone, Copy)]
pub enum CopyUp<'a> {
    /// The key's current version.
    Current,
    /// All versions of the key.
    All,
    /// The source's latest tags and lock (together, the labels) for the imported version with this
    /// id, or for the current version.
    Labels(Option<&'a str>),
    /// Copies no data. Records the tags and lock of the version with this id, or of the current
    /// version, before a client changes it. Later merges with the source start from that record.
    Seen(Option<&'a str>),
    /// The deletes that were made at the source. If one removes a local copy, the data of that copy
    /// is kept in another bucket.
    Deletes,
    /// Like `Deletes`, but before a write that replaces the object anyway, so no data is kept.
    DeletesBeforeReplace,
}

/// The result of a lookup at an import's source.
pub enum SourceLookup {
    /// The local metadata is authoritative for this key, so the caller must look it up there, after
    /// this call.
    Here,
    /// The source has this version.
    Found(Box<LookupResult>),
    /// The source has deleted the version, although a local copy exists.
    Deleted,
}

/// The lookup of a key at the source of a cache.
pub struct CacheLookup<'a> {
    /// The bucket.
    pub bucket: &'a Bucket,
    /// Its settings.
    pub cache: &'a Cache,
    /// The key.
    pub key: &'a str,
    /// The key's stored copy.
    pub own: Option<&'a Version>,
    /// The bytes that the client is about to read. The range may extend beyond the object.
    pub wanted: Option<Range<u64>>,
}

/// Access to the sources of imports and caches. `gateway` is the one that serves the client's request.
#[boxed]
pub trait ImportSource: Send + Sync {
    /// Looks up the version with this id, or the current version.
    async fn find(
        &self,
        gateway: &Gateway,
        bucket: &Bucket,
        key: &ObjectKey,
        id: Option<&VersionId>,
    ) -> Result<SourceLookup, S3Error>;

    /// Looks up an object of a cache. `Here` confirms the stored copy.
    async fn find_cached(
        &self,
        gateway: &Gateway,
        lookup: CacheLookup<'_>,
    ) -> Result<SourceLookup, S3Error>;

    /// Records that a read of `bytes` bytes of a cache's object has begun. Such reads decide which
    /// objects the cache keeps.
    fn note_cache_read(&self, version: &Version, bytes: u64);

    /// Adds a read that has returned `bytes` bytes to a cache's counters.
    fn count_cache_read(&self, bucket: BucketId, bytes: u64, is_hit: bool);

    /// Returns a page of objects or versions, merged from the source and the local bucket. For a
    /// cache, it is the source's page.
    async fn list(
        &self,
        gateway: &Gateway,
        query: &ListQuery,
        has_versions: bool,
    ) -> Result<ListPage, S3Error>;

    /// Reads a range of a version from the source. Returns `None` if the version must be looked up
    /// again.
    async fn read(
        &self,
        gateway: &Gateway,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Option<ByteStream>, S3Error>;

    /// Returns up to `limit` parts of a version at the source, starting after part number `after`.
    async fn parts(
        &self,
        gateway: &Gateway,
        version: &Version,
        after: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>, S3Error>;

    /// Imports versions of a key now.
    async fn copy_up(
        &self,
        gateway: &Gateway,
        bucket: BucketId,
        key: &str,
        what: CopyUp<'_>,
    ) -> Result<(), S3Error>;
}

impl Gateway {
    pub(super) fn source(&self) -> Result<&dyn ImportSource, S3Error> {
        match &self.import_source {
            Some(source) => Ok(source.as_ref()),
            None => Err(unavailable(
                "The bucket is being imported, and this process can't reach its source.",
            )),
        }
    }

    pub(super) async fn read_at_source(
        &self,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Option<ByteStream>, S3Error> {
        let sent = self.metrics.bytes_out.clone();
        let body = self.source()?.read(self, version, range).await?;
        Ok(body.map(|it| {
            it.inspect_ok(move |piece| sent.inc_by(piece.len() as u64))
                .boxed()
        }))
    }
}

impl Handler {
    /// Imports the versions that these writes need to find in the local metadata.
    pub(super) async fn import_before(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        writes: &[KeyWrite<'_>],
    ) -> Result<(), S3Error> {
        let mut writes = writes.to_vec();
        writes.sort_by_key(|it| it.key().as_str());
        let keys: Vec<_> = writes.chunk_by(|a, b| a.key() == b.key()).collect();
        let imports =
            stream::iter(0..keys.len()).map(|index| self.import_for_key(name, bucket, keys[index]));
        imports
            .buffer_unordered(CONCURRENT_KEYS)
            .boxed()
            .try_collect()
            .await
    }

    async fn import_for_key(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        writes: &[KeyWrite<'_>],
    ) -> Result<(), S3Error> {
        let (source, mut has_imported_all_versions) = (self.source()?, false);
        for &write in writes {
            let key = write.key().as_str();
            match write {
                KeyWrite::Replace(_, Some(id), _)
                    if bucket.versioning != Versioning::Unversioned =>
                {
                    // The versions of one key are imported once, however many of them are deleted.
                    if !std::mem::replace(&mut has_imported_all_versions, true) {
                        source.copy_up(self, bucket.id, key, CopyUp::All).await?;
                    }
                    if bucket.object_lock != BucketLock::Off {
                        source
                            .copy_up(self, bucket.id, key, CopyUp::Labels(Some(id.as_str())))
                            .await?;
                    }
                }
                _ => self.import_for_write(name, bucket, write).await?,
            }
            let id = match write {
                KeyWrite::Replace(_, id, _) | KeyWrite::Update(_, id) => id.map(VersionId::as_str),
                KeyWrite::Rename(_) => None,
            };
            source
                .copy_up(self, bucket.id, key, CopyUp::Seen(id))
                .await?;
        }
        Ok(())
    }

    /// Before a multipart upload begins, removes the key's local copy if the source has deleted it.
    /// If that were left until the upload completes, the removal would count as a concurrent write
    /// to the key.
    pub(in crate::ops) async fn import_before_upload(&self, bucket: &Bucket, key: &ObjectKey) {
        if let (true, false, Ok(source)) = (
            bucket.mode.is_importing(),
            self.request.is_internal,
            self.source(),
        ) && let Err(error) = source
            .copy_up(self, bucket.id, key.as_str(), CopyUp::Deletes)
            .await
        {
            tracing::debug!(%error, "an upload begins without the deletes of the import's source");
        }
    }

    async fn import_for_write(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        write: KeyWrite<'_>,
    ) -> Result<(), S3Error> {
        let (key, target) = (write.key(), Target::object(name, write.key(), None));
        let source = self.source()?;
        let copy_up = |what| source.copy_up(self, bucket.id, key.as_str(), what);
        match write {
            KeyWrite::Replace(_, _, WriteCondition::Always) if self.mode.group().is_none() => {}
            KeyWrite::Replace(..) | KeyWrite::Rename(_) => {
                let current = match source.find(self, bucket, key, None).await? {
                    SourceLookup::Here => return Ok(()),
                    SourceLookup::Found(found) => Some(found.version),
                    SourceLookup::Deleted => None,
                };
                let mut deletes = CopyUp::Deletes;
                // Skip the import if the write's condition will fail. DeleteObjects is exempt,
                // because it reports failures per key.
                if let KeyWrite::Replace(_, _, condition) = write
                    && !current.as_ref().is_some_and(|it| it.is_delete_marker)
                    && self.request.facts.operation() != OperationKind::DeleteObjects
                {
                    let checked =
                        convert::stored_condition(condition).check_early(current.as_ref());
                    checked.map_err(|error| target.error(error))?;
                    if bucket.versioning == Versioning::Unversioned && self.mode.group().is_none() {
                        deletes = CopyUp::DeletesBeforeReplace;
                    }
                }
                if current.is_none() || bucket.versioning != Versioning::Unversioned {
                    copy_up(deletes).await?;
                }
                copy_up(CopyUp::Current).await?;
                if matches!(write, KeyWrite::Rename(_)) {
                    copy_up(CopyUp::Labels(None)).await?;
                }
            }
            KeyWrite::Update(_, id) => {
                let found = self.find(name, key, id).await?.version;
                if found.is_at_source() {
                    if id.is_none() && bucket.versioning != Versioning::Unversioned {
                        copy_up(CopyUp::Deletes).await?;
                    }
                    let what = id.map_or(CopyUp::Current, |_| CopyUp::All);
                    copy_up(what).await?;
                }
                copy_up(CopyUp::Labels(id.map(VersionId::as_str))).await?;
            }
        }
        Ok(())
    }
}
