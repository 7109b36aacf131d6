//! Begins and settles (commits) batches of copies to a region. A batch is one transaction: one
//! round trip locks and reads, and a second writes. Each statement covers the whole batch.
//!
//! *Beginning* a copy gives the attempt an unused generation number, and reserves its drives by
//! recording each fragment as a *stray*: a fragment that no placement lists, and that is deleted if
//! the attempt fails. *Settling* it records the placement (the drives that hold the blob in the
//! region).
//!
//! Both steps lock the blob's row, as repair, sweep and re-encode do. Two attempts never share a
//! generation, and only one can create the region's placement. The other attempt's fragments remain
//! recorded as strays. A rejected copy does not affect the rest of its batch.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::command;
use holdfast_types::{BlobId, FragmentId, Generation, Region};

use crate::command::GARBAGE_GRACE;
use crate::error::Result;
use crate::model::DebtKind;
use crate::placement::placements::numbers;
use crate::placement::reencode::{BeginOutcome, SwitchOutcome};
use crate::placement::strays::{self, Reservation};
use crate::placement::{blob_list, blobs, debts};
use crate::regions::copying::attempts::{self, Batch, StrayRow};
use crate::regions::{BeginCopy, SettleCopy};
use crate::sql::{Statement, Tx, list, values};

/// Base duration of an attempt's reservation. The time to transfer the blob at 100 kB/s is added.
/// An attempt can renew its reservation or end it early.
const ATTEMPT_MS: u64 = GARBAGE_GRACE.as_millis() as u64;
const SLOWEST_BYTES_PER_MS: u64 = 100;

/// Gives each copy a generation and reserves its drives.
pub(crate) async fn begin_copies(
    tx: &mut Tx<'_>,
    copies: Vec<BeginCopy>,
) -> Result<Vec<BeginOutcome>> {
    let mut outcomes = vec![BeginOutcome::Gone; copies.len()];
    for (region, blobs) in by_region(copies.iter().map(|it| (&it.region, it.blob))) {
        let batch = Batch::lock(tx, region, blobs).await?;
        begin(tx, &copies, &batch, &mut outcomes).await?;
    }
    Ok(outcomes)
}

/// Reserves drives and a generation for each blob of one region's batch that is still pending
/// there.
async fn begin(
    tx: &mut Tx<'_>,
    copies: &[BeginCopy],
    batch: &Batch<'_>,
    outcomes: &mut [BeginOutcome],
) -> Result<()> {
    let (mut unneeded, mut retried, mut reserved) = (Vec::new(), Vec::new(), Vec::new());
    let mut by_generation = BTreeMap::<u32, Vec<BlobId>>::new();
    for (blob, locked) in &batch.blobs {
        if !locked.is_missing {
            unneeded.push(*blob);
            continue;
        }
        let (copy, mut targets) = (&copies[locked.at], BTreeSet::new());
        for (index, drive) in &copy.targets {
            targets.insert((index.0, tx.drives().stored_number(Some(*drive))?));
        }
        if !locked.is_pending
            || targets
                .iter()
                .any(|it| batch.removed_drives.contains(&it.1))
        {
            continue;
        }
        retried.extend((!locked.strays.is_empty()).then_some(blob));
        let generation = locked.highest_generation + 1;
        let until_ms = tx
            .now_ms()
            .saturating_add(ATTEMPT_MS + copy.len / SLOWEST_BYTES_PER_MS);
        for (index, drive) in targets {
            reserved.push((
                drive,
                hex::encode(blob.as_bytes()),
                generation,
                index,
                until_ms,
            ));
        }
        by_generation.entry(generation).or_default().push(*blob);
        outcomes[locked.at] = BeginOutcome::Generation(Generation(generation));
    }
    let region = batch.region.as_str();
    let (blob_ids, reserved) = (blob_list(&unneeded)?, list(reserved)?);
    let begun = by_generation
        .iter()
        .map(|(generation, blobs)| Ok((*generation, blob_list(blobs)?)));
    let begun = begun.collect::<Result<Vec<_>>>()?;
    let mut writes = batch.end_pending(tx, &unneeded, &blob_ids);
    for blob in retried {
        // Let the fragments of earlier attempts be deleted now, instead of when their
        // reservations expire.
        writes.push(strays::expire_later_generations(
            tx,
            blob,
            batch.region,
            Generation(0),
        ));
    }
    for (generation, blobs) in &begun {
        writes.push(attempts::SET_GENERATION.with(tx, values![blobs, region, *generation]));
    }
    writes.push(attempts::RESERVE.with(tx, values![&reserved, region]));
    write(tx, &writes).await
}

