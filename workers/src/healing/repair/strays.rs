//! Deletes *strays*, the leftover fragments of repairs, moves and re-encodes, once their
//! replacements have been read back. The repair worker runs this between its repairs.
//!
//! A stray is first committed as *doomed*, so that nothing uses it again. Then it is deleted from
//! its drive, and finally its row is removed. The first step needs the drive's *mark*, a counter
//! that the drive and the database both record. A database that was rolled back does not know the
//! mark, and so deletes nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_metadata::MetadataError;
use holdfast_metadata::repair::{DueStray, StrayDecision};
use holdfast_types::mark::Mark;
use holdfast_types::{DriveId, FragmentId};

use super::replacements::{Budget, ReadBack};
use crate::cleanup::sweep::Cutoff;
use crate::cluster::marks::Marks;
use crate::placement::moves::Mover;
use crate::worker::WorkError;

/// Maximum strays per step.
const STRAYS_PER_STEP: usize = 128;
/// Bytes that one step reads back: a few seconds of one disk, and far less while repairs are
/// waiting.
const READ_BACK_BYTES: u64 = 512 << 20;
const READ_BACK_BYTES_DURING_REPAIR: u64 = 16 << 20;
/// A pass also scans the strays that are not yet due. If the scan takes longer than this, passes
/// run less often.
const SLOW_SCAN: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// One pass over the strays.
pub(super) struct StrayPass {
    /// The unfinished drives, each with its last checked stray. The drive that is furthest behind
    /// goes next, so all drives gain space evenly and `read_back` holds at most one page per drive.
    cursors: BTreeSet<(Option<FragmentId>, DriveId)>,
    read_back: ReadBack,
    scan_took: Duration,
}

/// The inputs of one step.
pub(super) struct StrayStep<'a> {
    /// Which strays of the [next drive](StrayPass::next_drive) are old enough to delete. The grace
    /// period is shorter if that drive is low on space.
    pub(super) cutoff: Cutoff,
    pub(super) mover: &'a Mover,
    pub(super) marks: Option<&'a Marks>,
    /// Whether repairs wait for this step to end.
    pub(super) has_repairs: bool,
}

impl StrayStep<'_> {
    /// Returns the read-back budget. A large read-back is postponed until after the repairs, unless
    /// they may need the space that it frees.
    fn budget(&self) -> Budget {
        let is_space_low = self.cutoff.grace_reduction_ms() > 0;
        let (total_bytes, largest_bytes) = match (self.has_repairs, is_space_low) {
            (false, _) => (READ_BACK_BYTES, u64::MAX),
            (true, true) => (READ_BACK_BYTES_DURING_REPAIR, u64::MAX),
            (true, false) => (READ_BACK_BYTES_DURING_REPAIR, READ_BACK_BYTES_DURING_REPAIR),
        };
        Budget {
            total_bytes,
            largest_bytes,
        }
    }

    async fn mark_of(&self, drive: DriveId) -> std::io::Result<Option<Mark>> {
        match self.marks {
            Some(marks) => marks.of(drive).await,
            None => Ok(None),
        }
    }
}

impl StrayPass {
    pub(super) fn over(drives: Vec<DriveId>) -> Self {
        Self {
            cursors: drives.into_iter().map(|drive| (None, drive)).collect(),
            read_back: ReadBack::default(),
            scan_took: Duration::ZERO,
        }
    }

    pub(super) fn next_drive(&self) -> Option<DriveId> {
        self.cursors.first().map(|(_, drive)| *drive)
    }

    /// Checks the next strays of one drive. Returns whether the pass is over.
    pub(super) async fn step(&mut self, step: &StrayStep<'_>) -> Result<bool, WorkError> {
        let Some((after, drive)) = self.cursors.pop_first() else {
            return Ok(true);
        };
        if let Some(after) = &after {
            self.read_back.forget_before(after.blob);
        }
        let (began, metadata) = (Instant::now(), &step.mover.metadata);
        let page = metadata.stray_page(
            drive,
            after.as_ref(),
            STRAYS_PER_STEP,
            step.cutoff.grace_reduction_ms(),
        );
        let page = page.await?;
        self.scan_took += began.elapsed();
        let due = page.strays.as_slice();
        if due.is_empty() {
            return Ok(self.cursors.is_empty());
        }
        match self.sweep_skipping_corrupt(step, drive, due).await {
            Ok(Some(checked)) if checked < due.len() || !page.is_last => {
                let last = due[checked - 1].fragment.clone();
                self.cursors.insert((Some(last), drive));
            }
            Ok(_) => {}
            // A row that stays locked must not delay the other drives. Other errors, such as a lost lease, end the pass.
            Err(error) if error.is_outage() => {
                tracing::warn!(%drive, %error, "surplus fragments stay on this drive until the next pass");
            }
            Err(error) => return Err(error.into()),
        }
        Ok(self.cursors.is_empty())
    }

    /// Returns how long to wait before the next pass.
    pub(super) fn pause(&self) -> Duration {
        match self.scan_took < SLOW_SCAN {
            true => Duration::ZERO,
            false => (self.scan_took * 10).min(MAX_PAUSE),
        }
    }

