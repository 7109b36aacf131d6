//! Commits an atomic group: one transaction locks all its keys, evaluates all conditions and
//! publishes all writes.
//!
//! An atomic *group* is a set of writes that become visible together. Until its commit, the writes
//! are *staged*: stored but invisible. The *release queue* holds removed versions and ended
//! uploads, whose slices (references to stored bytes) a worker deletes in small batches.
//!
//! Keys are locked in sorted order, so that two groups never deadlock. The statements for a hundred
//! keys are sent in one message, because a round trip may take 80 ms. Replaced versions go to the
//! release queue, so that the transaction does not grow with their parts.

use holdfast_macros::boxed;
use uuid::Uuid;

use super::table;
use crate::buckets::quota::{self, Growth};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, Bypass, ChangeEvent, LockState, OpId, Origin, VersionId, Versioning};
use crate::objects::groups::staging::shown_version_id;
use crate::objects::groups::{CommitGroup, GroupState, GroupWrite};
use crate::objects::lock_key::{BucketRead, KeyRead, LockKey, LockScope};
use crate::objects::outcomes::Recorded;
use crate::objects::versions::dating::LifecycleSchedule;
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::write::{self, ExistingVersion, NewVersion, WriteTarget};
use crate::objects::versions::{AffectedVersions, KeyChange, Kind};
use crate::objects::{condition, heads, locks, object_lock};
use crate::regions::copying::table::{CopyPlan, Policies};
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes};
use crate::snapshots::undo_log;
use crate::sql::{FetchedRows, Reads, RowsHandle, Statement, Tx, Writes, values};
use crate::uploads::release::{self, KeyOrigin};

/// Number of keys whose statements are sent in one message.
const KEYS_AT_ONCE: usize = 100;

#[boxed]
impl Apply for CommitGroup {
    type Outcome = Vec<GroupWrite>;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<GroupWrite>> {
        let mut reads = Reads::new();
        let bucket = BucketRead::add(
            tx.pin,
            &mut reads,
            &self.bucket,
            [locks::exclusive_upload(&self.group)],
        );
        let state = reads.add(table::state(&self.bucket, &self.group));
        let writes = reads.add(table::all(&self.group));
        let lost = reads.add(table::lost(&self.group));
        let policies = Policies::all(tx).map(|read| reads.add(read));
        let mut rows = tx.fetch_batch(&reads).await?;
        let bucket = bucket.read(&mut rows)?;
        let state = table::read_state(&rows.take(state))?;
        let (writes, lost) = (table::read(&rows.take(writes))?, rows.take(lost));
        let uids: Vec<Uuid> = writes.iter().map(|write| write.uid).collect();
        if self
            .awaited
            .as_ref()
            .is_some_and(|awaited| *awaited != uids)
        {
            return Err(MetadataError::SourceChanged);
        }
        let mut final_writes = Writes::new();
        let recorded = Recorded::add(&mut final_writes, &self.op, tx.now_ms());
        if state == GroupState::Open {
            if let Some(lost) = lost.first() {
                return Err(error_for_key(&lost.bytes(0)?, MetadataError::Lost));
            }
            let commit = Commit {
                policies: Policies::read(policies.map(|read| rows.take(read)))?,
                dating: LifecycleSchedule::of(tx, &bucket).await?,
                release_entry: release::queue_empty(tx, KeyOrigin::OfUpload(&self.group)).await?,
                bucket: &bucket,
                origin: &self.origin,
            };
            let growth = commit.publish(tx, &writes).await?;
            quota::check(tx, &bucket, growth).await?;
            final_writes.extend(quota::write(&bucket, growth));
            final_writes.push(Statement::new(
                "DELETE FROM parts WHERE upload_id = $1",
                values![&self.group],
            ));
            final_writes.push(Statement::new(
                "UPDATE uploads SET state = 'completed', since_ms = $2 WHERE upload_id = $1",
                values![&self.group, tx.now_ms()],
            ));
        }
        recorded.check(&mut tx.execute_batch(&final_writes).await?)?;
        Ok(writes)
    }
}

/// The state that all writes of a group share.
struct Commit<'c> {
    bucket: &'c Bucket,
    origin: &'c Origin,
    policies: Policies,
    dating: LifecycleSchedule,
    /// The id of the release queue entry that receives replaced versions.
    release_entry: Uuid,
}

/// A write whose key is locked and whose condition holds.
struct LockedWrite<'c> {
    target: WriteTarget<'c>,
    current: Option<ExistingVersion>,
    null: Option<ExistingVersion>,
    new: NewVersion<'c>,
    owed: CopyPlan,
    bytes: StoredBytes,
}

