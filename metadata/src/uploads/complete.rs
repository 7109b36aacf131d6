//! CompleteUpload: turns an upload's parts into an object.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. The *sweep* is the
//! worker that deletes unreferenced blobs. Parts that the client did not list go to the *release
//! queue*, where a worker deletes them in small batches.
//!
//! One statement transfers the parts' slices to the new version, however many there are. The blobs
//! need no lock for that. A transferred reference exists in every database snapshot, so the sweep
//! sees either the old or the new owner.

use std::collections::{HashMap, HashSet};

use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::commands;
use crate::buckets::quota::{self, Growth};
use crate::command::{CompleteUpload, Published, WriteCondition};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Attributes, Bucket, ChangeEvent, CompletedUpload, LockState, OpId};
use crate::objects::foreign::insert::Content;
use crate::objects::groups::GroupWrite;
use crate::objects::groups::staging::{Staged, StagingRead};
use crate::objects::lock_key::{BucketRead, LockKey, LockScope, LockedState};
use crate::objects::outcomes::Recorded;
use crate::objects::publish::published;
use crate::objects::versions::drop_bytes::ROWS_AT_ONCE;
use crate::objects::versions::slices;
use crate::objects::versions::write::{self, NewVersion};
use crate::objects::{condition, locks, object_lock};
use crate::regions::copying::table::Policies;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes};
use crate::sql::{Reads, Row, Statement, Tx, Writes, values};
use crate::uploads::release::{self, KeyOrigin};

/// A stored part's number, `uid` and size.
type StoredPart = (u32, Uuid, u64);

/// An open upload's start time, and the attributes and lock of its future object.
struct OpenUpload {
    created_ms: u64,
    attributes: Attributes,
    lock: LockState,
    may_have_plain_parts: bool,
}

#[boxed]
impl Apply for CompleteUpload {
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
        let is_conditional = self.condition != WriteCondition::default();
        let mut reads = Reads::new();
        let bucket = BucketRead::add(
            tx.pin,
            &mut reads,
            &self.bucket,
            [locks::exclusive_upload(&self.upload)],
        );
        let upload = reads.add(self.upload_row());
        let last_change =
            is_conditional.then(|| reads.add(write::last_change(&self.bucket, &self.key)));
        let key = LockKey::new(&self.bucket, &self.key, LockScope::All).add_to(tx, &mut reads);
        let parts = reads.add(self.stored_parts());
        let lost = tx.has_regions().then(|| reads.add(self.lost_parts()));
        let policies = Policies::all(tx).map(|read| reads.add(read));
        let mut rows = tx.fetch_batch(&reads).await?;
        let locked = LockedState::read(&mut rows, bucket, key)?;
        let parts = rows.take(parts);
        let upload = self.read_upload(rows.row(upload))?;
        let (created_ms, attributes) = (upload.created_ms, &upload.attributes);
        let last_change = last_change.and_then(|read| rows.row(read));
        if let Some(lost) = lost {
            self.check_no_listed_part_lost(&rows.take(lost))?;
        }
        let policies = Policies::read(policies.map(|read| rows.take(read)))?;
        let (bucket, current) = (&locked.bucket, locked.existing.as_ref());
        condition::check(&self.condition, current)?;
        if is_conditional {
            let last_change_ms = last_change.map(|row| row.number(0)).transpose()?;
            let changed_ms = current.map(|version| version.last_modified_ms);
            let changed_ms = changed_ms.or(last_change_ms);
            condition::check_unchanged(
                created_ms,
                changed_ms,
                tx.now_ms(),
                tx.max_clock_skew_ms(),
            )?;
        }
        let target = locked.target(&self.key)?;
        let lock = object_lock::of_new(bucket, target.head, &upload.lock)?;
        let size = self.keep_listed_parts(tx, bucket, &upload, &parts).await?;
        let uid = Uuid::now_v7();
        let version_id = write::new_version_id(bucket.versioning, &uid);
        let published = published(bucket, target.head, version_id.clone(), &self.etag);
        let outcome = crate::engine::apply::json(&CompletedUpload {
            version_id: published.version_id.clone(),
            etag: self.etag.clone(),
            checksum: self.checksum.clone(),
            group: None,
        })?;
        let copy_plan = policies.owed(bucket, &Candidate::new(&self.key, attributes, size));
        let new = NewVersion {
            uid,
            version_id,
            is_marker: false,
            size,
            etag: &self.etag,
            former_part_bytes: size,
            parts: Some(self.parts.len() as u32),
            attributes,
            lock,
            has_pending_copies: !copy_plan.to.is_empty(),
            logged: self.origin.logs(ChangeEvent::Complete),
        };
        let source_bytes = StoredBytes::Upload(self.upload);
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &self.op, tx.now_ms());
        writes.extend(copy_plan.stored(&source_bytes, CopyPriority::Written, tx.now_ms()));
        writes.extend(self.hand_over(&uid, &outcome, tx.now_ms()));
        let mut changed = write::replace(tx, target, current, &new, writes).await?;
        recorded.check(&mut changed)?;
        Ok(published)
    }
}

