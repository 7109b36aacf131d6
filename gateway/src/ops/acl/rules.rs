//! Applies ownership controls and the public access block to a requested ACL. Does no I/O.

use holdfast_identity::{
    Account, AccountId, Acl, BucketAccess, CannedAcl, Grant, Grantee, ObjectAccess,
    ObjectOwnership, Permission, PublicAccessBlock,
};
use holdfast_metadata::identity::{AccessRefusal, NewBucketAccess};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    AccessControlPolicy, AclRequest, AclUpdate, ListedGrant, ListedGrantee, Owner, RequestedGrantee,
};

use crate::ops::Compatibility;
use crate::ops::bucket::public_access::refusal;

/// Returns the owner of a new object, or `None` if the bucket has ACLs disabled. `writer` is `None`
/// for an anonymous upload.
pub(super) fn new_object_owner<'a>(
    bucket: &'a BucketAccess,
    writer: Option<&'a Account>,
    requested: Option<&AclRequest>,
) -> Result<Option<&'a Account>, S3Error> {
    if acls_apply(bucket) {
        let canned = match requested {
            Some(AclRequest::Canned(canned)) => Some(*canned),
            _ => None,
        };
        return Ok(Some(bucket.object_owner(writer, canned)));
    }
    // With ACLs disabled, a request may only grant full control to the bucket's owner.
    let is_accepted = match requested {
        None | Some(AclRequest::Canned(CannedAcl::BucketOwnerFullControl)) => true,
        Some(AclRequest::Canned(CannedAcl::Private)) => {
            writer.is_none_or(|writer| writer.id == bucket.owner.id)
        }
        Some(requested) => lists_only_the_owner(bucket, requested),
    };
    if is_accepted {
        Ok(None)
    } else {
        Err(refusal(&AccessRefusal::AclsDisabled))
    }
}

/// Whether the request has one grant: full control for the bucket's owner.
fn lists_only_the_owner(bucket: &BucketAccess, requested: &AclRequest) -> bool {
    matches!(requested, AclRequest::Grants(grants) if matches!(&grants[..], [grant]
        if grant.permission == Permission::FullControl
            && grant.grantee == RequestedGrantee::Id(bucket.owner.canonical_id.clone())))
}

/// Returns the owner and ACL to store. Nothing is stored for the default, a private object of the
/// bucket's owner, so that older releases can still read such an object correctly.
pub(super) fn stored_object_access(
    bucket: &BucketAccess,
    owner: &Account,
    acl: Acl,
) -> Option<ObjectAccess> {
    let is_default = owner.id == bucket.owner.id && acl.is_private(owner.id);
    (!is_default).then(|| ObjectAccess {
        owner: owner.clone(),
        acl,
    })
}

/// Refuses a public ACL under `BlockPublicAcls`.
pub(super) fn check_block(bucket: &BucketAccess, acl: &Acl) -> Result<(), S3Error> {
    if bucket.block.block_public_acls && acl.is_public() {
        return Err(refusal(&AccessRefusal::PublicAclBlocked));
    }
    Ok(())
}

/// Rejects PutBucketAcl and PutObjectAcl if the document names another owner. While ACLs are
/// disabled, only the grant that is already in effect is accepted, because s3cmd writes it back
/// after each copy. In MinIO mode, `private` is accepted too.
pub(super) fn check_update(
    bucket: &BucketAccess,
    owner: &Account,
    update: &AclUpdate,
    compatibility: Compatibility,
) -> Result<(), S3Error> {
    let is_in_force = lists_only_the_owner(bucket, &update.acl)
        || (compatibility.minio && update.acl == AclRequest::Canned(CannedAcl::Private));
    if !acls_apply(bucket) && !is_in_force {
        return Err(refusal(&AccessRefusal::AclsDisabled));
    }
    match &update.owner_id {
        Some(id) if *id != owner.canonical_id => Err(S3Error::message(
            ErrorCode::AccessDenied,
            "The Owner in the ACL is not the current owner. An ACL can't change the owner.",
        )),
        _ => Ok(()),
    }
}

/// Returns the access settings of a new bucket. If the server's default enables ACLs, no public
/// access block is set.
pub(super) fn new_bucket(
    owner: AccountId,
    acl: Acl,
    requested: Option<ObjectOwnership>,
    server_default: ObjectOwnership,
) -> Result<NewBucketAccess, S3Error> {
    let enforced = ObjectOwnership::BucketOwnerEnforced;
    let ownership = requested.unwrap_or(server_default);
    let block = (server_default == enforced).then_some(PublicAccessBlock::ALL);
    if ownership == enforced && acl.grants_to_others(owner) {
        return Err(S3Error::new(ErrorCode::InvalidBucketAclWithObjectOwnership));
    }
    if block.is_some() && acl.is_public() {
        let code = ErrorCode::InvalidBucketAclWithBlockPublicAccessError;
        return Err(S3Error::new(code));
    }
    Ok(NewBucketAccess {
        owner,
        acl: (ownership != enforced && !acl.is_private(owner)).then_some(acl),
        ownership,
        block,
    })
}

/// Returns the effective owner and grants, given the stored ones.
pub(super) fn effective_acl(
    bucket: &BucketAccess,
    owner: &Account,
    acl: &Acl,
) -> AccessControlPolicy {
    let private = Acl::private(&bucket.owner);
    let (owner, acl) = if acls_apply(bucket) {
        (owner, acl)
    } else {
        (&bucket.owner, &private)
    };
    let has_effect =
        |grant: &&Grant| !(bucket.block.ignore_public_acls && grant.grantee.is_public());
    let grants = acl.listed().into_iter().filter(has_effect);
    AccessControlPolicy {
        owner: Owner::from(owner),
        grants: grants.map(listed).collect(),
        version_id: None,
    }
}

