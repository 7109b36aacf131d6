//! Handlers that show and set a bucket's default read mode. A *read mode* says how stale a read may
//! be, so that a nearby database standby can serve it.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::read_modes::ReadModeView;
use holdfast_metadata::ReadMode;

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, set);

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
