//! The effects of each kind of change to a key (`Kind` in `change.rs`). Each effect is one
//! exhaustive match, so a new kind does not compile until every effect handles it.
//!
//! A change can affect the key's rows, the undo log from which snapshots are read, the change log,
//! a running import, copies to regions, quotas and lifecycle due times.
//!
//! - A key's *head* is its row in `heads`, which serves as its lock and counts its changes (its
//!   *sequence*).
//! - A *fallback* is an overwritten version that is kept until its replacement has reached the
//!   other regions.
//! - A region's *safe point* is the newest state of the bucket of which the region has all objects.
//! - A *fork* is a writable clone of another bucket.

#![deny(clippy::wildcard_enum_match_arm)]

use holdfast_model::history::log::Action;

use super::Edit::{Acl, Class, SourceTags, Tags};
use super::Kind::{
    Adopt, Hide, Inherit, Lock, Remove, Reorder, Retract, SourceLock, Update, Write,
};
use super::dating::LifecycleSchedule;
use super::write::WriteTarget;
use super::{Edit, KeyChange, Kind, Position, rows};
use crate::buckets::quota::Growth;
use crate::error::Result;
use crate::imports::overrides;
use crate::model::{Attributes, Bucket, ChangeEvent, Logged, Version, Versioning};
use crate::objects::heads;
use crate::regions::copying::table::CopyPlan;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes, copying, fallbacks};
use crate::snapshots::log::RecordedChange;
use crate::snapshots::undo_log;
use crate::sql::{Statement, Tx, values};

macro_rules! insert_change {
    ($notification:literal) => {
        concat!(
            "INSERT INTO changes (transaction_id, bucket_id, key, sequence, kind, event, version_id, size, etag, \
             principal, source_address, request_id, at_ms, removed_lock, storage_class, notification) \
             VALUES ($13, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $14, $15, ",
            $notification,
            ")"
        )
    };
}

