//! Handlers that list buckets with their usage, create and delete them, and change their storage
//! policy.

pub(crate) mod configuration;
pub(crate) mod owner;
pub(crate) mod quotas;
pub(crate) mod rate_limits;
pub(crate) mod read_modes;
pub(crate) mod retention;
pub(crate) mod switches;

use std::collections::BTreeMap;

use holdfast_admin_api::buckets::{BucketChange, BucketView, BucketsView};
use holdfast_admin_api::endpoint::route::{DeletedView, DoneView};
use holdfast_admin_api::status::CountView;
use holdfast_admin_api::{DEFAULT_POLICY, api};
use holdfast_identity::BucketAccess;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::CreateBucket;
use holdfast_metadata::identity::{AUDIT_LOG_SETTING, NewBucketAccess};
use holdfast_metadata::imports::Import;
use holdfast_metadata::model::{Bucket, RateLimited, Usage};
use holdfast_s3::name::BucketName;
use holdfast_types::Region;

use crate::buckets::quotas::quota_view;
use crate::buckets::rate_limits::rate_limit_view;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, done, handlers, page_limit};
use crate::iam::{account_limits, bucket_access};
use crate::settings::gateways::minio_compat;
use crate::snapshots::truncate_page;

handlers!(Catalog: list, create, delete, set_policy, release_audit_bucket);

/// Maximum number of buckets per page. Each bucket costs a query for its totals.
const MAX_BUCKETS: usize = 100;

/// Lists one page of buckets: `?prefix=TEXT&after=NAME&limit=N`.
async fn list(catalog: &Catalog, call: &Call<api::ListBuckets>) -> Reply<BucketsView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_BUCKETS, MAX_BUCKETS)?;
    let after = call.params.after.clone();
    let prefix = call.params.prefix.as_deref().unwrap_or_default();
    if prefix.contains(char::is_control) {
        return Err(AdminError::invalid("`prefix` has a control character"));
    }
    // Fetch one extra bucket to learn whether there is another page.
    let found = catalog
        .metadata
        .buckets(prefix, after.as_deref(), limit + 1);
    let mut found = found.await?;
    let next = truncate_page(&mut found, limit, |last| last.name.clone());
    let mut buckets = Vec::with_capacity(found.len());
    for bucket in found {
        buckets.push(catalog.bucket_view(bucket).await?);
    }
    Ok(BucketsView { buckets, next })
}

/// Parses the name of a new bucket.
pub(crate) fn parse_name(name: &str) -> Reply<BucketName> {
    BucketName::parse(name).map_err(|_| {
        AdminError::invalid(format!(
            "`{name}` is not a valid bucket name: use 3 to 63 of a-z, 0-9, `.` and `-`"
        ))
    })
}

async fn create(catalog: &Catalog, call: &Call<api::CreateBucket>) -> Reply<DoneView> {
    let change: BucketChange = call.body_or_default()?;
    call.audit_body();
    let name = change.name.unwrap_or_default();
    let bucket = parse_name(&name)?;
    let policy = change.policy.as_deref().unwrap_or(DEFAULT_POLICY);
    catalog.policy(policy).await?;
    let mut access = NewBucketAccess::default();
    if minio_compat(&catalog.metadata).await? {
        access.block = None;
    }
    if let Some(account) = &change.account {
        // Creating a bucket in another account requires the same right as managing that account's
        // users and policies.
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
    crate::http::route::done(done)
}

async fn delete(catalog: &Catalog, call: &Call<api::DeleteBucket>) -> Reply<DeletedView> {
    let name = call.params.bucket.as_str();
    let bucket = bucket_access::context(catalog, name).await?;
    bucket_access::authorize(catalog, call.caller()?, &bucket, "s3:DeleteBucket").await?;
    match catalog.metadata.delete_bucket(name).await {
        Ok(()) => deleted(name),
        Err(MetadataError::BucketNotEmpty) => Err(AdminError::conflict(format!(
            "bucket {name} is not empty: first delete its objects, old versions and delete markers with an S3 client"
        ))),
        Err(error) => Err(error.into()),
    }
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
            "this route can't change a bucket's owner: use `holdfast admin bucket move`",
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

async fn release_audit_bucket(
    catalog: &Catalog,
    call: &Call<api::ReleaseAuditBucket>,
) -> Reply<DoneView> {
    let bucket = call.params.bucket.as_str();
    let metadata = &catalog.metadata;
    metadata
        .set_bucket_setting(bucket, AUDIT_LOG_SETTING, None)
        .await?;
    tracing::info!(bucket, "released a bucket of the audit log");
    done(format!(
        "bucket {bucket} is no longer protected; it is protected again if a process writes the audit log to it"
    ))
}

impl Catalog {
    /// Builds the view of a bucket, with its usage, limits and access settings.
    pub(crate) async fn bucket_view(&self, bucket: Bucket) -> Result<BucketView, AdminError> {
        let mut usage = self.metadata.bucket_usage(bucket.id).await?;
        if let Some(import) = self.metadata.imports(Some(bucket.id)).await?.pop() {
            usage = with_uncopied_objects(usage, &import);
        }
        let quota_usage = if bucket.quota.is_none() {
            None
        } else {
            Some(self.metadata.bucket_quota_usage(bucket.id).await?)
        };
        let limit_kind = RateLimited::Bucket;
        let limit = self.metadata.rate_limit(limit_kind, &bucket.name).await?;
        let rate_refused = self.rate_refused(limit_kind, &bucket.name);
        let context = self.metadata.request_context(None, Some(&bucket.name));
        let context = context.await?.bucket;
        let access = context.as_ref().map(|context| &context.access);
        let has_accounts = self.metadata.accounts(None, 2).await?.len() > 1;
        let owner = access.filter(|_| has_accounts);
        Ok(BucketView {
            public: access.is_some_and(BucketAccess::is_public),
            conditionally_public: access.is_some_and(BucketAccess::is_conditionally_public),
            owner: owner.map(|access| access.owner.name.clone()),
            rate_limit: rate_limit_view(limit),
            rate_refused,
            quota: quota_view(bucket.quota),
            counted: quota_usage.map(usage_view),
            switches: switches::read(self, &bucket).await?,
            name: bucket.name,
            created_ms: bucket.created_ms,
            versioning: bucket.versioning,
            policy: bucket.policy,
            objects: usage_view(usage),
            regions: bucket.regions.iter().map(Region::to_string).collect(),
        })
    }
}

/// Adds the objects of an imported bucket that have not been copied yet and are still served from
/// the other store. The figure is an estimate from that store's last listing.
pub(crate) fn with_uncopied_objects(usage: Usage, import: &Import) -> Usage {
    let job = &import.job;
    if job.phase.is_detached() || job.was_copied {
        return usage;
    }
    let combine = |local_total: u64, source_total: u64| match is_served_in_place(import) {
        true => local_total + source_total,
        false => local_total.max(source_total),
    };
    Usage {
        versions: combine(usage.versions, job.total_versions),
        bytes: combine(usage.bytes, job.total_bytes),
    }
}

/// Returns whether the bucket's imported objects exist only in MinIO's files, because there was no
/// space to copy them and moving them has not begun.
pub(crate) fn is_served_in_place(import: &Import) -> bool {
    let volume = import.job.source.volume.as_ref();
    volume.is_some_and(|it| !it.has_fit && it.released_ms.is_none())
}

pub(crate) fn usage_view(usage: Usage) -> CountView {
    CountView {
        count: usage.versions,
        bytes: usage.bytes,
    }
}
