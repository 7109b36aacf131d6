//! How much a bucket may hold.

use holdfast_metadata::model::Quota;
use serde::{Deserialize, Serialize};

use crate::buckets::BucketView;
use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Replaces the quota of a bucket.
    SetBucketQuota(bucket): PUT "/admin/v1/buckets/{bucket}/quota",
        QuotaView => BucketView, set;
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

impl From<Quota> for QuotaView {
    fn from(quota: Quota) -> Self {
        Self {
            bytes: quota.bytes,
            objects: quota.objects,
        }
    }
}

impl QuotaView {
    pub(crate) fn validate(self) -> Result<Quota, AdminError> {
        let Self { bytes, objects } = self;
        // What the database counts in.
        let most = i64::MAX.unsigned_abs();
        if [bytes, objects].iter().flatten().any(|limit| *limit > most) {
            return Err(AdminError::invalid(format!(
                "a quota can be at most {most}"
            )));
        }
        Ok(Quota { bytes, objects })
    }
}

/// Gives a bucket this quota in place of the one it has; how the bucket is then.
async fn set(catalog: &Catalog, call: &Call<api::SetBucketQuota>) -> Reply<BucketView> {
    let (name, quota) = (call.params.bucket.as_str(), call.body()?.validate()?);
    catalog.metadata.set_quota(name, quota).await?;
    tracing::info!(bucket = name, ?quota, "a bucket's quota was set");
    let bucket = catalog.metadata.bucket(name).await?;
    catalog.bucket_view(bucket).await
}
