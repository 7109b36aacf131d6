//! Operations on buckets.
//!
//! A LocationConstraint names this region or a storage policy, which then becomes the bucket's
//! policy. Creating a bucket that already exists fails with `BucketAlreadyOwnedByYou`, or with
//! `BucketAlreadyExists` if another account owns it. The exception is us-east-1, where scripts rely
//! on status 200. There the owner's request succeeds if the bucket already has the requested
//! settings.

pub(crate) mod cors;
mod lifecycle;
mod notifications;
mod pins;
mod policy;
pub(crate) mod public_access;
mod replication;
mod snapshots;
pub(crate) mod website;

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::CreateBucket;
use holdfast_metadata::model::{Bucket, Versioning};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketEntry, CreateBucketInput, CreateBucketOutput, DeleteBucketInput, DeleteBucketOutput,
    GetBucketLocationInput, GetBucketLocationOutput, GetBucketVersioningInput,
    GetBucketVersioningOutput, HeadBucketInput, HeadBucketOutput, ListBucketsInput,
    ListBucketsOutput, Owner, PutBucketVersioningInput, PutBucketVersioningOutput,
    VersioningStatus,
};

use super::Handler;
use super::error::{Target, corrupt, metadata_failure, provoked};
use super::tags;

/// The region in which AWS lets an owner repeat CreateBucket without an error.
const US_EAST_1: &str = "us-east-1";

/// Maximum number of buckets in one page, as on AWS.
const MAX_BUCKETS: u32 = 10_000;

/// Number of buckets fetched by one metadata query.
const BUCKETS_PER_QUERY: usize = 1000;

impl Handler {
    pub(super) async fn create_bucket(
        &self,
        input: CreateBucketInput,
    ) -> Result<CreateBucketOutput, S3Error> {
        let create = CreateBucket {
            name: input.bucket.as_str().to_owned(),
            policy: self.policy_of_location(&input).await?,
            access: self.new_bucket_access(&input).await?,
            location: input.location_constraint.clone(),
            object_lock: input.object_lock,
            settings: tags::setting_of(&input.tags)?.into_iter().collect(),
        };
        let target = Target::bucket(&input.bucket);
        match self.metadata.make_bucket(create.clone()).await {
            Ok(_) => {}
            Err(MetadataError::BucketExists) => self.accept_existing(&input, &create).await?,
            Err(error) => return Err(target.error(error)),
        }
        Ok(CreateBucketOutput {
            bucket: input.bucket,
        })
    }

    /// Succeeds if the existing bucket satisfies the CreateBucket request.
    async fn accept_existing(
        &self,
        input: &CreateBucketInput,
        create: &CreateBucket,
    ) -> Result<(), S3Error> {
        let conflict = |code| S3Error::new(code).with("BucketName", input.bucket.as_str());
        let Some(existing) = self.load_context(None, Some(&input.bucket)).await?.bucket else {
            return Err(provoked(
                "A bucket of this name was being deleted. Please retry.",
            ));
        };
        if existing.bucket.owner != create.access.owner {
            return Err(conflict(ErrorCode::BucketAlreadyExists));
        }
        let is_as_requested = !input.object_lock
            && input.tags.is_empty()
            && existing.bucket.policy == create.policy
            && create
                .access
                .acl
                .as_ref()
                .is_none_or(|acl| *acl == existing.access.acl)
            && input
                .ownership
                .is_none_or(|it| it == existing.access.ownership);
        if self.region.as_str() == US_EAST_1 && is_as_requested {
            return Ok(());
        }
        Err(conflict(ErrorCode::BucketAlreadyOwnedByYou))
    }

    async fn policy_of_location(&self, input: &CreateBucketInput) -> Result<String, S3Error> {
        let Some(location) = input.location_constraint.as_deref() else {
            return Ok(self.default_policy.to_string());
        };
        if location == self.region.as_str() {
            return Ok(self.default_policy.to_string());
        }
        // The prefix `policy:` selects a policy that has the same name as a region.
        let policy = location.strip_prefix("policy:").unwrap_or(location);
        let policy = self.metadata.policy(policy).await;
        match policy.map_err(|e| Target::bucket(&input.bucket).error(e))? {
            Some(policy) => Ok(policy.name),
            None if self.compatibility.any_region && !location.starts_with("policy:") => {
                Ok(self.default_policy.to_string())
            }
            None => Err(S3Error::new(ErrorCode::InvalidLocationConstraint)
                .with("LocationConstraint", location)),
        }
    }

    pub(super) async fn delete_bucket(
        &self,
        input: DeleteBucketInput,
    ) -> Result<DeleteBucketOutput, S3Error> {
        let removed = self.metadata.delete_bucket(input.bucket.as_str()).await;
        removed.map_err(|error| match error {
            MetadataError::Conflict(obstacle) => {
                S3Error::message(ErrorCode::BucketNotEmpty, obstacle)
                    .with("BucketName", input.bucket.as_str())
            }
            other => Target::bucket(&input.bucket).error(other),
        })?;
        Ok(DeleteBucketOutput {})
    }

