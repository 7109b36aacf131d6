//! The statements that add a version to a locked key or remove one, worked out before any is sent.
//!
//! A single write sends them at once. An atomic group first works out the changes of all its keys, and then sends
//! many in one message.

use crate::commands::lifecycle::Dating;
use crate::commands::object_lock;
use crate::commands::quota::{self, Growth};
use crate::commands::release::Place;
use crate::error::MetadataError;
use crate::imports::overrides;
use crate::model::{Bypass, Logged, RemovedLock, Versioning};
use crate::regions::tables::{copies, fallbacks};
use crate::snapshots::undo_log::{self, AfterCut};
use crate::sql::{Counts, Statement, Tx, Writes};
use crate::tables::{heads, versions};
use crate::versions::drop_bytes::{Disposal, Dropping};
use crate::versions::write::{Changed, Existing, NewVersion, Removal, Writing};

/// The versions of a key that a new one affects.
#[derive(Clone, Copy)]
pub(crate) struct Before<'c> {
    pub(crate) current: Option<&'c Existing>,
    /// The null version, current or not. It is not looked at where versioning is enabled.
    pub(crate) null: Option<&'c Existing>,
}

/// See the module.
pub(crate) struct KeyChange<'c> {
    /// What it adds to the bucket's totals. Checking the quota is up to the caller.
    pub(crate) growth: Growth,
    writing: Writing<'c>,
    /// The version that was current, if the key's visible object may change. The undo log records it first.
    recorded: Option<Option<&'c Existing>>,
    cut: AfterCut,
    /// Reads the slices of the version that goes, so it comes before `dropping`.
    before: Option<Statement<'c>>,
    dropping: Option<Dropping>,
    /// What changes in the key's other versions.
    updates: Vec<Statement<'c>>,
    added: Option<Added<'c>>,
    changed: Changed<'c>,
    logged: Option<Logged<'c>>,
    /// Statements that must see what the others have done.
    afterwards: Vec<Statement<'c>>,
}

struct Added<'c> {
    version: &'c NewVersion<'c>,
    attributes: String,
    due_ms: Option<u64>,
}

impl<'c> KeyChange<'c> {
    /// Makes `new` the current version. Where the bucket keeps no versions, the null version makes room.
    pub(crate) fn replacing(
        tx: &Tx<'_>,
        writing: Writing<'c>,
        before: Before<'c>,
        new: &'c NewVersion<'c>,
        dating: &Dating,
        disposal: Disposal,
    ) -> Result<Self, MetadataError> {
        let Writing { bucket, key, head } = writing;
        undo_log::check_admitted(bucket, new)?;
        let replaced = before
            .null
            .filter(|_| bucket.versioning != Versioning::Enabled);
        let stays = before
            .current
            .filter(|it| replaced.is_none_or(|old| old.uid != it.uid));
        let (mut dropping, mut updates, mut afterwards) = (None, Vec::new(), Vec::new());
        if let Some(old) = replaced {
            // An old version is no fallback for what takes its place: the one that was current stays.
            let falls_back = new.is_owed && old.is_current && !old.is_marker;
            let disposal = if falls_back {
                Disposal::Fallback
            } else {
                disposal
            };
            let unlocked = object_lock::release_replaced(tx, bucket, old)?;
            dropping = Some(Dropping::new(tx, unlocked, disposal.within(bucket)));
            // Nor are its own fallbacks, which are older than the version that stays.
            if (new.is_marker || !old.is_current) && tx.has_regions() {
                updates.push(fallbacks::end(bucket.id, key));
            }
        }
        let now_ms = head.last_modified_ms;
        // Other stores order the key's versions by date, so no two may have the same.
        if bucket.mode.has_routes {
            updates.push(heads::advance_clock(bucket.id, key, now_ms));
        }
        if let Some(stays) = stays {
            let due_ms = dating.of_replaced(key, stays, now_ms);
            updates.push(versions::make_noncurrent(&stays.uid, now_ms, due_ms));
            afterwards = dating.one_more_noncurrent(tx, bucket.id, key);
        }
        let removed = replaced.map_or((0, 0), |old| weight(old.is_marker, old.size));
        let added = weight(new.is_marker, new.size);
        let removed_lock = replaced.and_then(|old| RemovedLock::of(&old.lock, Bypass::No));
        Ok(Self {
            growth: Growth {
                versions: added.0 - removed.0,
                bytes: added.1 - removed.1,
                part_bytes: -new.of_parts.cast_signed(),
            },
            writing,
            recorded: Some(before.current),
            cut: AfterCut::Newest,
            before: None,
            dropping,
            updates,
            added: Some(Added {
                version: new,
                attributes: new.sealed_attributes(&writing)?,
                due_ms: dating.of_new(key, new, now_ms, stays.is_none()),
            }),
            changed: Changed {
                version_id: &new.version_id,
                size: new.size,
                etag: new.etag,
                storage_class: None,
                removed_lock: removed_lock
                    .as_ref()
                    .map(crate::commands::json)
                    .transpose()?,
            },
            logged: Some(new.logged),
            afterwards,
        })
    }

