//! Repair reserves its target drives before it writes, and settles the debts afterwards. Each
//! command takes a batch of blobs and sends the same few statements for any batch size.
//!
//! A *debt* is a row that records a missing or damaged fragment for repair. A *stray* is a row for
//! a fragment that may be on a drive although no placement lists it. A drive is *reserved* by
//! recording the fragment as a stray before writing it, so that a crash leaves no untracked
//! fragment. To *settle* a debt is to record the repaired fragment in the blob's placement.
//!
//! Both commands lock the blobs' rows first, as the sweeper does. If a blob is declared dead
//! between the two, its debts are deleted, and the fragments written for it are already recorded as
//! strays.

use std::collections::BTreeSet;

use holdfast_metadata_macros::command;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use crate::cluster::drives;
use crate::error::Result;
use crate::placement::drive_numbers::NUMBER_LEN;
use crate::placement::placements::{self, LockedPlacements, number_at, numbers};
use crate::placement::{BLOB, blob_list, debts, strays};
use crate::regions::copying;
use crate::repair::{Reservation, ReserveTargets, SettleDebts, Settlement};
use crate::sql::{ListSql, Tx, values};

/// A fragment on the drive with this number.
type StrayKey = (u32, FragmentId);

fn fragment(
    blob: BlobId,
    region: &Region,
    generation: Generation,
    index: FragmentIndex,
) -> FragmentId {
    FragmentId {
        blob,
        region: region.clone(),
        generation,
        index,
    }
}

/// See [`ReserveTargets`]. Every target drive must already have a number.
#[command(keeps_settings)]
pub(super) async fn reserve_numbered_targets(
    tx: &mut Tx<'_>,
    all: &[ReserveTargets],
) -> Result<Vec<Reservation>> {
    let locked = placements::lock_all(tx, all.iter().map(|it| it.blob).collect()).await?;
    let mut requests: Vec<Option<Vec<StrayKey>>> = Vec::with_capacity(all.len());
    let mut allowed = BTreeSet::new();
    for request in all {
        let Some(drives) = locked.drives(request.blob, &request.region, request.generation) else {
            debts::delete_stale(tx, &request.blob, &request.region).await?;
            requests.push(None);
            continue;
        };
        let mut targets = Vec::with_capacity(request.targets.len());
        for &(index, drive) in &request.targets {
            let number = tx.drives().stored_number(Some(drive))?;
            let target = (
                number,
                fragment(request.blob, &request.region, request.generation, index),
            );
            if numbers(drives).all(|(_, taken)| taken != number) {
                allowed.insert(target.clone());
            }
            targets.push(target);
        }
        requests.push(Some(targets));
    }
    let reserved = strays::reserve_all(tx, &allowed).await?;
    let result = |targets: Option<Vec<StrayKey>>| match targets {
        Some(all) => Reservation::Applied(all.iter().map(|it| reserved.contains(it)).collect()),
        None => Reservation::Gone,
    };
    Ok(requests.into_iter().map(result).collect())
}

/// One fragment to settle, with the numbers of its drives.
struct Change {
    fragment: FragmentId,
    from: u32,
    to: u32,
    is_accepted: bool,
}

/// Like `settle_debts`, for several blobs in one transaction. The results are in the same
/// order.
#[command(keeps_settings)]
pub async fn settle_all(tx: &mut Tx<'_>, requests: Vec<SettleDebts>) -> Result<Vec<Settlement>> {
    let blobs: Vec<BlobId> = requests.iter().map(|it| it.blob).collect();
    let mut locked = placements::lock_all(tx, blobs.clone()).await?;
    let (mut changes, mut counts) = (Vec::new(), Vec::with_capacity(requests.len()));
    for request in &requests {
        if locked
            .drives(request.blob, &request.region, request.generation)
            .is_none()
        {
            debts::delete_stale(tx, &request.blob, &request.region).await?;
            counts.push(None);
            continue;
        }
        for settled in &request.settled {
            changes.push(Change {
                fragment: fragment(
                    request.blob,
                    &request.region,
                    request.generation,
                    settled.index,
                ),
                from: tx.drives().stored_number(settled.from)?,
                to: tx.drives().stored_number(Some(settled.to))?,
                is_accepted: false,
            });
        }
        counts.push(Some(request.settled.len()));
    }
    decide(tx, &locked, &mut changes).await?;
    let accepted: Vec<&Change> = changes.iter().filter(|it| it.is_accepted).collect();
    apply_changes(tx, &mut locked, &accepted).await?;
    if tx.has_regions() {
        revive(tx, &blobs).await?;
    }
    let mut accepted = changes.iter().map(|it| it.is_accepted);
    let result = |count: Option<usize>| match count {
        Some(count) => Settlement::Applied(accepted.by_ref().take(count).collect()),
        None => Settlement::Gone,
    };
    Ok(counts.into_iter().map(result).collect())
}