    /// Calls [`Self::sweep`], and retries with fewer strays if a blob's rows are corrupt.
    async fn sweep_skipping_corrupt(
        &mut self,
        step: &StrayStep<'_>,
        drive: DriveId,
        mut due: &[DueStray],
    ) -> Result<Option<usize>, MetadataError> {
        loop {
            match self.sweep(step, drive, due).await {
                Err(MetadataError::Corrupt(_)) if due.len() > 1 => due = &due[..due.len() / 2],
                Err(error @ MetadataError::Corrupt(_)) => {
                    tracing::warn!(%drive, blob = %due[0].fragment.blob, %error, "a surplus fragment is kept");
                    return Ok(Some(1));
                }
                done => return done,
            }
        }
    }

    /// Checks one or more strays from the front of `due`, and deletes those that are no longer
    /// needed. Returns how many it checked, or `None` if the drive's mark can't be read.
    async fn sweep(
        &mut self,
        step: &StrayStep<'_>,
        drive: DriveId,
        due: &[DueStray],
    ) -> Result<Option<usize>, MetadataError> {
        if step.mark_of(drive).await.is_err() {
            return Ok(None);
        }
        let is_replaced = self.read_back.check(step.mover, drive, due, step.budget());
        let is_replaced = is_replaced.await?;
        // Read the mark again, because the read-back may have taken a long time.
        let Ok(mark) = step.mark_of(drive).await else {
            return Ok(None);
        };
        let (mut surplus, mut interrupted) = (Vec::new(), Vec::new());
        for (stray, is_replaced) in due.iter().zip(&is_replaced) {
            surplus.extend(is_replaced.then(|| stray.fragment.clone()));
            interrupted.extend(stray.is_doomed.then(|| stray.fragment.clone()));
        }
        delete(step, drive, mark, surplus, interrupted).await?;
        Ok(Some(is_replaced.len()))
    }
}

/// Asks the metadata to doom the `surplus` strays, whose replacements are intact, and deletes the
/// strays that were doomed. `interrupted` lists strays that an earlier pass doomed but did not
/// delete. They are also deleted if they block a repair.
async fn delete(
    step: &StrayStep<'_>,
    drive: DriveId,
    mark: Option<Mark>,
    surplus: Vec<FragmentId>,
    mut interrupted: Vec<FragmentId>,
) -> Result<(), MetadataError> {
    let (mover, metadata) = (step.mover, &step.mover.metadata);
    let mut doomed = Vec::new();
    if !surplus.is_empty() {
        let decisions = metadata.check_strays(
            drive,
            mark,
            surplus.clone(),
            step.cutoff.grace_reduction_ms(),
        );
        let decided = std::iter::zip(surplus, decisions.await?);
        doomed.extend(
            decided.filter_map(|(it, decision)| (decision == StrayDecision::Doomed).then_some(it)),
        );
    }
    interrupted.retain(|stray| !doomed.contains(stray));
    doomed.extend(blocking_a_repair(mover, drive, mark, &interrupted).await?);
    if doomed.is_empty() {
        return Ok(());
    }
    let doomed = doomed.into_iter().map(|it| (drive, it)).collect::<Vec<_>>();
    let deleted = mover
        .blobs
        .under(metadata.term()?)
        .delete(doomed)
        .await
        .gone;
    if !deleted.is_empty() {
        let deleted = deleted.into_iter().map(|(_, fragment)| fragment);
        metadata.forget_strays(drive, deleted.collect()).await?;
    }
    Ok(())
}

/// Returns the strays in `doomed_strays_left` that block a repair, because their replacement was
/// lost before they were deleted.
///
/// The repair can't read a doomed stray, and can't write that fragment to the stray's drive, which
/// may be the only possible target. So the stray is deleted after all, provided that K other
/// fragments are present to rebuild from.
async fn blocking_a_repair(
    mover: &Mover,
    drive: DriveId,
    mark: Option<Mark>,
    doomed_strays_left: &[FragmentId],
) -> Result<Vec<FragmentId>, MetadataError> {
    if doomed_strays_left.is_empty() {
        return Ok(Vec::new());
    }
    let mut blocking = Vec::new();
    for stray in mover
        .metadata
        .doomed_strays(drive, mark, doomed_strays_left)
        .await?
    {
        let Some(placed) = mover.metadata.placed_blobs(&[stray.blob]).await?.pop() else {
            continue;
        };
        let has_debt = |index| placed.owed.iter().any(|debt| debt.index == index);
        let placement = &placed.blob.placement;
        if (&placement.region, placement.generation) != (&stray.region, stray.generation)
            || placed
                .blob
                .fragments()
                .any(|it| it == (drive, stray.clone()))
            || !has_debt(stray.index)
        {
            continue;
        }
        let mut present = 0;
        for (placed_drive, other) in placed.blob.fragments() {
            if !has_debt(other.index) && mover.store.stat(placed_drive, &other).await.is_ok() {
                present += 1;
            }
        }
        if present >= placement.layout.k() {
            blocking.push(stray);
        }
    }
    Ok(blocking)
}
