//! Adoption: updates a placement when an intact fragment is found on another drive, and the drive
//! that the placement names lacks it. Such placements occur when the database is rolled back to
//! before a drain or repair.
//!
//! A *placement* records which drive holds each fragment of a blob. A *debt* is a row that queues a
//! fragment for repair, and a *stray* is a leftover fragment that awaits deletion.

use holdfast_metadata::repair::{
    RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement,
};
use holdfast_types::{
    BlobId, BlobLocation, DriveId, DriveState, FragmentHeader, FragmentId, StoreError,
};

use super::Inventory;
use super::cycle::Page;
use crate::worker::WorkError;

impl Inventory {
    /// Tries to adopt a fragment that the page did not expect on `drive`. Returns whether the
    /// placement now names `drive`.
    pub(super) async fn adopt(
        &self,
        page: &Page,
        drive: DriveId,
        fragment: &FragmentId,
    ) -> Result<bool, WorkError> {
        let Some(placed) = placement_of(page, fragment) else {
            return Ok(false);
        };
        let index = usize::from(fragment.index.0);
        let Some(&placed_drive) = placed.placement.drives.get(index) else {
            return Ok(false);
        };
        let drives = self.store.known_drives();
        let mut online = drives
            .iter()
            .filter(|it| it.state == DriveState::Online || it.is_full());
        if !online.any(|it| it.id == drive)
            || !self.lacks_fragment(placed_drive, fragment).await?
            || !self.is_intact(drive, fragment).await
        {
            return Ok(false);
        }
        let reserve = ReserveTargets {
            blob: fragment.blob,
            region: fragment.region.clone(),
            generation: fragment.generation,
            targets: vec![(fragment.index, drive)],
        };
        if self.metadata.reserve_targets(reserve).await? != Reservation::Applied(vec![true]) {
            return Ok(false);
        }
        // Check again that the fragment exists, because it may have been deleted as a stray before
        // the reservation. If it is deleted after the reservation, `settle_debts` fails.
        let expected = FragmentHeader {
            id: fragment.clone(),
            layout: placed.placement.layout,
            blob_len: placed.len,
        };
        if self.store.stat(drive, fragment).await.ok() != Some(expected) {
            return Ok(false);
        }
        let settle = SettleDebts {
            blob: fragment.blob,
            region: fragment.region.clone(),
            generation: fragment.generation,
            settled: vec![RepairedFragment {
                index: fragment.index,
                from: placed_drive,
                to: drive,
            }],
        };
        Ok(self.metadata.settle_debts(settle).await? == Settlement::Applied(vec![true]))
    }

    /// Returns whether the drive that the placement names lacks the fragment. A drive that is
    /// merely offline does not count as lacking it, because the other copy is usually left over
    /// from a move, and adopting that copy would undo the move. The exceptions are an unconfirmed
    /// restore of the metadata, and a fragment that already has a debt.
    async fn lacks_fragment(
        &self,
        placed_drive: Option<DriveId>,
        fragment: &FragmentId,
    ) -> Result<bool, WorkError> {
        let Some(placed_drive) = placed_drive else {
            return Ok(true);
        };
        if self.is_online(placed_drive) {
            let found = self.store.stat(placed_drive, fragment).await;
            if let Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. }) = found {
                return Ok(true);
            }
        } else if self.began_in_reconcile() || self.metadata.reconcile_pending().await?.is_some() {
            return Ok(true);
        }
        self.has_debt(fragment).await
    }

    async fn has_debt(&self, fragment: &FragmentId) -> Result<bool, WorkError> {
        let before = u128::from_be_bytes(*fragment.blob.as_bytes()).saturating_sub(1);
        let before = BlobId::from_bytes(before.to_be_bytes());
        let page = self.metadata.debt_page(Some(before), 1).await?;
        let mut debts = page
            .iter()
            .filter(|it| it.blob.blob == fragment.blob)
            .flat_map(|it| &it.owed);
        Ok(debts.any(|debt| debt.index == fragment.index))
    }
}

/// The page's placement that a fragment belongs to.
fn placement_of<'p>(page: &'p Page, fragment: &FragmentId) -> Option<&'p BlobLocation> {
    let placed = &page.placements.as_ref()?.placed;
    let at = placed.binary_search_by_key(&fragment.blob, |it| it.blob);
    Some(&placed[at.ok()?]).filter(|it| it.fragment_id(fragment.index) == *fragment)
}
