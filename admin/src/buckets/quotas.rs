//! The handler that sets a bucket's quota.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_metadata::model::Quota;

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: set);

pub(crate) fn quota_view(quota: Quota) -> QuotaView {
    QuotaView {
        bytes: quota.bytes,
        objects: quota.objects,
    }
}

pub(crate) fn parse_quota(view: QuotaView) -> Result<Quota, AdminError> {
    let QuotaView { bytes, objects } = view;
    // The database stores signed 64-bit integers.
    let max = i64::MAX.unsigned_abs();
    if [bytes, objects].iter().flatten().any(|limit| *limit > max) {
        return Err(AdminError::invalid(format!("a quota can be at most {max}")));
    }
    Ok(Quota { bytes, objects })
}

/// Replaces a bucket's quota, and returns the updated bucket.
async fn set(catalog: &Catalog, call: &Call<api::SetBucketQuota>) -> Reply<BucketView> {
    let (name, quota) = (call.params.bucket.as_str(), parse_quota(call.body()?)?);
    catalog.metadata.set_quota(name, quota).await?;
    tracing::info!(bucket = name, ?quota, "a bucket's quota was set");
    let bucket = catalog.metadata.bucket(name).await?;
    catalog.bucket_view(bucket).await
}
