//! RenameObject: one transaction gives the destination key the source's blobs and deletes the
//! source key.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. Dropping one leaves a
//! *garbage* row, which delays the blob's deletion for a grace period.
//!
//! A rename has the effect of a copy and a delete, so versioning, object lock, lifecycle, region
//! copies and the change log need no special case for it. The source's slices are dropped and not
//! reassigned, because the resulting garbage rows protect the downloads that still read the source.
//! The two keys are locked in sorted order, which prevents deadlocks.

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::buckets::quota;
use crate::command::{ClientToken, ExpectedObject, RenameObject};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{
    Attributes, Bucket, Bypass, ChangeEvent, LockState, OpId, Version, VersionId, Versioning,
};
use crate::objects::lock_key::{BucketRead, KeyRead, LockKey, LockScope};
use crate::objects::lookup::versions;
use crate::objects::outcomes::{self, Recorded};
use crate::objects::publish::{Sharing, live_slices, read_source};
use crate::objects::versions::dating::LifecycleSchedule;
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::write::{ExistingVersion, Head, NewVersion, WriteTarget};
use crate::objects::versions::{AffectedVersions, KeyChange, Kind};
use crate::objects::{locks, object_lock};
use crate::placement::reencode::layout_checks;
use crate::regions::copying::table::Policies;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes};
use crate::snapshots::undo_log::{self, AfterCut};
use crate::sql::{FetchedRows, Reads, RowsHandle, Statement, Tx, Writes, values};

#[boxed]
impl Apply for RenameObject {
    type Outcome = ();
    const BUFFERS_WRITES: bool = true;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.source_key, &self.key]
    }

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let (mut reads, null) = (Reads::new(), VersionId::null());
        let bucket = BucketRead::add(
            tx.pin,
            &mut reads,
            &self.bucket,
            [locks::share_blobs_of(&self.source)],
        );
        let mut lock = |key| {
            let lock_request = LockKey::new(&self.bucket, key, LockScope::All);
            let current = lock_request.add_to(tx, &mut reads);
            (
                current,
                reads.add(lock_request.of_version(Some(&null)).existing()),
            )
        };
        let (from, to) = if self.source_key < self.key {
            (lock(&self.source_key), lock(&self.key))
        } else {
            let to = lock(&self.key);
            (lock(&self.source_key), to)
        };
        let source = reads.add(versions::by_uid(&self.source));
        let slices = reads.add(live_slices(&self.source));
        let policies = reads.add(Policies::all_even_without_regions());
        let cut = reads.add(undo_log::newest_cut(&self.bucket));
        let mut rows = tx.fetch_batch(&reads).await?;
        let bucket = bucket.read(&mut rows)?;
        let locked = [
            LockedKey::read(&mut rows, from)?,
            LockedKey::read(&mut rows, to)?,
        ];
        let (source, slices) = (rows.row(source), rows.row(slices));
        let policies = Policies::read(Some(rows.take(policies)))?;
        let cut = AfterCut::read(&bucket, rows.row(cut))?;
        if self.is_repeated(tx).await? {
            let mut writes = Writes::new();
            let recorded = Recorded::add(&mut writes, &self.op, tx.now_ms());
            return recorded.check(&mut tx.execute_batch(&writes).await?);
        }
        let expected = [ExpectedObject::Version(self.source), self.destination];
        if !locked
            .iter()
            .zip(expected)
            .all(|(key, it)| key.matches_expected(it))
        {
            return Err(MetadataError::SourceChanged);
        }
        let (source, slices) = read_source(tx, &self.source, source, slices).await?;
        self.write(tx, &bucket, &policies, &locked, (&source, slices), cut)
            .await
    }
}

impl RenameObject {
    /// Records the client token. Returns true if an earlier request has already recorded it.
    async fn is_repeated(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let Some(token) = &self.token else {
            return Ok(false);
        };
        // The insertion waits for a concurrent request with the same token.
        let mut writes = Writes::new();
        let records = [&token.token, &token.request]
            .map(|id| writes.expect(outcomes::record(id, tx.now_ms()), 1..=1));
        let mut inserted = tx.execute_batch(&writes).await?;
        is_repeated(records.map(|record| inserted.take(record) == 0))
    }

