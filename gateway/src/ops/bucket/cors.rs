//! CORS rules, stored as a bucket setting.

use holdfast_metadata::identity::BucketContext;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{BucketInput, CorsConfiguration, PutBucketCorsInput};

use crate::ops::Handler;
use crate::ops::error::corrupt;

/// Name of the bucket setting that holds the rules as JSON.
const SETTING: &str = "cors";

impl Handler {
    pub(crate) async fn put_bucket_cors(&self, input: PutBucketCorsInput) -> Result<(), S3Error> {
        let stored = serde_json::to_string(&input.configuration).map_err(corrupt)?;
        self.set_setting(&input.bucket, SETTING, Some(stored)).await
    }

    pub(crate) async fn get_bucket_cors(
        &self,
        input: &BucketInput,
    ) -> Result<CorsConfiguration, S3Error> {
        match self.setting(&input.bucket, SETTING).await? {
            Some(stored) => serde_json::from_str(&stored).map_err(corrupt),
            None => Err(S3Error::new(ErrorCode::NoSuchCORSConfiguration)
                .with("BucketName", input.bucket.as_str())),
        }
    }

    pub(crate) async fn delete_bucket_cors(&self, input: BucketInput) -> Result<(), S3Error> {
        self.set_setting(&input.bucket, SETTING, None).await
    }
}

/// Returns a bucket's CORS rules, if it has any.
pub(crate) fn stored_cors_rules(
    bucket: &BucketContext,
) -> Result<Option<CorsConfiguration>, S3Error> {
    let stored = bucket.cors.as_deref();
    stored
        .map(serde_json::from_str)
        .transpose()
        .map_err(corrupt)
}
