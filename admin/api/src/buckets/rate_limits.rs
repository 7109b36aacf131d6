//! The API for rate limits.

use serde::{Deserialize, Serialize};

use crate::buckets::BucketView;
use crate::endpoint::endpoints;
use crate::iam::keys::KeyView;

endpoints! {
    /// Replaces the rate limit of a bucket.
    SetBucketRateLimit(bucket): PUT "/admin/v1/buckets/{bucket}/rate-limit",
        RateLimitView => BucketView;
    /// Replaces the rate limit of an access key.
    SetKeyRateLimit(key): PUT "/admin/v1/keys/{key}/rate-limit",
        RateLimitView => KeyView;
}

/// A rate limit; `null` or left out: no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RateLimitView {
    /// The maximum average number of requests a second; at least 1.
    #[serde(default)]
    pub requests_per_second: Option<u64>,
    /// The maximum average body bytes a second, of requests and responses together; at least 1.
    #[serde(default)]
    pub bytes_per_second: Option<u64>,
}
