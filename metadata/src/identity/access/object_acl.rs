//! Changes a version's ACL in place, under its key's lock.
//!
//! The key's sequence and time stay the same, and the change log gets no row, because the object's
//! content has not changed.

use holdfast_identity::{Acl, Grant, Grantee, ObjectAccess, Permission};
use holdfast_macros::boxed;

use super::bucket;
use crate::buckets;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::identity::SetObjectAcl;
use crate::objects::heads;
use crate::objects::lookup::versions;
use crate::objects::versions::write::{WriteTarget, read_head};
use crate::objects::versions::{Edit, KeyChange, Kind};
use crate::sql::{Reads, Statement, Tx, values};

#[boxed]
impl Apply for SetObjectAcl {
    type Outcome = ();

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let not_found_error = || self.version.not_found();
        let bucket = buckets::commands::lock_by_id(tx, self.bucket).await?;
        let bucket = bucket.ok_or(MetadataError::NoSuchBucket)?;
        tx.pin.check_bucket(bucket.id, bucket.owner)?;
        // The bucket owner's private ACL is in force even while ACLs are disabled, so it needs no
        // check. Setting it removes any grants that are stored but ignored while ACLs are disabled.
        if self.access.owner.id != bucket.owner || !self.access.acl.is_private(bucket.owner) {
            bucket::check_object_acl(tx, self.bucket, &self.access.acl).await?;
        }
        let lock = "SELECT last_sequence, last_modified_ms, last_transaction, last_arrived_ms FROM heads \
                    WHERE bucket_id = $1 AND key = $2 FOR UPDATE";
        let mut reads = Reads::new();
        let head = reads.add(Statement::new(lock, values![self.bucket.0, &self.key]));
        reads.push(heads::record_arrival(
            &bucket.name,
            &self.key,
            tx.pin.arrived_ms(),
        ));
        let head = tx.fetch_batch(&reads).await?.row(head);
        let head = read_head(&head.ok_or_else(not_found_error)?, tx.pin)?;
        // This verifies the row's checksum, so a damaged row does not get a valid one.
        let version = versions::version(tx, self.bucket, &self.key, &self.version).await?;
        if version.is_delete_marker {
            return Err(not_found_error());
        }
        if self.expected.is_some_and(|uid| uid != version.uid) {
            return Err(MetadataError::SourceChanged);
        }
        let (bucket, key) = (&bucket, &self.key);
        let kind = Kind::Update(&version, Edit::Acl(&self.access));
        KeyChange::apply(tx, WriteTarget { bucket, key, head }, kind).await
    }
}

/// Returns the owner and ACL for an object that is restored from a snapshot. Grants that were
/// revoked since, so that the object's `later` state lacks them, are left out. `None` means private
/// to the bucket's owner.
pub(crate) fn common_access(
    old: Option<&ObjectAccess>,
    later: Option<&ObjectAccess>,
) -> Option<ObjectAccess> {
    let (old, later) = old.zip(later).filter(|it| it.0.owner.id == it.1.owner.id)?;
    Some(ObjectAccess {
        owner: old.owner.clone(),
        acl: common_acl(&old.acl, &later.acl),
    })
}

/// Returns the grants that both ACLs give. The result equals `old` if `later` gives all grants of
/// `old`.
pub(crate) fn common_acl(old: &Acl, later: &Acl) -> Acl {
    let covers = |grants: &[Grant], wanted: &Grant| {
        grants.iter().any(|it| {
            let is_same = match (&it.grantee, &wanted.grantee) {
                (Grantee::Account(a), Grantee::Account(b)) => a.id == b.id,
                (a, b) => a == b,
            };
            is_same && [wanted.permission, Permission::FullControl].contains(&it.permission)
        })
    };
    let mut grants = old.grants.clone();
    grants.retain(|it| covers(&later.grants, it));
    for grant in &later.grants {
        if covers(&old.grants, grant) && !covers(&grants, grant) {
            grants.push(grant.clone());
        }
    }
    Acl { grants }
}
