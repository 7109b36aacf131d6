//! Buckets and their configuration.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use holdfast_identity::AccountId;

use super::queries;
use crate::buckets::commands::{delete_bucket, set_versioning};
use crate::buckets::quota::account::{self, SetAccountQuota};
use crate::buckets::quota::{self, SetQuota};
use crate::buckets::settings::SetBucketSetting;
use crate::command::CreateBucket;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::identity::NewBucketAccess;
use crate::model::{AccountUsage, Bucket, BucketId, DefaultRetention, Quota, Usage, Versioning};
use crate::objects::object_lock::set_object_lock;

/// Buckets.
impl Metadata {
    /// Creates an unversioned bucket that uses `policy`.
    ///
    /// # Errors
    /// `BucketExists`; `NotFound` if there is no such policy; `Unavailable`, `Database`.
    #[boxed]
    pub async fn create_bucket(
        &self,
        name: &str,
        policy: &str,
        location: Option<String>,
    ) -> Result<Bucket> {
        self.make_bucket(CreateBucket {
            name: name.to_owned(),
            policy: policy.to_owned(),
            location,
            object_lock: false,
            settings: BTreeMap::new(),
            access: NewBucketAccess::default(),
        })
        .await
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// As `create_bucket`; `Refused` if the access settings contradict each other; `NotFound` if
    /// the account does not exist.
    #[boxed]
    pub async fn make_bucket(&self, create: CreateBucket) -> Result<Bucket> {
        self.run(create).await
    }

    /// Creates a bucket with object lock permanently enabled.
    ///
    /// # Errors
    /// As `create_bucket`.
    #[boxed]
    pub async fn create_lockable_bucket(
        &self,
        name: &str,
        policy: &str,
        location: Option<String>,
    ) -> Result<Bucket> {
        self.make_bucket(CreateBucket {
            name: name.to_owned(),
            policy: policy.to_owned(),
            location,
            object_lock: true,
            settings: BTreeMap::new(),
            access: NewBucketAccess::default(),
        })
        .await
    }

    /// Enables object lock on a bucket permanently, and sets the default retention of new versions.
    ///
    /// # Errors
    /// `NoSuchBucket`, `VersioningNotEnabled`; `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn set_object_lock(
        &self,
        bucket: &str,
        default: Option<DefaultRetention>,
    ) -> Result<()> {
        command!(self, set_object_lock(bucket, default))
    }

    /// Deletes a bucket that has no versions or delete markers, and aborts its open uploads. Very
    /// many or very large uploads are removed in later steps (`expire_uploads`).
    ///
    /// # Errors
    /// `NoSuchBucket`, `BucketNotEmpty`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn delete_bucket(&self, name: &str) -> Result<()> {
        command!(self, delete_bucket(name))
    }

    /// The bucket of this name.
    ///
    /// # Errors
    /// `NoSuchBucket`; `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn bucket(&self, name: &str) -> Result<Bucket> {
        let query = async { query!(self.reader(Lookup), queries::bucket(name)).map(Some) };
        let found = self.cached(name, query).await?;
        found.ok_or(crate::MetadataError::NoSuchBucket)
    }

    /// Enables or suspends versioning.
    ///
    /// # Errors
    /// `NoSuchBucket`; `PreconditionFailed` for `Unversioned` if versioning was ever enabled;
    /// `HasObjectLock` for any state but `Enabled` if the bucket has object lock; `Unavailable`,
    /// `Database`.
    #[boxed]
    pub async fn set_versioning(&self, name: &str, versioning: Versioning) -> Result<()> {
        command!(self, set_versioning(name, versioning))
    }

    /// Sets a bucket's quota. The default `Quota` removes it. Existing objects are kept.
    ///
    /// # Errors
    /// `NoSuchBucket`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_quota(&self, bucket: &str, quota: Quota) -> Result<()> {
        self.run(SetQuota {
            bucket: bucket.to_owned(),
            quota,
        })
        .await
    }

    /// Replaces the quota of an account, which holds for all its buckets together.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_account_quota(&self, account: AccountId, quota: Quota) -> Result<()> {
        self.run(SetAccountQuota { account, quota }).await
    }

    /// Returns an account's quota and usage.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn account_usage(&self, account: AccountId) -> Result<AccountUsage> {
        query!(self.reader, account::usage(account))
    }

    /// Returns the usage that counts against a bucket's quota: the number of versions, and the
    /// bytes of the versions and of the parts of open uploads.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn bucket_stored(&self, bucket: BucketId) -> Result<Usage> {
        query!(self.reader, quota::stored(bucket))
    }

    /// Returns the value of a bucket's setting, as the S3 layer wrote it.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn bucket_setting(&self, bucket: BucketId, name: &str) -> Result<Option<String>> {
        query!(self.reader, queries::setting(bucket, name))
    }

    /// Whether a bucket accepts a PutObject of unknown length.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn accepts_streamed_uploads(&self, bucket: BucketId) -> Result<bool> {
        Ok(self
            .bucket_setting(bucket, STREAMED_UPLOADS)
            .await?
            .is_some())
    }

    /// Changes [`Self::accepts_streamed_uploads`].
    ///
    /// # Errors
    /// `NoSuchBucket`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_streamed_uploads(&self, bucket: &str, are_on: bool) -> Result<()> {
        let value = are_on.then(|| "on".to_owned());
        self.set_bucket_setting(bucket, STREAMED_UPLOADS, value)
            .await
    }

    /// Sets or removes a bucket's setting.
    ///
    /// # Errors
    /// `NoSuchBucket`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_bucket_setting(
        &self,
        bucket: &str,
        name: &str,
        value: Option<String>,
    ) -> Result<()> {
        self.run(SetBucketSetting {
            bucket: bucket.to_owned(),
            name: name.to_owned(),
            value,
        })
        .await
    }

    /// Returns the buckets whose names begin with `prefix` and follow `after`, in byte order.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn buckets(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Bucket>> {
        query!(
            self.reader,
            queries::buckets(None, prefix, after, limit.min(MAX_ROWS))
        )
    }

    /// Like `buckets`, for the buckets of one account.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn buckets_of(
        &self,
        owner: AccountId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Bucket>> {
        query!(
            self.reader,
            queries::buckets(Some(owner), prefix, after, limit.min(MAX_ROWS))
        )
    }
}

const STREAMED_UPLOADS: &str = "streamed_uploads";
