//! Rate limits of accounts, buckets and access keys.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata};
use crate::model::NamedRateLimit;

/// Rate limits.
impl Metadata {
    /// Returns all configured limits, in the order of `rate_limits`. A limit that is set during the
    /// call may be missing.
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