    /// Removes one version for good, if its lock lets it go; the next newest becomes the current one.
    pub(crate) fn removing(
        tx: &Tx<'_>,
        writing: Writing<'c>,
        removed: &'c Existing,
        how: Removal<'c>,
        disposal: Disposal,
    ) -> Result<Self, MetadataError> {
        let mut change = Self::unlogged_removal(tx, writing, removed, how.bypass, disposal)?;
        change.logged = Some(how.logged);
        let Writing { bucket, key, head } = writing;
        if bucket.mode.is_importing() {
            change.updates.push(overrides::insert(
                bucket.id,
                key,
                &removed.version_id.0,
                head.last_modified_ms,
            ));
        }
        Ok(change)
    }

    /// The same without a trace, for an import that takes back a version of its own.
    pub(crate) fn unlogged_removal(
        tx: &Tx<'_>,
        writing: Writing<'c>,
        removed: &'c Existing,
        bypass: Bypass,
        disposal: Disposal,
    ) -> Result<Self, MetadataError> {
        let Writing { bucket, key, .. } = writing;
        let unlocked = object_lock::release(tx, bucket, removed, bypass)?;
        let mut updates = Vec::new();
        if removed.version_id.is_null() && tx.has_regions() {
            updates.push(fallbacks::end(bucket.id, key));
        }
        // A key's last version is its current one.
        if removed.is_current {
            updates.push(heads::queue(bucket.id, key, tx.now_ms()));
        }
        // Where there never was versioning a key has one version.
        if removed.is_current && bucket.versioning != Versioning::Unversioned {
            updates.push(versions::promote_next(bucket.id, key, &removed.uid));
        }
        let gone = weight(removed.is_marker, removed.size);
        let removed_lock = RemovedLock::of(&removed.lock, bypass);
        Ok(Self {
            growth: Growth {
                versions: -gone.0,
                bytes: -gone.1,
                part_bytes: 0,
            },
            writing,
            recorded: removed.is_current.then_some(Some(removed)),
            cut: AfterCut::Newest,
            before: (!removed.is_current && tx.has_regions())
                .then(|| copies::pass_age_to_next_version(bucket.id, key, &removed.uid)),
            dropping: Some(Dropping::new(tx, unlocked, disposal.within(bucket))),
            updates,
            added: None,
            changed: Changed {
                removed_lock: removed_lock
                    .as_ref()
                    .map(crate::commands::json)
                    .transpose()?,
                ..removed.changed()
            },
            logged: None,
            afterwards: Vec::new(),
        })
    }

    /// The same change, in a transaction that changes other keys too.
    pub(crate) fn after(self, cut: AfterCut) -> Self {
        Self { cut, ..self }
    }

    /// Sends it behind the writes `with`; how many rows each of those has changed.
    pub(crate) async fn run(
        &self,
        tx: &mut Tx<'_>,
        with: Writes<'_>,
    ) -> Result<Counts, MetadataError> {
        let mut writes = with;
        writes.extend(self.first_writes());
        let dropping = self.dropping.as_ref();
        let dropped = dropping.and_then(|dropping| dropping.add_to(&mut writes));
        writes.extend(self.writes());
        writes.extend(quota::write(self.writing.bucket, self.growth));
        let mut changed = tx.execute_batch(&writes).await?;
        if let Some(dropped) = dropped {
            let place = Place::AtKey(self.writing.bucket.id, self.writing.key);
            dropped.queue_rest(tx, &mut changed, place).await?;
        }
        tx.execute_all(&self.afterwards).await?;
        Ok(changed)
    }

    /// Its statements for [`Tx::fetch_in_turn`], without the bucket's totals. Not with [`Disposal::Now`].
    pub(crate) fn in_turn(&self) -> Vec<Statement<'_>> {
        let before = Vec::from_iter(self.first_writes());
        let dropping = self.dropping.iter().flat_map(Dropping::writes).collect();
        [before, dropping, self.writes(), self.afterwards.clone()].concat()
    }

    fn first_writes(&self) -> impl Iterator<Item = Statement<'c>> {
        let record = |current| undo_log::record(&self.writing, current, self.cut);
        self.recorded
            .and_then(record)
            .into_iter()
            .chain(self.before.clone())
    }

    fn writes(&self) -> Vec<Statement<'_>> {
        let mut writes = self.updates.clone();
        if let Some(added) = &self.added {
            writes.push(versions::insert(
                added.version,
                &self.writing,
                &added.attributes,
                added.due_ms,
            ));
        }
        writes.extend(
            self.logged
                .map(|logged| self.changed.write(&self.writing, logged)),
        );
        writes
    }
}

/// How a version counts in the totals: versions and bytes. Markers don't.
const fn weight(is_marker: bool, size: u64) -> (i64, i64) {
    if is_marker {
        (0, 0)
    } else {
        (1, size.cast_signed())
    }
}
