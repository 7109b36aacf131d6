//! Buckets and what they are configured with.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use holdfast_identity::AccountId;

use super::{MAX_ROWS, Metadata, Result};
use crate::command::CreateBucket;
use crate::commands::account_quota::{self, SetAccountQuota};
use crate::commands::bucket_settings::SetBucketSetting;
use crate::commands::buckets::{delete_bucket, set_versioning};
use crate::commands::object_lock::set_object_lock;
use crate::commands::quota::{self, SetQuota};
use crate::identity::NewBucketAccess;
use crate::model::{AccountUsage, Bucket, BucketId, DefaultRetention, Quota, Usage, Versioning};
use crate::queries::buckets;

/// Buckets.
impl Metadata {
    /// Makes a bucket, unversioned, that follows `policy`.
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

    /// Makes a bucket.
    ///
    /// # Errors
    /// As `create_bucket`; `Refused` if the access settings contradict each other; `NotFound` without the account.
    #[boxed]
    pub async fn make_bucket(&self, create: CreateBucket) -> Result<Bucket> {
        self.run(create).await
    }

    /// Makes a bucket with versions that can be locked, for ever.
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

    /// Lets a bucket's versions be locked, for ever, and says what new ones get.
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

    /// Deletes a bucket without versions or markers; its open uploads are aborted, very many or very
    /// large ones in steps (`expire_uploads`).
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
        let query = async { query!(self.reader(Lookup), buckets::bucket(name)).map(Some) };
        let found = self.cached(name, query).await?;
        found.ok_or(crate::MetadataError::NoSuchBucket)
    }

    /// Switches versioning on, or suspends it.
    ///
    /// # Errors
    /// `NoSuchBucket`; `PreconditionFailed` for `Unversioned` where it was ever on; `HasObjectLock`
    /// for all but `Enabled`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_versioning(&self, name: &str, versioning: Versioning) -> Result<()> {
        command!(self, set_versioning(name, versioning))
    }

    /// Gives a bucket a quota, or (the default) takes it away. What is there already stays.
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

    /// An account's quota, and what counts against it.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn account_usage(&self, account: AccountId) -> Result<AccountUsage> {
        query!(self.reader, account_quota::usage(account))
    }

    /// What counts against a bucket's quota: versions, and their bytes with those of the parts of
    /// open uploads.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn bucket_stored(&self, bucket: BucketId) -> Result<Usage> {
        query!(self.reader, quota::stored(bucket))
    }

    /// The value of a bucket's setting, as the edge wrote it.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn bucket_setting(&self, bucket: BucketId, name: &str) -> Result<Option<String>> {
        query!(self.reader, buckets::setting(bucket, name))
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

    /// Gives a bucket's setting a value, or takes it away.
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

    /// Buckets whose names begin with `prefix`, after the name `after`, in the order of bytes.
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
            buckets::buckets(None, prefix, after, limit.min(MAX_ROWS))
        )
    }

    /// The same, of one account.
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
            buckets::buckets(Some(owner), prefix, after, limit.min(MAX_ROWS))
        )
    }
}

const STREAMED_UPLOADS: &str = "streamed_uploads";
