//! Deletes the fragments of deleted objects (garbage collection).
//!
//! A delete queues the object's *blobs* (the stored bodies of its PUT or parts) as garbage rows,
//! which are due after a grace period. Each due row goes through three stages. First the metadata
//! checks, under the blob's lock, that no reference is left, and commits the blob as dead. Then its
//! fragments are deleted from each drive that a placement names. The row is removed only after
//! every deletion is confirmed. If a drive is unreachable or fails, the row stays and the blob is
//! retried later, so an offline drive never leaks fragments. After a crash at any point, a later
//! step finds the blob `dead` again and treats absent fragments as deleted.
//!
//! The blobs of a step share both transactions, so a step needs as many round trips for one blob as
//! for hundreds.
//!
//! Fragments that are unknown to the metadata are left to `healing/inventory.rs`.
//!
//! Deleted data is kept for a grace period, or only for seconds while drives are low on space or
//! if a cache has evicted it. It is always kept while a download reads its version. See the `policy`
//! module.

mod policy;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::command::SweepOutcome;
use holdfast_metadata::model::Garbage;
use holdfast_metadata::{ErrorKind, Metadata, MetadataError};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Placement, Region};

pub(crate) use self::policy::Cutoff;
pub use self::policy::SweepPolicy;
use crate::worker::{Progress, WorkError, Worker};

/// The worker that deletes the fragments of dead (unreferenced) blobs in one region.
pub struct Sweeper {
    metadata: Metadata,
    blobs: Blobs,
    region: Region,
    sweep_policy: Option<SweepPolicy>,
    cursor: Option<Garbage>,
    evicted_cursor: Option<BlobId>,
    /// Drives that an operator removed. Their fragments can't be deleted and don't need to be.
    removed_drives: BTreeSet<DriveId>,
    swept_blobs: u64,
    /// Number of blobs whose rows were kept in this round because a drive did not confirm a delete.
    blocked_this_round: u64,
    blocked_last_round: u64,
    /// Number of rows skipped in this round, because they belong to other regions or a download
    /// needs them.
    skipped_rows: u64,
    /// Number of rows in the next step.
    batch: usize,
    /// The batch size while the pages contain rows of this region. It shrinks after a failure,
    /// because a full batch may time out on a slow link to the database.
    own_batch: usize,
}

impl Sweeper {
    /// Creates a worker that deletes the garbage of `region` from the drives behind `blobs`.
    pub fn new(metadata: Metadata, blobs: Blobs, region: Region) -> Self {
        Self {
            batch: largest_batch(&metadata),
            own_batch: largest_batch(&metadata),
            metadata,
            blobs,
            region,
            sweep_policy: None,
            cursor: None,
            evicted_cursor: None,
            removed_drives: BTreeSet::new(),
            swept_blobs: 0,
            blocked_this_round: 0,
            blocked_last_round: 0,
            skipped_rows: 0,
        }
    }

    /// Makes the worker keep the versions that are being read, and shorten the grace period while
    /// space is low.
    #[must_use]
    pub fn with_sweep_policy(mut self, sweep_policy: SweepPolicy) -> Self {
        self.sweep_policy = Some(sweep_policy);
        self
    }

    /// Returns this region's rows of a page, except those that a download needs.
    async fn sweepable_rows(
        &self,
        due: &[(Garbage, bool)],
        cutoff: &Cutoff,
    ) -> Result<Vec<Garbage>, WorkError> {
        let own_rows = due.iter().filter(|(_, is_ours)| *is_ours);
        let mut own_rows: Vec<Garbage> = own_rows.map(|(row, _)| row.clone()).collect();
        // `begin_sweeps` also skips the blobs of running downloads. Filter them out first anyway,
        // or a download of 10,000 parts would cost 10,000 transactions per round.
        if let (Some(first), Some(last)) = (own_rows.first(), own_rows.last())
            && !cutoff.being_read.is_empty()
        {
            let needed = self
                .metadata
                .garbage_of_versions(first, last, &cutoff.being_read);
            let needed = needed.await?;
            own_rows.retain(|row| !needed.contains(&row.blob));
        }
        Ok(own_rows)
    }

    /// Sweeps a page of the blobs that caches have evicted. Returns whether the page had any.
    async fn sweep_evicted(&mut self, cutoff: &Cutoff) -> Result<bool, WorkError> {
        let (after, sooner_ms) = (self.evicted_cursor, cutoff.grace_reduction_ms());
        let due = self.metadata.due_evicted(after, self.own_batch, sooner_ms);
        let due = due.await?;
        self.evicted_cursor = due.last().copied();
        if due.is_empty() {
            return Ok(false);
        }
        self.load_removed_drives().await?;
        self.sweep_all(due, cutoff).await?;
        Ok(true)
    }

