//! The API for bucket quotas.

use serde::{Deserialize, Serialize};

use crate::buckets::BucketView;
use crate::endpoint::endpoints;

endpoints! {
    /// Replaces the quota of a bucket.
    SetBucketQuota(bucket): PUT "/admin/v1/buckets/{bucket}/quota",
        QuotaView => BucketView;
}

/// A bucket's quota; `null` or left out: no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct QuotaView {
    /// The most bytes, parts of open uploads included.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// The most objects: each version of a key is one.
    #[serde(default)]
    pub objects: Option<u64>,
}