impl<'c> Commit<'c> {
    /// Publishes the writes, and returns the change in the bucket's totals.
    async fn publish(&self, tx: &mut Tx<'_>, writes: &'c [GroupWrite]) -> Result<Growth> {
        let (mut growth, mut part_numbers) = (Growth::default(), 1..);
        let mut locked = Vec::with_capacity(writes.len());
        for writes in writes.chunks(KEYS_AT_ONCE) {
            locked.extend(self.lock(tx, writes).await?);
        }
        let newest_snapshot_cut = undo_log::read_newest(tx, self.bucket).await?;
        for keys in locked.chunks(KEYS_AT_ONCE) {
            let (mut changes, mut statements) = (Vec::new(), Vec::new());
            for (key, part_number) in keys.iter().zip(&mut part_numbers) {
                let change = self.change(tx, key, part_number);
                match change.map_err(|cause| error_for_key(key.target.key, cause))? {
                    Some(change) => changes.push(change.after(newest_snapshot_cut)),
                    // The write deletes a key that does not exist. Locking that key created a row
                    // in `heads`, so queue the row for clean-up.
                    None => {
                        statements.push(heads::queue(self.bucket.id, key.target.key, tx.now_ms()))
                    }
                }
                statements.extend(
                    key.owed
                        .stored(&key.bytes, CopyPriority::Written, tx.now_ms()),
                );
            }
            for change in &changes {
                growth = growth.plus(change.growth());
                statements.extend(change.sequential_statements(tx));
            }
            if !statements.is_empty() {
                tx.run_sequentially(&statements).await?;
            }
        }
        Ok(growth)
    }

    async fn lock(
        &self,
        tx: &mut Tx<'_>,
        writes: &'c [GroupWrite],
    ) -> Result<Vec<LockedWrite<'c>>> {
        let null = VersionId::null();
        let (mut reads, mut keys) = (Reads::new(), Vec::with_capacity(writes.len()));
        for write in writes {
            // Lock every key, even an unknown one that this group only deletes, because another
            // group may be creating it.
            let lock_request = LockKey::new(&self.bucket.name, &write.key, LockScope::All);
            let key = lock_request.add_to(tx, &mut reads);
            let null = (self.bucket.versioning == Versioning::Suspended)
                .then(|| reads.add(lock_request.of_version(Some(&null)).existing()));
            keys.push((write, key, null));
        }
        let mut rows = tx.fetch_batch(&reads).await?;
        keys.into_iter()
            .map(|(write, key, null)| {
                self.check(write, &mut rows, key, null)
                    .map_err(|cause| error_for_key(&write.key, cause))
            })
            .collect()
    }

    /// Checks one write against its locked key. The `null` version is read only if versioning is
    /// suspended.
    fn check(
        &self,
        write: &'c GroupWrite,
        rows: &mut FetchedRows,
        locked: KeyRead,
        null: Option<RowsHandle>,
    ) -> Result<LockedWrite<'c>> {
        let (bucket, key) = (self.bucket, write.key.as_slice());
        let (head, current) = locked.read(rows)?;
        let head = head.ok_or(MetadataError::NoSuchBucket)?;
        let null = null.and_then(|null| rows.row(null));
        let null = null.as_ref().map(ExistingVersion::read).transpose()?;
        match write.is_delete() {
            true => condition::check_delete(&write.condition, current.as_ref())?,
            false => condition::check(&write.condition, current.as_ref())?,
        }
        // The client received the version id when it staged the write, and another write of the
        // group may refer to that id. Fail if the bucket's versioning has changed since, because
        // the version would get another id.
        if shown_version_id(bucket, &write.uid) != write.version_id {
            return Err(MetadataError::ChangedDuringUpload);
        }
        let (event, lock) = match write.is_delete() {
            true => (ChangeEvent::Marker, LockState::default()),
            false => (write.event, object_lock::of_new(bucket, head, &write.lock)?),
        };
        let copy_plan = self
            .policies
            .owed(bucket, &Candidate::new(key, &write.attributes, write.size));
        Ok(LockedWrite {
            target: WriteTarget { bucket, key, head },
            null: null.or_else(|| current.clone().filter(|it| it.version_id.is_null())),
            current,
            new: NewVersion {
                uid: write.uid,
                version_id: write::new_version_id(bucket.versioning, &write.uid),
                is_marker: write.is_delete(),
                size: write.size,
                etag: &write.etag,
                former_part_bytes: write.size,
                parts: write.parts,
                attributes: &write.attributes,
                lock,
                has_pending_copies: write.size > 0 && !copy_plan.to.is_empty(),
                logged: self.origin.logs(event),
            },
            owed: copy_plan,
            bytes: StoredBytes::Version(write.uid),
        })
    }

    /// Builds the change to one key. Returns `None` for a delete of a key that does not exist.
    fn change<'k>(
        &'k self,
        tx: &Tx<'_>,
        key: &'k LockedWrite<'k>,
        part_number: u32,
    ) -> Result<Option<KeyChange<'k>>> {
        let disposal = Disposal::Queued {
            upload: self.release_entry,
            part_number,
        };
        let (current, null) = (key.current.as_ref(), key.null.as_ref());
        let removes = key.new.is_marker && self.bucket.versioning == Versioning::Unversioned;
        let deleted = self.origin.logs(ChangeEvent::Delete);
        let kind = match current {
            _ if !removes => {
                Kind::Write(&key.new, AffectedVersions { current, null }, &self.dating)
            }
            Some(old) => Kind::Remove(old, Bypass::No, deleted),
            None if self.bucket.mode.is_importing() => Kind::Hide(deleted),
            None => return Ok(None),
        };
        KeyChange::new(tx, key.target, kind, disposal).map(Some)
    }
}

/// Wraps an error with the key of the write that caused it.
fn error_for_key(key: &[u8], cause: MetadataError) -> MetadataError {
    MetadataError::GroupWrite {
        key: key.to_vec(),
        cause: Box::new(cause),
    }
}
