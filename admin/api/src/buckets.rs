//! The API for buckets.

pub mod configuration;
pub mod owner;
pub mod quotas;
pub mod rate_limits;
pub mod read_modes;
pub mod retention;
pub mod switches;

use holdfast_model::change::Versioning;
use serde::{Deserialize, Serialize};

use crate::buckets::configuration::BucketConfiguration;
use crate::buckets::quotas::QuotaView;
use crate::buckets::rate_limits::RateLimitView;
use crate::buckets::switches::BucketSwitches;
use crate::endpoint::endpoints;
use crate::endpoint::route::{DeletedView, DoneView};
use crate::status::CountView;

endpoints! {
    /// Lists buckets by name, 100 a page.
    ListBuckets(; after, limit, prefix): GET "/admin/v1/buckets",
        () => BucketsView;
    /// Creates a bucket. In another `account`, this also needs `admin:ManageAccount`.
    CreateBucket: POST "/admin/v1/buckets",
        BucketChange => DoneView, created();
    /// Deletes an empty bucket. This also needs `s3:DeleteBucket`.
    DeleteBucket(bucket): DELETE "/admin/v1/buckets/{bucket}",
        () => DeletedView;
    /// Gives a bucket another storage policy.
    SetBucketStoragePolicy(bucket): PUT "/admin/v1/buckets/{bucket}/policy",
        BucketChange => DoneView;
    /// Shows a bucket's CORS rules, encryption, tags, events and website. This also needs their S3 actions.
    GetBucketConfiguration(bucket): GET "/admin/v1/buckets/{bucket}/configuration",
        () => BucketConfiguration;
    /// Changes a bucket's CORS rules, encryption, tags, events and website, in this order. This also needs their S3 actions.
    ChangeBucketConfiguration(bucket): PUT "/admin/v1/buckets/{bucket}/configuration",
        BucketConfiguration => DoneView;
    /// Ends the protection of a bucket that held the audit log. This also needs `holdfast:ChangeAuditLog`.
    ReleaseAuditBucket(bucket): DELETE "/admin/v1/buckets/{bucket}/audit-log",
        () => DoneView;
}

/// `GET /admin/v1/buckets`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketsView {
    /// Buckets by name.
    pub buckets: Vec<BucketView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketView {
    /// Its name.
    pub name: String,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether it keeps old versions.
    #[cfg_attr(test, schemars(with = "String"))]
    pub versioning: Versioning,
    /// The policy that new objects follow.
    pub policy: String,
    /// Object versions and their bytes.
    pub objects: CountView,
    /// Its quota.
    pub quota: QuotaView,
    /// The usage that counts against its quota, including parts of open uploads; `null` without a quota.
    pub counted: Option<CountView>,
    /// Its rate limit.
    pub rate_limit: RateLimitView,
    /// Requests that this limit has refused since the server started or the limit was set.
    pub rate_refused: u64,
    /// The regions that it is confined to; absent if it is not confined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// Its on/off settings.
    #[serde(flatten)]
    pub switches: BucketSwitches,
    /// Whether its bucket policy or its ACL grants something to everyone.
    pub public: bool,
    /// The bucket is not `public`, but object ACLs or a policy for some networks can admit anonymous requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub conditionally_public: bool,
    /// The name of the account that owns it; `null` while there is only one account.
    pub owner: Option<String>,
}

/// The body of `POST /admin/v1/buckets`, and with only `policy` of
/// `PUT /admin/v1/buckets/NAME/policy`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BucketChange {
    /// The bucket's name; only at creation.
    pub name: Option<String>,
    /// Its storage policy. At creation the default is `default`.
    pub policy: Option<String>,
    /// The name or id of the owning account; only at creation. Default: the first account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}
