//! What a repair asks and tells: see [`crate::repair`] for the order.

use std::collections::HashMap;

use async_recursion::async_recursion as boxed;
use holdfast_types::mark::Mark;
use holdfast_types::{BlobId, DriveId, FragmentId};

use super::{MAX_ROWS, Metadata, Result, unpack_blob};
use crate::commands::repair::{ReserveAll, SettleAll};
use crate::commands::strays::{JudgeStrays, forget_strays};
use crate::model::MOST_COUNTED;
use crate::queries::housekeeping;
use crate::repair::{
    OldCopies, OwedBlob, OwedFragment, Reservation, ReserveTargets, SettleDebts, Settlement, Stray,
    StrayPage, StrayVerdict,
};
use crate::tables::{debts, strays};

/// Debts that a page of [`Metadata::owed_page`] has at least room for: two placements of the widest
/// layout, so that a page always holds one blob whole.
const MIN_OWED_ROWS: usize = 96;

/// Repair.
impl Metadata {
    /// Live blobs with debts of their newest placement in this region, in the order of their ids,
    /// after one of them: at most about `limit` debts.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn owed_page(&self, after: Option<BlobId>, limit: usize) -> Result<Vec<OwedBlob>> {
        let limit = limit.clamp(MIN_OWED_ROWS, MAX_ROWS);
        let numbered = query!(self.reader, debts::owed(&self.inner.region, after, limit))?;
        self.named(|numbers| {
            numbered
                .iter()
                .map(|(blob, owed)| {
                    let owed = owed.iter().map(|(fragment, meant)| {
                        Ok(OwedFragment {
                            meant: numbers.drive(*meant)?,
                            ..*fragment
                        })
                    });
                    Ok(OwedBlob {
                        blob: unpack_blob(numbers, blob)?,
                        owed: owed.collect::<std::result::Result<_, _>>()?,
                    })
                })
                .collect()
        })
        .await
    }

    /// Asks for drives to write to, before anything is written there.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn reserve_targets(&self, reserve: ReserveTargets) -> Result<Reservation> {
        let answer = self.reserve_all(vec![reserve]).await?.pop();
        Ok(answer.unwrap_or(Reservation::Gone))
    }

    /// The same for several blobs in one transaction; the answers are in their order.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn reserve_all(&self, all: Vec<ReserveTargets>) -> Result<Vec<Reservation>> {
        let targets = all.iter().flat_map(|it| &it.targets);
        let drives: Vec<_> = targets.map(|target| Some(target.1)).collect();
        self.number_drives(drives.into_iter()).await?;
        self.run(ReserveAll(all)).await
    }

    /// Puts fragments where they are now into the placement and ends their debts, in one
    /// transaction; each only if the placement still says what the repair has read.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn settle_debts(&self, settle: SettleDebts) -> Result<Settlement> {
        let answer = self.settle_all(vec![settle]).await?.pop();
        Ok(answer.unwrap_or(Settlement::Gone))
    }

    /// The same for several blobs in one transaction; the answers are in their order.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn settle_all(&self, all: Vec<SettleDebts>) -> Result<Vec<Settlement>> {
        self.run(SettleAll(all)).await
    }

    /// The drives that have strays, due or not.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn drives_with_strays(&self) -> Result<Vec<DriveId>> {
        let drives = query!(self.reader, strays::drives())?;
        self.named(|numbers| {
            let drives = drives.iter().map(|number| numbers.drive(*number));
            drives.filter_map(Result::transpose).collect()
        })
        .await
    }

    /// Strays on one drive that may be looked at now, in order, after one of them.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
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

    /// The same with the state of each, and with the old copies whose grace period ends within `sooner_ms`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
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
        query!(
            self.reader,
            housekeeping::due_strays(drive, number, after, limit.min(MAX_ROWS), sooner_ms)
        )
    }

    /// How many strays there are, on all drives, due or not.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn stray_count(&self) -> Result<u64> {
        query!(self.reader, strays::count())
    }

    /// The old copies on the drives of all regions. It reads about [`MOST_COUNTED`] rows at most.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn old_copies(&self) -> Result<HashMap<DriveId, OldCopies>> {
        let numbered = query!(self.reader, strays::old_copies(MOST_COUNTED))?;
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
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn strays_of(&self, blob: BlobId) -> Result<Vec<Stray>> {
        let numbered = query!(self.reader, strays::undoomed(&blob))?;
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

    /// Asks whether a stray may be deleted. `Doomed` is for ever.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn judge_stray(&self, stray: Stray) -> Result<StrayVerdict> {
        let verdicts = self.judge_strays(stray.drive, None, vec![stray.fragment], 0);
        Ok(verdicts.await?.pop().unwrap_or(StrayVerdict::Kept))
    }

    /// The same for several strays of a drive whose mark was just read; the verdicts are in their order. All are kept
    /// if this database has not issued the mark, so no delete can come before a rollback is detected. Old copies may go
    /// `sooner_ms` before their grace period ends.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn judge_strays(
        &self,
        drive: DriveId,
        mark: Option<Mark>,
        fragments: Vec<FragmentId>,
        sooner_ms: i64,
    ) -> Result<Vec<StrayVerdict>> {
        self.number_drives(std::iter::once(Some(drive))).await?;
        self.run(JudgeStrays {
            drive,
            mark,
            fragments,
            sooner_ms,
        })
        .await
    }

    /// Those of these strays that were doomed earlier. None if this database has not issued the drive's mark.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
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
        query!(
            self.reader,
            housekeeping::doomed_strays(drive, number, mark, fragments)
        )
    }

    /// Says that doomed strays are gone from their drive.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn forget_strays(&self, drive: DriveId, fragments: Vec<FragmentId>) -> Result<()> {
        command!(self, forget_strays(drive, fragments))
    }
}
