//! `KeyChange`: one change to the versions of a locked key. It is validated first, and then turned
//! into SQL statements.
//!
//! A key's *head* is its row in `heads`, which serves as its lock and counts its changes (its
//! *sequence*). The *null version* is the one version of a key that is written without versioning.
//! A *fallback* is an overwritten version that is kept until its replacement has reached the other
//! regions. A bucket's *history* is the past states that it keeps for snapshots.
//!
//! A single write sends its statements at once. An atomic group first decides the changes of all
//! its keys, and then sends many in one message.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::dating::LifecycleSchedule;
use super::drop_bytes::{Disposal, SliceRemoval};
use super::write::{ExistingVersion, NewVersion, WriteTarget};
use super::{effects, rows};
use crate::buckets::owner::objects::interrupt_move;
use crate::buckets::quota;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, Bypass, Logged, RemovedLock, Retention, Version, Versioning};
use crate::objects::lookup::row_check::{self, Columns};
use crate::objects::object_lock::{self, Unlocked};
use crate::placement::reencode::layout_checks::ClassChange;
use crate::regions::copying::table::{CopyPlan, Policies};
use crate::regions::{CopyPriority, StoredBytes};
use crate::snapshots::undo_log::{self, AfterCut};
use crate::sql::{Counts, Statement, Tx, Writes};
use crate::uploads::release::KeyOrigin;
use holdfast_identity::ObjectAccess;

