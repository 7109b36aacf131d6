//! Rate limits of accounts, buckets and access keys.

use async_recursion::async_recursion as boxed;

use super::queries;
use crate::buckets::rate_limits::commands::set_rate_limit;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::model::{NamedRateLimit, RateLimit, RateLimited};

/// Rate limits.
impl Metadata {
    /// Replaces the rate limit of an account, a bucket or an access key. An empty limit removes it.
    /// A limit is deleted together with its bucket or key.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NotFound` (no such key or account); `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_rate_limit(&self, limit: NamedRateLimit) -> Result<()> {
        command!(self, set_rate_limit(limit))
    }

    /// Returns the limit of a bucket or an access key. The limit is empty if none is set, or if the
    /// bucket or key does not exist.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn rate_limit(&self, of: RateLimited, name: &str) -> Result<RateLimit> {
        query!(self.reader, queries::one(of, name))
    }

    /// Returns a page of the configured limits that follow `after`. The order is accounts, buckets,
    /// keys, each by name in byte order.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn rate_limits(
        &self,
        after: Option<(RateLimited, &str)>,
        limit: usize,
    ) -> Result<Vec<NamedRateLimit>> {
        query!(self.reader, queries::page(after, limit.min(MAX_ROWS)))
    }

    /// Returns all configured limits, in the order of `rate_limits`. A limit that is set during the
    /// call may be missing.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn all_rate_limits(&self) -> Result<Vec<NamedRateLimit>> {
        let mut all: Vec<NamedRateLimit> = Vec::new();
        loop {
            let after = all.last().map(|last| (last.of, last.name.as_str()));
            let page = self.rate_limits(after, MAX_ROWS).await?;
            let is_last = page.len() < MAX_ROWS;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }
}
