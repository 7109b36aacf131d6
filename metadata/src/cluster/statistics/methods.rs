//! The queries for the space usage report.

use async_recursion::async_recursion as boxed;

use crate::cluster::statistics::space::{self, Position};
use crate::error::Result;
use crate::handle::{Metadata, query};
use crate::model::{BucketId, BucketSpace, CountedBytes};

/// Number of versions that one statement reads.
const PAGE_ROWS: u64 = 10_000;

/// A statement counts as at least this many rows, which also limits the round trips for many small buckets.
const STATEMENT_ROWS: u64 = 1000;

impl Metadata {
    /// The counters of all buckets, the largest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn bucket_space(&self) -> Result<Vec<BucketSpace>> {
        query!(self.reader, space::buckets())
    }

    /// The noncurrent versions of these buckets, taken in their order. Stops after about `most` versions of any kind.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn noncurrent_bytes(
        &self,
        buckets: &[BucketSpace],
        most: u64,
    ) -> Result<CountedBytes> {
        let (mut counted, mut rows) = (CountedBytes::default(), 0);
        let may_have_some = |it: &&BucketSpace| it.has_versioning && it.version_bytes > 0;
        for bucket in buckets.iter().filter(may_have_some) {
            let (mut next, mut bytes) = (Some(Position::default()), 0);
            while let Some(after) = next.as_ref().filter(|_| rows < most) {
                let page = query!(
                    self.reader,
                    space::version_page(bucket.id, after, PAGE_ROWS)
                )?;
                rows += page.as_ref().map_or(0, |it| it.rows).max(STATEMENT_ROWS);
                bytes += page.as_ref().map_or(0, |it| it.noncurrent_bytes);
                next = page.filter(|it| it.rows == PAGE_ROWS).map(|it| it.last);
            }
            counted.by_bucket.push((bucket.name.clone(), bytes));
            counted.is_partial |= next.is_some();
        }
        Ok(counted)
    }

    /// The overwritten versions that wait for a region. Stops after `most`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn fallback_bytes(&self, most: u64) -> Result<CountedBytes> {
        query!(self.reader, space::fallbacks(most))
    }

    /// Returns whether a bucket has overwritten versions that wait for a region.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn has_fallbacks(&self, bucket: BucketId) -> Result<bool> {
        query!(self.reader, space::has_fallbacks(bucket))
    }
}
