//! The queries for the space usage report.

use holdfast_macros::boxed;

use crate::cluster::statistics::space::{self, Position};
use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::model::{BucketSpace, CountedBytes};

/// Number of versions that one statement reads.
const PAGE_ROWS: u64 = 10_000;

/// Each statement is charged at least this many rows against the caller's limit. That limits the
/// number of round trips if there are many small buckets.
const STATEMENT_ROWS: u64 = 1000;

impl Metadata {
    /// Sums the bytes of noncurrent versions in each of these buckets, in the given order. Stops
    /// after reading about `limit` versions, current or not.
    #[boxed]
    pub async fn noncurrent_bytes(
        &self,
        buckets: &[BucketSpace],
        limit: u64,
    ) -> Result<CountedBytes> {
        let (mut counted, mut rows) = (CountedBytes::default(), 0);
        let may_have_noncurrent = |it: &&BucketSpace| it.has_versioning && it.version_bytes > 0;
        for bucket in buckets.iter().filter(may_have_noncurrent) {
            let (mut next, mut bytes) = (Some(Position::default()), 0);
            while let Some(after) = next.as_ref().filter(|_| rows < limit) {
                let page = run_query!(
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
}
