//! Buckets and their configuration.

use std::collections::BTreeMap;

use holdfast_macros::boxed;

use super::queries;
use crate::buckets::settings::SetBucketSetting;
use crate::command::CreateBucket;
use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::identity::NewBucketAccess;
use crate::model::{Bucket, BucketId};

/// Buckets.
impl Metadata {
    /// Creates an unversioned bucket that uses `policy`.
    ///
    /// # Errors
    /// `BucketExists`; `NotFound` if there is no such policy.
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

    /// The bucket of this name.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn bucket(&self, name: &str) -> Result<Bucket> {
        let query = async { run_query!(self.reader(Lookup), queries::bucket(name)).map(Some) };
        let found = self.cached(name, query).await?;
        found.ok_or(crate::MetadataError::NoSuchBucket)
    }

    /// Whether a bucket accepts a PutObject of unknown length.
    #[boxed]
    pub async fn accepts_streamed_uploads(&self, bucket: BucketId) -> Result<bool> {
        Ok(self
            .bucket_setting(bucket, STREAMED_UPLOADS)
            .await?
            .is_some())
    }

    /// Sets or removes a bucket's setting.
    ///
    /// # Errors
    /// `NoSuchBucket`.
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
}

const STREAMED_UPLOADS: &str = "streamed_uploads";
