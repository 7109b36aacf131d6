//! Reclaims the heads of deleted keys. Each round raises the sequence floor, waits, and then
//! processes the keys that were queued before the floor was raised.
//!
//! A key's *head* is its row in `heads`, which serves as its lock and counts its changes (its
//! *sequence*). A new head starts above a store-wide *floor*, so a key's sequence never decreases
//! although its head was deleted.
//!
//! A writer reads the floor in the statement that creates the head, before it waits for the row.
//! The wait between raising the floor and deleting outlasts every such statement, so no writer
//! starts at a sequence below a deleted head. See `heads.rs` and ADR 22.

use holdfast_metadata_macros::command;

use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::model::Reclaimed;
use crate::objects::heads::{self, Floor};
use crate::sql::{Reads, Tx};

/// The wait between raising the floor and deleting heads. It is far longer than a statement may run
/// (30 s), and far longer than any expected backward step of a clock.
const WAIT_MS: u64 = 3_600_000;

/// How much a round raises the floor. A key whose sequence is further above the floor than this is
/// deleted only after several rounds. At one round an hour, a sequence of 63 bits lasts for
/// millions of years.
const FLOOR_STEP: u64 = 1 << 24;

/// Takes one step towards deleting the rows that deleted keys leave behind. It processes up to
/// `limit` queued keys, and scans up to `limit` heads for keys that older releases deleted without
/// queueing them.
#[command(keeps_settings)]
pub async fn reclaim_heads(tx: &mut Tx<'_>, limit: usize) -> Result<Reclaimed> {
    let limit = limit.clamp(1, MAX_ROWS);
    let backfilled = heads::backfill(tx, limit).await?;
    let mut reclaimed = process_queue(tx, limit).await?;
    reclaimed.examined += backfilled;
    Ok(reclaimed)
}

async fn process_queue(tx: &mut Tx<'_>, limit: usize) -> Result<Reclaimed> {
    let Some(oldest_ms) = heads::oldest_queued_ms(tx).await? else {
        return Ok(Reclaimed::default());
    };
    let (floor, now_ms) = (heads::floor(tx).await?, tx.now_ms());
    let is_round_over = floor.raised_ms < oldest_ms && oldest_ms <= now_ms;
    let was_clock_ahead = floor.raised_ms > now_ms + WAIT_MS;
    if is_round_over || was_clock_ahead {
        heads::raise_floor(tx, FLOOR_STEP).await?;
    } else if floor.raised_ms + WAIT_MS <= tx.trusted_ms().min(now_ms) {
        return delete(tx, limit, floor).await;
    }
    Ok(Reclaimed::default())
}

/// Deletes the unused heads at or below `floor`, and queues the other keys again.
async fn delete(tx: &mut Tx<'_>, limit: usize, floor: Floor) -> Result<Reclaimed> {
    let keys = heads::queued(tx, floor.raised_ms, limit).await?;
    if keys.is_empty() {
        return Ok(Reclaimed::default());
    }
    let (mut batch, mut deletes) = (Reads::new(), Vec::new());
    for key in &keys {
        if let Some(sequence) = key.unused_at_sequence.filter(|it| *it <= floor.sequence) {
            deletes.push(batch.add(key.delete_head(tx.dialect(), sequence)));
        }
        batch.extend([key.dequeue(), key.requeue(tx.now_ms())]);
    }
    let mut rows = tx.fetch_batch(&batch).await?;
    Ok(Reclaimed {
        examined: keys.len() as u64,
        heads: deletes.into_iter().filter_map(|it| rows.row(it)).count() as u64,
    })
}