#[boxed]
impl Apply for Staged<CompleteUpload> {
    type Outcome = Published;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.write.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        let complete = &self.write;
        let group_key = (
            complete.bucket.as_str(),
            &self.group,
            complete.key.as_slice(),
        );
        let mut reads = Reads::new();
        let staging = StagingRead::add(
            tx,
            &mut reads,
            group_key,
            Some(locks::exclusive_upload(&complete.upload)),
        );
        let upload = reads.add(complete.upload_row());
        let parts = reads.add(complete.stored_parts());
        let lost = reads.add(complete.lost_parts());
        let mut rows = tx.fetch_batch(&reads).await?;
        let staging = staging.read(&mut rows)?;
        let parts = rows.take(parts);
        let upload = complete.read_upload(rows.row(upload))?;
        complete.check_no_listed_part_lost(&rows.take(lost))?;
        let write = GroupWrite {
            size: complete
                .keep_listed_parts(tx, &staging.bucket, &upload, &parts)
                .await?,
            etag: complete.etag.clone(),
            parts: Some(complete.parts.len() as u32),
            attributes: upload.attributes,
            condition: complete.condition.clone(),
            lock: upload.lock,
            ..staging.write(ChangeEvent::Complete)
        };
        let outcome = crate::engine::apply::json(&CompletedUpload {
            version_id: write.version_id.clone(),
            etag: complete.etag.clone(),
            checksum: complete.checksum.clone(),
            group: Some(self.group),
        })?;
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &complete.op, tx.now_ms());
        writes.extend(complete.hand_over(&staging.uid, &outcome, tx.now_ms()));
        let (mut changed, staged) = staging.finish(tx, write, writes).await?;
        recorded.check(&mut changed)?;
        Ok(staged)
    }
}

impl CompleteUpload {
    /// Checks the upload and drops its unlisted parts. The caller must hold the upload's lock.
    pub(crate) async fn content(&self, tx: &mut Tx<'_>, bucket: &Bucket) -> Result<Content> {
        let mut reads = Reads::new();
        let [upload, parts, lost] =
            [self.upload_row(), self.stored_parts(), self.lost_parts()].map(|it| reads.add(it));
        let mut rows = tx.fetch_batch(&reads).await?;
        let parts = rows.take(parts);
        let upload = self.read_upload(rows.row(upload))?;
        self.check_no_listed_part_lost(&rows.take(lost))?;
        Ok(Content {
            size: self.keep_listed_parts(tx, bucket, &upload, &parts).await?,
            parts: Some(self.parts.len() as u32),
            etag: self.etag.clone(),
            attributes: upload.attributes,
            lock: upload.lock,
        })
    }

