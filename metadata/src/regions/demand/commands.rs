//! Commands that report reads, and that queue and drop copies on demand. The invariants are in
//! `table.rs`.
//!
//! A *copy on demand* is a region's cached copy of a blob. It can be evicted, unlike the *full
//! copy* that a policy requires. A copy has *ended* once it was promoted to a full copy, cancelled
//! or deleted.
//!
//! The database's leader may be in a distant region, so each command handles a batch of any size in
//! a fixed number of round trips.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::command;
use holdfast_types::{BlobId, FragmentId, Region};

use super::table;
use crate::error::Result;
use crate::placement::{blobs, debts, placements, strays};
use crate::regions::demand::ReadReport;
use crate::regions::demand::queries::{droppable, len_if_absent};
use crate::regions::demand::table::TotalsChange;
use crate::sql::{Reads, Statement, Tx, values};

/// Older reports are deleted unread, so that they do not pile up in a region without a worker.
const REPORT_LIFETIME_MS: u64 = 60_000;

/// Passes a gateway's reads to the region's copy worker.
#[command(keeps_settings)]
pub async fn report_blob_reads(tx: &mut Tx<'_>, reports: Vec<ReadReport>) -> Result<()> {
    let region = tx.region.clone();
    let region = region.as_str();
    let packed = reports.iter().map(|it| table::pack_reads(&it.reads));
    let packed: Vec<_> = packed.collect();
    let mut writes = vec![Statement::new(
        "DELETE FROM read_reports WHERE region = $1 AND made_ms < $2",
        values![region, tx.now_ms().saturating_sub(REPORT_LIFETIME_MS)],
    )];
    for (report, reads) in reports.iter().zip(&packed) {
        writes.push(Statement::new(
            "INSERT INTO read_reports (region, policy, made_ms, reads) VALUES ($1, $2, $3, $4)",
            values![region, &report.policy, report.made_ms, reads.as_slice()],
        ));
    }
    tx.run_sequentially(&writes).await
}

/// Removes and returns up to `limit` reports, the oldest first.
///
/// # Errors
/// The reports may be lost after an error.
#[command(keeps_settings)]
pub async fn take_read_reports(tx: &mut Tx<'_>, limit: usize) -> Result<Vec<ReadReport>> {
    let region = tx.region.clone();
    let rows = tx
            .fetch(
                "DELETE FROM read_reports WHERE report_number IN (SELECT report_number FROM read_reports \
                 WHERE region = $1 ORDER BY report_number LIMIT $2) RETURNING policy, made_ms, reads",
                values![region.as_str(), limit],
            )
            .await?;
    let mut reports = Vec::with_capacity(rows.len());
    for row in rows {
        reports.push(ReadReport {
            policy: row.text(0)?,
            made_ms: row.number(1)?,
            reads: table::unpack_reads(&row.bytes(2)?),
        });
    }
    reports.sort_by_key(|report| report.made_ms);
    Ok(reports)
}

/// Frees the budget of up to `limit` copies that were promoted, cancelled or deleted. Returns
/// their number.
#[command(keeps_settings)]
pub async fn release_ended_copies(tx: &mut Tx<'_>, limit: usize) -> Result<usize> {
    let region = tx.region.clone();
    let ended = table::delete_ended(&region, limit);
    let ended = tx.fetch_statement(&ended).await?;
    let mut changes = BTreeMap::<String, TotalsChange>::new();
    for row in &ended {
        let change = changes.entry(row.text(0)?).or_default();
        change.subtract(row.number(1)?);
    }
    for (policy, change) in &changes {
        let write = change.write(&region, policy);
        tx.execute_statement(&write).await?;
    }
    Ok(ended.len())
}

/// Records when copies were last read.
#[command(keeps_settings)]
pub(super) async fn record_reads(tx: &mut Tx<'_>, read_ms: BTreeMap<BlobId, u64>) -> Result<()> {
    let region = tx.region.clone();
    let mut writes = Vec::with_capacity(read_ms.len());
    for (blob, read_ms) in &read_ms {
        writes.push(table::record_read(blob, &region, *read_ms));
    }
    tx.run_sequentially(&writes).await
}

