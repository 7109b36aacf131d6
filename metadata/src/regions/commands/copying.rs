//! Begins and settles copies to a region, many in one transaction: one round trip locks and reads, a second writes.
//!
//! Both halves of a copy lock the blob's row, as repair, sweep and re-encode do. Two attempts never share a
//! generation, and only one can make the region's placement: what the other has written stays the strays
//! that it was recorded as. A copy that is refused changes nothing for the others of its batch.

use std::collections::BTreeMap;

use async_trait::async_trait;
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use crate::command::GARBAGE_GRACE;
use crate::commands::Apply;
use crate::commands::duty::number_list;
use crate::error::Result;
use crate::model::DebtKind;
use crate::reencode::{Begun, Switched};
use crate::regions::tables::{copies, demand, objectives};
use crate::regions::{BeginCopy, SettleCopy};
use crate::sql::{Reads, Row, Statement, Tx, values};
use crate::tables::placements::numbers;
use crate::tables::strays::Reservation;
use crate::tables::{blobs, debts, placements, strays};

/// How long an attempt's fragments are left alone, unless it is renewed or says that it is over: this, and as long as
/// the blob takes at 100 kB/s.
const ATTEMPT_MS: u64 = GARBAGE_GRACE.as_millis() as u64;
const SLOWEST_BYTES_PER_MS: u64 = 100;

/// Gives each copy a generation and reserves its drives.
pub(crate) struct BeginCopies(pub(crate) Vec<BeginCopy>);

#[async_trait]
impl Apply for BeginCopies {
    type Outcome = Vec<Begun>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<Begun>> {
        let batch: Vec<_> = self.0.iter().map(|it| (&it.blob, &it.region)).collect();
        let (locked, removed) = lock(tx, &batch).await?;
        let mut targets = Vec::with_capacity(self.0.len());
        for copy in &self.0 {
            let drives = drives_by_index(tx, copy)?;
            let is_usable = !drives.iter().any(|drive| removed.contains(drive));
            targets.push(is_usable.then(|| number_list(tx.dialect(), drives.into_iter())));
        }
        let (mut outcomes, mut writes) = (vec![Begun::Gone; self.0.len()], Vec::new());
        for found in locked {
            let BeginCopy {
                blob, region, len, ..
            } = &self.0[found.at];
            if !found.is_missing {
                writes.extend(found.record_missed(tx, blob));
                writes.extend(copies::settle(blob, region));
                continue;
            }
            let (Some(_), Some(drives)) = (found.last_generation, &targets[found.at]) else {
                continue;
            };
            if !found.strays.is_empty() {
                // What earlier attempts have left need not wait for its time.
                writes.push(strays::hasten_beyond(tx, blob, region, Generation(0)));
            }
            let generation = Generation(found.highest_generation() + 1);
            let until_ms = tx
                .now_ms()
                .saturating_add(ATTEMPT_MS + len / SLOWEST_BYTES_PER_MS);
            let reservation = Reservation {
                blob,
                region,
                generation,
            };
            writes.push(copies::set_last_generation(blob, region, generation.0));
            writes.push(reservation.make(tx.dialect(), drives, until_ms));
            outcomes[found.at] = Begun::Generation(generation);
        }
        write(tx, &writes).await?;
        Ok(outcomes)
    }
}

/// The number of each fragment's drive; 0 for none.
fn drives_by_index(tx: &Tx<'_>, copy: &BeginCopy) -> Result<Vec<u32>> {
    let mut drives = Vec::new();
    for (index, drive) in &copy.targets {
        let index = usize::from(index.0);
        drives.resize(drives.len().max(index + 1), 0);
        drives[index] = tx.drives().stored_number(Some(*drive))?;
    }
    Ok(drives)
}

/// Keeps the drives of a slow copy reserved.
pub(crate) struct RenewCopy {
    pub(crate) blob: BlobId,
    pub(crate) region: Region,
    pub(crate) generation: Generation,
}

