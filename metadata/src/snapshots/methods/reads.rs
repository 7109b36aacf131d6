//! Reads of past states, of forks and of change feeds.
//!
//! A *point* names a past state of a bucket, such as a snapshot or a time. A *fork* is a bucket
//! that inherits the objects of a past state of another bucket, its *base*. A *sparse range* is a
//! key range with many rows but few objects at that point. Its keys are stored to speed up later
//! listings.

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;

use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_query};
use crate::model::{
    Bucket, Detail, ListPage, ListQuery, LookupResult, Version, VersionSelector, Versioning,
};
use crate::snapshots::Point;
use crate::snapshots::listing::{self, Listing, StoreRanges};
use crate::snapshots::view::View;
use crate::sql::Tx;

impl Metadata {
    /// Fails unless a point of the bucket can be read.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn check_point(&self, bucket: &Bucket, point: &Point) -> Result<()> {
        run_query!(self.reader(Lookup), View::at(bucket, Some(point))).map(drop)
    }

    /// Like [`Self::find_with`], for the object that was visible at `point`. With `None` it finds
    /// the current object, which a fork may inherit.
    ///
    /// A past or inherited object has the version id `null`, no lock and no replication status. Its
    /// bucket is reported without versioning and lifecycle rules. Its `uid` can be read, and can be
    /// the source of a copy.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchKey`, `History`, `Lost`.
    #[boxed]
    pub async fn find_at(
        &self,
        bucket: &Bucket,
        point: Option<&Point>,
        key: &[u8],
        at: Option<i64>,
        detail: Detail,
    ) -> Result<LookupResult> {
        if point.is_none() {
            match self
                .find_with(&bucket.name, key, &VersionSelector::Current, at, detail)
                .await
            {
                Err(MetadataError::NoSuchKey) if bucket.mode.is_fork() => {}
                found => return found,
            }
        }
        let version = self.objects_at(bucket, point, &[key.to_vec()]).await?.pop();
        let version = version.ok_or(MetadataError::NoSuchKey)?;
        let at = at
            .map(|at| u64::try_from(at).unwrap_or_else(|_| version.size.saturating_add_signed(at)));
        let first = match at.filter(|at| *at < version.size) {
            Some(at) => self.slices(version.uid, at..at + 1).await?.pop(),
            None => None,
        };
        let bucket = Bucket {
            versioning: Versioning::Unversioned,
            lifecycle_generation: 0,
            ..bucket.clone()
        };
        Ok(LookupResult {
            bucket,
            version,
            first,
            replication: None,
            durable_in: Vec::new(),
        })
    }

    /// Like [`Self::list_objects`], at `point`. With `None` it lists the current objects, including
    /// those that a fork inherits. A truncated page may have fewer entries than the limit, but has
    /// at least one.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`; `SourceChanged` if the snapshot was replaced meanwhile.
    #[boxed]
    pub async fn list_at(
        &self,
        bucket: &Bucket,
        point: Option<&Point>,
        query: &ListQuery,
    ) -> Result<ListPage> {
        let mut page = Listing::new(query);
        page.may_end_early = true;
        let page = self.read_page(bucket, point, query, page).await?;
        if page.ends_early() {
            self.finish_page_in_background(bucket, point, query, &page);
        }
        Ok(ListPage {
            truncated: page.is_truncated || page.ends_early(),
            entries: page.entries,
            rows_visited: page.rows_visited,
        })
    }

    /// Continues a page until it is complete or ends early, and stores the sparse ranges that it
    /// has passed.
    async fn read_page(
        &self,
        bucket: &Bucket,
        point: Option<&Point>,
        query: &ListQuery,
        mut page: Listing,
    ) -> Result<Listing> {
        loop {
            page = run_query!(
                self.snapshot,
                listing::advance(bucket, point, query, page.clone())
            )?;
            if page.ends_early() {
                return Ok(page);
            }
            let sparse = std::mem::take(&mut page.sparse);
            // A read from a standby must not wait for the leader.
            if !sparse.is_empty()
                && self.replica.is_none()
                && let Err(error) = self.run(StoreRanges(bucket.id, sparse)).await
            {
                tracing::debug!(%error, "can't store the keys of a snapshot's sparse range");
            }
            if page.is_complete() {
                return Ok(page);
            }
        }
    }

    /// Completes a short page in the background, so that later listings find its ranges stored. A
    /// process does this for one page at a time, and skips the others.
    fn finish_page_in_background(
        &self,
        bucket: &Bucket,
        point: Option<&Point>,
        query: &ListQuery,
        page: &Listing,
    ) {
        let guard = Arc::clone(&self.inner.range_store_lock).try_lock_owned();
        let (Ok(guard), None) = (guard, &self.replica) else {
            return;
        };
        let (metadata, mut page) = (self.without_assumption(), page.clone());
        let (bucket, point, query) = (bucket.clone(), point.cloned(), query.clone());
        page.may_end_early = false;
        tokio::spawn(async move {
            let _guard = guard;
            if let Err(error) = metadata
                .read_page(&bucket, point.as_ref(), &query, page)
                .await
            {
                tracing::debug!(%error, "can't read the rest of a snapshot's sparse range");
            }
        });
    }
}

/// The objects of up to 1,000 keys as [`crate::Metadata::find_at`] finds them, in the order of the
/// keys.
///
/// # Errors
/// `NoSuchBucket`, `History`.
#[query(snapshot, lookup)]
pub async fn objects_at(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    point: Option<&Point>,
    keys: &[Vec<u8>],
) -> Result<Vec<Version>> {
    let objects = View::at(tx, bucket, point).await?.objects(tx, keys).await?;
    Ok(objects
        .into_values()
        .map(|it| Version {
            bucket: bucket.id,
            ..it
        })
        .collect())
}
