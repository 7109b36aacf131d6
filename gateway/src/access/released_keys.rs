//! Stops limited keys from widening access to a bucket. A limited key is a root key with a policy
//! (its limit), from `holdfast admin key create`. The module's name refers to the releases before
//! IAM support, which issued such keys.
//!
//! A limit usually allows `s3:*`. Since release 0.6.0, that would include ways to grant access to
//! others, which the key's creator never intended. Policy evaluation refuses the actions that 0.6.0
//! added. This module checks the older actions that can now grant access, for example through an
//! ACL.

use holdfast_identity::{ObjectOwnership, PublicAccessBlock};
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{Operation, OperationKind};

use super::check::refusal;
use super::uses_acls;
use crate::request::Request;

pub(super) fn check_head(request: &Request) -> Result<(), S3Error> {
    if !request.is_legacy_limited_key() {
        return Ok(());
    }
    let (facts, bucket) = (&request.facts, request.bucket.as_deref());
    // If ACLs are disabled, the operation itself refuses a grant, with 400.
    let has_acls = bucket.is_some_and(uses_acls);
    refuse_if(match facts.operation() {
        OperationKind::CreateBucket => facts.grants_to_others() || facts.enables_acls(),
        OperationKind::PutBucketAcl
        | OperationKind::PutObjectAcl
        | OperationKind::DeleteBucketOwnershipControls => has_acls,
        OperationKind::DeletePublicAccessBlock => {
            bucket.is_some_and(|it| it.access.block != PublicAccessBlock::ALL)
        }
        _ => has_acls && facts.creates_object() && facts.grants_to_others(),
    })
}

pub(super) fn check_document(request: &Request, operation: &Operation) -> Result<(), S3Error> {
    let widens_access = match operation {
        Operation::PutPublicAccessBlock(input) => input.block != PublicAccessBlock::ALL,
        Operation::PutBucketOwnershipControls(input) => {
            input.ownership != ObjectOwnership::BucketOwnerEnforced
        }
        _ => false,
    };
    refuse_if(widens_access && request.is_legacy_limited_key())
}

fn refuse_if(widens_access: bool) -> Result<(), S3Error> {
    const MESSAGE: &str = "This access key is limited, so it can't set ACLs, enable them or weaken a \
                           public access block. Use a root key, or the key of a user who has this right.";
    if widens_access {
        return Err(refusal(MESSAGE.to_owned(), MESSAGE.to_owned()));
    }
    Ok(())
}
