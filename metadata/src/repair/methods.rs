//! The queries and commands of repair. See [`crate::repair`] for their order.
//!
//! A *debt* is a row that records a missing or damaged (*owed*) fragment. A *stray* is a row for a
//! fragment that may be on a drive although no placement lists it. A *doomed* stray is irrevocably
//! marked for deletion. An *old copy* is a stray that was moved away or re-encoded. A drive's
//! *mark* is a counter that both the drive and the database record, to detect that either was
//! rolled back.

use std::collections::HashMap;

use holdfast_macros::boxed;
use holdfast_types::mark::Mark;
use holdfast_types::{BlobId, DriveId, FragmentId};

use crate::cleanup;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_query, unpack_blob};
use crate::model::MAX_COUNTED_ROWS;
use crate::placement::strays::deletion::CheckStrays;
use crate::placement::{debts, strays};
use crate::repair::{
    BlobWithDebts, FragmentDebt, OldCopies, Reservation, ReserveTargets, SettleDebts, Settlement,
    Stray, StrayDecision, StrayPage,
};

/// Minimum number of debts in a page of [`Metadata::debt_page`]. This is two placements of the
/// widest layout, so a page always holds at least one complete blob.
const MIN_DEBT_ROWS: usize = 96;

/// Repair.
impl Metadata {
    /// Returns the live blobs after `after` whose newest placement in this region has debts, in id
    /// order. A page has at most about `limit` debts.
    #[boxed]
    pub async fn debt_page(
        &self,
        after: Option<BlobId>,
        limit: usize,
    ) -> Result<Vec<BlobWithDebts>> {
        let limit = limit.clamp(MIN_DEBT_ROWS, MAX_ROWS);
        let numbered = run_query!(
            self.reader,
            debts::blobs_with_debts(&self.inner.region, after, limit)
        )?;
        self.named(|numbers| {
            numbered
                .iter()
                .map(|(blob, fragments)| {
                    let fragments = fragments.iter().map(|(fragment, intended)| {
                        Ok(FragmentDebt {
                            intended_drive_id: numbers.drive(*intended)?,
                            ..*fragment
                        })
                    });
                    Ok(BlobWithDebts {
                        blob: unpack_blob(numbers, blob)?,
                        owed: fragments.collect::<std::result::Result<_, _>>()?,
                    })
                })
                .collect()
        })
        .await
    }

    /// Reserves the target drives of a repair, before anything is written to them.
    #[boxed]
    pub async fn reserve_targets(&self, reserve: ReserveTargets) -> Result<Reservation> {
        let result = self.reserve_all(vec![reserve]).await?.pop();
        Ok(result.unwrap_or(Reservation::Gone))
    }

    /// Like `reserve_targets`, for several blobs in one transaction. The results are in the same
    /// order.
    #[boxed]
    pub async fn reserve_all(&self, all: Vec<ReserveTargets>) -> Result<Vec<Reservation>> {
        let targets = all.iter().flat_map(|it| &it.targets);
        let drives: Vec<_> = targets.map(|target| Some(target.1)).collect();
        self.number_drives(drives.into_iter()).await?;
        self.reserve_numbered_targets(&all).await
    }

    /// Records the new locations of repaired fragments in the placement and deletes their debts, in
    /// one transaction. Each fragment is settled only if its entry in the placement is unchanged
    /// since the repair read it.
    #[boxed]
    pub async fn settle_debts(&self, settle: SettleDebts) -> Result<Settlement> {
        let result = self.settle_all(vec![settle]).await?.pop();
        Ok(result.unwrap_or(Settlement::Gone))
    }

    /// The drives that have strays, due or not.
    #[boxed]
    pub async fn drives_with_strays(&self) -> Result<Vec<DriveId>> {
        let drives = run_query!(self.reader, strays::drives())?;
        self.named(|numbers| {
            let drives = drives.iter().map(|number| numbers.drive(*number));
            drives.filter_map(Result::transpose).collect()
        })
        .await
    }

