//! Handlers that limit the requests and bytes per second of a bucket or an access key.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::iam::keys::KeyView;
use holdfast_metadata::model::{NamedRateLimit, RateLimit, RateLimited};

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: limit_bucket, limit_key);

pub(crate) fn rate_limit_view(limit: RateLimit) -> RateLimitView {
    RateLimitView {
        requests_per_second: limit.requests_per_second,
        bytes_per_second: limit.bytes_per_second,
    }
}

/// Replaces a bucket's rate limit, and returns the updated bucket.
async fn limit_bucket(
    catalog: &Catalog,
    call: &Call<api::SetBucketRateLimit>,
) -> Reply<BucketView> {
    let name = call.params.bucket.as_str();
    catalog
        .set_rate_limit(RateLimited::Bucket, name, call.body()?)
        .await?;
    let bucket = catalog.metadata.bucket(name).await?;
    catalog.bucket_view(bucket).await
}

/// Replaces a key's rate limit, and returns the updated key.
async fn limit_key(catalog: &Catalog, call: &Call<api::SetKeyRateLimit>) -> Reply<KeyView> {
    let name = call.params.key.as_str();
    catalog
        .set_rate_limit(RateLimited::Key, name, call.body()?)
        .await?;
    let key = catalog.metadata.key(name).await?;
    let key = key.ok_or_else(|| AdminError::not_found("no such access key"))?;
    let limit = catalog.metadata.rate_limit(RateLimited::Key, name).await?;
    catalog.key_view(key, limit).await
}

impl Catalog {
    /// Returns the number of requests that a rate limit has refused in this process.
    pub(crate) fn rate_refused(&self, of: RateLimited, name: &str) -> u64 {
        self.rate_limits.limits().refused(of, name)
    }

    pub(crate) async fn set_rate_limit(
        &self,
        of: RateLimited,
        name: &str,
        requested: RateLimitView,
    ) -> Result<(), AdminError> {
        // The database stores signed 64-bit integers.
        let allowed = 1..=i64::MAX.unsigned_abs();
        if [requested.requests_per_second, requested.bytes_per_second]
            .iter()
            .flatten()
            .any(|rate| !allowed.contains(rate))
        {
            return Err(AdminError::invalid(format!(
                "a rate limit must be 1 to {}; omit it for no limit",
                allowed.end()
            )));
        }
        let limit = RateLimit {
            requests_per_second: requested.requests_per_second,
            bytes_per_second: requested.bytes_per_second,
        };
        let named = NamedRateLimit {
            of,
            name: name.to_owned(),
            limit,
        };
        self.metadata.set_rate_limit(named).await?;
        tracing::info!(of = of.as_str(), name, ?limit, "a rate limit was set");
        if let Err(error) = self.rate_limits.read().await {
            // The limit is stored, and the next periodic reload picks it up in a few seconds.
            tracing::warn!(%error, "can't load the new rate limit yet");
        }
        Ok(())
    }
}