/// Decides which changes take effect. The placement must still name `from`, and `to` must not be
/// removed. A new drive must hold no other fragment of the placement, and needs a reservation that
/// is not marked for deletion. That reservation is consumed here.
async fn decide(tx: &mut Tx<'_>, locked: &LockedPlacements, changes: &mut [Change]) -> Result<()> {
    let targets: BTreeSet<u32> = changes.iter().map(|it| it.to).collect();
    let removed = drives::commands::removed_among(tx, targets).await?;
    let (mut changed_fragments, mut used_targets, mut moves) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for change in changes.iter_mut() {
        let (id, to) = (&change.fragment, change.to);
        let drives = locked.drives(id.blob, &id.region, id.generation);
        let drives = drives.unwrap_or_default();
        change.is_accepted = !removed.contains(&to)
            && number_at(drives, id.index) == Some(change.from)
            && (to == change.from || numbers(drives).all(|(_, taken)| taken != to))
            && used_targets.insert((id.blob, id.region.clone(), id.generation, to))
            && changed_fragments.insert(id.clone());
        if change.is_accepted && to != change.from {
            moves.insert((to, id.clone()));
        }
    }
    let taken = strays::take_reservations(tx, &moves).await?;
    for change in changes.iter_mut().filter(|it| it.to != it.from) {
        change.is_accepted &= taken.contains(&(change.to, change.fragment.clone()))
            || mutant::active(Mutant::IgnoreDoom);
    }
    Ok(())
}

/// Puts the new drives into the placements, deletes the debts, and records possible leftover
/// fragments as strays.
async fn apply_changes(
    tx: &mut Tx<'_>,
    locked: &mut LockedPlacements,
    changes: &[&Change],
) -> Result<()> {
    let mut leftovers = strays::Leftovers::new();
    for change in changes.iter().filter(|it| it.to != it.from) {
        let at = usize::from(change.fragment.index.0) * NUMBER_LEN;
        locked.change(&change.fragment, |drives| {
            drives[at..at + NUMBER_LEN].copy_from_slice(&change.to.to_be_bytes());
        });
        let len = locked.fragment_len(&change.fragment).unwrap_or(0);
        leftovers.insert((change.from, change.fragment.clone()), len);
    }
    locked.save(tx).await?;
    let fragments: Vec<&FragmentId> = changes.iter().map(|it| &it.fragment).collect();
    let intended = debts::settle_all(tx, &fragments).await?;
    for change in changes {
        // A late write may still put the fragment on its originally intended drive.
        if let Some(&intended) = intended
            .get(&change.fragment)
            .filter(|it| **it != change.to)
        {
            leftovers
                .entry((intended, change.fragment.clone()))
                .or_default();
        }
    }
    leftovers.retain(|(drive, _), _| *drive != 0);
    strays::record_all(tx, &leftovers).await
}

static LOST: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id FROM lost_blobs WHERE blob_id {IN_LIST}",
);

/// Removes blobs from `lost_blobs` if the repair has made them readable again.
async fn revive(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<()> {
    let (sql, blobs) = (LOST.text(tx.dialect()), blob_list(blobs)?);
    for row in tx.fetch(sql, values![&blobs]).await? {
        copying::table::revive(tx, &row.blob(0)?).await?;
    }
    Ok(())
}
