//! Objects: what is done to them and what is asked of them.

use std::ops::Range;

use async_recursion::async_recursion as boxed;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::{MAX_ROWS, Metadata, Result, unpack_blob};
use crate::command::{
    ClientToken, CopyObject, DeleteObject, DeleteOutcome, Published, PutLegalHold, PutObject,
    PutRetention, PutTags, RenameObject, WriteCondition,
};
use crate::commands::rename;
use crate::drive_numbers::{DriveNumbers, UnknownNumber};
use crate::model::{
    BucketId, Detail, Found, ListPage, ListQuery, LocatedSlice, ObjectPart, Version,
    VersionSelector,
};
use crate::queries::slices::PackedSlice;
use crate::queries::{found, listing, slices, versions};

/// Objects: commands.
impl Metadata {
    /// Makes an object.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `PreconditionFailed`, `NoObjectLock`, `Locked`, `Fenced`,
    /// `OutcomeUnknown`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn put_object(&self, put: PutObject) -> Result<Published> {
        if let Some(blob) = &put.blob {
            self.number_drives(blob.drives()).await?;
        }
        let condition = WriteCondition::default();
        if mutant::active(Mutant::EffectBefore412) && put.condition != condition {
            self.run(PutObject {
                condition,
                ..put.clone()
            })
            .await?;
        }
        self.run(put).await
    }

    /// Makes an object of another's bytes, parts and ETag.
    ///
    /// # Errors
    /// As `put_object`, and `SourceChanged`.
    #[boxed]
    pub async fn copy_object(&self, copy: CopyObject) -> Result<Published> {
        self.run(copy).await
    }

    /// Moves an object to another key of its bucket.
    ///
    /// # Errors
    /// As `copy_object`, and `TokenReused`.
    #[boxed]
    pub async fn rename_object(&self, rename: RenameObject) -> Result<()> {
        self.run(rename).await
    }

    /// Whether a rename with this token and the same parameters has been committed.
    ///
    /// # Errors
    /// `TokenReused`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn was_renamed(&self, token: &ClientToken) -> Result<bool> {
        query!(self.reader, rename::was_done(token))
    }

    /// Gives a version other tags.
    ///
    /// # Errors
    /// `NoSuchBucket`; `NoSuchKey` for `Current`, `NoSuchVersion` for `Exact`, of a delete marker
    /// too; `Unavailable`, `Database`.
    #[boxed]
    pub async fn put_tags(&self, put: PutTags) -> Result<()> {
        self.run(put).await
    }

    /// Gives a version another retention, or none. The caller has made sure that its time is yet to
    /// come.
    ///
    /// # Errors
    /// As `put_tags`; `NoObjectLock`; `Locked` where the version's retention can't be made weaker.
    #[boxed]
    pub async fn put_retention(&self, put: PutRetention) -> Result<()> {
        self.run(put).await
    }

    /// Puts a version's legal hold on, or takes it off.
    ///
    /// # Errors
    /// As `put_tags`; `NoObjectLock`; `Locked` where the version's lock can't be read.
    #[boxed]
    pub async fn put_legal_hold(&self, put: PutLegalHold) -> Result<()> {
        self.run(put).await
    }

    /// Removes an object or a version, or puts a marker on the key.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `PreconditionFailed`, `Locked`, `Fenced`, `OutcomeUnknown`;
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn delete_object(&self, delete: DeleteObject) -> Result<DeleteOutcome> {
        self.run(delete).await
    }
}

/// Objects: queries.
impl Metadata {
    /// One version of a key, object or marker.
    ///
    /// # Errors
    /// `NoSuchKey` for `Current`, `NoSuchVersion` for `Exact`; `Unavailable`, `Database`,
    /// `Corrupt`.
    #[boxed]
    pub async fn version(
        &self,
        bucket: BucketId,
        key: &[u8],
        version: &VersionSelector,
    ) -> Result<Version> {
        query!(self.reader(Key), versions::version(bucket, key, version))
    }

