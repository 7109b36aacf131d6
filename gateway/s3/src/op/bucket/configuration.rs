//! A bucket's policy, ownership controls and public access block.

use holdfast_identity::{ObjectOwnership, PublicAccessBlock};

use crate::name::BucketName;

/// An operation whose only parameter is its bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// PutBucketPolicy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketPolicyInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The document exactly as it was sent. It is a valid bucket policy.
    pub text: String,
}

/// The response of GetBucketPolicy: the document exactly as it was put.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketPolicyText(pub String);

/// Warnings for the client, each about a part of a bucket policy, notification configuration or
/// lifecycle rule that was stored but has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyWarnings(pub Vec<String>);

/// The response of GetBucketPolicyStatus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketPolicyStatus {
    /// Whether the policy grants access to callers that it does not name.
    pub is_public: bool,
}

/// PutBucketOwnershipControls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketOwnershipControlsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Who owns new objects, and whether ACLs apply.
    pub ownership: ObjectOwnership,
}

/// The response of GetBucketOwnershipControls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnershipControls(pub ObjectOwnership);

/// PutPublicAccessBlock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutPublicAccessBlockInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The four settings. A setting that the document omits is off.
    pub block: PublicAccessBlock,
}

/// The response of GetPublicAccessBlock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicAccessBlockConfiguration(pub PublicAccessBlock);
