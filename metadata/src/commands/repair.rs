//! A repair asks for a drive before it writes there, and settles debts when it has.
//!
//! Both lock the blob's row first, as the sweeper does: a blob that is declared dead in between
//! takes its debts with it, and what was written for it is a recorded stray.

use async_trait::async_trait;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use crate::commands::Apply;
use crate::commands::duty;
use crate::drive_numbers::NUMBER_LEN;
use crate::drives::DriveDuty;
use crate::error::MetadataError;
use crate::repair::{Reservation, ReserveTargets, SettleDebts, Settled, Settlement};
use crate::sql::{Tx, values};
use crate::tables::placements::numbers;
use crate::tables::{blobs, copies, debts, placements, strays};

#[async_trait]
impl Apply for ReserveTargets {
    type Outcome = Reservation;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Reservation, MetadataError> {
        let found = locked_placement(tx, &self.blob, &self.region, self.generation).await?;
        let Some(drives) = found else {
            debts::forget_stale(tx, &self.blob, &self.region).await?;
            return Ok(Reservation::Gone);
        };
        let not_before_ms = tx.garbage_not_before_ms();
        let mut made = Vec::with_capacity(self.targets.len());
        for &(index, drive) in &self.targets {
            let number = tx.drives().stored_number(Some(drive))?;
            if numbers(&drives).any(|(_, taken)| taken == number) || !is_in_use(tx, number).await? {
                made.push(false);
                continue;
            }
            let fragment = FragmentId {
                blob: self.blob,
                region: self.region.clone(),
                generation: self.generation,
                index,
            };
            made.push(strays::reserve(tx, number, &fragment, not_before_ms).await?);
        }
        Ok(Reservation::Made(made))
    }
}

#[async_trait]
impl Apply for SettleDebts {
    type Outcome = Settlement;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Settlement, MetadataError> {
        let found = locked_placement(tx, &self.blob, &self.region, self.generation).await?;
        let Some(mut drives) = found else {
            debts::forget_stale(tx, &self.blob, &self.region).await?;
            return Ok(Settlement::Gone);
        };
        let before = drives.clone();
        let removed = self.removed(tx).await?;
        let mut made = Vec::with_capacity(self.settled.len());
        for settled in &self.settled {
            let is_made = !removed.contains(&tx.drives().stored_number(Some(settled.to))?)
                && self.settle(tx, settled, &mut drives).await?;
            made.push(is_made);
        }
        if drives != before {
            placements::set_drives(tx, &self.blob, &self.region, self.generation, &drives).await?;
        }
        if tx.has_regions() {
            copies::revive(tx, &self.blob).await?;
        }
        Ok(Settlement::Made(made))
    }
}

impl SettleDebts {
    /// The drives that it would settle on and that were removed meanwhile: the fragments stay owed.
    async fn removed(&self, tx: &mut Tx<'_>) -> Result<Vec<u32>, MetadataError> {
        let targets = self.settled.iter().map(|settled| settled.to);
        let numbers = targets
            .map(|drive| tx.drives().stored_number(Some(drive)))
            .collect::<Result<Vec<u32>, _>>()?;
        duty::removed_of(tx, numbers).await
    }

    async fn settle(
        &self,
        tx: &mut Tx<'_>,
        settled: &Settled,
        drives: &mut [u8],
    ) -> Result<bool, MetadataError> {
        let from = tx.drives().stored_number(settled.from)?;
        let to = tx.drives().stored_number(Some(settled.to))?;
        let fragment = self.fragment(settled.index);
        if placements::number_at(drives, settled.index) != Some(from) {
            return Ok(false);
        }
        if to != from {
            if numbers(drives).any(|(_, taken)| taken == to)
                || !self.take_reservation(tx, &fragment, to).await?
            {
                return Ok(false);
            }
            let at = usize::from(settled.index.0);
            drives[at * NUMBER_LEN..(at + 1) * NUMBER_LEN].copy_from_slice(&to.to_be_bytes());
            if from != 0 {
                strays::leave(tx, from, &fragment).await?;
            }
        }
        if let Some(meant) = debts::meant_for(tx, &fragment).await? {
            // A late writer may still put it where it was meant to be.
            if meant != 0 && meant != to && meant != from {
                strays::leave(tx, meant, &fragment).await?;
            }
            debts::settle(tx, &fragment).await?;
        }
        Ok(true)
    }

    /// Whether the drive was reserved and is not doomed; the reservation ends.
    async fn take_reservation(
        &self,
        tx: &mut Tx<'_>,
        fragment: &FragmentId,
        drive: u32,
    ) -> Result<bool, MetadataError> {
        let taken = strays::take_reservation(tx, drive, fragment).await?;
        Ok(taken || mutant::active(Mutant::IgnoreDoom))
    }

    fn fragment(&self, index: FragmentIndex) -> FragmentId {
        FragmentId {
            blob: self.blob,
            region: self.region.clone(),
            generation: self.generation,
            index,
        }
    }
}

/// Whether a drive takes fragments: one that is drained or removed does not.
async fn is_in_use(tx: &mut Tx<'_>, drive: u32) -> Result<bool, MetadataError> {
    let duty = tx
        .fetch_one(
            "SELECT duty FROM drives WHERE drive_number = $1",
            values![drive],
        )
        .await?;
    let duty = duty.map(|row| row.text(0)).transpose()?;
    Ok(duty.as_deref() == Some(DriveDuty::InUse.as_str()))
}

/// The packed drives of a live blob's placement, with the blob's row locked.
async fn locked_placement(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
    generation: Generation,
) -> Result<Option<Vec<u8>>, MetadataError> {
    if !blobs::lock_live(tx, blob).await? {
        return Ok(None);
    }
    placements::drives_of(tx, blob, region, generation).await
}