    async fn load_removed_drives(&mut self) -> Result<(), MetadataError> {
        let records = self.metadata.drive_records().await?.into_iter();
        let removed = records.filter(|record| record.duty == DriveDuty::Removed);
        self.removed_drives = removed.map(|record| record.id).collect();
        Ok(())
    }

    /// Sweeps the blobs as one batch. If a damaged row makes a batch fail, the batch is halved
    /// repeatedly, so that the other blobs are still swept.
    async fn sweep_all(
        &mut self,
        blobs: BTreeSet<BlobId>,
        cutoff: &Cutoff,
    ) -> Result<(), MetadataError> {
        let (mut batches, mut failure, mut rejections) = (vec![blobs], None, 0);
        while let Some(mut batch) = batches.pop()
            && rejections < MAX_REJECTIONS
        {
            match self.sweep(batch.clone(), cutoff).await {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    match batch.iter().nth(batch.len() / 2).copied() {
                        Some(middle) if batch.len() > 1 => {
                            batches.push(batch.split_off(&middle));
                            batches.push(batch);
                        }
                        _ => {
                            rejections += usize::from(matches!(error, MetadataError::Database(_)));
                            failure = Some(error);
                        }
                    }
                }
                Err(error) => return Err(error),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    async fn sweep(
        &mut self,
        blobs: BTreeSet<BlobId>,
        cutoff: &Cutoff,
    ) -> Result<(), MetadataError> {
        let (grace_reduction_ms, being_read) =
            (cutoff.grace_reduction_ms(), Arc::clone(&cutoff.being_read));
        let (metadata, region) = (&self.metadata, &self.region);
        let begun = if cutoff.is_for_evicted {
            let begun =
                metadata.begin_evicted_sweeps(blobs, region, grace_reduction_ms, being_read);
            begun.await?
        } else {
            let begun = metadata.begin_sweeps(blobs, region, grace_reduction_ms, being_read);
            begun.await?
        };
        let (mut finished, mut dead) = (BTreeSet::new(), Vec::new());
        for (blob, outcome) in begun {
            match outcome {
                // The blob is still in use. Its due rows were removed.
                SweepOutcome::Referenced => {}
                // The blob has no row any more, so only its garbage rows are left to remove.
                SweepOutcome::Unknown => finished.extend([blob]),
                SweepOutcome::Dead(placements) => dead.push((blob, placements)),
            }
        }
        let this = &*self;
        let deleted: Vec<Option<BlobId>> = stream::iter(dead)
            .map(|(blob, placements): (BlobId, Vec<Placement>)| async move {
                this.delete_fragments(blob, &placements)
                    .await
                    .then_some(blob)
            })
            .buffer_unordered(CONCURRENT_BLOBS)
            .collect()
            .await;
        let deleted_count = deleted.iter().flatten().count();
        finished.extend(deleted.iter().flatten());
        if !finished.is_empty() {
            self.metadata.finish_sweeps(finished).await?;
        }
        self.swept_blobs += deleted_count as u64;
        self.blocked_this_round += (deleted.len() - deleted_count) as u64;
        Ok(())
    }

    /// Deletes the fragments of these placements. Returns whether every deletion was confirmed.
    async fn delete_fragments(&self, blob: BlobId, placements: &[Placement]) -> bool {
        let fragments = placements
            .iter()
            .flat_map(|placement| fragments_of(blob, placement))
            .filter(|(drive, _)| !self.removed_drives.contains(drive));
        let deletion = self.blobs.delete(fragments).await;
        for (drive, fragment, reason) in &deletion.unreached {
            // Debug level only: an offline drive is logged once when its state changes, not for
            // each of its fragments.
            tracing::debug!(%drive, %fragment, "can't delete a fragment until its drive responds: {reason}");
        }
        deletion.unreached.is_empty()
    }
}

#[boxed]
impl Worker for Sweeper {
    fn name(&self) -> &'static str {
        "sweep"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let cutoff = match &mut self.sweep_policy {
            Some(sweep_policy) => sweep_policy.cutoff(&self.metadata).await?,
            None => Cutoff::after_grace(),
        };
        let grace_reduction_ms = cutoff.grace_reduction_ms();
        let due = self
            .metadata
            .due_garbage_sooner(self.cursor.as_ref(), self.batch, grace_reduction_ms)
            .await?;
        let has_own_rows = due.iter().any(|(_, is_ours)| *is_ours);
        self.batch = if has_own_rows {
            self.own_batch
        } else {
            BATCH_OF_OTHER_REGIONS
        };
        if has_own_rows {
            self.load_removed_drives().await?;
        }
        let Some((last, _)) = due.last().cloned() else {
            // Only a policy knows the running reads, without which nothing may be swept early.
            if self.sweep_policy.is_some() && self.sweep_evicted(&cutoff.for_evicted()).await? {
                return Ok(Progress::Busy);
            }
            self.cursor = None;
            self.blocked_last_round = std::mem::take(&mut self.blocked_this_round);
            return Ok(Progress::Idle);
        };
        let own_rows = self.sweepable_rows(&due, &cutoff).await?;
        self.skipped_rows += (due.len() - own_rows.len()) as u64;
        if !own_rows.is_empty() {
            let blobs = BTreeSet::from_iter(own_rows.iter().map(|row| row.blob));
            let swept = self.sweep_all(blobs, &cutoff).await;
            let next = if swept.is_ok() {
                self.own_batch * 2
            } else {
                self.own_batch / 4
            };
            self.own_batch = next.clamp(BATCH, largest_batch(&self.metadata));
            self.batch = self.own_batch;
            swept?;
        }
        self.cursor = Some(last);
        Ok(Progress::Busy)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        let sweep_policy = self.sweep_policy.as_mut();
        let is_space_low = sweep_policy.is_some_and(|it| it.check_space(&self.metadata));
        (!is_space_low && self.blocked_last_round == 0).then_some(Queue::Garbage)
    }

    async fn wait(&mut self) {
        // Kept rows wait for a drive to return, which takes a while. Garbage that becomes due
        // meanwhile has already waited an hour, so a longer pause does no harm.
        let skipped_rows = std::mem::take(&mut self.skipped_rows);
        let pause = if self.blocked_last_round > 0 || skipped_rows > MAX_SKIPPED_ROWS {
            PAUSE_WHEN_BLOCKED
        } else {
            PAUSE
        };
        let end = tokio::time::Instant::now() + pause;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(CHECK_SPACE_EVERY).await;
            if let Some(sweep_policy) = &mut self.sweep_policy {
                sweep_policy.check_space(&self.metadata);
            }
        }
    }

