//! A blob's new generation: begun before it is written, and switched to when it is durable.
//!
//! Both lock the blob's row, as repair, sweep and stray do. Of two attempts that meet, each has a
//! generation of its own, and only the one that finds the placement as it was when it began can
//! switch: the other's fragments stay the strays that they were recorded as.

use async_trait::async_trait;
use holdfast_types::{BlobId, FragmentId, Generation, Region};

use crate::commands::Apply;
use crate::commands::duty;
use crate::error::{MetadataError, Result};
use crate::model::DebtKind;
use crate::reencode::{BeginMove, Begun, SettleLayoutChecks, SwitchPlacement, Switched};
use crate::sql::Tx;
use crate::tables::placements::{Newest, numbers};
use crate::tables::{blobs, debts, layout_checks, placements, strays};

/// How long an attempt's fragments are left alone, unless it says that it is over: longer than the
/// largest blob takes.
const ATTEMPT_MS: u64 = crate::command::GARBAGE_GRACE.as_millis() as u64;

#[async_trait]
impl Apply for BeginMove {
    type Outcome = Begun;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Begun> {
        let Some(current) = locked_placement(tx, &self.blob, &self.region).await? else {
            return Ok(Begun::Gone);
        };
        if current.generation != self.from {
            return Ok(Begun::Gone);
        }
        let targets = self
            .targets
            .iter()
            .map(|(_, drive)| tx.drives().stored_number(Some(*drive)))
            .collect::<Result<Vec<u32>, _>>()?;
        if !duty::removed_of(tx, targets).await?.is_empty() {
            return Ok(Begun::Gone);
        }
        // What earlier attempts have left need not wait for its time.
        let hasten = strays::hasten_beyond(tx, &self.blob, &self.region, self.from);
        tx.execute_all(&[hasten]).await?;
        let generation = Generation(current.last_generation.max(self.from.0) + 1);
        placements::set_last_generation(tx, &self.blob, &self.region, self.from, generation)
            .await?;
        let not_before_ms = tx.now_ms().saturating_add(ATTEMPT_MS);
        for &(index, drive) in &self.targets {
            let number = tx.drives().stored_number(Some(drive))?;
            let fragment = FragmentId {
                blob: self.blob,
                region: self.region.clone(),
                generation,
                index,
            };
            strays::reserve_new(tx, number, &fragment, not_before_ms).await?;
        }
        Ok(Begun::Generation(generation))
    }
}

#[async_trait]
impl Apply for SwitchPlacement {
    type Outcome = Switched;

    /// A refusal is the error `SourceChanged`, so that all that was done before it is undone.
    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Switched> {
        let region = &self.to.region;
        let current = locked_placement(tx, &self.blob, region).await?;
        let current = current.ok_or(MetadataError::SourceChanged)?;
        if current.generation != self.from || self.to.generation <= self.from {
            return Err(MetadataError::SourceChanged);
        }
        self.take_reservations(tx).await?;
        self.leave_strays(tx, &current.drives).await?;
        tx.execute_statement(&placements::deletion(&self.blob, region))
            .await?;
        let packed = tx.drives().pack(&self.to.drives)?;
        let named = numbers(&packed).map(|(_, number)| number);
        if !duty::removed_of(tx, named).await?.is_empty() {
            return Err(MetadataError::SourceChanged);
        }
        let last_generation = current.last_generation;
        placements::insert_reencoded(tx, &self.blob, &self.to, &packed, last_generation, self.job)
            .await?;
        debts::forget_stale(tx, &self.blob, region).await?;
        self.owe(tx).await?;
        Ok(Switched::Made)
    }
}

impl SwitchPlacement {
    /// Every fragment must still be reserved: one that is doomed is about to be deleted.
    async fn take_reservations(&self, tx: &mut Tx<'_>) -> Result<()> {
        let packed = tx.drives().pack(&self.to.drives)?;
        for (index, number) in numbers(&packed).filter(|(_, number)| *number != 0) {
            let fragment = self.to.fragment_id(self.blob, index);
            if !strays::take_reservation(tx, number, &fragment).await? {
                return Err(MetadataError::SourceChanged);
            }
        }
        Ok(())
    }

    /// The old fragments go when no reader can be on its way to them any more.
    async fn leave_strays(&self, tx: &mut Tx<'_>, drives: &[u8]) -> Result<()> {
        let old = placements::one(tx, &self.to.region, self.blob, self.from).await?;
        let (_, blob_len, old) = old.ok_or(MetadataError::SourceChanged)?;
        let mut left = strays::Left::new();
        for (index, number) in numbers(drives).filter(|(_, number)| *number != 0) {
            let fragment = FragmentId {
                generation: self.from,
                ..self.to.fragment_id(self.blob, index)
            };
            left.insert((number, fragment), old.layout.fragment_len(blob_len));
        }
        strays::leave_all(tx, &left).await
    }

    async fn owe(&self, tx: &mut Tx<'_>) -> Result<()> {
        for (index, drive) in &self.debts {
            let number = tx.drives().stored_number(*drive)?;
            let fragment = self.to.fragment_id(self.blob, *index);
            let debt = debts::insertion(&fragment, number, DebtKind::Unwritten, tx.now_ms());
            tx.execute_all(&[debt]).await?;
        }
        Ok(())
    }
}

/// Says that an attempt is over: what it has written need not wait for its time, only for the grace,
/// in which a late writer has landed. (Where its switch has happened after all there is nothing
/// left to say it of.)
pub(crate) async fn abandon_move(
    tx: &mut Tx<'_>,
    blob: BlobId,
    region: Region,
    generation: Generation,
) -> Result<()> {
    strays::hasten(tx, &blob, &region, generation).await
}

#[async_trait]
impl Apply for SettleLayoutChecks {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let now_ms = tx.now_ms();
        let done = self.done.iter().map(|check| layout_checks::remove(*check));
        let postponed = self.postponed.iter().map(|(check, delay_ms)| {
            layout_checks::postpone(*check, now_ms.saturating_add(*delay_ms))
        });
        let writes: Vec<_> = done.chain(postponed).collect();
        if !writes.is_empty() {
            tx.fetch_in_turn(&writes).await?;
        }
        Ok(())
    }
}

/// A live blob's placement, with the blob's row locked.
async fn locked_placement(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
) -> Result<Option<Newest>> {
    if !blobs::lock_live(tx, blob).await? {
        return Ok(None);
    }
    placements::newest_of(tx, blob, region).await
}
