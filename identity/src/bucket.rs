//! The access settings of a bucket and of an object.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::named_enum;
use crate::{AccessPolicy, Account, Acl, CannedAcl};

named_enum! {
    /// Decides the owner of new objects. `BucketOwnerEnforced` also switches all ACLs off.
    #[derive(Default)]
    ObjectOwnership {
        #[default]
        BucketOwnerEnforced = "BucketOwnerEnforced",
        BucketOwnerPreferred = "BucketOwnerPreferred",
        ObjectWriter = "ObjectWriter",
    }
}

/// The four switches that keep a bucket private.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Requests that set a public ACL are refused.
    pub block_public_acls: bool,
    /// Public grants in existing ACLs have no effect.
    pub ignore_public_acls: bool,
    /// Requests that set a public bucket policy are refused.
    pub block_public_policy: bool,
    /// A public bucket policy allows nothing outside the owner's account.
    pub restrict_public_buckets: bool,
}

impl PublicAccessBlock {
    /// All switches on: the default.
    pub const ALL: Self = Self::every(true);
    /// All switches off.
    pub const NONE: Self = Self::every(false);

    const fn every(value: bool) -> Self {
        Self {
            block_public_acls: value,
            ignore_public_acls: value,
            block_public_policy: value,
            restrict_public_buckets: value,
        }
    }
}

impl Default for PublicAccessBlock {
    fn default() -> Self {
        Self::ALL
    }
}

/// The settings of a bucket that decide access to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketAccess {
    /// The account that created the bucket.
    pub owner: Account,
    /// The bucket policy.
    pub policy: Option<Arc<AccessPolicy>>,
    /// The bucket's ACL.
    pub acl: Acl,
    /// The ownership controls.
    pub ownership: ObjectOwnership,
    /// The public access block.
    pub block: PublicAccessBlock,
    /// If the bucket is a fork (a writable clone of another bucket, its base): its base, that
    /// bucket's base, and so on. A Deny on reading one of them also applies to this bucket.
    pub bases: Vec<BaseBucket>,
    /// Whether the bucket is protected because the audit log was written to it. The protection
    /// stays until an operator lifts it.
    pub holds_audit_log: bool,
}

/// A bucket from which a fork inherits objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseBucket {
    /// The bucket's name, as used in policies.
    pub name: String,
    /// The bucket's tags, which conditions can test.
    pub tags: BTreeMap<String, String>,
    /// The bucket policy. Only its Denies apply.
    pub policy: Option<Arc<AccessPolicy>>,
}

impl BucketAccess {
    /// Returns the default settings: no policy, ACLs disabled, public access blocked.
    pub fn private(owner: Account) -> Self {
        Self {
            acl: Acl::private(&owner),
            owner,
            policy: None,
            ownership: ObjectOwnership::BucketOwnerEnforced,
            block: PublicAccessBlock::ALL,
            bases: Vec::new(),
            holds_audit_log: false,
        }
    }

    /// Whether a public policy or a public bucket ACL is in effect. Object ACLs are not considered.
    pub fn is_public(&self) -> bool {
        let by_policy = self.has_public_policy() && !self.block.restrict_public_buckets;
        let by_acl = self.uses_acls() && self.acl.is_public() && !self.block.ignore_public_acls;
        by_policy || by_acl
    }

    /// Whether a bucket that is not public can still serve anonymous requests, through object ACLs
    /// or through a policy for certain networks.
    pub fn is_conditionally_public(&self) -> bool {
        let policy = self.policy.as_deref();
        let by_policy = policy.is_some_and(|it| it.may_allow_anonymous() && !it.is_public());
        let by_object_acls = self.uses_acls() && !self.block.ignore_public_acls;
        !self.is_public() && (by_policy || by_object_acls)
    }

    /// Returns the owner of a new object. An anonymous upload (`writer` is `None`) belongs to the
    /// bucket's owner.
    pub fn object_owner<'a>(
        &'a self,
        writer: Option<&'a Account>,
        canned: Option<CannedAcl>,
    ) -> &'a Account {
        match (self.ownership, canned) {
            (ObjectOwnership::BucketOwnerEnforced, _)
            | (ObjectOwnership::BucketOwnerPreferred, Some(CannedAcl::BucketOwnerFullControl)) => {
                &self.owner
            }
            _ => writer.unwrap_or(&self.owner),
        }
    }

    pub(crate) fn uses_acls(&self) -> bool {
        self.ownership != ObjectOwnership::BucketOwnerEnforced
    }

    pub(crate) fn has_public_policy(&self) -> bool {
        self.policy.as_deref().is_some_and(AccessPolicy::is_public)
    }
}

/// The owner and the ACL of one version of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectAccess {
    /// See [`BucketAccess::object_owner`].
    pub owner: Account,
    /// The version's ACL.
    pub acl: Acl,
}

impl ObjectAccess {
    /// Returns the access settings of an object with the ACL `private`.
    pub fn private(owner: Account) -> Self {
        Self {
            acl: Acl::private(&owner),
            owner,
        }
    }
}
