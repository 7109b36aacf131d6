//! Inputs and outputs of the operations on buckets.

pub mod configuration;
pub mod cors;
pub mod lifecycle;
pub mod notification;
pub mod replication;
pub mod website;

use holdfast_identity::ObjectOwnership;
use holdfast_model::timestamp::Timestamp;

use super::acl::AclRequest;
use super::attributes::Owner;
use super::tags::TagSet;
use crate::name::BucketName;

/// CreateBucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBucketInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The body's LocationConstraint: this region or the name of a storage policy. The store
    /// rejects other values with `InvalidLocationConstraint`.
    pub location_constraint: Option<String>,
    /// Whether object lock is enabled, which is permanent. The bucket is then versioned from the
    /// start.
    pub object_lock: bool,
    /// The bucket's tags.
    pub tags: TagSet,
    /// The ACL that the request asks for.
    pub acl: Option<AclRequest>,
    /// `x-amz-object-ownership`. If absent, the server's default applies.
    pub ownership: Option<ObjectOwnership>,
}

/// The response to CreateBucket: `Location: /<bucket>`. If the caller already owns the bucket, the
/// store returns `BucketAlreadyOwnedByYou`. In us-east-1, the request succeeds instead if the
/// bucket already has the requested settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBucketOutput {
    /// The bucket.
    pub bucket: BucketName,
}

/// DeleteBucket. Fails with `NoSuchBucket`, or with `BucketNotEmpty` if any version or delete
/// marker exists. Open uploads are aborted with the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteBucketInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// The response to DeleteBucket: 204.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteBucketOutput {}

/// HeadBucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadBucketInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// The response to HeadBucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadBucketOutput {
    /// The bucket's region.
    pub region: String,
}

/// ListBuckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListBucketsInput {
    /// Lists only names with this prefix.
    pub prefix: Option<String>,
    /// Lists only buckets after this name, which comes from the continuation token.
    pub after: Option<String>,
    /// Maximum number of buckets, from 1 to 10,000. If absent, all are listed, but the store may
    /// still paginate.
    pub max_buckets: Option<u32>,
    /// Lists only buckets of this region.
    pub region: Option<String>,
}

/// The response to ListBuckets, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListBucketsOutput {
    /// The owner of the listed buckets.
    pub owner: Owner,
    /// The buckets.
    pub buckets: Vec<BucketEntry>,
    /// The name after which the next page begins; absent on the last page.
    pub next_after: Option<String>,
}

/// A bucket in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketEntry {
    /// The bucket's name.
    pub name: BucketName,
    /// The creation time.
    pub created: Timestamp,
    /// The bucket's region. As at AWS, it is shown only if the request paginates or filters.
    pub region: String,
}

/// GetBucketLocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetBucketLocationInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// The response to GetBucketLocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetBucketLocationOutput {
    /// The bucket's region. As at AWS, `us-east-1` is written as an empty value.
    pub region: String,
}

/// Whether a bucket keeps versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VersioningStatus {
    /// Every write creates a version.
    Enabled,
    /// Writes replace the null version; older versions stay.
    Suspended,
}

impl VersioningStatus {
    /// Returns the status as written in XML.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enabled => "Enabled",
            Self::Suspended => "Suspended",
        }
    }
}

/// PutBucketVersioning. MFA delete is rejected during parsing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketVersioningInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The new versioning status.
    pub status: VersioningStatus,
}

/// The response to PutBucketVersioning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutBucketVersioningOutput {}

/// GetBucketVersioning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetBucketVersioningInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// The response to GetBucketVersioning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GetBucketVersioningOutput {
    /// `None` if versioning was never configured.
    pub status: Option<VersioningStatus>,
}