    pub(super) async fn head_bucket(
        &self,
        input: &HeadBucketInput,
    ) -> Result<HeadBucketOutput, S3Error> {
        self.check_exists(&input.bucket).await?;
        Ok(HeadBucketOutput {
            region: self.region.to_string(),
        })
    }

    pub(super) async fn get_bucket_location(
        &self,
        input: &GetBucketLocationInput,
    ) -> Result<GetBucketLocationOutput, S3Error> {
        // Clients sign their requests for the region returned here, so it is never a policy name.
        self.check_exists(&input.bucket).await?;
        Ok(GetBucketLocationOutput {
            region: self.region.to_string(),
        })
    }

    pub(super) async fn list_buckets(
        &self,
        input: &ListBucketsInput,
    ) -> Result<ListBucketsOutput, S3Error> {
        let caller = self.request.identity();
        let account = &caller.ok_or(S3Error::new(ErrorCode::AccessDenied))?.account;
        let owner = Owner::from(account);
        let prefix = input.prefix.as_deref().unwrap_or_default();
        let region = input.region.as_deref();
        // No bucket name contains NUL, and PostgreSQL rejects text that does.
        if prefix.contains('\0') || region.is_some_and(|it| it != self.region.as_str()) {
            return Ok(ListBucketsOutput {
                owner,
                ..ListBucketsOutput::default()
            });
        }
        let page_size = input.max_buckets.unwrap_or(MAX_BUCKETS).min(MAX_BUCKETS) as usize;
        // Truncating the marker at a NUL does not change which names sort after it.
        let after = input.after.as_ref().and_then(|it| it.split('\0').next());
        let mut after = after.map(str::to_owned);
        let mut buckets: Vec<BucketEntry> = Vec::new();
        let may_list_all = crate::access::may_list_all_buckets(&self.request);
        // One extra entry shows whether another page follows. Several queries may be needed,
        // because the caller may see only a few of the buckets.
        while buckets.len() <= page_size {
            let found = self
                .metadata
                .buckets_of(account.id, prefix, after.as_deref(), BUCKETS_PER_QUERY)
                .await;
            let found = found.map_err(metadata_failure)?;
            for bucket in &found {
                let entry = self.bucket_entry(bucket)?;
                if self.request.is_within_key_limit(&bucket.name)
                    && (may_list_all || crate::access::may_see_bucket(&self.request, &bucket.name))
                {
                    buckets.push(entry);
                }
            }
            if found.len() < BUCKETS_PER_QUERY {
                break;
            }
            after = found.last().map(|last| last.name.clone());
        }
        if !may_list_all && buckets.is_empty() && input.after.is_none() && prefix.is_empty() {
            let message = "The caller may list no bucket, and lacks s3:ListAllMyBuckets.";
            return Err(S3Error::message(ErrorCode::AccessDenied, message));
        }
        let is_truncated = buckets.len() > page_size;
        buckets.truncate(page_size);
        let last = buckets.last().filter(|_| is_truncated);
        let next_after = last.map(|last| last.name.as_str().to_owned());
        Ok(ListBucketsOutput {
            owner,
            buckets,
            next_after,
        })
    }

    fn bucket_entry(&self, bucket: &Bucket) -> Result<BucketEntry, S3Error> {
        Ok(BucketEntry {
            name: BucketName::parse(&bucket.name).map_err(corrupt)?,
            created: Timestamp::from_ms(bucket.created_ms),
            region: self.region.to_string(),
        })
    }

    pub(super) async fn put_bucket_versioning(
        &self,
        input: PutBucketVersioningInput,
    ) -> Result<PutBucketVersioningOutput, S3Error> {
        let versioning = match input.status {
            VersioningStatus::Enabled => Versioning::Enabled,
            VersioningStatus::Suspended => Versioning::Suspended,
        };
        let result = self
            .metadata
            .set_versioning(input.bucket.as_str(), versioning)
            .await;
        result.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        Ok(PutBucketVersioningOutput {})
    }

    pub(super) async fn get_bucket_versioning(
        &self,
        input: &GetBucketVersioningInput,
    ) -> Result<GetBucketVersioningOutput, S3Error> {
        if input.bucket.point().is_some() {
            self.check_exists(&input.bucket).await?;
            return Ok(GetBucketVersioningOutput { status: None });
        }
        let status = match self.bucket(&input.bucket).await?.versioning {
            Versioning::Unversioned => None,
            Versioning::Enabled => Some(VersioningStatus::Enabled),
            Versioning::Suspended => Some(VersioningStatus::Suspended),
        };
        Ok(GetBucketVersioningOutput { status })
    }
}