    fn upload_row(&self) -> Statement<'_> {
        Statement::new(
            "SELECT state, attributes, object_lock, created_ms FROM uploads \
             WHERE upload_id = $1 AND key = $2 \
             AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $3) FOR UPDATE",
            values![&self.upload, &self.key, &self.bucket],
        )
    }

    fn stored_parts(&self) -> Statement<'_> {
        Statement::new(
            "SELECT part_number, uid, size FROM parts WHERE upload_id = $1 ORDER BY part_number",
            values![&self.upload],
        )
    }

    /// Fails if a listed part is lost. Unlisted lost parts are dropped like any others.
    fn check_no_listed_part_lost(&self, lost: &[Row]) -> Result<()> {
        let lost = lost.iter().map(|row| row.uuid(0));
        let lost = lost.collect::<Result<HashSet<Uuid>>>()?;
        match self.parts.iter().any(|(_, uid)| lost.contains(uid)) {
            true => Err(MetadataError::Lost),
            false => Ok(()),
        }
    }

    /// Returns the statement that finds parts whose data was lost with a region.
    fn lost_parts(&self) -> Statement<'_> {
        Statement::new(
            "SELECT DISTINCT parts.uid FROM parts JOIN slices ON slices.owner = parts.uid \
             JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
             WHERE parts.upload_id = $1",
            values![&self.upload],
        )
    }

    /// Parses the upload's row. Fails unless the upload is open.
    fn read_upload(&self, row: Option<Row>) -> Result<OpenUpload> {
        if !mutant::active(Mutant::CompleteTwice) {
            commands::check_open(row.as_ref())?;
        }
        let row = row.ok_or(MetadataError::NoSuchUpload)?;
        let mut attributes: Attributes = row.json(1)?;
        let requested: Option<LockState> = row.optional_json(2)?;
        attributes.checksum.clone_from(&self.checksum);
        attributes.initiator = None;
        Ok(OpenUpload {
            may_have_plain_parts: std::mem::take(&mut attributes.may_have_plain_parts),
            created_ms: row.number(3)?,
            attributes,
            lock: requested.unwrap_or_default(),
        })
    }

    /// Fails with `PlainParts` if a listed part has data that is not encrypted under a master key.
    async fn check_encrypted(&self, tx: &mut Tx<'_>) -> Result<()> {
        let sql = "SELECT part_number FROM parts WHERE upload_id = $1 AND EXISTS (SELECT 1 FROM slices \
                   WHERE slices.owner = parts.uid \
                   AND (SELECT master_key FROM blobs WHERE blobs.blob_id = slices.blob_id) IS NULL)";
        let rows = tx.fetch(sql, values![&self.upload]).await?;
        let plain = rows.iter().map(|row| row.small(0));
        let plain = plain.collect::<Result<HashSet<u32>>>()?;
        let listed = self.parts.iter().map(|it| it.0);
        let numbers: Vec<u32> = listed.filter(|it| plain.contains(it)).collect();
        match numbers.is_empty() {
            true => Ok(()),
            false => Err(MetadataError::PlainParts(numbers)),
        }
    }

    /// Drops the unlisted parts, and returns the total size of the listed ones.
    async fn keep_listed_parts(
        &self,
        tx: &mut Tx<'_>,
        bucket: &Bucket,
        upload: &OpenUpload,
        rows: &[Row],
    ) -> Result<u64> {
        let stored = rows
            .iter()
            .map(|row| Ok((row.small(0)?, row.uuid(1)?, row.number(2)?)))
            .collect::<Result<Vec<StoredPart>>>()?;
        let (size, unlisted) = compare(&stored, &self.parts)?;
        if upload.may_have_plain_parts {
            self.check_encrypted(tx).await?;
        }
        if !unlisted.is_empty() {
            let stored: u64 = stored.iter().map(|part| part.2).sum();
            let dropped = Growth {
                part_bytes: size.cast_signed() - stored.cast_signed(),
                ..Growth::default()
            };
            quota::count(tx, bucket, dropped).await?;
            self.release_parts(tx, &unlisted).await?;
        }
        Ok(size)
    }

    /// Moves ranges of part numbers into the release queue.
    async fn release_parts(&self, tx: &mut Tx<'_>, runs: &[(u32, u32)]) -> Result<()> {
        let queued = release::queue_empty(tx, KeyOrigin::OfUpload(&self.upload)).await?;
        for (first, last) in runs {
            tx.execute(
                "UPDATE parts SET upload_id = $4 \
                 WHERE upload_id = $1 AND part_number BETWEEN $2 AND $3",
                values![&self.upload, *first, *last, &queued],
            )
            .await?;
        }
        release::release(tx, &queued, ROWS_AT_ONCE).await?;
        Ok(())
    }

    /// Returns the statements that transfer the parts' data, in order, to the version `uid`, and
    /// store `outcome` with the upload.
    pub(crate) fn hand_over<'w>(
        &'w self,
        uid: &'w Uuid,
        outcome: &'w String,
        now_ms: u64,
    ) -> [Statement<'w>; 4] {
        let upload = &self.upload;
        let [object_parts, slices] = slices::join_parts(upload, uid);
        [
            object_parts,
            slices,
            Statement::new("DELETE FROM parts WHERE upload_id = $1", values![upload]),
            Statement::new(
                "UPDATE uploads SET state = 'completed', since_ms = $2, outcome = $3 \
                 WHERE upload_id = $1",
                values![upload, now_ms, outcome],
            ),
        ]
    }
}

/// Returns the total size of the listed parts, and the ranges of part numbers that are stored but
/// not listed.
fn compare(stored: &[StoredPart], listed: &[(u32, Uuid)]) -> Result<(u64, Vec<(u32, u32)>)> {
    let mut missing: HashMap<u32, Uuid> = listed.iter().copied().collect();
    let mut size = 0;
    let mut unlisted: Vec<(u32, u32)> = Vec::new();
    let mut run_is_open = false;
    for (number, uid, part_size) in stored {
        match missing.remove(number) {
            Some(listed) if listed == *uid => {
                size += part_size;
                run_is_open = false;
            }
            Some(_) => return Err(MetadataError::SourceChanged),
            None => match unlisted.last_mut() {
                Some(run) if run_is_open => run.1 = *number,
                _ => {
                    unlisted.push((*number, *number));
                    run_is_open = true;
                }
            },
        }
    }
    if missing.is_empty() || mutant::active(Mutant::CompleteTwice) {
        Ok((size, unlisted))
    } else {
        Err(MetadataError::SourceChanged)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn unlisted_parts_are_grouped_into_ranges() {
        let uids: Vec<Uuid> = (0..8).map(|_| Uuid::now_v7()).collect();
        let stored: Vec<StoredPart> = [1, 2, 3, 5, 9, 10, 11, 12]
            .into_iter()
            .zip(&uids)
            .map(|(number, uid)| (number, *uid, u64::from(number)))
            .collect();
        let listed = |index: usize| (stored[index].0, stored[index].1);
        assert_eq!(
            compare(&stored, &[listed(0), listed(4), listed(6)]).unwrap(),
            (21, vec![(2, 5), (10, 10), (12, 12)])
        );
        assert_matches!(
            compare(&stored, &[(1, uids[1])]),
            Err(MetadataError::SourceChanged)
        );
        assert_matches!(
            compare(&stored, &[(4, uids[1])]),
            Err(MetadataError::SourceChanged)
        );
    }
}