impl KeyChange<'_> {
    /// The writes to the key's head and to the versions that remain.
    pub(super) fn add_rows<'w>(&'w self, tx: &Tx<'_>, writes: &mut Vec<Statement<'w>>) {
        let WriteTarget { bucket, key, head } = self.target;
        let (target, checksummed_json, at_ms) =
            (&self.target, &self.checksummed_json, head.last_modified_ms);
        match self.kind {
            Write(new, affected, lifecycle) => {
                // The bucket replicates to other stores, which order a key's versions by date. So
                // no two versions may have the same date.
                if bucket.mode.has_routes {
                    writes.push(heads::advance_clock(bucket.id, key, at_ms));
                }
                let superseded = affected.superseded(bucket);
                if let Some(old) = superseded {
                    let due_ms = lifecycle.due_ms_of_noncurrent(key, old, at_ms);
                    writes.push(rows::make_noncurrent(&old.uid, at_ms, due_ms));
                }
                let due_ms = lifecycle.due_ms_of_new_version(key, new, at_ms, superseded.is_none());
                writes.push(rows::insert(new, target, checksummed_json, due_ms));
            }
            Remove(old, ..) | Retract(old) if !old.is_current => {}
            Remove(old, ..) | Retract(old) => {
                // This may have been the key's last version, and in an unversioned bucket it always
                // is. So queue the key's head for deletion.
                writes.push(heads::queue(bucket.id, key, tx.now_ms()));
                if bucket.versioning != Versioning::Unversioned {
                    writes.push(rows::promote_next(bucket.id, key, &old.uid));
                }
            }
            Hide(_) => writes.push(heads::queue(bucket.id, key, tx.now_ms())),
            Adopt(new, Position::Current(old)) => {
                writes.extend(old.map(|old| rows::make_noncurrent(&old.uid, at_ms, None)));
                writes.push(rows::insert(new, target, checksummed_json, None));
            }
            Adopt(new, Position::NoncurrentSince(since_ms)) => {
                writes.push(rows::insert_noncurrent(
                    new,
                    target,
                    checksummed_json,
                    since_ms,
                ));
            }
            Inherit(new) => writes.push(rows::insert(new, target, checksummed_json, None)),
            Update(old, _) => writes.push(rows::set_attributes(&old.uid, checksummed_json)),
            Lock(old, edit, _) => writes.push(rows::set_lock(&old.uid, edit)),
            SourceLock(uid, edit) => writes.push(rows::set_lock(uid, edit)),
            Reorder(old) => writes.push(rows::set_sequence(
                &old.uid,
                head.sequence,
                checksummed_json,
            )),
        }
    }

    /// If the change affects the key's visible object, saves the old state in the undo log, from
    /// which snapshots are read.
    pub(super) fn undo_log(&self) -> Option<Statement<'_>> {
        let gains_region = self.copies.as_ref().is_some_and(|it| !it.0.to.is_empty());
        let visible = match self.kind {
            Write(_, affected, _) => affected.current.and_then(|old| old.object_uid()),
            Remove(old, ..) if old.is_current => old.object_uid(),
            Update(old, Tags(..) | Acl(_)) if old.is_current => Some(&old.uid),
            // The new storage class sends the object to a further region. Log the change, so that
            // the safe point of that region waits for the object.
            Update(old, Class(..)) if old.is_current && gains_region => Some(&old.uid),
            // The visible object stays the same.
            Remove(..) | Update(_, Tags(..) | Acl(_)) | Inherit(_) | Reorder(_) => return None,
            Adopt(_, Position::NoncurrentSince(_)) => return None,
            // Snapshots don't record object locks. Nor do they keep the old storage class: a
            // lifecycle transition re-encodes the blobs, which the snapshots share.
            Lock(..) | SourceLock(..) | Update(_, Class(..)) => return None,
            // A bucket has no snapshots while it is being imported.
            Retract(_) | Hide(_) | Update(_, SourceTags(..)) => return None,
            Adopt(_, Position::Current(_)) => return None,
        };
        let change = (self.target.head.changed_ms, self.recorded.as_deref());
        undo_log::record(&self.target, visible, self.cut, change)
    }

    /// Builds the change log row, which feeds notifications, change feeds and replication to other
    /// buckets.
    pub(super) fn change_log(&self) -> Option<Statement<'_>> {
        // The bucket is locked, so its notification rules can't change before this commits.
        let mut sql =
            insert_change!("COALESCE((SELECT notification FROM buckets WHERE bucket_id = $1), 0)");
        let (origin, mut storage_class) = (None, None);
        let internal = |event| Logged { event, origin };
        let (logged, id, size, etag): (_, &str, u64, &str) = match self.kind {
            Write(new, ..) => (new.logged, &*new.version_id.0, new.size, new.etag),
            Remove(old, _, logged) | Lock(old, _, logged) => {
                (logged, &*old.version_id.0, old.size, &*old.etag)
            }
            Hide(logged) => (logged, "null", 0, ""),
            Update(old, Tags(.., logged)) => (logged, &*old.version_id.0, old.size, &*old.etag),
            Update(old, Class(class, _)) => {
                storage_class = Some(class);
                let logged = internal(ChangeEvent::Transition);
                (logged, &*old.version_id.0, old.size, &*old.etag)
            }
            // The log must record the version's new sequence. Clients were notified when the
            // version was written, so this row triggers no notification.
            Reorder(old) => {
                sql = insert_change!("0");
                let logged = internal(match old.is_delete_marker {
                    true => ChangeEvent::Marker,
                    false => ChangeEvent::Put,
                });
                (logged, &*old.version_id.0, old.size, &*old.etag)
            }
            // The change happened in another store, and must not be sent back there.
            Adopt(..) | Retract(_) | SourceLock(..) | Update(_, SourceTags(..)) => return None,
            // Neither changes an object's content: a fork's clients could already read the
            // inherited object, and an ACL change is not logged as a change of the key.
            Inherit(_) | Update(_, Acl(_)) => return None,
        };
        let WriteTarget { bucket, key, head } = self.target;
        let values = values![
            bucket.id.0,
            key,
            head.sequence,
            logged.event.kind().text(),
            logged.event.text(),
            id,
            size,
            etag,
            logged.origin.and_then(|it| it.principal.as_deref()),
            logged.origin.and_then(|it| it.source_address.as_deref()),
            logged.origin.and_then(|it| it.request_id.as_deref()),
            head.changed_ms,
            head.transaction_id,
            self.removed_lock.as_deref(),
            storage_class
        ];
        Some(Statement::new(sql, values))
    }

    /// While the bucket is being imported, records a client's delete or update, so that the import
    /// does not undo it.
    pub(super) fn import_override(&self, tx: &Tx<'_>) -> Option<Statement<'_>> {
        let WriteTarget { bucket, key, head } = self.target;
        let deleted = |id| overrides::insert(bucket.id, key, id, head.last_modified_ms);
        if !bucket.mode.is_importing() {
            return None;
        }
        match self.kind {
            Remove(old, ..) => Some(deleted(old.version_id.0.as_str())),
            Hide(_) => Some(deleted("null")),
            Update(old, Tags(..) | Acl(_)) => Some(overrides::of_update(&old.uid, tx.now_ms())),
            Lock(old, ..) => Some(overrides::of_update(&old.uid, tx.now_ms())),
            // A client's write needs no record. Its sequence is above those of all imported
            // versions, so the import can't replace it.
            Write(..) => None,
            // These are the import's own changes.
            Adopt(..) | Retract(_) | SourceLock(..) | Update(_, SourceTags(..)) => None,
            // A bucket that is being imported is not a fork, receives no replicas and runs no
            // lifecycle rules.
            Inherit(_) | Reorder(_) | Update(_, Class(..)) => None,
        }
    }

    /// When a noncurrent version is removed before a region has it, passes the age of its pending
    /// copy to the next version. This keeps the region's reported lag accurate.
    pub(super) fn pending_copies(&self, tx: &Tx<'_>) -> Option<Statement<'_>> {
        let WriteTarget { bucket, key, .. } = self.target;
        match self.kind {
            Remove(old, ..) | Retract(old) => (!old.is_current && tx.has_regions())
                .then(|| copying::table::pass_age_to_next_version(bucket.id, key, &old.uid)),
            // For a new version, the calling command queues the copies, because only that command
            // knows which regions already have the bytes.
            Write(..) | Adopt(..) | Inherit(_) => None,
            // The bytes stay. For updates, see `additional_copies`.
            Hide(_) | Update(..) | Lock(..) | SourceLock(..) | Reorder(_) => None,
        }
    }

    /// Marks the key's fallbacks as no longer needed. Otherwise a recovery from the loss of a
    /// region could bring back a deleted object, or prefer a fallback to a newer version.
    pub(super) fn end_fallbacks(&self, tx: &Tx<'_>) -> Option<Statement<'_>> {
        let WriteTarget { bucket, key, .. } = self.target;
        let ends = match self.kind {
            Write(new, affected, _) => affected
                .replaced(bucket)
                .is_some_and(|old| new.is_marker || !old.is_current),
            Remove(old, ..) | Retract(old) => old.version_id.is_null(),
            // No version is removed.
            Hide(_) | Adopt(..) | Inherit(_) | Reorder(_) => false,
            Update(..) | Lock(..) | SourceLock(..) => false,
        };
        (ends && tx.has_regions()).then(|| fallbacks::end(bucket.id, key))
    }

    /// Returns the change's effect on the bucket's totals. Delete markers don't count.
    pub(crate) fn growth(&self) -> Growth {
        let (new, old) = match self.kind {
            Write(new, affected, _) => (Some(new), affected.replaced(self.target.bucket)),
            Adopt(new, _) | Inherit(new) => (Some(new), None),
            Remove(old, ..) | Retract(old) => (None, Some(old)),
            Hide(_) | Update(..) | Lock(..) | SourceLock(..) | Reorder(_) => (None, None),
        };
        let added = new.filter(|it| !it.is_marker).map(|it| it.size);
        let removed = old.filter(|it| !it.is_marker).map(|it| it.size);
        Growth {
            versions: i64::from(added.is_some()) - i64::from(removed.is_some()),
            bytes: added.unwrap_or(0).cast_signed() - removed.unwrap_or(0).cast_signed(),
            part_bytes: -new.map_or(0, |it| it.former_part_bytes.cast_signed()),
        }
    }

    pub(super) const fn is_limited_by_quota(&self) -> bool {
        match self.kind {
            Write(..) | Adopt(..) => true,
            // A fork inherits an object before any change to its key, even a delete. A quota error
            // here would keep the client from freeing space.
            Inherit(_) => false,
            // These add nothing.
            Remove(..) | Retract(_) | Hide(_) | Reorder(_) => false,
            Update(..) | Lock(..) | SourceLock(..) => false,
        }
    }

    /// Sets the lifecycle due times that depend on the key's state after the change.
    pub(super) async fn update_lifecycle(&self, tx: &mut Tx<'_>) -> Result<()> {
        let WriteTarget { bucket, key, .. } = self.target;
        match self.kind {
            Remove(old, ..) => {
                let lifecycle = LifecycleSchedule::of(tx, bucket).await?;
                lifecycle.after_removal(tx, bucket.id, key, old).await
            }
            Update(old, Tags(tags, ..)) => {
                let lifecycle = LifecycleSchedule::of(tx, bucket).await?;
                lifecycle.after_tag_change(tx, key, old, tags).await
            }
            Adopt(new, _) if bucket.lifecycle_generation != 0 && !bucket.mode.is_importing() => {
                let lifecycle = LifecycleSchedule::of(tx, bucket).await?;
                let mut due = lifecycle.after_new_noncurrent(tx, bucket.id, key);
                due.push(rows::advance_lifecycle_due(&new.uid, tx.trusted_ms()));
                tx.run_sequentially(&due).await.map(drop)
            }
            // The end of an import sets the due times of all versions. A fork has no lifecycle
            // rules.
            Adopt(..) | Retract(_) | Hide(_) | Update(_, SourceTags(..)) | Inherit(_) => Ok(()),
            // A write's own statements set the due times. After a transition, the lifecycle worker
            // sets the version's due time.
            Write(..) | Update(_, Class(..)) => Ok(()),
            // No lifecycle rule depends on these changes. A version that is due but locked is
            // checked daily.
            Update(_, Acl(_)) | Lock(..) | SourceLock(..) | Reorder(_) => Ok(()),
        }
    }
}

/// Describes a change for the key's history. The description is stored only if the change also gets
/// an undo log entry.
pub(super) fn recorded(target: &WriteTarget<'_>, kind: Kind<'_>) -> Option<RecordedChange> {
    let (action, logged, uid, size) = match kind {
        Write(new, ..) if new.is_marker => (Action::Deleted, Some(new.logged), Some(new.uid), None),
        Write(new, ..) => (
            Action::Written,
            Some(new.logged),
            Some(new.uid),
            Some(new.size),
        ),
        Remove(old, _, logged) => {
            let action = match target.bucket.versioning {
                Versioning::Unversioned => Action::Deleted,
                Versioning::Enabled | Versioning::Suspended if old.is_marker => {
                    Action::MarkerDeleted
                }
                Versioning::Enabled | Versioning::Suspended => Action::VersionDeleted,
            };
            (action, Some(logged), None, None)
        }
        Update(_, Tags(.., logged)) => (Action::Changed, Some(logged), None, None),
        Update(_, Class(..)) => {
            let (event, origin) = (ChangeEvent::Transition, None);
            (Action::Changed, Some(Logged { event, origin }), None, None)
        }
        Update(_, Acl(_)) => (Action::Changed, None, None, None),
        Retract(_) | Hide(_) | Adopt(..) | Inherit(_) | Reorder(_) => return None,
        Update(_, SourceTags(..)) | Lock(..) | SourceLock(..) => return None,
    };
    Some(RecordedChange::new(
        target.head.changed_ms,
        action,
        logged,
        uid,
        size,
    ))
}

/// Returns the copies that become necessary when a version's attributes change to `new`. These go
/// to the regions whose filters match the new attributes but not the old ones. Regions that no
/// longer match keep their stored or pending copies.
pub(super) fn additional_copies(
    bucket: &Bucket,
    old: &Version,
    new: &Attributes,
    edit: Edit<'_>,
) -> Option<(CopyPlan, StoredBytes, CopyPriority)> {
    let (policies, written_ms, priority) = match edit {
        Tags(_, policies, _) => (policies, Some(old.last_modified_ms), CopyPriority::Written),
        // An imported version counts as a new write, whatever its date.
        SourceTags(_, policies) => (policies, None, CopyPriority::Written),
        // Use backfill priority, because all lifecycle transitions of a day become due at the same
        // time, and must not delay the copies of new writes.
        Class(_, policies) => (policies, Some(old.last_modified_ms), CopyPriority::Older),
        // No filter selects by ACL.
        Acl(_) => return None,
    };
    let [old_plan, mut copy_plan] = [&old.attributes, new].map(|attributes| {
        let mut object = Candidate::new(&old.key, attributes, old.size);
        object.written_ms = written_ms;
        policies.owed(bucket, &object)
    });
    copy_plan
        .to
        .retain(|to| old_plan.to.iter().all(|it| it.region != to.region));
    Some((copy_plan, StoredBytes::Version(old.uid), priority))
}