#[async_trait]
impl Apply for RenewCopy {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let reservation = Reservation {
            blob: &self.blob,
            region: &self.region,
            generation: self.generation,
        };
        let renew = reservation.renew(tx.now_ms().saturating_add(ATTEMPT_MS));
        write(tx, &[blobs::locked_state(&self.blob), renew]).await
    }
}

/// Makes each copy its blob's placement in its region, and ends the debt.
pub(crate) struct SettleCopies(pub(crate) Vec<SettleCopy>);

#[async_trait]
impl Apply for SettleCopies {
    type Outcome = Vec<Switched>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<Switched>> {
        let batch: Vec<_> = self.0.iter().map(|it| (&it.blob, &it.to.region)).collect();
        let (locked, removed) = lock(tx, &batch).await?;
        let (mut outcomes, mut accepted) = (vec![Switched::Not; self.0.len()], Vec::new());
        let mut writes = Vec::new();
        for found in locked {
            let copy = &self.0[found.at];
            let rows = SettledRows::of(tx, copy)?;
            let is_reserved = |(index, drive)| {
                let generation = copy.to.generation;
                // One that is doomed is about to be deleted.
                let stray = NotedStray {
                    generation,
                    index,
                    drive,
                    is_doomed: false,
                };
                drive == 0 || found.strays.contains(&stray) && !removed.contains(&drive)
            };
            if found.is_missing && numbers(&rows.packed).all(is_reserved) {
                outcomes[found.at] = Switched::Made;
                writes.extend(found.record_missed(tx, &copy.blob));
                accepted.push((rows, found.highest_generation()));
            }
        }
        writes.extend(
            accepted
                .iter()
                .flat_map(|(rows, last)| rows.writes(tx, *last)),
        );
        write(tx, &writes).await?;
        Ok(outcomes)
    }
}

/// A finished copy in the form that its rows have.
struct SettledRows<'c> {
    copy: &'c SettleCopy,
    layout: String,
    packed: Vec<u8>,
    drive_list: String,
    debts: Vec<(FragmentId, u32)>,
}

impl<'c> SettledRows<'c> {
    fn of(tx: &Tx<'_>, copy: &'c SettleCopy) -> Result<Self> {
        let packed = tx.drives().pack(&copy.to.drives)?;
        let mut debts = Vec::new();
        for (index, drive) in &copy.debts {
            debts.push((
                copy.to.fragment_id(copy.blob, *index),
                tx.drives().stored_number(*drive)?,
            ));
        }
        Ok(Self {
            copy,
            layout: copy.to.layout.to_string(),
            drive_list: number_list(tx.dialect(), numbers(&packed).map(|it| it.1)),
            packed,
            debts,
        })
    }

    fn writes(&self, tx: &Tx<'_>, last_generation: u32) -> Vec<Statement<'_>> {
        let SettleCopy { blob, to, .. } = self.copy;
        let reservation = Reservation {
            blob,
            region: &to.region,
            generation: to.generation,
        };
        let mut writes = vec![
            reservation.take(tx.dialect(), &self.drive_list),
            placements::insert_copied(blob, to, &self.layout, &self.packed, last_generation),
            // The region that it came from may have been given up meanwhile.
            Statement::new("DELETE FROM lost_blobs WHERE blob_id = $1", values![blob]),
        ];
        writes.extend(copies::settle(blob, &to.region));
        for (fragment, drive) in &self.debts {
            writes.push(debts::insertion(
                fragment,
                *drive,
                DebtKind::Unwritten,
                tx.now_ms(),
            ));
        }
        writes
    }
}

/// What was read of a blob under its lock.
struct Locked {
    /// Its index in the batch.
    at: usize,
    /// Whether it is live and has no placement in the region.
    is_missing: bool,
    /// `None` if it is not owed.
    last_generation: Option<u32>,
    /// The highest generation of any copy on demand that the region has dropped.
    dropped_generation: u32,
    due_ms: Option<u64>,
    strays: Vec<NotedStray>,
}

impl Locked {
    /// The highest that any attempt was given. An earlier attempt may settle after a later one has begun.
    fn highest_generation(&self) -> u32 {
        let noted = self.strays.iter().map(|stray| stray.generation.0);
        noted
            .chain(self.last_generation)
            .fold(self.dropped_generation, u32::max)
    }

