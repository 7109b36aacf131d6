//! The deletion horizon: the latest due time for which garbage and strays may be deleted now.
//!
//! *Garbage* is the blobs of removed objects, and *strays* are fragments that no placement lists.
//! Each has a *due time*, at which its grace period ends.
//!
//! Data that a backup may still need is never deleted. Nothing is deleted while restored metadata
//! awaits reconciliation with the drives.
//!
//! A backup of the metadata may refer to any data that was still in use when the backup began. Data
//! that was freed later also has a due time after that moment. So the horizon stays before the
//! start of the oldest unexpired backup. The same reasoning applies to the *journal*, the
//! continuous backup of PostgreSQL on the drives: data is kept until the journal has recorded its
//! removal.
//!
//! Backups don't hold the blobs that a cache has evicted. A week of its turnover would fill the
//! drives, and restored metadata that misses them fetches their objects again.

use holdfast_metadata_macros::query;
use holdfast_types::mutant::{self, Mutant};

use crate::error::{MetadataError, Result};
use crate::recovery::backup::Backup;
use crate::recovery::restore_points::rows::BACKUP_ROW_ID;
use crate::recovery::row_journal::state::{pending_ms, source};
use crate::sql::{Row, Tx, values};

/// A horizon before every due time, so that nothing may be deleted.
pub(crate) const NOTHING: u64 = 0;

/// If the region's journal is further behind than this, deletion stops waiting for it. The journal
/// may be stuck because the drives are full, and only deletion would free space.
const JOURNAL_HOLD_MS: u64 = 24 * 3_600_000;

/// The start of a statement that selects what holds deletion back: whether reconciliation is
/// pending, and the start time of the oldest unexpired backup.
macro_rules! holds {
    () => {
        "SELECT (SELECT COUNT(*) FROM meta WHERE name = 'reconcile_pending'), \
         (SELECT COALESCE(MIN(taken_ms), $1) FROM backups WHERE expires_ms > $2), "
    };
}

/// The reasons for keeping data that apply to a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holds {
    All,
    /// For the blobs that a cache has evicted.
    ExceptBackups,
    /// For a cache's blobs that can't be read any more. No fragment is deleted under this value.
    None,
}

/// Returns the horizon. Garbage and strays due at or before this time may be deleted.
pub(crate) async fn due_ms(tx: &mut Tx<'_>) -> Result<u64> {
    due_sooner_ms(tx, 0).await
}

/// Returns the horizon with the grace period shortened by `sooner_ms`, or extended if that is
/// negative. Data that a backup may need is still kept.
pub(crate) async fn due_sooner_ms(tx: &mut Tx<'_>, sooner_ms: i64) -> Result<u64> {
    due_under(tx, sooner_ms, Holds::All).await
}

/// Like [`due_sooner_ms`], with only these holds.
pub(crate) async fn due_under(tx: &mut Tx<'_>, sooner_ms: i64, holds: Holds) -> Result<u64> {
    if holds == Holds::None {
        return Ok(u64::MAX);
    }
    let now_ms = tx.trusted_ms();
    let sql = tx.dialect().pick(
        concat!(holds!(), "NULLIF($3, $3)"),
        concat!(
            holds!(),
            "(SELECT ",
            pending_ms!(),
            " FROM journal_regions WHERE region = $3 AND base > 0 AND source = ",
            source!(),
            ")"
        ),
    );
    let region = tx.region.clone();
    let row = tx
        .fetch_one(sql, values![u64::MAX >> 1, now_ms, region.as_str()])
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no horizon".to_owned()))?;
    if row.truth(0)? && !mutant::active(Mutant::IgnoreEpoch) {
        return Ok(NOTHING);
    }
    let mut due_ms = now_ms.saturating_add_signed(sooner_ms);
    if let Some(pending_ms) = row.optional_signed(2)?.map(i64::unsigned_abs)
        && pending_ms < JOURNAL_HOLD_MS
        && !mutant::active(Mutant::SweepBeforeJournal)
    {
        due_ms = due_ms.min(freed_before_ms(tx, pending_ms));
    }
    if holds == Holds::ExceptBackups || mutant::active(Mutant::IgnoreBackups) {
        return Ok(due_ms);
    }
    Ok(due_ms.min(row.number(1)?.saturating_sub(1)))
}

/// Returns the latest due time of data freed more than `age_ms` ago. A transaction may have begun
/// before the oldest one that the journal still lacks, and committed after it because it waited for
/// a lock. The margin covers such transactions.
fn freed_before_ms(tx: &Tx<'_>, age_ms: u64) -> u64 {
    let not_before_ms = tx.garbage_not_before_ms();
    let margin_ms = ((not_before_ms - tx.now_ms()) / 10).clamp(500, 15_000);
    not_before_ms.saturating_sub(age_ms + margin_ms)
}

/// Returns the time since which restored metadata has been waiting to be reconciled with the
/// drives, or `None` if it is not waiting. No data is deleted while it waits.
#[query]
pub async fn reconcile_pending(tx: &mut Tx<'_>) -> Result<Option<u64>> {
    let row = tx
        .fetch_one(
            "SELECT value FROM meta WHERE name = 'reconcile_pending'",
            values![],
        )
        .await?;
    let text = row.map(|row| row.text(0)).transpose()?;
    text.map(|text| {
        text.parse()
            .map_err(|_| MetadataError::Corrupt("reconcile_pending is not a time".to_owned()))
    })
    .transpose()
}

/// All backups, newest first.
#[query]
pub async fn backups(tx: &mut Tx<'_>) -> Result<Vec<Backup>> {
    let rows = tx
        .fetch(
            "SELECT backup_id, taken_ms, expires_ms, place, bytes FROM backups \
             WHERE backup_id <> $1 ORDER BY taken_ms DESC, backup_id",
            values![&BACKUP_ROW_ID],
        )
        .await?;
    rows.iter().map(read_backup).collect()
}

/// Sums the bytes of unreferenced blobs that fell due in `from_ms..until_ms` and no later than now.
/// Only a backup keeps them from being deleted.
pub(crate) async fn held_bytes(tx: &mut Tx<'_>, from_ms: u64, until_ms: u64) -> Result<u64> {
    let until_ms = until_ms.min(tx.trusted_ms().saturating_add(1));
    let row = tx
        .fetch_one(
            "SELECT CAST(COALESCE(SUM(blobs.len), 0) AS BIGINT) FROM blobs \
             WHERE blobs.state = 'live' AND blobs.blob_id IN \
             (SELECT blob_id FROM garbage WHERE not_before_ms >= $1 AND not_before_ms < $2) \
             AND NOT EXISTS (SELECT 1 FROM garbage AS later \
             WHERE later.blob_id = blobs.blob_id AND later.not_before_ms >= $2) \
             AND NOT EXISTS (SELECT 1 FROM slices WHERE slices.blob_id = blobs.blob_id)",
            values![from_ms, until_ms],
        )
        .await?;
    row.ok_or_else(|| MetadataError::Corrupt("no sum".to_owned()))?
        .number(0)
}

fn read_backup(row: &Row) -> Result<Backup> {
    Ok(Backup {
        id: row.uuid(0)?,
        taken_ms: row.number(1)?,
        expires_ms: row.number(2)?,
        place: row.text(3)?,
        bytes: row.number(4)?,
    })
}
