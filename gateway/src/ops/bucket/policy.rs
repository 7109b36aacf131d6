//! Put, Get and DeleteBucketPolicy, and GetBucketPolicyStatus.
//!
//! The metadata checks a new policy against the public access block, under the bucket's lock.

use holdfast_iam::PolicyChecker;
use holdfast_identity::{AccessPolicy, PolicyKind};
use holdfast_metadata::identity::BucketAccessChange;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    BucketInput, BucketPolicyStatus, BucketPolicyText, PolicyWarnings, PutBucketPolicyInput,
};

use crate::ops::Handler;
use crate::ops::error::metadata_failure;

impl Handler {
    pub(crate) async fn put_bucket_policy(
        &self,
        input: PutBucketPolicyInput,
    ) -> Result<PolicyWarnings, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        let policy = AccessPolicy::parse_stored(&input.text, PolicyKind::Bucket);
        let checker = PolicyChecker {
            metadata: &self.metadata,
            region: Some(self.region.as_str()),
            account: bucket.access.owner.id,
            reader: self.request.identity(),
        };
        let facts = checker.facts(&policy).await.map_err(metadata_failure)?;
        // Reject a new Deny statement that can never match. A policy that is imported from another
        // S3 service is exempt: it is already in effect there, and rejecting it would also drop its
        // valid Deny statements.
        if !self.request.is_internal {
            let checked = policy.check_new_denies(bucket.access.policy.as_deref(), &facts);
            checked
                .map_err(|error| S3Error::message(ErrorCode::MalformedPolicy, error.to_string()))?;
        }
        let change = BucketAccessChange::Policy(Some(input.text));
        self.change_access(&input.bucket, change).await?;
        Ok(PolicyWarnings(
            policy
                .warnings(&facts)
                .iter()
                .map(ToString::to_string)
                .collect(),
        ))
    }

    pub(crate) async fn get_bucket_policy(
        &self,
        input: &BucketInput,
    ) -> Result<BucketPolicyText, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        let text = bucket.policy_text.clone();
        text.map(BucketPolicyText).ok_or_else(|| no_policy(input))
    }

    pub(crate) async fn delete_bucket_policy(&self, input: BucketInput) -> Result<(), S3Error> {
        self.change_access(&input.bucket, BucketAccessChange::Policy(None))
            .await
    }

    pub(crate) async fn get_bucket_policy_status(
        &self,
        input: &BucketInput,
    ) -> Result<BucketPolicyStatus, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        let policy = bucket.access.policy.as_ref();
        Ok(BucketPolicyStatus {
            is_public: policy.ok_or_else(|| no_policy(input))?.is_public(),
        })
    }
}

fn no_policy(input: &BucketInput) -> S3Error {
    S3Error::new(ErrorCode::NoSuchBucketPolicy).with("BucketName", input.bucket.as_str())
}
