//! Buckets: listed with what they hold, made with a policy, given another one.

use std::collections::BTreeMap;

use holdfast_identity::BucketAccess;
use holdfast_metadata::command::CreateBucket;
use holdfast_metadata::identity::NewBucketAccess;
use holdfast_metadata::model::{Bucket, Versioning};
use holdfast_s3::name::BucketName;
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::quotas::QuotaView;
use crate::rate_limits::RateLimitView;
use crate::route::{Call, DoneView, Reply, done, page_limit};
use crate::status::CountView;
use crate::{Catalog, DEFAULT_POLICY, account_limits, api};

endpoints! {
    on Catalog;
    /// Lists buckets by name, 100 a page.
    ListBuckets(; after, limit, prefix): GET "/admin/v1/buckets",
        () => BucketsView, list;
    /// Creates a bucket. In another `account`, this also needs `admin:ManageAccount`.
    CreateBucket: POST "/admin/v1/buckets",
        BucketChange => DoneView, create, created();
    /// Gives a bucket another storage policy.
    SetBucketStoragePolicy(bucket): PUT "/admin/v1/buckets/{bucket}/policy",
        BucketChange => DoneView, set_policy;
}

/// Buckets on one page: each costs a read of its totals.
const MAX_BUCKETS: usize = 100;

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
    #[serde(default)]
    pub rate_limit: RateLimitView,
    /// Requests that this limit has refused since the server started or the limit was set.
    #[serde(default)]
    pub rate_refused: u64,
    /// The regions that it is confined to; absent if it is not confined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// Whether its bucket policy or its ACL grants something to everyone.
    #[serde(default)]
    pub public: bool,
    /// The bucket is not `public`, but object ACLs or a policy for some networks can admit anonymous requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub conditionally_public: bool,
    /// The name of the account that owns it; `null` while there is only one account.
    #[serde(default)]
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

/// A page: `?prefix=TEXT&after=NAME&limit=N`.
async fn list(catalog: &Catalog, call: &Call<api::ListBuckets>) -> Reply<BucketsView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_BUCKETS, MAX_BUCKETS)?;
    let after = call.params.after.clone();
    let prefix = call.params.prefix.as_deref().unwrap_or_default();
    if prefix.contains(char::is_control) {
        return Err(AdminError::invalid("`prefix` has a control character"));
    }
    // One more than asked for says whether there is another page.
    let found = catalog
        .metadata
        .buckets(prefix, after.as_deref(), limit + 1);
    let mut found = found.await?;
    let more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| more).map(|last| last.name.clone());
    let mut buckets = Vec::with_capacity(found.len());
    for bucket in found {
        buckets.push(catalog.bucket_view(bucket).await?);
    }
    Ok(BucketsView { buckets, next })
}

/// The name of a new bucket.
pub(crate) fn parse_name(name: &str) -> Reply<BucketName> {
    BucketName::parse(name).map_err(|_| {
        AdminError::invalid(format!(
            "`{name}` is not a valid bucket name: use 3 to 63 of a-z, 0-9, `.` and `-`"
        ))
    })
}

async fn create(catalog: &Catalog, call: &Call<api::CreateBucket>) -> Reply<DoneView> {
    let change: BucketChange = call.body_or_default()?;
    call.note_body();
    let name = change.name.unwrap_or_default();
    let bucket = parse_name(&name)?;
    let policy = change.policy.as_deref().unwrap_or(DEFAULT_POLICY);
    catalog.policy(policy).await?;
    let mut access = NewBucketAccess::default();
    if let Some(account) = &change.account {
        // Acting in another account takes the same right as for its users and policies.
        catalog.iam_session(call.caller()?, Some(account)).await?;
        access.owner = account_limits::find(catalog, account).await?.id;
    }
    let create = CreateBucket {
        name: bucket.as_str().to_owned(),
        policy: policy.to_owned(),
        location: None,
        object_lock: false,
        settings: BTreeMap::new(),
        access,
    };
    catalog.metadata.make_bucket(create).await?;
    let done = format!("created bucket {name} with policy {policy}");
    Ok(DoneView { done })
}

async fn set_policy(
    catalog: &Catalog,
    call: &Call<api::SetBucketStoragePolicy>,
) -> Reply<DoneView> {
    let (bucket, change) = (call.params.bucket.as_str(), call.body_or_default()?);
    let Some(policy) = change.policy else {
        return Err(AdminError::invalid("the field `policy` is required"));
    };
    if change.account.is_some() {
        return Err(AdminError::invalid(
            "the owner of a bucket can't be changed",
        ));
    }
    catalog.policy(&policy).await?;
    catalog.metadata.set_bucket_policy(bucket, &policy).await?;
    tracing::info!(bucket, policy, "changed a bucket's storage policy");
    done(format!(
        "new objects in bucket {bucket} use policy {policy}; to convert existing ones, run `holdfast admin \
         bucket reencode {bucket}`"
    ))
}

impl Catalog {
    /// A bucket with what it holds, and what it may.
    pub(crate) async fn bucket_view(&self, bucket: Bucket) -> Result<BucketView, AdminError> {
        let usage = self.metadata.bucket_usage(bucket.id).await?;
        let counted = if bucket.quota.is_none() {
            None
        } else {
            Some(self.metadata.bucket_stored(bucket.id).await?)
        };
        let rate = self.bucket_limit(&bucket).await?;
        let context = self.metadata.request_context(None, Some(&bucket.name));
        let context = context.await?.bucket;
        let access = context.as_ref().map(|context| &context.access);
        let has_accounts = self.metadata.accounts(None, 2).await?.len() > 1;
        let owner = access.filter(|_| has_accounts);
        Ok(BucketView {
            public: access.is_some_and(BucketAccess::is_public),
            conditionally_public: access.is_some_and(BucketAccess::is_conditionally_public),
            owner: owner.map(|access| access.owner.name.clone()),
            rate_limit: rate.limit.into(),
            rate_refused: rate.refused,
            quota: bucket.quota.into(),
            counted: counted.map(CountView::from),
            name: bucket.name,
            created_ms: bucket.created_ms,
            versioning: bucket.versioning,
            policy: bucket.policy,
            objects: usage.into(),
            regions: bucket.regions.iter().map(Region::to_string).collect(),
        })
    }
}