    /// What a read begins with: a bucket, the version that is meant of a key, object or marker, and where its
    /// byte `at` is, if one is asked for. A negative `at` counts from the end, and stops at the first byte.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `NoSuchVersion`; `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn find(
        &self,
        bucket: &str,
        key: &[u8],
        selector: &VersionSelector,
        at: Option<i64>,
    ) -> Result<Found> {
        self.find_with(bucket, key, selector, at, Detail::Plain)
            .await
    }

    /// [`Metadata::find`] with more detail, still in one statement.
    ///
    /// # Errors
    /// The same.
    #[boxed]
    pub async fn find_with(
        &self,
        bucket: &str,
        key: &[u8],
        selector: &VersionSelector,
        at: Option<i64>,
        detail: Detail,
    ) -> Result<Found> {
        let (region, hint) = (&self.inner.region, &self.inner.replication_hint);
        let packed = match at {
            Some(at) => query!(
                self.reader(Key),
                found::with_slice(bucket, key, selector, at, detail, region)
            ),
            None => query!(
                self.reader(Key),
                found::without_slice(bucket, key, selector, detail, hint)
            ),
        }?;
        let first = match packed.slice {
            Some(slice) => Some(self.named(|numbers| unpack_slice(numbers, &slice)).await?),
            None => None,
        };
        Ok(Found {
            bucket: packed.bucket,
            version: packed.version,
            first,
            replication: packed.replication,
            durable_in: packed.durable_in,
        })
    }

    /// The number of slices that overlap `range`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn count_slices(&self, version_uid: Uuid, range: Range<u64>) -> Result<u64> {
        query!(self.reader, slices::count(&version_uid, &range))
    }

    /// The slices that overlap `range`, in order, with where their blobs are in this region. Empty
    /// if the version is gone. Reads only the rows it gives (and one before an open end).
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn slices(&self, version_uid: Uuid, range: Range<u64>) -> Result<Vec<LocatedSlice>> {
        let packed = query!(
            self.reader,
            slices::slices(&version_uid, &range, &self.inner.region)
        )?;
        self.named(|numbers| {
            packed
                .iter()
                .map(|slice| unpack_slice(numbers, slice))
                .collect()
        })
        .await
    }

    /// Parts of a completed object, after a part number.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn object_parts(
        &self,
        version_uid: Uuid,
        after_part: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>> {
        query!(
            self.reader(Lookup),
            versions::object_parts(&version_uid, after_part, limit.min(MAX_ROWS))
        )
    }

    /// The ETag and the checksums of the part that has exactly these bytes of a completed object, if they were recorded.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn part_digests(
        &self,
        version_uid: Uuid,
        range: &std::ops::Range<u64>,
    ) -> Result<Option<(String, Vec<crate::model::StoredChecksum>)>> {
        query!(
            self.reader(Lookup),
            versions::part_digests(&version_uid, range)
        )
    }

    /// One part of a completed object.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn object_part(
        &self,
        version_uid: Uuid,
        part_number: u32,
    ) -> Result<Option<ObjectPart>> {
        query!(
            self.reader(Key),
            versions::object_part(&version_uid, part_number)
        )
    }

    /// A page of current objects.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn list_objects(&self, query: &ListQuery) -> Result<ListPage> {
        if listing::is_one_statement(query, self.inner.engine.dialect()) {
            return query!(self.reader(Lookup), listing::objects(query));
        }
        query!(self.snapshot(Lookup), listing::objects(query))
    }

    /// A page of versions and markers.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn list_versions(&self, query: &ListQuery) -> Result<ListPage> {
        if listing::is_one_statement(query, self.inner.engine.dialect()) {
            return query!(self.reader(Lookup), listing::versions(query));
        }
        query!(self.snapshot(Lookup), listing::versions(query))
    }
}

fn unpack_slice(
    numbers: &DriveNumbers,
    slice: &PackedSlice,
) -> std::result::Result<LocatedSlice, UnknownNumber> {
    Ok(LocatedSlice {
        start: slice.start,
        len: slice.len,
        blob_offset: slice.blob_offset,
        blob: unpack_blob(numbers, &slice.blob)?,
        seal: slice.seal.clone(),
    })
}
