//! Put, Get and DeleteBucketWebsite.

use holdfast_metadata::identity::{BucketAccessChange, BucketContext};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{BucketInput, PutBucketWebsiteInput, WebsiteConfiguration};

use crate::ops::Handler;
use crate::ops::error::{Target, corrupt};

impl Handler {
    pub(crate) async fn put_bucket_website(
        &self,
        input: PutBucketWebsiteInput,
    ) -> Result<(), S3Error> {
        let stored = serde_json::to_string(&input.configuration).map_err(corrupt)?;
        self.set_website(&input.bucket, Some(stored)).await
    }

    pub(crate) async fn get_bucket_website(
        &self,
        input: &BucketInput,
    ) -> Result<WebsiteConfiguration, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        stored_website(&bucket)
    }

    pub(crate) async fn delete_bucket_website(&self, input: BucketInput) -> Result<(), S3Error> {
        self.set_website(&input.bucket, None).await
    }

    async fn set_website(&self, name: &BucketName, stored: Option<String>) -> Result<(), S3Error> {
        let bucket = self.bucket(name).await?;
        let change = BucketAccessChange::Website(stored);
        let changed = self.metadata.change_bucket_access(bucket.id, change).await;
        changed.map_err(|error| Target::bucket(name).error(error))?;
        Ok(())
    }
}

/// Returns the bucket's website configuration, or `NoSuchWebsiteConfiguration` if it has none.
pub(crate) fn stored_website(bucket: &BucketContext) -> Result<WebsiteConfiguration, S3Error> {
    match &bucket.website {
        Some(stored) => serde_json::from_str(stored).map_err(corrupt),
        None => Err(S3Error::new(ErrorCode::NoSuchWebsiteConfiguration)
            .with("BucketName", bucket.bucket.name.as_str())),
    }
}
