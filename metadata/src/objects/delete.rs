//! DeleteObject: creates a delete marker or removes a version.
//!
//! A key's *head* is its row in `heads`, which serves as its lock and counts its changes (its
//! *sequence*). `tx.pin` holds the ids for which the request was authorized, and the request's
//! arrival time.

use holdfast_macros::boxed;

use crate::command::{DeleteObject, DeleteOutcome};
use crate::engine::apply::{Apply, SetKey, SetKind};
use crate::error::{MetadataError, Result};
use crate::model::{Attributes, ChangeCause, ChangeEvent, OpId, VersionId, Versioning};
use crate::objects::groups::GroupWrite;
use crate::objects::groups::staging::{Staged, Staging};
use crate::objects::lock_key::{LockKey, LockScope, LockedState};
use crate::objects::outcomes::Recorded;
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::write::{self, NewVersion};
use crate::objects::versions::{KeyChange, Kind};
use crate::objects::{condition, heads};
use crate::sql::{Counts, Tx, Writes};

#[boxed]
impl Apply for DeleteObject {
    type Outcome = DeleteOutcome;
    const BUFFERS_WRITES: bool = true;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn set_key(&self) -> Option<SetKey> {
        Some(SetKey::new(SetKind::Objects, &self.bucket, &self.key))
    }

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<DeleteOutcome> {
        let version = self.version.exact();
        if version.is_some_and(|it| !it.is_null()) {
            // No later write can reuse this version id. So even a delete that stalled removes the
            // version that the client meant, and its arrival time needs no check.
            tx.pin.write_order = None;
        }
        let lock_scope = match version {
            Some(_) => LockScope::Known,
            // Create a `heads` row even for an unknown key. The row records this delete's arrival
            // time, so that an earlier write that stalled can't create the key afterwards.
            None if tx.pin.write_order.is_some() => LockScope::All,
            None => LockScope::KnownOrVersioned,
        };
        let lock_request = LockKey::new(&self.bucket, &self.key, lock_scope).of_version(version);
        let mut locked = lock_request.run(tx).await?;
        if locked.head.is_none() && locked.bucket.mode.is_importing() {
            // An import may be about to create the key. Lock the key although it has no head yet,
            // so that this delete and that import run one after the other.
            locked = LockKey::new(&self.bucket, &self.key, LockScope::All)
                .of_version(version)
                .run(tx)
                .await?;
        }
        let existing = locked.existing.as_ref();
        condition::check_delete(&self.condition, existing)?;
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &self.op, tx.now_ms());
        let (mut row_counts, outcome) = match (version, locked.bucket.versioning) {
            (Some(version_id), _) => {
                let outcome = DeleteOutcome {
                    version_id: Some(version_id.clone()),
                    delete_marker: existing.is_some_and(|existing| existing.is_marker),
                };
                (self.remove(tx, &locked, writes).await?, outcome)
            }
            (None, Versioning::Unversioned) => {
                let outcome = DeleteOutcome {
                    version_id: None,
                    delete_marker: false,
                };
                (self.remove(tx, &locked, writes).await?, outcome)
            }
            (None, Versioning::Enabled | Versioning::Suspended) => {
                self.put_marker(tx, &locked, writes).await?
            }
        };
        recorded.check(&mut row_counts)?;
        Ok(outcome)
    }
}

#[boxed]
impl Apply for Staged<DeleteObject> {
    type Outcome = DeleteOutcome;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.write.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<DeleteOutcome> {
        let delete = &self.write;
        if delete.version.exact().is_some() {
            return Err(MetadataError::NoSuchVersion);
        }
        let group_key = (delete.bucket.as_str(), &self.group, delete.key.as_slice());
        let staging = Staging::begin(tx, group_key, None).await?;
        let write = GroupWrite {
            condition: delete.condition.clone(),
            ..staging.write(ChangeEvent::Delete)
        };
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &delete.op, tx.now_ms());
        let (mut row_counts, staged) = staging.finish(tx, write, writes).await?;
        recorded.check(&mut row_counts)?;
        Ok(DeleteOutcome {
            delete_marker: staged.version_id.is_some(),
            version_id: staged.version_id,
        })
    }
}

impl DeleteObject {
    /// Removes the version that was found, if any. If none was found in an unversioned bucket that
    /// is being imported, records the delete so that the source's object is hidden.
    async fn remove<'w>(
        &'w self,
        tx: &mut Tx<'_>,
        locked: &LockedState,
        mut writes: Writes<'w>,
    ) -> Result<Counts> {
        let logged = self.origin.logs(match self.origin.cause {
            ChangeCause::Lifecycle => ChangeEvent::ExpireDelete,
            _ => ChangeEvent::Delete,
        });
        match &locked.existing {
            Some(existing) => {
                let target = locked.target(&self.key)?;
                let kind = Kind::Remove(existing, self.bypass, logged);
                let change = KeyChange::new(tx, target, kind, Disposal::Now)?;
                change.run(tx, writes).await
            }
            None => {
                let (bucket, targets_null_version) = (
                    &locked.bucket,
                    self.version.exact().is_none_or(VersionId::is_null),
                );
                if bucket.mode.is_importing()
                    && bucket.versioning == Versioning::Unversioned
                    && targets_null_version
                {
                    let target = locked.target(&self.key)?;
                    KeyChange::apply(tx, target, Kind::Hide(logged)).await?;
                } else if locked.head.is_some() && tx.pin.write_order.is_some() {
                    writes.push(heads::queue(bucket.id, &self.key, tx.now_ms()));
                }
                tx.execute_batch(&writes).await
            }
        }
    }

    /// Creates a delete marker. If versioning is suspended, the marker replaces the null version.
    async fn put_marker(
        &self,
        tx: &mut Tx<'_>,
        locked: &LockedState,
        writes: Writes<'_>,
    ) -> Result<(Counts, DeleteOutcome)> {
        let attributes = Attributes::default();
        let logged = self.origin.logs(match self.origin.cause {
            ChangeCause::Lifecycle => ChangeEvent::ExpireMarker,
            _ => ChangeEvent::Marker,
        });
        let marker = NewVersion::marker(&locked.bucket, &attributes, logged);
        let (target, current) = (locked.target(&self.key)?, locked.existing.as_ref());
        let changed = write::replace(tx, target, current, &marker, writes).await?;
        let outcome = DeleteOutcome {
            version_id: Some(marker.version_id),
            delete_marker: true,
        };
        Ok((changed, outcome))
    }
}
