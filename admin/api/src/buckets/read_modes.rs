//! The API for a bucket's default read mode. A *read mode* says how stale a read may be, so that a
//! nearby database standby can serve it.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows the default read mode of a bucket.
    GetBucketReadMode(bucket): GET "/admin/v1/buckets/{bucket}/read-mode",
        () => ReadModeView;
    /// Sets the default read mode of a bucket.
    SetBucketReadMode(bucket): PUT "/admin/v1/buckets/{bucket}/read-mode",
        ReadModeView => ReadModeView;
}

/// The mode of the reads that don't ask for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReadModeView {
    /// `strong`, `session`, `bounded=5s` or `local`.
    pub mode: String,
}
