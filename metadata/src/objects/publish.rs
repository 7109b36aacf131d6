//! PutObject and CopyObject, which publish a new version.
//!
//! Each command locks the key, checks the conditions, and writes the version in one transaction. A
//! *slice* is a version's or part's reference to a byte range of a blob. A copy moves no bytes: it
//! gets new slices of the source's blobs. An *attempt* is one try of a write, identified by an
//! `OpId`, so that its outcome can be looked up after a lost reply.

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::command::{CopyObject, NewBlob, Published, PutObject};
use crate::engine::apply::{Apply, SetKey, SetKind};
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, ChangeCause, ChangeEvent, OpId, Version, VersionId, Versioning};
use crate::objects::groups::GroupWrite;
use crate::objects::groups::staging::{Staged, Staging, StagingRead};
use crate::objects::lock_key::{BucketRead, LockKey, LockScope, LockedState};
use crate::objects::lookup::versions;
use crate::objects::outcomes::{self, Owner, PublishPlan, Recorded};
use crate::objects::versions::slices;
use crate::objects::versions::write::{self, Head, NewVersion};
use crate::objects::{condition, locks, object_lock};
use crate::placement::reencode::layout_checks::{self, ClassChange};
use crate::regions::copying::table::Policies;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes, copying};
use crate::snapshots::undo_log;
use crate::sql::{CountHandle, Counts, Reads, Row, Statement, Tx, Writes, values};

/// Builds the result of a command that publishes a version.
pub(crate) fn published(
    bucket: &Bucket,
    head: Head,
    version_id: VersionId,
    etag: &str,
) -> Published {
    let version_id = match bucket.versioning {
        Versioning::Unversioned => None,
        Versioning::Enabled | Versioning::Suspended => Some(version_id),
    };
    Published {
        version_id,
        last_modified_ms: head.last_modified_ms,
        etag: etag.to_owned(),
        sequence: head.sequence,
    }
}

#[boxed]
impl Apply for PutObject {
    type Outcome = Published;
    const BUFFERS_WRITES: bool = true;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn set_key(&self) -> Option<SetKey> {
        Some(SetKey::new(SetKind::Objects, &self.bucket, &self.key))
    }

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        let class = copying::table::class_of(&self.attributes);
        let mut reads = Reads::new();
        let bucket = BucketRead::add(
            tx.pin,
            &mut reads,
            &self.bucket,
            outcomes::lock_of(self.blob.as_ref()),
        );
        let key = LockKey::new(&self.bucket, &self.key, LockScope::All).add_to(tx, &mut reads);
        let policies = Policies::of_write(tx, &self.bucket, &class).map(|read| reads.add(read));
        let mut rows = tx.fetch_batch(&reads).await?;
        let locked = LockedState::read(&mut rows, bucket, key)?;
        let policies = Policies::read(policies.map(|read| rows.take(read)))?;
        let (bucket, current) = (&locked.bucket, locked.existing.as_ref());
        condition::check(&self.condition, current)?;
        copying::table::check_admitted(bucket, self.blob.as_ref())?;
        let target = locked.target(&self.key)?;
        let lock = object_lock::of_new(bucket, target.head, &self.lock)?;
        let (uid, size) = (Uuid::now_v7(), self.size()?);
        let owner = Owner {
            uid: &uid,
            part_number: None,
            len: size,
        };
        let publish_plan = PublishPlan::new(tx, &self.op, self.blob.as_ref(), owner)?;
        let copy_plan = policies.owed(bucket, &Candidate::new(&self.key, &self.attributes, size));
        let pending_copies = self
            .blob
            .as_ref()
            .map(|blob| copy_plan.new_blob(blob, tx.now_ms()));
        let pending_copies = pending_copies.unwrap_or_default();
        let new = NewVersion {
            uid,
            version_id: write::new_version_id(bucket.versioning, &uid),
            is_marker: false,
            size,
            etag: &self.etag,
            former_part_bytes: 0,
            parts: None,
            attributes: &self.attributes,
            lock,
            has_pending_copies: !pending_copies.is_empty(),
            logged: self.origin.logs(self.event()),
        };
        let mut writes = Writes::new();
        let publish_checks = publish_plan.add_to(&mut writes);
        writes.extend(pending_copies);
        let mut row_counts = write::replace(tx, target, current, &new, writes).await?;
        publish_checks.check(tx, &mut row_counts).await?;
        Ok(published(bucket, target.head, new.version_id, &self.etag))
    }
}

