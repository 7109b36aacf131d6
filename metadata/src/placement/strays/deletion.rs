//! Decides which strays (fragments that no placement uses) may be deleted.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *debt* is a row that
//! records a missing or damaged fragment for repair. A drive's *mark* is a counter that both the
//! drive and the database record, to detect that either was rolled back.
//!
//! A stray is flagged as *doomed* (irrevocably to be deleted) under its blob's lock before it is
//! deleted, so that a repair cannot start using a fragment that the garbage collector is deleting.
//! Each command takes a batch of one drive's strays and sends the same few statements for any batch
//! size.

use std::collections::BTreeSet;

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::mark::Mark;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{DriveId, FragmentId};

use crate::cluster::marks;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::placement::placements::{self, number_at};
use crate::placement::{blobs, debts, strays};
use crate::repair::StrayDecision;
use crate::sql::Tx;

/// Decides which of these strays may be deleted from a drive. `mark` is the drive's current mark.
/// If this database did not issue that mark, all strays are kept.
pub(crate) struct CheckStrays {
    pub(crate) drive: DriveId,
    pub(crate) mark: Option<Mark>,
    pub(crate) fragments: Vec<FragmentId>,
    /// How long before the end of their grace period the fragments that a move left behind may be
    /// deleted.
    pub(crate) sooner_ms: i64,
}

#[boxed]
impl Apply for CheckStrays {
    type Outcome = Vec<StrayDecision>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<StrayDecision>> {
        if let Some(mark) = self.mark
            && !marks::queries::is_current(tx, self.drive, mark).await?
        {
            return Ok(vec![StrayDecision::Kept; self.fragments.len()]);
        }
        let drive_number = tx.drives().stored_number(Some(self.drive))?;
        let (placed, unwanted) = self.classify(tx, drive_number).await?;
        for fragment in &placed {
            strays::forget_placed(tx, drive_number, fragment).await?;
        }
        let doomed = doom(tx, drive_number, &unwanted, self.sooner_ms).await?;
        let decision = |fragment| match (placed.contains(fragment), doomed.contains(fragment)) {
            (true, _) => StrayDecision::Placed,
            (_, true) => StrayDecision::Doomed,
            _ => StrayDecision::Kept,
        };
        Ok(self.fragments.iter().map(decision).collect())
    }
}

impl CheckStrays {
    /// Locks the blobs. Returns the fragments that a placement lists on this drive, and the
    /// fragments that no placement or repair needs.
    async fn classify(
        &self,
        tx: &mut Tx<'_>,
        drive_number: u32,
    ) -> Result<(BTreeSet<FragmentId>, Vec<FragmentId>)> {
        let ids: Vec<_> = self.fragments.iter().map(|it| it.blob).collect();
        let locked = placements::lock_all(tx, ids.clone()).await?;
        let debts = debts::of_blobs(tx, &ids).await?;
        let (mut placed, mut unwanted) = (BTreeSet::new(), Vec::new());
        // A damaged placement does not show which fragments are needed.
        let damaged = locked.damaged();
        let is_decidable = |it: &&FragmentId| !damaged.contains(&it.blob);
        for fragment in self.fragments.iter().filter(is_decidable) {
            let is_live = locked.is_live(fragment.blob);
            // The blob id has no row, because its old row has expired. Insert it again as
            // `condemned`, so that no write can publish it while its fragments are deleted.
            if is_live.is_none() && !blobs::condemn_unknown(tx, &fragment.blob).await? {
                continue;
            }
            // `drives` is `None` if the generation was replaced or the blob is not live, and such a
            // fragment will never join a placement. A stray is recorded only for a blob that was
            // published or condemned, and a dead or condemned id never becomes live.
            let drives = locked.drives(fragment.blob, &fragment.region, fragment.generation);
            if let Some(placed_on) = drives.and_then(|drives| number_at(drives, fragment.index)) {
                if placed_on == drive_number {
                    placed.insert(fragment.clone());
                    continue;
                }
                // While the fragment has a debt or no drive, this may be its only copy.
                if (debts.contains(fragment) || placed_on == 0)
                    && !mutant::active(Mutant::IgnoreOwed)
                {
                    continue;
                }
            }
            // A fragment of another generation predates a re-encode, or was written after a backup
            // that has been restored. While the current generation has a debt, that fragment may be
            // all that is left of the blob.
            let is_of_other_generation = |debt: &FragmentId| {
                (debt.blob, &debt.region) == (fragment.blob, &fragment.region)
                    && debt.generation != fragment.generation
            };
            if is_live != Some(true) || !debts.iter().any(is_of_other_generation) {
                unwanted.push(fragment.clone());
            }
        }
        Ok((placed, unwanted))
    }
}

/// Marks the fragments that are due as doomed, and returns them.
async fn doom(
    tx: &mut Tx<'_>,
    drive: u32,
    fragments: &[FragmentId],
    sooner_ms: i64,
) -> Result<BTreeSet<FragmentId>> {
    if fragments.is_empty() {
        return Ok(BTreeSet::new());
    }
    let Some(mut due) = strays::Horizons::read(tx, sooner_ms).await? else {
        return Ok(BTreeSet::new());
    };
    if mutant::active(Mutant::IgnoreIntents) {
        due.any_ms = u64::MAX >> 1;
    }
    strays::doom_all(tx, drive, fragments, due).await
}

/// Records that doomed strays were deleted from their drive.
#[command]
pub async fn forget_strays(
    tx: &mut Tx<'_>,
    drive: DriveId,
    fragments: Vec<FragmentId>,
) -> Result<()> {
    let number = tx.drives().stored_number(Some(drive))?;
    strays::forget_deleted(tx, number, &fragments).await
}