    /// What goes before the end of the debt, if that is overdue.
    fn record_missed<'b>(&self, tx: &Tx<'_>, blob: &'b BlobId) -> Option<Statement<'b>> {
        (self.due_ms? < tx.now_ms()).then(|| objectives::record_missed(blob, tx.now_ms()))
    }
}

#[derive(PartialEq, Eq)]
struct NotedStray {
    generation: Generation,
    index: FragmentIndex,
    drive: u32,
    is_doomed: bool,
}

impl NotedStray {
    fn read(row: &Row) -> Result<Self> {
        Ok(Self {
            generation: Generation(row.small(0)?),
            index: FragmentIndex(row.small(1)?),
            drive: row.small(2)?,
            is_doomed: row.truth(3)?,
        })
    }
}

/// Locks the blobs of a batch in the order of their ids, and reads them and the numbers of the removed drives. Of a
/// blob that is in the batch twice only the last entry is given.
async fn lock(tx: &mut Tx<'_>, batch: &[(&BlobId, &Region)]) -> Result<(Vec<Locked>, Vec<u32>)> {
    let ordered: BTreeMap<_, usize> = batch.iter().copied().zip(0..).collect();
    let (mut reads, mut entries) = (Reads::new(), Vec::with_capacity(ordered.len()));
    for ((blob, region), at) in &ordered {
        let state = reads.add(blobs::locked_state(blob));
        let placed = reads.add(placements::any_in(blob, region));
        let owed = reads.add(copies::last_generation(blob, region));
        let strays = reads.add(strays::of_blob(blob, region));
        entries.push((*at, *region, state, placed, owed, strays));
    }
    let dropped = reads.add(demand::dropped_generations());
    // Last, because `duty.rs` needs the transaction to have an id by then. Locking a row gives it one.
    let removed = reads.add(Statement::new(
        "SELECT drive_number FROM drives WHERE duty = 'removed'",
        values![],
    ));
    let mut rows = tx.fetch_batch(&reads).await?;
    let removed = rows.take(removed);
    let removed = removed.iter().map(|row| row.small(0));
    let mut locked = Vec::with_capacity(ordered.len());
    let mut dropped_in = BTreeMap::new();
    for row in rows.take(dropped) {
        dropped_in.insert(row.text(0)?, row.small::<u32>(1)?);
    }
    for (at, region, state, placed, owed, strays) in entries {
        let (state, placed) = (rows.take(state), rows.take(placed));
        let (owed, strays) = (rows.take(owed), rows.take(strays));
        let state = state.first().map(|row| row.text(0)).transpose()?;
        locked.push(Locked {
            at,
            is_missing: state.as_deref() == Some("live") && placed.is_empty(),
            last_generation: owed.first().map(|row| row.small(0)).transpose()?,
            dropped_generation: dropped_in.get(region.as_str()).copied().unwrap_or(0),
            due_ms: owed
                .first()
                .map_or(Ok(None), |row| row.optional_number(1))?,
            strays: strays
                .iter()
                .map(NotedStray::read)
                .collect::<Result<_, _>>()?,
        });
    }
    Ok((locked, removed.collect::<Result<_, _>>()?))
}

/// Not [`Tx::execute_all`]: it would prepare another statement for each size of batch, which costs a round trip.
async fn write(tx: &mut Tx<'_>, writes: &[Statement<'_>]) -> Result<()> {
    if !writes.is_empty() {
        tx.fetch_in_turn(writes).await?;
    }
    Ok(())
}
