//! The actions that ACL grants allow.

use crate::Permission::{self, Read, ReadAcp, Write, WriteAcp};
use crate::decision::Reason;
use crate::policy::Named;
use crate::{Account, Acl, BucketAccess, Grantee, Identity, ObjectAccess, PublicAccessBlock};

/// A permission in the ACL of the bucket or of the object.
#[derive(Debug, Clone, Copy)]
pub(super) enum AclRight {
    Bucket(Permission),
    Object(Permission),
}

/// The ACL permission that each action requires. `s3:DeleteObjectVersion` is not listed, because
/// WRITE grants it only to the bucket's owner.
const RIGHTS: [(&str, AclRight); 17] = [
    ("s3:GetObject", AclRight::Object(Read)),
    ("s3:GetObjectVersion", AclRight::Object(Read)),
    ("s3:GetObjectAttributes", AclRight::Object(Read)),
    ("s3:GetObjectVersionAttributes", AclRight::Object(Read)),
    ("s3:GetObjectAcl", AclRight::Object(ReadAcp)),
    ("s3:GetObjectVersionAcl", AclRight::Object(ReadAcp)),
    ("s3:PutObjectAcl", AclRight::Object(WriteAcp)),
    ("s3:PutObjectVersionAcl", AclRight::Object(WriteAcp)),
    ("s3:ListBucket", AclRight::Bucket(Read)),
    ("s3:ListBucketVersions", AclRight::Bucket(Read)),
    ("s3:ListBucketMultipartUploads", AclRight::Bucket(Read)),
    ("s3:PutObject", AclRight::Bucket(Write)),
    ("s3:DeleteObject", AclRight::Bucket(Write)),
    ("s3:AbortMultipartUpload", AclRight::Bucket(Write)),
    ("s3:ListMultipartUploadParts", AclRight::Bucket(Write)),
    ("s3:GetBucketAcl", AclRight::Bucket(ReadAcp)),
    ("s3:PutBucketAcl", AclRight::Bucket(WriteAcp)),
];

impl AclRight {
    pub(super) fn for_action(action: &str) -> Option<Self> {
        let entry = RIGHTS.iter().find(|it| it.0.eq_ignore_ascii_case(action));
        entry.map(|(_, right)| *right)
    }

    pub(super) fn for_new_object(action: &str) -> Option<Self> {
        let with_upload = ["s3:PutObjectAcl", "s3:PutObjectTagging"];
        if with_upload.iter().any(|it| it.eq_ignore_ascii_case(action)) {
            return Some(Self::Bucket(Write));
        }
        Self::for_action(action)
    }
}

/// The bucket or object whose owner and ACL decide an action.
pub(super) struct Target<'a> {
    kind: &'static str,
    pub(super) owner: &'a Account,
    acl: &'a Acl,
}

impl<'a> Target<'a> {
    pub(super) const fn bucket(bucket: &'a BucketAccess) -> Self {
        Self {
            kind: "bucket",
            owner: &bucket.owner,
            acl: &bucket.acl,
        }
    }

    pub(super) const fn object(object: &'a ObjectAccess) -> Self {
        Self {
            kind: "object",
            owner: &object.owner,
            acl: &object.acl,
        }
    }

    /// Finds a grant to the request's sender. A grant to the sender's account counts only if
    /// `named` is `ByAccount`, which is used for a sender outside the owner's account.
    pub(super) fn allow(
        &self,
        right: Option<AclRight>,
        identity: Option<&Identity>,
        named: Named,
        block: PublicAccessBlock,
    ) -> Reason<'a> {
        let mut refusal = Reason::NoResourceAllow(None);
        let Some(AclRight::Bucket(needed) | AclRight::Object(needed)) = right else {
            return refusal;
        };
        let account = identity.filter(|_| named == Named::ByAccount);
        for grant in &self.acl.grants {
            let is_grantee = match &grant.grantee {
                Grantee::AllUsers => true,
                Grantee::AuthenticatedUsers => identity.is_some(),
                Grantee::LogDelivery => false,
                Grantee::Account(grantee) => account.is_some_and(|it| it.account.id == grantee.id),
            };
            if !is_grantee || !grant.permission.includes(needed) {
                continue;
            }
            if !(grant.grantee.is_public() && block.ignore_public_acls) {
                return Reason::Grant(self.kind, grant);
            }
            refusal = Reason::Blocked("IgnorePublicAcls");
        }
        refusal
    }
}
