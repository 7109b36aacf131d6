//! Removes the bytes of what was removed.
//!
//! For each garbage row that is due: the metadata decides, under the blob's lock, that no
//! reference is left and commits the blob as dead; only then are its fragments deleted, on each
//! drive that a placement names; and only when each of them is confirmed gone is the row taken
//! away. A fragment whose drive cannot be reached, or fails, keeps its row, and the blob is tried
//! again later: nothing is forgotten because a drive was away. Killed at any point, a later step
//! asks again, is told `dead` again, and finds fragments absent, which is as good as deleted.
//!
//! The blobs of a step share both transactions, so a step costs the same round trips for one blob as for hundreds.
//!
//! Fragments that the metadata never knew are not this worker's: they need to be condemned first.
//!
//! Bytes stay for a grace period after their removal, or for seconds while drives are short of space, and
//! always while a download reads their version (`haste`).

mod haste;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use holdfast_erasure::Blobs;
use holdfast_metadata::command::SweepOutcome;
use holdfast_metadata::drives::DriveDuty;
use holdfast_metadata::model::Garbage;
use holdfast_metadata::queues::Queue;
use holdfast_metadata::{ErrorKind, Metadata, MetadataError};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Placement, Region};

pub(crate) use self::haste::Cutoff;
pub use self::haste::Haste;
use crate::worker::{Progress, WorkError, Worker};

/// The worker that deletes fragments of dead blobs in one region.
pub struct Sweeper {
    metadata: Metadata,
    blobs: Blobs,
    region: Region,
    haste: Option<Haste>,
    after: Option<Garbage>,
    /// Drives that an operator removed: nothing on them can be deleted, or needs to be.
    removed: BTreeSet<DriveId>,
    swept: u64,
    kept_this_round: u64,
    kept_last_round: u64,
    /// Rows that were passed in this round: those of other regions, and those that a download needs.
    passed: u64,
    /// Rows of the next step.
    batch: usize,
    /// The same among this region's rows. It shrinks after a failure: a slow link may not carry a full batch in time.
    own_batch: usize,
}

impl Sweeper {
    /// Sweeps what placements of `region` name on the drives behind `blobs`.
    #[must_use]
    pub fn new(metadata: Metadata, blobs: Blobs, region: Region) -> Self {
        Self {
            batch: largest_batch(&metadata),
            own_batch: largest_batch(&metadata),
            metadata,
            blobs,
            region,
            haste: None,
            after: None,
            removed: BTreeSet::new(),
            swept: 0,
            kept_this_round: 0,
            kept_last_round: 0,
            passed: 0,
        }
    }

    /// Spares the versions that are being read, and sweeps before the grace is over while room is short.
    #[must_use]
    pub fn with_haste(mut self, haste: Haste) -> Self {
        self.haste = Some(haste);
        self
    }

    /// This region's rows of a page, without those that a download needs.
    async fn sweepable(
        &self,
        due: &[(Garbage, bool)],
        cutoff: &Cutoff,
    ) -> Result<Vec<Garbage>, WorkError> {
        let ours = due.iter().filter(|(_, is_ours)| *is_ours);
        let mut ours: Vec<Garbage> = ours.map(|(row, _)| row.clone()).collect();
        // The sweep itself checks this too, but a download of 10,000 parts would cost as many transactions a round.
        if let (Some(first), Some(last)) = (ours.first(), ours.last())
            && !cutoff.being_read.is_empty()
        {
            let needed = self
                .metadata
                .garbage_of_versions(first, last, &cutoff.being_read);
            let needed = needed.await?;
            ours.retain(|row| !needed.contains(&row.blob));
        }
        Ok(ours)
    }

