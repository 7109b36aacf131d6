//! Commands and queries on objects.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob.

use std::ops::Range;

use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::lookup;
use crate::command::{
    CopyObject, DeleteObject, DeleteOutcome, Published, PutLegalHold, PutObject, PutRetention,
    PutTags, RenameObject, WriteCondition,
};
use crate::error::Result;
use crate::handle::{Metadata, run_query, unpack_blob};
use crate::model::{Detail, ListPage, ListQuery, LocatedSlice, LookupResult, VersionSelector};
use crate::objects::listing;
use crate::objects::lookup::slices::{self, PackedSlice};
use crate::placement::drive_numbers::{DriveNumbers, UnknownNumber};

/// Objects: commands.
impl Metadata {
    /// Creates an object.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `PreconditionFailed`, `NoObjectLock`, `Locked`, `Fenced`,
    /// `OutcomeUnknown`.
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

    /// Creates an object with the bytes, parts and ETag of another object.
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

    /// Replaces a version's tags.
    ///
    /// # Errors
    /// `NoSuchBucket`; `NoSuchKey` for `Current` and `NoSuchVersion` for `Exact`, also if the
    /// version is a delete marker.
    #[boxed]
    pub async fn put_tags(&self, put: PutTags) -> Result<()> {
        self.run(put).await
    }

    /// Replaces or removes a version's retention. The caller has checked that the retention date is
    /// in the future.
    ///
    /// # Errors
    /// As `put_tags`; `NoObjectLock`; `Locked` if the version's retention cannot be weakened.
    #[boxed]
    pub async fn put_retention(&self, put: PutRetention) -> Result<()> {
        self.run(put).await
    }

    /// Sets or clears a version's legal hold.
    ///
    /// # Errors
    /// As `put_tags`; `NoObjectLock`; `Locked` if the version's lock is unreadable.
    #[boxed]
    pub async fn put_legal_hold(&self, put: PutLegalHold) -> Result<()> {
        self.run(put).await
    }

    /// Removes an object or a version, or creates a delete marker.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `PreconditionFailed`, `Locked`, `Fenced`, `OutcomeUnknown`.
    #[boxed]
    pub async fn delete_object(&self, delete: DeleteObject) -> Result<DeleteOutcome> {
        self.run(delete).await
    }
}

/// Objects: queries.
impl Metadata {
    /// Returns everything that a read starts with: the bucket, the selected version (which may be a
    /// delete marker), and the location of byte `at`, if requested. A negative `at` counts from the
    /// end, and is clamped to the first byte.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `NoSuchVersion`.
    #[boxed]
    pub async fn find(
        &self,
        bucket: &str,
        key: &[u8],
        selector: &VersionSelector,
        at: Option<i64>,
    ) -> Result<LookupResult> {
        self.find_with(bucket, key, selector, at, Detail::Plain)
            .await
    }

    /// [`Metadata::find`] with more detail, still in one statement.
    ///
    /// # Errors
    /// As `find`.
    #[boxed]
    pub async fn find_with(
        &self,
        bucket: &str,
        key: &[u8],
        selector: &VersionSelector,
        at: Option<i64>,
        detail: Detail,
    ) -> Result<LookupResult> {
        let (region, hint) = (&self.inner.region, &self.inner.replication_hint);
        let packed = match at {
            Some(at) => run_query!(
                self.reader(Key),
                lookup::with_slice(bucket, key, selector, at, detail, region)
            ),
            None => run_query!(
                self.reader(Key),
                lookup::without_slice(bucket, key, selector, detail, hint)
            ),
        }?;
        let first = match packed.slice {
            Some(slice) => Some(self.named(|numbers| unpack_slice(numbers, &slice)).await?),
            None => None,
        };
        Ok(LookupResult {
            bucket: packed.bucket,
            version: packed.version,
            first,
            replication: packed.replication,
            durable_in: packed.durable_in,
        })
    }

    /// Returns the slices that overlap `range`, in order, with the locations of their blobs. The
    /// result is empty if the version was deleted. Reads only the rows that it returns, and at most
    /// one more.
    #[boxed]
    pub async fn slices(&self, version_uid: Uuid, range: Range<u64>) -> Result<Vec<LocatedSlice>> {
        let packed = run_query!(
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

    /// A page of current objects.
    #[boxed]
    pub async fn list_objects(&self, query: &ListQuery) -> Result<ListPage> {
        if listing::is_one_statement(query, self.inner.engine.dialect()) {
            return run_query!(self.reader(Lookup), listing::objects(query));
        }
        run_query!(self.snapshot(Lookup), listing::objects(query))
    }

    /// A page of versions and markers.
    #[boxed]
    pub async fn list_versions(&self, query: &ListQuery) -> Result<ListPage> {
        if listing::is_one_statement(query, self.inner.engine.dialect()) {
            return run_query!(self.reader(Lookup), listing::versions(query));
        }
        run_query!(self.snapshot(Lookup), listing::versions(query))
    }
}

pub(super) fn unpack_slice(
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