#[boxed]
impl Apply for Staged<PutObject> {
    type Outcome = Published;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.write.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        let (put, blob) = (&self.write, self.write.blob.as_ref());
        let group_key = (put.bucket.as_str(), &self.group, put.key.as_slice());
        let staging = Staging::begin(tx, group_key, outcomes::lock_of(blob)).await?;
        copying::table::check_admitted(&staging.bucket, blob)?;
        let write = GroupWrite {
            size: put.size()?,
            etag: put.etag.clone(),
            attributes: put.attributes.clone(),
            condition: put.condition.clone(),
            lock: put.lock,
            ..staging.write(put.event())
        };
        let owner = Owner {
            uid: &staging.uid,
            part_number: None,
            len: write.size,
        };
        let publish_plan = PublishPlan::new(tx, &put.op, blob, owner)?;
        let object = Candidate::new(&put.key, &put.attributes, write.size);
        let early_copies = staging
            .policies
            .early_destinations(&staging.bucket, &object);
        let mut writes = Writes::new();
        let publish_checks = publish_plan.add_to(&mut writes);
        if let Some(blob) = blob {
            writes.extend(early_copies.new_blob(blob, tx.now_ms()));
        }
        let (mut row_counts, staged) = staging.finish(tx, write, writes).await?;
        publish_checks.check(tx, &mut row_counts).await?;
        Ok(staged)
    }
}

impl PutObject {
    const fn event(&self) -> ChangeEvent {
        match self.origin.cause {
            ChangeCause::Form => ChangeEvent::Post,
            ChangeCause::Copy => ChangeEvent::Copy,
            _ => ChangeEvent::Put,
        }
    }

    /// Returns the object's size: the blob's length, or `prefix_len` if that is set.
    pub(crate) fn size(&self) -> Result<u64> {
        let blob_len = self.blob.as_ref().map_or(0, NewBlob::content_len);
        match self.prefix_len {
            None => Ok(blob_len),
            Some(taken) if (1..=blob_len).contains(&taken) => Ok(taken),
            Some(taken) => Err(MetadataError::Corrupt(format!(
                "{taken} bytes were to be taken of a blob of {blob_len}"
            ))),
        }
    }
}

#[boxed]
impl Apply for CopyObject {
    type Outcome = Published;
    const BUFFERS_WRITES: bool = true;

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        self.publish(tx, versions::by_uid(&self.source), HistoryLimit::Enforced)
            .await
    }
}

/// Whether a write is refused while the bucket's history (the old versions that are kept for
/// snapshots) is at its size limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HistoryLimit {
    Enforced,
    /// For a restore, which is most needed after the burst of writes that filled the history.
    Ignored,
}

impl CopyObject {
    /// Publishes the copy. The statement `read` selects the source's row. If it finds none, the
    /// source is looked up among the old versions that are kept for snapshots.
    pub(crate) async fn publish(
        &self,
        tx: &mut Tx<'_>,
        read: Statement<'_>,
        limit: HistoryLimit,
    ) -> Result<Published> {
        let (source, class) = (&self.source, copying::table::class_of(&self.attributes));
        let mut reads = Reads::new();
        let bucket = BucketRead::add(
            tx.pin,
            &mut reads,
            &self.bucket,
            [locks::share_blobs_of(source)],
        );
        let key = LockKey::new(&self.bucket, &self.key, LockScope::All).add_to(tx, &mut reads);
        let source_row = reads.add(read);
        let slices = reads.add(live_slices(source));
        let policies = Policies::of_write(tx, &self.bucket, &class).map(|read| reads.add(read));
        let sharing_conflict = tx
            .has_regions()
            .then(|| reads.add(copying::table::sharing_conflict(source, &self.bucket)));
        let mut rows = tx.fetch_batch(&reads).await?;
        let mut locked = LockedState::read(&mut rows, bucket, key)?;
        if limit != HistoryLimit::Enforced {
            locked.bucket.mode.ignore_history_limit();
        }
        let (source_row, slices) = (rows.row(source_row), rows.row(slices));
        let policies = Policies::read(policies.map(|read| rows.take(read)))?;
        if sharing_conflict.is_some_and(|read| rows.row(read).is_some()) {
            return Err(MetadataError::SourceChanged);
        }
        let (bucket, current) = (&locked.bucket, locked.existing.as_ref());
        condition::check(&self.condition, current)?;
        let target = locked.target(&self.key)?;
        let lock = object_lock::of_new(bucket, target.head, &self.lock)?;
        let (source_row, slices) = read_source(tx, source, source_row, slices).await?;
        let uid = Uuid::now_v7();
        let copy_plan = policies.owed(
            bucket,
            &Candidate::new(&self.key, &self.attributes, source_row.size),
        );
        let new = NewVersion {
            attributes: &self.attributes,
            lock,
            has_pending_copies: !copy_plan.to.is_empty(),
            ..NewVersion::copy(bucket, uid, &source_row, &self.origin)
        };
        let source_bytes = StoredBytes::Version(*source);
        let classes = ClassChange::between(&source_row.attributes, &self.attributes);
        let mut writes = Writes::new();
        let sharing = Sharing::add(&mut writes, &self.op, (source, slices), &uid, tx.now_ms());
        writes.extend(classes.check_blobs_of(source));
        if source_row.bucket != bucket.id {
            writes.push(layout_checks::check_copied(source, bucket));
        }
        writes.extend(copy_plan.stored(&source_bytes, CopyPriority::Written, tx.now_ms()));
        let mut row_counts = write::replace(tx, target, current, &new, writes).await?;
        sharing.check(&mut row_counts)?;
        Ok(published(
            bucket,
            target.head,
            new.version_id,
            &source_row.etag,
        ))
    }
}

