//! The API for a bucket's access settings.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows the published prefixes and the bucket policy of a bucket.
    GetBucketAccess(bucket): GET "/admin/v1/buckets/{bucket}/access",
        () => BucketAccessView;
    /// Publishes or unpublishes prefixes of a bucket, or replaces its bucket policy.
    ChangeBucketAccess(bucket): POST "/admin/v1/buckets/{bucket}/access",
        BucketAccessRequest => BucketAccessView;
}

/// What everyone may do with a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketAccessView {
    /// The published prefixes. The empty one stands for the whole bucket.
    pub published: Vec<String>,
    /// Whether the public access block keeps the published prefixes from taking effect.
    pub blocked: bool,
    /// Whether a Deny of the bucket policy can refuse anonymous reads of a published prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_denied: bool,
    /// Whether another statement or the bucket's ACL grants something to everyone.
    pub otherwise_public: bool,
    /// Whether single objects can be public by their own ACLs.
    pub public_object_acls: bool,
    /// The grants of the bucket's ACL to others than its owner that are in effect, such as `READ for everyone`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acl_grants: Vec<String>,
    /// The bucket policy without the published prefixes. Only a GET returns it.
    pub policy: Option<String>,
    /// The parts of the given policy that can never match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A change of access. What it does not name stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BucketAccessRequest {
    /// First unpublishes all prefixes.
    pub unpublish_all: bool,
    /// Prefixes to unpublish.
    pub unpublish: Vec<String>,
    /// Prefixes to publish, as plain text. The empty one stands for the whole bucket.
    pub publish: Vec<String>,
    /// Replaces the other statements of the bucket policy. The empty text removes them.
    pub policy: Option<String>,
}