/// Queues copies on demand as far as the budget allows.
#[command(keeps_settings)]
pub(super) async fn queue_within_budget(
    tx: &mut Tx<'_>,
    policy: &str,
    budget_bytes: u64,
    blobs: BTreeSet<BlobId>,
) -> Result<()> {
    let region = &tx.region.clone();
    let (mut reads, mut lens) = (Reads::new(), Vec::with_capacity(blobs.len()));
    for blob in &blobs {
        reads.push(blobs::locked_state(blob));
        lens.push((blob, reads.add(len_if_absent(blob, region))));
    }
    let used = reads.add(Statement::new(
        "SELECT bytes FROM demand_totals WHERE region = $1 AND policy = $2 FOR UPDATE",
        values![region.as_str(), policy],
    ));
    let mut rows = tx.fetch_batch(&reads).await?;
    let used_bytes = rows.row(used).map_or(Ok(0), |row| row.number(0))?;
    let mut free_bytes = budget_bytes.saturating_sub(used_bytes);
    let (mut writes, mut totals) = (Vec::new(), TotalsChange::default());
    for (blob, len) in lens {
        let len = rows.row(len).map(|row| row.number(0)).transpose()?;
        if let Some(len) = len.filter(|len| *len <= free_bytes) {
            free_bytes -= len;
            totals.add(len);
            writes.extend(table::queue(blob, region, policy, len, tx.now_ms()));
        }
    }
    writes.push(totals.write(region, policy));
    tx.run_sequentially(&writes).await
}

/// Drops copies on demand and returns their number. Their fragments are recorded as *strays*, which
/// are deleted only after a grace period, so that reads in progress can finish. `holders` has for
/// each blob a region with a full copy that the caller can reach.
#[command(keeps_settings)]
pub(super) async fn drop_copies(
    tx: &mut Tx<'_>,
    policy: &str,
    holders: BTreeMap<BlobId, Region>,
) -> Result<u64> {
    let region = &tx.region.clone();
    let (mut reads, mut copies) = (Reads::new(), Vec::with_capacity(holders.len()));
    for (blob, holder) in &holders {
        // The command `region forget` takes this lock before it removes the holder's full copy,
        // so the two can't remove the last two copies at once.
        reads.push(blobs::locked_state(blob));
        copies.push((blob, reads.add(droppable(blob, region, policy, holder))));
    }
    let mut rows = tx.fetch_batch(&reads).await?;
    let (mut writes, mut totals) = (Vec::new(), TotalsChange::default());
    let (mut fragments, mut damaged) = (strays::Leftovers::new(), Vec::new());
    for (blob, placed) in copies {
        let placed = rows.take(placed);
        let Some(first) = placed.first() else {
            continue;
        };
        totals.subtract(first.number(4)?);
        totals.dropped += 1;
        damaged.extend(first.truth(5)?.then_some(blob));
        writes.extend(table::remove(blob, region));
        for row in &placed {
            let placement = placements::read(row, 0, region)?;
            let last = placement.generation.0.max(row.small(3)?);
            totals.last_generation = totals.last_generation.max(last);
            let len = placement.layout.fragment_len(row.number(4)?);
            for (index, drive) in placements::numbers(&placement.drives) {
                let fragment = FragmentId {
                    blob: *blob,
                    region: region.clone(),
                    generation: placement.generation,
                    index,
                };
                fragments.extend((drive != 0).then_some(((drive, fragment), len)));
            }
        }
    }
    strays::record_all(tx, &fragments).await?;
    writes.push(totals.write(region, policy));
    tx.run_sequentially(&writes).await?;
    for blob in damaged {
        debts::delete_stale(tx, blob, region).await?;
    }
    Ok(totals.dropped)
}