#[boxed]
impl Apply for Staged<CopyObject> {
    type Outcome = Published;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.write.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        let (copy, source) = (&self.write, &self.write.source);
        let group_key = (copy.bucket.as_str(), &self.group, copy.key.as_slice());
        let mut reads = Reads::new();
        let staging = StagingRead::add(
            tx,
            &mut reads,
            group_key,
            Some(locks::share_blobs_of(source)),
        );
        let source_row = reads.add(versions::by_uid(source));
        let slices = reads.add(live_slices(source));
        let sharing_conflict = reads.add(copying::table::sharing_conflict(source, &copy.bucket));
        let mut rows = tx.fetch_batch(&reads).await?;
        let staging = staging.read(&mut rows)?;
        if rows.row(sharing_conflict).is_some() {
            return Err(MetadataError::SourceChanged);
        }
        let (source_row, slices) =
            read_source(tx, source, rows.row(source_row), rows.row(slices)).await?;
        let write = GroupWrite {
            size: source_row.size,
            etag: source_row.etag,
            parts: source_row.parts,
            attributes: copy.attributes.clone(),
            condition: copy.condition.clone(),
            lock: copy.lock,
            ..staging.write(ChangeEvent::Copy)
        };
        let classes = ClassChange::between(&source_row.attributes, &copy.attributes);
        let mut writes = Writes::new();
        let sharing = Sharing::add(
            &mut writes,
            &copy.op,
            (source, slices),
            &staging.uid,
            tx.now_ms(),
        );
        writes.extend(classes.check_blobs_of(source));
        if source_row.bucket != staging.bucket.id {
            writes.push(layout_checks::check_copied(source, &staging.bucket));
        }
        let (mut row_counts, staged) = staging.finish(tx, write, writes).await?;
        sharing.check(&mut row_counts)?;
        Ok(staged)
    }
}

/// Returns the source version and its number of slices. The source may be an old version that is
/// kept for snapshots. Fails unless it still has all its bytes.
pub(super) async fn read_source(
    tx: &mut Tx<'_>,
    source: &Uuid,
    source_row: Option<Row>,
    slices: Option<Row>,
) -> Result<(Version, u64)> {
    let source_row = match source_row {
        Some(source_row) => Some(source_row),
        None => tx.fetch_statement(&undo_log::by_uid(source)).await?.pop(),
    };
    let source_row = source_row.as_ref().map(versions::read).transpose()?;
    let source_row = source_row
        .filter(|source_row| !source_row.is_delete_marker)
        .ok_or(MetadataError::SourceChanged)?;
    let slices = match count_if_complete(slices.as_ref(), source_row.size) {
        Err(MetadataError::SourceChanged) if copying::table::has_lost(tx, source).await? => {
            return Err(MetadataError::Lost);
        }
        slices => slices?,
    };
    Ok((source_row, slices))
}

/// The writes that record an attempt and give a new version the bytes of a source.
#[must_use = "a copy that lacks slices must not commit"]
pub(crate) struct Sharing {
    recorded: Recorded,
    slices: CountHandle,
    expected_slices: u64,
}

impl Sharing {
    pub(crate) fn add<'w>(
        writes: &mut Writes<'w>,
        op: &'w OpId,
        (source, expected_slices): (&'w Uuid, u64),
        uid: &'w Uuid,
        now_ms: u64,
    ) -> Self {
        let recorded = Recorded::add(writes, op, now_ms);
        let [slices, parts] = slices::copy(source, uid);
        let slices = writes.expect(slices, expected_slices..=expected_slices);
        writes.push(parts);
        Self {
            recorded,
            slices,
            expected_slices,
        }
    }

    /// Fails unless the attempt is recorded and the copy has all slices of its source.
    pub(crate) fn check(self, row_counts: &mut Counts) -> Result<()> {
        self.recorded.check(row_counts)?;
        if row_counts.take(self.slices) != self.expected_slices {
            return Err(MetadataError::SourceChanged);
        }
        Ok(())
    }
}

/// Counts the slices of a version that refer to live blobs, and their bytes.
///
/// The source's row is not locked, because a concurrent copy in the other direction would deadlock.
/// Only the source's blobs must stay, and the caller holds their shared locks. The source itself
/// may be deleted between any two statements. In that case fewer slices are copied than were
/// counted here.
pub(crate) fn live_slices(source: &Uuid) -> Statement<'_> {
    Statement::new(
        "SELECT COUNT(*), CAST(COALESCE(SUM(slices.len), 0) AS BIGINT) FROM slices \
         JOIN blobs ON blobs.blob_id = slices.blob_id \
         WHERE slices.owner = $1 AND blobs.state = 'live' AND NOT EXISTS \
         (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = slices.blob_id)",
        values![source],
    )
}

/// Returns the number of slices, or fails unless they add up to `size` bytes.
pub(crate) fn count_if_complete(counted: Option<&Row>, size: u64) -> Result<u64> {
    let counted = counted.ok_or(MetadataError::SourceChanged)?;
    if counted.number(1)? == size {
        counted.number(0)
    } else {
        Err(MetadataError::SourceChanged)
    }
}