    /// Returns the strays on one drive that are due, in order, starting after `after`.
    #[boxed]
    pub async fn due_strays(
        &self,
        drive: DriveId,
        after: Option<&Stray>,
        limit: usize,
    ) -> Result<Vec<Stray>> {
        let after = after.map(|stray| &stray.fragment);
        let page = self.stray_page(drive, after, limit, 0).await?;
        let fragments = page.strays.into_iter().map(|it| it.fragment);
        Ok(fragments
            .map(|fragment| Stray { drive, fragment })
            .collect())
    }

    /// Like `due_strays`, with the state of each stray. Also returns the old copies whose grace
    /// period ends within `sooner_ms`.
    #[boxed]
    pub async fn stray_page(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
        sooner_ms: i64,
    ) -> Result<StrayPage> {
        let Some(number) = self.inner.drives.number(drive) else {
            return Ok(StrayPage::EMPTY);
        };
        run_query!(
            self.reader,
            cleanup::queries::due_strays(drive, number, after, limit.min(MAX_ROWS), sooner_ms)
        )
    }

    /// Counts the old copies on each drive of all regions. It reads about [`MAX_COUNTED_ROWS`] rows
    /// at most.
    #[boxed]
    pub async fn old_copies(&self) -> Result<HashMap<DriveId, OldCopies>> {
        let numbered = run_query!(self.reader, strays::old_copies(MAX_COUNTED_ROWS))?;
        self.named(|numbers| {
            let mut all = HashMap::new();
            for &(number, copies) in &numbered {
                all.extend(numbers.drive(number)?.map(|drive| (drive, copies)));
            }
            Ok(all)
        })
        .await
    }

    /// A blob's strays in all regions, except the doomed ones.
    #[boxed]
    pub async fn strays_of(&self, blob: BlobId) -> Result<Vec<Stray>> {
        let numbered = run_query!(self.reader, strays::undoomed_of_blob(&blob))?;
        self.named(|numbers| {
            let mut all = Vec::new();
            for (number, fragment) in numbered.iter().cloned() {
                all.extend(
                    numbers
                        .drive(number)?
                        .map(|drive| Stray { drive, fragment }),
                );
            }
            Ok(all)
        })
        .await
    }

    /// Decides whether a stray may be deleted. `Doomed` is permanent.
    #[boxed]
    pub async fn check_stray(&self, stray: Stray) -> Result<StrayDecision> {
        let decisions = self.check_strays(stray.drive, None, vec![stray.fragment], 0);
        Ok(decisions.await?.pop().unwrap_or(StrayDecision::Kept))
    }

    /// Like `check_stray`, for several strays of a drive whose mark was just read. The results are
    /// in the same order. If this database has not issued that mark, the database may have been
    /// rolled back, so all strays are kept. Old copies may be deleted `sooner_ms` before their
    /// grace period ends.
    #[boxed]
    pub async fn check_strays(
        &self,
        drive: DriveId,
        mark: Option<Mark>,
        fragments: Vec<FragmentId>,
        sooner_ms: i64,
    ) -> Result<Vec<StrayDecision>> {
        self.number_drives(std::iter::once(Some(drive))).await?;
        self.run(CheckStrays {
            drive,
            mark,
            fragments,
            sooner_ms,
        })
        .await
    }

    /// Returns those `fragments` that were doomed earlier. Returns none if this database has not
    /// issued the drive's mark.
    #[boxed]
    pub async fn doomed_strays(
        &self,
        drive: DriveId,
        mark: Option<Mark>,
        fragments: &[FragmentId],
    ) -> Result<Vec<FragmentId>> {
        let Some(number) = self.inner.drives.number(drive) else {
            return Ok(Vec::new());
        };
        run_query!(
            self.reader,
            cleanup::queries::doomed_strays(drive, number, mark, fragments)
        )
    }
}