    /// Sweeps the blobs together. A batch with a damaged row is halved until that row fails alone.
    async fn sweep_all(
        &mut self,
        blobs: BTreeSet<BlobId>,
        cutoff: &Cutoff,
    ) -> Result<(), MetadataError> {
        let (mut batches, mut failure, mut refusals) = (vec![blobs], None, 0);
        while let Some(mut batch) = batches.pop()
            && refusals < MOST_REFUSALS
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
                            refusals += usize::from(matches!(error, MetadataError::Database(_)));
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
        let (sooner_ms, being_read) = (cutoff.sooner_ms(), Arc::clone(&cutoff.being_read));
        let begun = self
            .metadata
            .begin_sweeps(blobs, &self.region, sooner_ms, being_read);
        let (mut finished, mut dead) = (BTreeSet::new(), Vec::new());
        for (blob, outcome) in begun.await? {
            match outcome {
                // Its due rows were removed: the bytes are in use.
                SweepOutcome::Referenced => {}
                // Only its garbage rows are left.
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
            .buffer_unordered(AT_ONCE)
            .collect()
            .await;
        let gone = deleted.iter().flatten().count();
        finished.extend(deleted.iter().flatten());
        if !finished.is_empty() {
            self.metadata.finish_sweeps(finished).await?;
        }
        self.swept += gone as u64;
        self.kept_this_round += (deleted.len() - gone) as u64;
        Ok(())
    }

    /// Whether every fragment of these placements is gone for certain.
    async fn delete_fragments(&self, blob: BlobId, placements: &[Placement]) -> bool {
        let fragments = placements
            .iter()
            .flat_map(|placement| fragments_of(blob, placement))
            .filter(|(drive, _)| !self.removed.contains(drive));
        let deletion = self.blobs.delete(fragments).await;
        for (drive, fragment, reason) in &deletion.unreached {
            // Not louder: a drive that is away is logged where its state changes, not for each
            // fragment that is on it.
            tracing::debug!(%drive, %fragment, "can't delete a fragment until its drive responds: {reason}");
        }
        deletion.unreached.is_empty()
    }
}

#[async_trait]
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
        let cutoff = match &mut self.haste {
            Some(haste) => haste.cutoff(&self.metadata).await?,
            None => Cutoff::after_grace(),
        };
        let sooner_ms = cutoff.sooner_ms();
        let due = self
            .metadata
            .due_garbage_sooner(self.after.as_ref(), self.batch, sooner_ms)
            .await?;
        let is_any_ours = due.iter().any(|(_, is_ours)| *is_ours);
        self.batch = if is_any_ours {
            self.own_batch
        } else {
            BATCH_OF_OTHERS
        };
        if is_any_ours {
            let records = self.metadata.drive_records().await?.into_iter();
            let removed = records.filter(|record| record.duty == DriveDuty::Removed);
            self.removed = removed.map(|record| record.id).collect();
        }
        let Some((last, _)) = due.last().cloned() else {
            self.after = None;
            self.kept_last_round = std::mem::take(&mut self.kept_this_round);
            return Ok(Progress::Idle);
        };
        let ours = self.sweepable(&due, &cutoff).await?;
        self.passed += (due.len() - ours.len()) as u64;
        if !ours.is_empty() {
            let blobs = BTreeSet::from_iter(ours.iter().map(|row| row.blob));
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
        self.after = Some(last);
        Ok(Progress::Busy)
    }

    fn idle_until(&mut self) -> Option<Queue> {
        let haste = self.haste.as_mut();
        let is_short = haste.is_some_and(|it| it.check_space(&self.metadata));
        (!is_short && self.kept_last_round == 0).then_some(Queue::Garbage)
    }

    async fn wait(&mut self) {
        // What is kept waits for a drive, which takes a while; new garbage is an hour old already.
        let passed = std::mem::take(&mut self.passed);
        let pause = if self.kept_last_round > 0 || passed > FEW {
            PAUSE_WHEN_KEPT
        } else {
            PAUSE
        };
        let end = tokio::time::Instant::now() + pause;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(CHECK_SPACE_EVERY).await;
            if let Some(haste) = &mut self.haste {
                haste.check_space(&self.metadata);
            }
        }
    }

    fn doing(&self) -> String {
        let kept = self.kept_last_round.max(self.kept_this_round);
        format!(
            "{} blobs removed, {kept} waiting for a drive to come back",
            self.swept
        )
    }
}

impl fmt::Debug for Sweeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sweeper")
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

fn largest_batch(metadata: &Metadata) -> usize {
    if metadata.is_embedded() {
        BATCH
    } else {
        BATCH_ON_POSTGRES
    }
}

/// The fragments that a placement says are on drives.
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

/// Rows of one step on SQLite, whose only writer serves no request meanwhile.
const BATCH: usize = 64;
/// A step takes about fifteen round trips, one after the other. The region's copier takes about eight for the 512
/// blobs that it has in flight, and must not be faster.
const BATCH_ON_POSTGRES: usize = 1024;
/// A step ends when the database has refused so many blobs alone: then the cause is hardly in their rows. Damaged rows
/// don't count, because they stay at the front of every step.
const MOST_REFUSALS: usize = 4;
/// The same behind rows of other regions, of which there may be very many while one is away.
const BATCH_OF_OTHERS: usize = 1000;
/// Blobs whose fragments are deleted at once: at 4+2 about a hundred deletes in flight.
const AT_ONCE: usize = 16;
/// Between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// So many rows of other regions may be passed each second.
const FEW: u64 = 1000;
/// Between two rounds when rows were kept, or many passed: each round asks for every one of them again.
const PAUSE_WHEN_KEPT: Duration = Duration::from_secs(30);
const CHECK_SPACE_EVERY: Duration = Duration::from_millis(250);

#[cfg(test)]
pub(crate) mod tests;