/// Keeps the drives of a copy to this region reserved for another hour at least.
#[command]
pub async fn renew_copy(tx: &mut Tx<'_>, blob: BlobId, generation: Generation) -> Result<()> {
    let region = tx.region.clone();
    let reservation = Reservation {
        blob: &blob,
        region: &region,
        generation,
    };
    let renew = reservation.renew(tx.now_ms().saturating_add(ATTEMPT_MS));
    write(tx, &[blobs::locked_state(&blob), renew]).await
}

/// Commits finished copies in one transaction. For each, it creates the blob's placement (the
/// list of drives that hold its fragments in the region), and removes the pending copy. Skips
/// blobs that already have a placement there or were deleted.
///
/// # Errors
/// The change may have been committed despite an error.
#[command]
pub async fn settle_copies(tx: &mut Tx<'_>, copies: Vec<SettleCopy>) -> Result<Vec<SwitchOutcome>> {
    let mut outcomes = vec![SwitchOutcome::Not; copies.len()];
    for (region, blobs) in by_region(copies.iter().map(|it| (&it.to.region, it.blob))) {
        let batch = Batch::lock(tx, region, blobs).await?;
        settle(tx, &copies, &batch, &mut outcomes).await?;
    }
    Ok(outcomes)
}

/// Creates the placement of each blob of one region's batch whose reservations are all intact.
async fn settle(
    tx: &mut Tx<'_>,
    copies: &[SettleCopy],
    batch: &Batch<'_>,
    outcomes: &mut [SwitchOutcome],
) -> Result<()> {
    let region = batch.region.as_str();
    let (mut settled, mut used_reservations, mut placed) = (Vec::new(), Vec::new(), Vec::new());
    let mut unwritten = Vec::<(FragmentId, u32)>::new();
    for (blob, locked) in &batch.blobs {
        let SettleCopy { to, debts, .. } = &copies[locked.at];
        let (generation, packed) = (to.generation, tx.drives().pack(&to.drives)?);
        let written = || numbers(&packed).filter(|(_, drive)| *drive != 0);
        let is_reserved = |(index, drive)| {
            // A stray that is already marked for deletion (`is_doomed`) does not count as a
            // reservation.
            let stray = StrayRow {
                generation,
                index,
                drive,
                is_doomed: false,
            };
            locked.strays.contains(&stray) && !batch.removed_drives.contains(&drive)
        };
        if !locked.is_missing || !written().all(is_reserved) {
            continue;
        }
        let (id, layout) = (hex::encode(blob.as_bytes()), to.layout.to_string());
        used_reservations.extend(
            written().map(|(index, drive)| (drive, id.clone(), region, generation.0, index.0)),
        );
        placed.push((
            id,
            generation.0,
            layout,
            hex::encode(&packed),
            locked.highest_generation,
        ));
        for (index, drive) in debts {
            unwritten.push((
                to.fragment_id(*blob, *index),
                tx.drives().stored_number(*drive)?,
            ));
        }
        settled.push(*blob);
        outcomes[locked.at] = SwitchOutcome::Applied;
    }
    let unwritten = debts::rows_to_insert(
        unwritten
            .iter()
            .map(|it| (&it.0, it.1, DebtKind::Unwritten)),
    )?;
    let (blob_ids, used_reservations, placed) = (
        blob_list(&settled)?,
        list(used_reservations)?,
        list(placed)?,
    );
    let mut writes = vec![
        attempts::TAKE_RESERVED.with(tx, values![&used_reservations]),
        attempts::INSERT_PLACEMENTS.with(tx, values![&placed, region]),
        attempts::CLEAR_LOST.with(tx, values![&blob_ids]),
    ];
    writes.extend(batch.end_pending(tx, &settled, &blob_ids));
    writes.push(debts::INSERT_ALL.with(tx, values![&unwritten, tx.now_ms()]));
    write(tx, &writes).await
}

/// Each region's blobs with their indexes in the command. A blob that occurs twice gets the later
/// index.
fn by_region<'c>(
    copies: impl Iterator<Item = (&'c Region, BlobId)>,
) -> BTreeMap<&'c Region, BTreeMap<BlobId, usize>> {
    let mut regions = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (at, (region, blob)) in copies.enumerate() {
        regions.entry(region).or_default().insert(blob, at);
    }
    regions
}

/// Runs the writes. Avoids [`Tx::execute_all`], which would prepare a new statement for each batch
/// size at the cost of a round trip.
async fn write(tx: &mut Tx<'_>, writes: &[Statement<'_>]) -> Result<()> {
    tx.run_sequentially(writes).await.map(drop)
}