/// The kind of change to a key. Reading a [`Version`] verifies its checksum, so a corrupt row is
/// never rewritten with a valid checksum.
#[derive(Clone, Copy)]
pub(crate) enum Kind<'c> {
    /// Adds the current version. Unless versioning is enabled, it replaces the null version.
    Write(
        &'c NewVersion<'c>,
        AffectedVersions<'c>,
        &'c LifecycleSchedule,
    ),
    /// Removes a version, if its lock allows that. The next newest becomes current.
    Remove(&'c ExistingVersion, Bypass, Logged<'c>),
    /// An import removes a version that it copied earlier, because the source has since changed or
    /// deleted that version.
    Retract(&'c ExistingVersion),
    /// A client deletes an unversioned object that an import has not copied yet. There is no row to
    /// remove, so the delete is recorded to hide the source's object.
    Hide(Logged<'c>),
    /// Adds an imported version, or a replicated version that is older than existing ones. The
    /// version gets the sequence that the caller has put in the head.
    Adopt(&'c NewVersion<'c>, Position<'c>),
    /// Gives a fork (a writable clone of another bucket) its own row for an object that the fork
    /// has so far read from the original bucket.
    Inherit(&'c NewVersion<'c>),
    /// Changes a version's attributes.
    Update(&'c Version, Edit<'c>),
    /// A client changes a version's lock.
    Lock(&'c ExistingVersion, LockEdit, Logged<'c>),
    /// An import gives a version the lock that it has at the source.
    SourceLock(&'c Uuid, LockEdit),
    /// Moves a version up to the head's sequence. This frees its old sequence for an older
    /// replicated version that arrived late.
    Reorder(&'c Version),
}

#[derive(Clone, Copy)]
pub(crate) enum Edit<'c> {
    Tags(&'c BTreeMap<String, String>, &'c Policies, Logged<'c>),
    /// An import applies the tags of the source.
    SourceTags(&'c BTreeMap<String, String>, &'c Policies),
    /// A lifecycle transition.
    Class(&'c str, &'c Policies),
    Acl(&'c ObjectAccess),
}

#[derive(Clone, Copy)]
pub(crate) enum LockEdit {
    Retention(Option<Retention>),
    LegalHold(bool),
}

#[derive(Clone, Copy)]
pub(crate) enum Position<'c> {
    /// The new version becomes current, above the given previous version.
    Current(Option<&'c ExistingVersion>),
    NoncurrentSince(u64),
}

/// The versions of a key that a new one affects.
#[derive(Clone, Copy)]
pub(crate) struct AffectedVersions<'c> {
    pub(crate) current: Option<&'c ExistingVersion>,
    /// The null version, current or not. It is ignored where versioning is enabled.
    pub(crate) null: Option<&'c ExistingVersion>,
}

impl<'c> AffectedVersions<'c> {
    /// Returns the version that is removed.
    pub(super) fn replaced(self, bucket: &Bucket) -> Option<&'c ExistingVersion> {
        self.null
            .filter(|_| bucket.versioning != Versioning::Enabled)
    }

    /// Returns the version that becomes noncurrent.
    pub(super) fn superseded(self, bucket: &Bucket) -> Option<&'c ExistingVersion> {
        let replaced = self.replaced(bucket).map(|old| old.uid);
        self.current.filter(|it| Some(it.uid) != replaced)
    }
}

/// A validated change, with the values that its statements borrow.
pub(crate) struct KeyChange<'c> {
    pub(super) target: WriteTarget<'c>,
    pub(super) kind: Kind<'c>,
    pub(super) cut: AfterCut,
    /// The new attributes as JSON, with the row's checksum appended. Empty if this kind of change
    /// writes no attributes.
    pub(super) checksummed_json: String,
    /// A [`RemovedLock`] as JSON.
    pub(super) removed_lock: Option<String>,
    /// The change as the key's history shows it, as JSON. `None` in a bucket without history.
    pub(super) recorded: Option<String>,
    /// The version that the change removes, and what happens to its bytes.
    removed: Option<(Unlocked, Disposal)>,
    classes: Option<(ClassChange, Uuid)>,
    /// Copies to the regions that need the version because of this change.
    pub(super) copies: Option<(CopyPlan, StoredBytes, CopyPriority)>,
}

impl<'c> KeyChange<'c> {
    /// Decides and runs a change that needs no other writes.
    pub(crate) async fn apply(
        tx: &mut Tx<'_>,
        target: WriteTarget<'c>,
        kind: Kind<'c>,
    ) -> Result<()> {
        let change = Self::new(tx, target, kind, Disposal::Now)?;
        change.run(tx, Writes::new()).await.map(drop)
    }

    /// Validates a change. Fails if Object Lock, the bucket's history or a later write forbids it.
    /// `disposal` applies to a version that the change removes.
    pub(crate) fn new(
        tx: &Tx<'_>,
        target: WriteTarget<'c>,
        kind: Kind<'c>,
        mut disposal: Disposal,
    ) -> Result<Self> {
        if target.head.is_overtaken {
            return Err(MetadataError::Overtaken);
        }
        let bucket = target.bucket;
        if !matches!(kind, Kind::Adopt(..) | Kind::Retract(_)) {
            bucket.check_writable()?;
        }
        let (mut checksummed_json, mut classes, mut copies) = (String::new(), None, None);
        let (mut removed, mut removed_lock) = (None, None);
        match kind {
            Kind::Write(new, affected, _) => {
                undo_log::check_admitted(bucket, new)?;
                if let Some(old) = affected.replaced(bucket) {
                    // Only the current version becomes a fallback. If the replaced null version is
                    // noncurrent, a region that lags can still serve the previously current
                    // version, which this write does not remove.
                    if new.has_pending_copies && old.is_current && !old.is_marker {
                        disposal = Disposal::Fallback;
                    }
                    removed = Some(object_lock::release_replaced(tx, bucket, old)?);
                    removed_lock = RemovedLock::of(&old.lock, Bypass::No);
                }
                checksummed_json = new.checksummed_attributes(&target)?;
            }
            Kind::Remove(old, bypass, _) => {
                removed = Some(object_lock::release(tx, bucket, old, bypass)?);
                removed_lock = RemovedLock::of(&old.lock, bypass);
            }
            Kind::Retract(old) => {
                removed = Some(object_lock::release(tx, bucket, old, Bypass::No)?)
            }
            // These kinds keep no old version for snapshots, so the limit on the bucket's history
            // does not apply.
            Kind::Adopt(new, _) | Kind::Inherit(new) => {
                checksummed_json = new.checksummed_attributes(&target)?
            }
            Kind::Update(old, edit) => {
                let mut new = old.attributes.clone();
                match edit {
                    Edit::Tags(tags, ..) | Edit::SourceTags(tags, _) => new.tags.clone_from(tags),
                    Edit::Acl(access) => new.access = Some(access.clone()),
                    Edit::Class(class, _) => {
                        new.storage_class = Some(class.to_owned());
                        classes = Some((ClassChange::between(&old.attributes, &new), old.uid));
                    }
                }
                copies = effects::additional_copies(bucket, old, &new, edit);
                checksummed_json = row_check::checksummed_json(&Columns::from(old), &new)?;
            }
            Kind::Reorder(old) => {
                let mut row = Columns::from(old);
                row.sequence = target.head.sequence;
                checksummed_json = row_check::checksummed_json(&row, &old.attributes)?;
            }
            Kind::Hide(_) | Kind::Lock(..) | Kind::SourceLock(..) => {}
        }
        let recorded = (bucket.mode.has_history()).then(|| effects::recorded(&target, kind));
        Ok(Self {
            recorded: recorded.flatten().as_ref().map(json).transpose()?,
            target,
            kind,
            cut: AfterCut::Newest,
            checksummed_json,
            removed_lock: removed_lock.as_ref().map(json).transpose()?,
            removed: removed.map(|version| (version, disposal.within(bucket))),
            classes,
            copies,
        })
    }

    /// Records the change as coming after `cut`. A cut is a boundary in the bucket's history, at
    /// which a snapshot can be read. A transaction that changes several keys passes the same cut
    /// for all of them, so that a snapshot has all of its changes or none.
    pub(crate) fn after(self, cut: AfterCut) -> Self {
        Self { cut, ..self }
    }

    /// Checks the quota, and sends `other_writes` followed by the change. Returns the number of
    /// rows that each of `other_writes` changed.
    pub(crate) async fn run(&self, tx: &mut Tx<'_>, other_writes: Writes<'_>) -> Result<Counts> {
        if self.is_limited_by_quota() {
            quota::check(tx, self.target.bucket, self.growth()).await?;
        }
        let row_counts = self.send(tx, other_writes).await?;
        self.update_lifecycle(tx).await?;
        Ok(row_counts)
    }

    /// Like [`Self::run`], for a caller that checks the quota for several changes together. This
    /// does not update lifecycle due times afterwards, so the change must be a write, or a delete
    /// in an unversioned bucket.
    pub(crate) async fn send(&self, tx: &mut Tx<'_>, other_writes: Writes<'_>) -> Result<Counts> {
        let (WriteTarget { bucket, key, .. }, mut writes) = (self.target, other_writes);
        writes.extend(self.first_writes(tx));
        let not_before_ms = tx.garbage_not_before_ms();
        let dropped = self.uid_to_free();
        let dropped = dropped.map(|uid| SliceRemoval::add(&mut writes, uid, not_before_ms));
        writes.extend(self.writes(tx));
        writes.extend(quota::write(bucket, self.growth()));
        let mut row_counts = tx.execute_batch(&writes).await?;
        if let Some(dropped) = dropped {
            let key_origin = KeyOrigin::AtKey(bucket.id, key);
            dropped.queue_rest(tx, &mut row_counts, key_origin).await?;
        }
        let last = self.last_writes(tx);
        tx.execute_all(&last).await?;
        Ok(row_counts)
    }

    /// Returns the statements of [`Self::send`], so that the caller can pass those of many changes
    /// to [`Tx::run_sequentially`]. The caller updates the bucket's totals itself.
    pub(crate) fn sequential_statements(&self, tx: &Tx<'_>) -> Vec<Statement<'_>> {
        assert!(self.uid_to_free().is_none(), "the slices must be queued");
        [self.first_writes(tx), self.writes(tx), self.last_writes(tx)].concat()
    }

    /// Returns the uid of the removed version, if this transaction frees its bytes.
    fn uid_to_free(&self) -> Option<&Uuid> {
        let (version, disposal) = self.removed.as_ref()?;
        (*disposal == Disposal::Now).then_some(version.uid())
    }

    /// The statements that read the old version's row or slices, and so must run before those are
    /// deleted.
    fn first_writes(&self, tx: &Tx<'_>) -> Vec<Statement<'_>> {
        let mut writes = Vec::from_iter(self.undo_log());
        writes.extend(self.pending_copies(tx));
        if let Some((version, disposal)) = &self.removed {
            writes.extend(disposal.hand_over(version.uid(), tx.now_ms()));
        }
        writes
    }

    fn writes(&self, tx: &Tx<'_>) -> Vec<Statement<'_>> {
        let mut writes = Vec::new();
        writes.extend(self.removed.as_ref().map(|(old, _)| rows::delete(old)));
        writes.extend(self.end_fallbacks(tx));
        self.add_rows(tx, &mut writes);
        writes.extend(self.import_override(tx));
        writes.extend(self.change_log());
        writes.extend(interrupt_move(self.target.bucket, &self.checksummed_json));
        if let Some((classes, uid)) = &self.classes {
            writes.extend(classes.check_blobs_of(uid));
        }
        if let Some((copy_plan, bytes, priority)) = &self.copies {
            writes.extend(copy_plan.stored(bytes, *priority, tx.now_ms()));
        }
        writes
    }

    /// The statements that must see the new version.
    fn last_writes(&self, tx: &Tx<'_>) -> Vec<Statement<'_>> {
        let WriteTarget { bucket, key, .. } = self.target;
        match self.kind {
            Kind::Write(_, affected, lifecycle) if affected.superseded(bucket).is_some() => {
                lifecycle.after_new_noncurrent(tx, bucket.id, key)
            }
            _ => Vec::new(),
        }
    }
}
