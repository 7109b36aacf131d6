//! Authorizes writes that publish attributes chosen by an earlier request. These writes are a
//! rename, the later requests of a multipart upload, and the commit of an atomic group. A group's
//! writes are staged (stored but not visible) until its commit.

use holdfast_identity::{Account, CannedAcl, ConditionValues, Grantee, ObjectAccess, Permission};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::{Attributes, Encryption, Version};
use holdfast_metadata::objects::groups::GroupWrite;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::OperationKind;

use super::check::{Check, VersionLookup};
use super::needs::{self, Need, Scope};
use super::{Object, uses_acls};
use crate::request::Request;

/// The attributes that a write inherits, as the values of condition keys.
#[derive(Clone)]
pub(super) struct Inherited {
    /// The condition keys of the ACL. `None` for a private object of the bucket's owner, because
    /// several different headers could have requested that ACL.
    pub(super) acl: Option<ConditionValues>,
    /// The condition keys of the storage class, the encryption and the website redirect.
    pub(super) headers: ConditionValues,
}

/// Checks that the caller may read the tags of a rename's source, and may set those tags and the
/// source's ACL on `key`.
pub(crate) fn authorize_renamed(
    request: &Request,
    (source, version): (Object<'_>, &Version),
    key: &str,
) -> Result<(), S3Error> {
    if !version.attributes.tags.is_empty() {
        let read = needs::main(OperationKind::GetObjectTagging, None);
        let check = Check::of(request, source).with_stored_version(VersionLookup::Version(version));
        check.require(read)?;
    }
    authorize_inherited(request, Object { key, ..source }, &version.attributes)
}

/// Checks that the caller could have written `object` with these tags and this ACL.
pub(crate) fn authorize_inherited(
    request: &Request,
    object: Object<'_>,
    attributes: &Attributes,
) -> Result<(), S3Error> {
    let access = attributes.access.as_ref();
    let access = access.filter(|_| uses_acls(object.bucket));
    let acl = access.map(|it| acl_keys(it, &object.bucket.access.owner));
    let actions = [
        Some(super::action_of(OperationKind::PutObject)),
        (!attributes.tags.is_empty()).then_some(needs::PUT_OBJECT_TAGGING),
        matches!(acl, Some((_, true))).then_some(needs::PUT_OBJECT_ACL),
    ];
    let mut request = request.clone();
    request.facts.tags.clone_from(&attributes.tags);
    request.facts.inherited = Some(Inherited {
        acl: acl.map(|(keys, _)| keys),
        headers: header_keys(attributes),
    });
    let (check, scope) = (Check::of(&request, object), Scope::Key);
    let mut actions = actions.into_iter().flatten();
    actions.try_for_each(|action| check.require(Need { action, scope }))
}

/// Checks that the caller of a commit may now write or delete a staged key.
pub(crate) fn authorize_staged(
    request: &Request,
    bucket: &BucketContext,
    write: &GroupWrite,
) -> Result<(), S3Error> {
    let kind = if write.is_delete() {
        OperationKind::DeleteObject
    } else {
        OperationKind::PutObject
    };
    let object = Object {
        bucket,
        point: None,
        key: &String::from_utf8_lossy(&write.key),
        version_id: None,
    };
    Check::of(request, object).require(needs::main(kind, None))
}

/// Returns the condition keys of an upload that requests this storage class, encryption and
/// redirect.
fn header_keys(attributes: &Attributes) -> ConditionValues {
    const ENCRYPTION: &str = "s3:x-amz-server-side-encryption";
    let none = ConditionValues::default();
    let mut keys = match &attributes.encryption {
        None => none,
        Some(Encryption::ServerKey) => none.with(ENCRYPTION, "AES256"),
        Some(Encryption::CustomerKey { .. }) => none.with(
            "s3:x-amz-server-side-encryption-customer-algorithm",
            "AES256",
        ),
        Some(Encryption::Kms(kms)) => none.with(ENCRYPTION, "aws:kms").with(
            "s3:x-amz-server-side-encryption-aws-kms-key-id",
            kms.key_id.as_str(),
        ),
    };
    for (key, value) in [
        ("s3:x-amz-storage-class", attributes.storage_class.as_ref()),
        (
            "s3:x-amz-website-redirect-location",
            attributes.headers.get("x-amz-website-redirect-location"),
        ),
    ] {
        if let Some(value) = value {
            keys = keys.with(key, value.as_str());
        }
    }
    keys
}

/// Returns the condition keys of an upload that requests this ACL, and whether it needs
/// `s3:PutObjectAcl`.
fn acl_keys(access: &ObjectAccess, bucket_owner: &Account) -> (ConditionValues, bool) {
    let mut keys = ConditionValues::default();
    if !access.acl.grants_to_others(access.owner.id) {
        return (keys, false);
    }
    let matches_acl = |canned: &CannedAcl| canned.acl(&access.owner, bucket_owner) == access.acl;
    let canned = [
        CannedAcl::BucketOwnerFullControl,
        CannedAcl::BucketOwnerRead,
        CannedAcl::PublicRead,
        CannedAcl::PublicReadWrite,
        CannedAcl::AuthenticatedRead,
        CannedAcl::LogDeliveryWrite,
    ];
    if let Some(canned) = canned.into_iter().find(matches_acl) {
        let keys = keys.with("s3:x-amz-acl", canned.as_str());
        return (keys, canned != CannedAcl::BucketOwnerFullControl);
    }
    for (permission, key) in [
        (Permission::Read, "s3:x-amz-grant-read"),
        (Permission::Write, "s3:x-amz-grant-write"),
        (Permission::ReadAcp, "s3:x-amz-grant-read-acp"),
        (Permission::WriteAcp, "s3:x-amz-grant-write-acp"),
        (Permission::FullControl, "s3:x-amz-grant-full-control"),
    ] {
        let grants = access.acl.grants.iter();
        let grantees: Vec<String> = grants
            .filter(|grant| grant.permission == permission)
            .map(|grant| match &grant.grantee {
                Grantee::Account(account) => format!("id={}", account.canonical_id),
                group => format!("uri={}", group.uri().unwrap_or_default()),
            })
            .collect();
        if !grantees.is_empty() {
            keys = keys.with(key, grantees.join(","));
        }
    }
    (keys, true)
}
