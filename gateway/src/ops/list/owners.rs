//! The owners and initiators that listings show.

use holdfast_identity::{BucketAccess, Identity, ObjectOwnership};
use holdfast_metadata::identity::Initiator;
use holdfast_metadata::model::{Attributes, Upload};
use holdfast_s3::op::Owner;

/// Returns the owner of an object, or `None` if it is the bucket's owner.
pub(crate) fn of_object(bucket: &BucketAccess, object: &Attributes) -> Option<Owner> {
    let stored = object.access.as_ref()?;
    let acls_apply = bucket.ownership != ObjectOwnership::BucketOwnerEnforced;
    acls_apply.then(|| Owner::from(&stored.owner))
}

/// Returns the owner and the initiator of an upload.
pub(crate) fn of_upload(bucket: &BucketAccess, upload: &Upload) -> (Owner, Owner) {
    let owner = of_object(bucket, &upload.attributes).unwrap_or_else(|| Owner::from(&bucket.owner));
    let initiator = match upload.attributes.initiator.clone() {
        Some(Initiator { id, display_name }) => Owner { id, display_name },
        None => owner.clone(),
    };
    (owner, initiator)
}

/// Returns the initiator to store with a new upload, or `None` for the bucket's owner and for
/// anonymous callers.
pub(crate) fn initiator(bucket: &BucketAccess, caller: Option<&Identity>) -> Option<Initiator> {
    let caller = caller?;
    match &caller.user {
        Some(user) => Some(Initiator {
            id: caller.arn(),
            display_name: user.name.to_string(),
        }),
        None if caller.account.id == bucket.owner.id => None,
        None => {
            let Owner { id, display_name } = Owner::from(&caller.account);
            Some(Initiator { id, display_name })
        }
    }
}