fn listed(grant: &Grant) -> ListedGrant {
    let grantee = match &grant.grantee {
        Grantee::Account(account) => ListedGrantee::Account(Owner::from(account)),
        group => ListedGrantee::Group(group.uri().unwrap_or_default()),
    };
    ListedGrant {
        grantee,
        permission: grant.permission,
    }
}

pub(super) fn acls_apply(bucket: &BucketAccess) -> bool {
    bucket.ownership != ObjectOwnership::BucketOwnerEnforced
}

#[cfg(test)]
mod tests {
    use ObjectOwnership::{BucketOwnerEnforced, BucketOwnerPreferred, ObjectWriter};
    use holdfast_s3::op::RequestedGrant;

    use super::*;

    fn guest() -> Account {
        Account {
            id: AccountId::new(2).unwrap(),
            canonical_id: "22".into(),
            name: "guest".into(),
        }
    }

    fn bucket(ownership: ObjectOwnership) -> BucketAccess {
        BucketAccess {
            ownership,
            ..BucketAccess::private(Account::first())
        }
    }

    #[test]
    fn ownership_and_the_canned_acl_decide_the_owner() {
        let (bucket_owner, guest) = (Account::first(), guest());
        let disabled = Err(ErrorCode::AccessControlListNotSupported);
        let full_control = "bucket-owner-full-control";
        for (ownership, writer, acl, expected) in [
            (
                BucketOwnerEnforced,
                Some(&bucket_owner),
                "private",
                Ok(None),
            ),
            (
                BucketOwnerEnforced,
                Some(&bucket_owner),
                "public-read",
                disabled,
            ),
            (BucketOwnerEnforced, Some(&guest), "", Ok(None)),
            (BucketOwnerEnforced, Some(&guest), full_control, Ok(None)),
            (BucketOwnerEnforced, Some(&guest), "private", disabled),
            (
                BucketOwnerPreferred,
                Some(&guest),
                full_control,
                Ok(Some(&bucket_owner)),
            ),
            (BucketOwnerPreferred, Some(&guest), "", Ok(Some(&guest))),
            (ObjectWriter, Some(&guest), full_control, Ok(Some(&guest))),
            (ObjectWriter, None, "", Ok(Some(&bucket_owner))),
        ] {
            let (bucket, requested) = (bucket(ownership), CannedAcl::parse(acl));
            let owner =
                new_object_owner(&bucket, writer, requested.map(AclRequest::Canned).as_ref());
            assert_eq!(owner.map_err(|it| it.code()), expected, "{ownership} {acl}");
        }
    }

    #[test]
    fn disabled_acls_accept_only_full_control_for_the_owner() {
        let accepts = |account: Account, permission| {
            let requested = AclRequest::Grants(vec![RequestedGrant {
                grantee: RequestedGrantee::Id(account.canonical_id),
                permission,
            }]);
            new_object_owner(&bucket(BucketOwnerEnforced), None, Some(&requested)).is_ok()
        };
        assert!(accepts(Account::first(), Permission::FullControl));
        assert!(!accepts(Account::first(), Permission::Read));
        assert!(!accepts(guest(), Permission::FullControl));
    }

    #[test]
    fn only_the_default_access_is_not_stored() {
        let (bucket, bucket_owner, guest) = (bucket(ObjectWriter), Account::first(), guest());
        assert!(
            stored_object_access(&bucket, &bucket_owner, Acl::private(&bucket_owner)).is_none()
        );
        assert!(stored_object_access(&bucket, &guest, Acl::private(&guest)).is_some());
        assert!(stored_object_access(&bucket, &bucket_owner, Acl { grants: vec![] }).is_some());
    }

    #[test]
    fn an_acl_cannot_change_the_owner() {
        let update = AclUpdate {
            acl: AclRequest::Grants(vec![]),
            owner_id: Some(guest().canonical_id),
        };
        let bucket = bucket(ObjectWriter);
        assert!(check_update(&bucket, &guest(), &update, Compatibility::default()).is_ok());
        let error =
            check_update(&bucket, &bucket.owner, &update, Compatibility::default()).unwrap_err();
        assert_eq!(error.code(), ErrorCode::AccessDenied);
    }

    #[test]
    fn a_new_bucket_is_public_only_if_the_server_allows_it() {
        let bucket_owner = Account::first();
        let create = |canned: CannedAcl, requested, default| {
            new_bucket(
                bucket_owner.id,
                canned.acl(&bucket_owner, &bucket_owner),
                requested,
                default,
            )
            .map_err(|error| error.code())
        };
        let public = CannedAcl::PublicRead;
        assert_eq!(
            create(CannedAcl::Private, None, BucketOwnerEnforced),
            Ok(NewBucketAccess::default())
        );
        assert_eq!(
            create(public, Some(ObjectWriter), BucketOwnerEnforced),
            Err(ErrorCode::InvalidBucketAclWithBlockPublicAccessError)
        );
        assert_eq!(
            create(public, Some(BucketOwnerEnforced), ObjectWriter),
            Err(ErrorCode::InvalidBucketAclWithObjectOwnership)
        );
        let open = create(public, None, ObjectWriter).unwrap();
        assert_eq!((open.ownership, open.block), (ObjectWriter, None));
        assert!(open.acl.unwrap().is_public());
    }
}