    /// Writes the destination, which shares the source's bytes, and deletes the source. `slices` is
    /// the source's number of slices. `cut` is the bucket's newest snapshot boundary. Both changes
    /// are recorded after it, so a snapshot has both or neither.
    async fn write(
        &self,
        tx: &mut Tx<'_>,
        bucket: &Bucket,
        policies: &Policies,
        [from, to]: &[LockedKey; 2],
        (source, slices): (&Version, u64),
        cut: AfterCut,
    ) -> Result<()> {
        let uid = Uuid::now_v7();
        let object = Candidate::new(&self.key, &source.attributes, source.size);
        let copy_plan = match tx.has_regions() {
            true => policies.owed(bucket, &object),
            false => Policies::default().owed(bucket, &object),
        };
        let bytes = StoredBytes::Version(source.uid);
        let renamed = NewVersion {
            lock: object_lock::of_new(bucket, to.head, &LockState::default())?,
            has_pending_copies: source.size > 0 && !copy_plan.to.is_empty(),
            ..NewVersion::copy(bucket, uid, source, &self.origin)
        };
        let no_attributes = Attributes::default();
        let logged = self.origin.logs(ChangeEvent::Marker);
        let marker = NewVersion::marker(bucket, &no_attributes, logged);
        let (dating, free_now) = (LifecycleSchedule::of(tx, bucket).await?, Disposal::Now);
        let creation = Kind::Write(&renamed, to.affected_versions(), &dating);
        let creation = KeyChange::new(tx, to.target(bucket, &self.key), creation, free_now)?;
        let deletion = match (&from.current, bucket.versioning) {
            (Some(current), Versioning::Unversioned) => {
                Kind::Remove(current, Bypass::No, self.origin.logs(ChangeEvent::Delete))
            }
            _ => Kind::Write(&marker, from.affected_versions(), &dating),
        };
        let deletion = KeyChange::new(
            tx,
            from.target(bucket, &self.source_key),
            deletion,
            free_now,
        )?;
        quota::check(tx, bucket, creation.growth().plus(deletion.growth())).await?;
        let mut writes = Writes::new();
        let sharing = Sharing::add(
            &mut writes,
            &self.op,
            (&self.source, slices),
            &uid,
            tx.now_ms(),
        );
        let policy = policies.storage_policy(bucket, &source.attributes);
        if policy.is_some_and(|policy| !policy.has_same_rules_for(&self.source_key, &self.key)) {
            writes.push(layout_checks::check_version(&source.uid));
        }
        writes.extend(copy_plan.stored(&bytes, CopyPriority::Written, tx.now_ms()));
        let mut row_counts = creation.after(cut).send(tx, writes).await?;
        deletion.after(cut).send(tx, Writes::new()).await?;
        sharing.check(&mut row_counts)
    }
}

/// Whether a rename with this token and the same parameters has been committed.
///
/// # Errors
/// `TokenReused`.
#[query]
pub async fn was_renamed(tx: &mut Tx<'_>, token: &ClientToken) -> Result<bool> {
    let sql = "SELECT op_id FROM outcomes WHERE op_id IN ($1, $2)";
    let read = Statement::new(sql, values![&token.token.0, &token.request.0]);
    let rows = tx.fetch_statement(&read).await?;
    let found: Result<Vec<Uuid>, _> = rows.iter().map(|row| row.uuid(0)).collect();
    let found = found?;
    is_repeated([token.token, token.request].map(|id| found.contains(&id.0)))
}

/// Decides whether a request is a repeat. A rename records two digests: one of its client token,
/// and one of the token with the request's parameters. The arguments say which of them were already
/// recorded. If only the first was, the token was reused for another request.
const fn is_repeated([token, request]: [bool; 2]) -> Result<bool> {
    if token && !request {
        return Err(MetadataError::TokenReused);
    }
    Ok(request)
}

/// A key whose lock is held.
struct LockedKey {
    head: Head,
    current: Option<ExistingVersion>,
    null: Option<ExistingVersion>,
}

impl LockedKey {
    fn read(rows: &mut FetchedRows, (key, null): (KeyRead, RowsHandle)) -> Result<Self> {
        let (head, current) = key.read(rows)?;
        Ok(Self {
            head: head.ok_or(MetadataError::NoSuchBucket)?,
            current,
            null: rows
                .row(null)
                .as_ref()
                .map(ExistingVersion::read)
                .transpose()?,
        })
    }

    fn matches_expected(&self, expected: ExpectedObject) -> bool {
        let object = self.current.as_ref().filter(|it| !it.is_marker);
        match expected {
            ExpectedObject::Any => true,
            ExpectedObject::Absent => object.is_none(),
            ExpectedObject::Version(uid) => object.is_some_and(|object| object.uid == uid),
        }
    }

    const fn target<'w>(&self, bucket: &'w Bucket, key: &'w [u8]) -> WriteTarget<'w> {
        WriteTarget {
            bucket,
            key,
            head: self.head,
        }
    }

    const fn affected_versions(&self) -> AffectedVersions<'_> {
        AffectedVersions {
            current: self.current.as_ref(),
            null: self.null.as_ref(),
        }
    }
}
