//! A bucket's default read mode.

use holdfast_metadata::ReadMode;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Shows the default read mode of a bucket.
    GetBucketReadMode(bucket): GET "/admin/v1/buckets/{bucket}/read-mode",
        () => ReadModeView, show;
    /// Sets the default read mode of a bucket.
    SetBucketReadMode(bucket): PUT "/admin/v1/buckets/{bucket}/read-mode",
        ReadModeView => ReadModeView, set;
}

/// The mode of the reads that don't ask for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReadModeView {
    /// `strong`, `session`, `bounded=5s` or `local`.
    pub mode: String,
}

async fn show(catalog: &Catalog, call: &Call<api::GetBucketReadMode>) -> Reply<ReadModeView> {
    read_mode(catalog, &call.params.bucket).await
}

async fn read_mode(catalog: &Catalog, bucket: &str) -> Reply<ReadModeView> {
    let mode = catalog.metadata.read_mode(bucket).await?;
    Ok(ReadModeView {
        mode: mode.to_string(),
    })
}

async fn set(catalog: &Catalog, call: &Call<api::SetBucketReadMode>) -> Reply<ReadModeView> {
    let (bucket, ReadModeView { mode }) = (call.params.bucket.as_str(), call.body()?);
    let parsed = mode.parse::<ReadMode>();
    let mode = parsed.map_err(|error| AdminError::invalid(format!("`{mode}` is {error}")))?;
    catalog.metadata.set_read_mode(bucket, mode).await?;
    tracing::info!(bucket, %mode, "a bucket's read mode was set");
    read_mode(catalog, bucket).await
}
