//! Changes to who may access a bucket or an object.

pub(crate) mod backup_objects;
pub(crate) mod bucket;
mod methods;
pub(crate) mod object_acl;
pub(crate) mod object_tags;

use holdfast_identity::{AccountId, Acl, ObjectAccess, ObjectOwnership, PublicAccessBlock};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::{BucketId, VersionSelector};

/// The owner and access settings of a new bucket. By default it is a private bucket of the *first
/// account*, the built-in account that every store has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewBucketAccess {
    /// Its owner.
    pub owner: AccountId,
    /// The bucket's ACL, or `None` for a private bucket.
    pub acl: Option<Acl>,
    /// Its ownership controls.
    pub ownership: ObjectOwnership,
    /// The public access block, if the bucket has one.
    pub block: Option<PublicAccessBlock>,
}

impl Default for NewBucketAccess {
    fn default() -> Self {
        Self {
            owner: AccountId::FIRST,
            acl: None,
            ownership: ObjectOwnership::BucketOwnerEnforced,
            block: Some(PublicAccessBlock::ALL),
        }
    }
}

/// A change of a bucket's access settings. `None` deletes the setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketAccessChange {
    /// The bucket policy. It is stored byte for byte.
    Policy(Option<String>),
    /// The bucket's ACL.
    Acl(Acl),
    /// Ownership controls. A bucket without them behaves as with `ObjectWriter`.
    Ownership(Option<ObjectOwnership>),
    /// The public access block. A bucket without one blocks nothing.
    Block(Option<PublicAccessBlock>),
    /// The website configuration, which only the gateway reads.
    Website(Option<String>),
    /// Changes nothing, and fails with `IamConflict` unless the bucket still has these settings. In
    /// [`Self::All`] it guards a policy that was read, edited and is written back.
    Expect {
        /// The bucket policy, byte for byte.
        policy: Option<String>,
        /// The public access block that is in force.
        block: PublicAccessBlock,
    },
    /// Several changes in order, all or none.
    All(Vec<Self>),
}

/// Replaces the ACL of a version. Its id, ETag and Last-Modified stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetObjectAcl {
    /// The bucket that was authorized.
    pub bucket: BucketId,
    /// The key.
    pub key: Vec<u8>,
    /// Which version.
    pub version: VersionSelector,
    /// The `uid` of the version that was authorized. If `version` now selects another one, the
    /// command fails with `SourceChanged`.
    pub expected: Option<Uuid>,
    /// The version's owner and its new ACL.
    pub access: ObjectAccess,
}

/// The user or account that began a multipart upload, as listings show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initiator {
    /// A user's ARN, or an account's canonical id.
    pub id: String,
    /// The user's or account's name.
    pub display_name: String,
}

/// Why a change of access settings or accounts is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    /// S3's 403 `AccessDenied`.
    #[error(
        "the policy is public, and the bucket has BlockPublicPolicy: change its public access block first"
    )]
    PublicPolicyBlocked,
    /// S3's 403 `AccessDenied`; for a new bucket 400 `InvalidBucketAclWithBlockPublicAccessError`.
    #[error(
        "the ACL is public, and the bucket has BlockPublicAcls: change its public access block first"
    )]
    PublicAclBlocked,
    /// S3's 403 `AccessDenied`. Holds the webhook or remote bucket that a rule names.
    #[error(
        "{0} does not exist or is not granted to the bucket's account: ask the operator for a grant"
    )]
    NotGranted(String),
    /// S3's 400 `AccessControlListNotSupported`.
    #[error(
        "the bucket has BucketOwnerEnforced, which disables ACLs: use a bucket policy or change its ownership controls"
    )]
    AclsDisabled,
    /// S3's 400 `InvalidBucketAclWithObjectOwnership`.
    #[error(
        "the bucket's ACL grants access to others, which BucketOwnerEnforced does not allow: make the ACL private first"
    )]
    AclGrantsOthers,
    /// S3's 400 `MalformedPolicy`.
    #[error("the bucket policy is malformed: {0}")]
    MalformedPolicy(String),
    /// The account can't be deleted yet.
    #[error("the account still owns buckets: delete them first")]
    AccountHasBuckets,
    /// The built-in first account can't be deleted or renamed.
    #[error("the first account can't be deleted or renamed")]
    FirstAccount,
}
