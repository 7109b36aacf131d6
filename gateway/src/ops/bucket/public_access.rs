//! A bucket's public access block and ownership controls. All changes to a bucket's access settings
//! go through this module.

use holdfast_metadata::identity::{AccessRefusal, BucketAccessChange};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketInput, OwnershipControls, PublicAccessBlockConfiguration,
    PutBucketOwnershipControlsInput, PutPublicAccessBlockInput,
};

use crate::ops::Handler;
use crate::ops::error::Target;

/// The stored value of a setting that is reported as absent while its default stays in effect.
const DELETED_MARKER: &str = "\"deleted\"";

impl Handler {
    /// Changes the access settings of the bucket that the request was authorized for.
    pub(crate) async fn change_access(
        &self,
        name: &BucketName,
        change: BucketAccessChange,
    ) -> Result<(), S3Error> {
        let id = self.bucket_context(name).await?.bucket.id;
        let changed = self.metadata.change_bucket_access(id, change).await;
        changed.map_err(|error| Target::bucket(name).error(error))
    }

    pub(crate) async fn put_public_access_block(
        &self,
        input: PutPublicAccessBlockInput,
    ) -> Result<(), S3Error> {
        let change = BucketAccessChange::Block(Some(input.block));
        self.change_access(&input.bucket, change).await
    }

    pub(crate) async fn get_public_access_block(
        &self,
        input: &BucketInput,
    ) -> Result<PublicAccessBlockConfiguration, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        let block = bucket.public_access_block;
        block
            .map(PublicAccessBlockConfiguration)
            .ok_or_else(|| not_found_error(ErrorCode::NoSuchPublicAccessBlockConfiguration, input))
    }

    pub(crate) async fn delete_public_access_block(
        &self,
        input: BucketInput,
    ) -> Result<(), S3Error> {
        self.delete_safeguard(
            &input,
            "public_access_block",
            BucketAccessChange::Block(None),
        )
        .await
    }

    pub(crate) async fn put_ownership_controls(
        &self,
        input: PutBucketOwnershipControlsInput,
    ) -> Result<(), S3Error> {
        let change = BucketAccessChange::Ownership(Some(input.ownership));
        self.change_access(&input.bucket, change).await
    }

    pub(crate) async fn get_ownership_controls(
        &self,
        input: &BucketInput,
    ) -> Result<OwnershipControls, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        let ownership = bucket.ownership_controls;
        ownership
            .map(OwnershipControls)
            .ok_or_else(|| not_found_error(ErrorCode::OwnershipControlsNotFoundError, input))
    }

    pub(crate) async fn delete_ownership_controls(
        &self,
        input: BucketInput,
    ) -> Result<(), S3Error> {
        self.delete_safeguard(
            &input,
            "ownership_controls",
            BucketAccessChange::Ownership(None),
        )
        .await
    }

    /// Deletes a public access block or ownership controls.
    ///
    /// A bucket-limited key from `holdfast admin key create` must not be able to weaken a bucket's
    /// protection. A deletion by such a key therefore only makes the setting appear absent, and the
    /// default stays in effect.
    async fn delete_safeguard(
        &self,
        input: &BucketInput,
        setting: &str,
        deletion: BucketAccessChange,
    ) -> Result<(), S3Error> {
        if self.request.is_legacy_limited_key() {
            let marker = Some(DELETED_MARKER.to_owned());
            return self.set_setting(&input.bucket, setting, marker).await;
        }
        self.change_access(&input.bucket, deletion).await
    }
}

fn not_found_error(code: ErrorCode, input: &BucketInput) -> S3Error {
    S3Error::new(code).with("BucketName", input.bucket.as_str())
}

/// Returns the S3 error for a policy, ACL or setting that conflicts with the bucket's other access
/// settings.
pub(crate) fn refusal(refusal: &AccessRefusal) -> S3Error {
    let code = match refusal {
        AccessRefusal::PublicPolicyBlocked | AccessRefusal::PublicAclBlocked => {
            ErrorCode::AccessDenied
        }
        AccessRefusal::NotGranted(_) => ErrorCode::AccessDenied,
        AccessRefusal::AclsDisabled => ErrorCode::AccessControlListNotSupported,
        AccessRefusal::AclGrantsOthers => ErrorCode::InvalidBucketAclWithObjectOwnership,
        AccessRefusal::MalformedPolicy(_) => ErrorCode::MalformedPolicy,
        AccessRefusal::AccountHasBuckets | AccessRefusal::FirstAccount => ErrorCode::InvalidRequest,
    };
    S3Error::message(code, format!("The request is refused: {refusal}."))
}