    fn doing(&self) -> String {
        let kept = self.blocked_last_round.max(self.blocked_this_round);
        format!(
            "{} blobs removed, {kept} waiting for a drive to come back",
            self.swept_blobs
        )
    }
}

fn largest_batch(metadata: &Metadata) -> usize {
    if metadata.is_embedded() {
        BATCH
    } else {
        BATCH_ON_POSTGRES
    }
}

/// Returns the fragments of a placement that have a drive.
fn fragments_of(
    blob: BlobId,
    placement: &Placement,
) -> impl Iterator<Item = (DriveId, FragmentId)> + '_ {
    (0u8..)
        .zip(&placement.drives)
        .filter_map(move |(index, drive)| {
            drive.map(|drive| {
                let id = FragmentId {
                    blob,
                    region: placement.region.clone(),
                    generation: placement.generation,
                    index: FragmentIndex(index),
                };
                (drive, id)
            })
        })
}

/// Rows per step on SQLite, whose single writer can't serve requests during the step's
/// transactions.
const BATCH: usize = 64;
/// Rows per step on PostgreSQL. The sweep must delete at least as fast as blobs are copied into the
/// region. A step takes about fifteen sequential round trips, and copying 512 blobs takes about
/// eight, so a step needs twice that many rows.
const BATCH_ON_POSTGRES: usize = 1024;
/// A step ends once the database has rejected this many single blobs, because the cause is then
/// probably not in their rows. Rows that this process finds corrupt don't count: they come first in
/// every step, and would block the rest forever.
const MAX_REJECTIONS: usize = 4;
/// Rows per step while skipping other regions' rows, which can be very numerous while a region is
/// offline.
const BATCH_OF_OTHER_REGIONS: usize = 1000;
/// Number of blobs whose fragments are deleted concurrently. At 4+2, about a hundred deletes are in
/// flight.
const CONCURRENT_BLOBS: usize = 16;
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// A round that skips more rows than this is followed by the longer pause.
const MAX_SKIPPED_ROWS: u64 = 1000;
/// Pause after a round that kept rows or skipped many, because each round reads all of them again.
const PAUSE_WHEN_BLOCKED: Duration = Duration::from_secs(30);
const CHECK_SPACE_EVERY: Duration = Duration::from_millis(250);

#[cfg(test)]
pub(crate) mod tests;
