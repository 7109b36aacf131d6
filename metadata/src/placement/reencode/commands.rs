//! Re-encoding: reserves a new generation of a blob before it is written, and switches to it once
//! it is durable.
//!
//! Each re-encode of a blob writes new fragments under a new *generation* number. A *stray* is a
//! row for a fragment that may be on a drive although no placement lists it. A drive is *reserved*
//! by recording the fragment as a stray before writing it, so that a crash leaves no untracked
//! fragment.
//!
//! `BeginMove` and `SwitchPlacement` both lock the blob's row, as repair, garbage collection and
//! stray deletion do. Concurrent attempts get different generations. An attempt can switch only if
//! the placement is unchanged since the attempt began. The fragments of the losing attempt remain
//! recorded as strays.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::{BlobId, FragmentId, Generation, Region};

use crate::cluster::drives;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::DebtKind;
use crate::placement::placements::{self, NewestPlacement, numbers};
use crate::placement::reencode::{
    BeginMove, BeginOutcome, SettleLayoutChecks, SwitchOutcome, SwitchPlacement, layout_checks,
};
use crate::placement::{blobs, debts, strays};
use crate::sql::Tx;

/// How long an attempt's fragments are protected from deletion, unless the attempt is abandoned
/// earlier. This is longer than it takes to write the largest blob.
const ATTEMPT_MS: u64 = crate::command::GARBAGE_GRACE.as_millis() as u64;

#[boxed]
impl Apply for BeginMove {
    type Outcome = BeginOutcome;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<BeginOutcome> {
        let Some(current) = locked_placement(tx, &self.blob, &self.region).await? else {
            return Ok(BeginOutcome::Gone);
        };
        if current.generation != self.from {
            return Ok(BeginOutcome::Gone);
        }
        let targets = self
            .targets
            .iter()
            .map(|(_, drive)| tx.drives().stored_number(Some(*drive)))
            .collect::<Result<Vec<u32>, _>>()?;
        if !drives::commands::removed_among(tx, targets)
            .await?
            .is_empty()
        {
            return Ok(BeginOutcome::Gone);
        }
        // Fragments left by earlier attempts can be deleted early.
        let expire_generation =
            strays::expire_later_generations(tx, &self.blob, &self.region, self.from);
        tx.execute_all(&[expire_generation]).await?;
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
        Ok(BeginOutcome::Generation(generation))
    }
}

#[boxed]
impl Apply for SwitchPlacement {
    type Outcome = SwitchOutcome;

    /// If the switch is not possible, this returns the error `SourceChanged` and not
    /// `SwitchOutcome::Not`, so that the statements it has already run are rolled back.
    async fn apply(&self, tx: &mut Tx<'_>) -> Result<SwitchOutcome> {
        let region = &self.to.region;
        let current = locked_placement(tx, &self.blob, region).await?;
        let current = current.ok_or(MetadataError::SourceChanged)?;
        if current.generation != self.from || self.to.generation <= self.from {
            return Err(MetadataError::SourceChanged);
        }
        self.take_reservations(tx).await?;
        self.record_strays(tx, &current.drives).await?;
        tx.execute_statement(&placements::deletion(&self.blob, region))
            .await?;
        let packed = tx.drives().pack(&self.to.drives)?;
        let drive_numbers = numbers(&packed).map(|(_, number)| number);
        if !drives::commands::removed_among(tx, drive_numbers)
            .await?
            .is_empty()
        {
            return Err(MetadataError::SourceChanged);
        }
        let last_generation = current.last_generation;
        placements::insert_reencoded(tx, &self.blob, &self.to, &packed, last_generation, self.job)
            .await?;
        debts::delete_stale(tx, &self.blob, region).await?;
        self.record_debts(tx).await?;
        Ok(SwitchOutcome::Applied)
    }
}

impl SwitchPlacement {
    /// Deletes the stray rows that reserved the new fragments' drives. Fails if one of them is
    /// missing or already marked for deletion, because that fragment may be deleted at any moment.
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

    /// Records the old fragments as strays, to be deleted once no running read can need them.
    async fn record_strays(&self, tx: &mut Tx<'_>, drives: &[u8]) -> Result<()> {
        let old = placements::of_generation(tx, &self.to.region, self.blob, self.from).await?;
        let (_, blob_len, old) = old.ok_or(MetadataError::SourceChanged)?;
        let mut leftovers = strays::Leftovers::new();
        for (index, number) in numbers(drives).filter(|(_, number)| *number != 0) {
            let fragment = FragmentId {
                generation: self.from,
                ..self.to.fragment_id(self.blob, index)
            };
            leftovers.insert((number, fragment), old.layout.fragment_len(blob_len));
        }
        strays::record_all(tx, &leftovers).await
    }

    async fn record_debts(&self, tx: &mut Tx<'_>) -> Result<()> {
        for (index, drive) in &self.debts {
            let number = tx.drives().stored_number(*drive)?;
            let fragment = self.to.fragment_id(self.blob, *index);
            let debt = debts::insertion(&fragment, number, DebtKind::Unwritten, tx.now_ms());
            tx.execute_all(&[debt]).await?;
        }
        Ok(())
    }
}

/// Records that a re-encode attempt in this region has ended without a switch. Its fragments can
/// then be deleted after the grace period, instead of at the end of their reservation. The grace
/// period lets late writes finish. Does nothing if the switch did commit.
///
/// # Errors
/// `Unavailable`, `Database`. The written fragments then stay until their reservation expires.
#[command]
pub async fn abandon_move(tx: &mut Tx<'_>, blob: BlobId, generation: Generation) -> Result<()> {
    let region = tx.region.clone();
    strays::expire_generation(tx, &blob, &region, generation).await
}

/// Completes or postpones layout checks.
///
/// # Errors
/// `Unavailable`, `Database`. The checks then stay due.
#[command(keeps_settings)]
pub async fn settle_layout_checks(tx: &mut Tx<'_>, settle: SettleLayoutChecks) -> Result<()> {
    let now_ms = tx.now_ms();
    let done = settle
        .done
        .iter()
        .map(|check| layout_checks::remove(*check));
    let postponed = settle
        .postponed
        .iter()
        .map(|(check, delay_ms)| layout_checks::postpone(*check, now_ms.saturating_add(*delay_ms)));
    let writes: Vec<_> = done.chain(postponed).collect();
    if !writes.is_empty() {
        tx.run_sequentially(&writes).await?;
    }
    Ok(())
}

/// Locks a live blob's row and returns its placement.
async fn locked_placement(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
) -> Result<Option<NewestPlacement>> {
    if !blobs::lock_live(tx, blob).await? {
        return Ok(None);
    }
    placements::newest_of(tx, blob, region).await
}
