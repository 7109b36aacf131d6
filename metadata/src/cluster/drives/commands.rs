//! Changes a drive's duty (in use, draining or removed), and the operator's settings for background
//! workers.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *debt* is a row that
//! records a missing or damaged fragment for repair. A *stray* is a row for a fragment that may be
//! on a drive although no placement lists it.
//!
//! A drive may be removed while a write, repair or re-encode that chose it is in progress. Any
//! transaction that puts a drive into a placement must therefore call [`removed_among`] after its
//! first write, and then fail or record the fragment as a debt. A transaction that checked just
//! before the removal committed may still commit after it. A scan for the drive's placements must
//! therefore run (again) once all transactions from that time have ended (`Metadata::running`).

use holdfast_metadata_macros::command;
use holdfast_types::DriveId;

use crate::cluster::drives::{DriveDuty, WorkerSettingsChange};
use crate::error::{MetadataError, Result};
use crate::placement::strays;
use crate::sql::{Dialect, Tx, values};

/// Sets a drive's duty to `to` if its current duty is in `from`. Returns whether the duty was in
/// `from`.
pub(crate) async fn set_duty(
    tx: &mut Tx<'_>,
    drive: DriveId,
    from: Vec<DriveDuty>,
    to: DriveDuty,
) -> Result<bool> {
    let number = tx.drives().stored_number(Some(drive))?;
    let row = tx
        .fetch_one(
            "SELECT duty FROM drives WHERE drive_number = $1 FOR UPDATE",
            values![number],
        )
        .await?;
    let current_duty = row.ok_or(MetadataError::NotFound("drive"))?.text(0)?;
    if !from.iter().any(|duty| duty.as_str() == current_duty) {
        return Ok(false);
    }
    if current_duty == to.as_str() {
        return Ok(true);
    }
    let now_ms = tx.now_ms();
    tx.execute(
        "UPDATE drives SET duty = $2, duty_since_ms = $3 WHERE drive_number = $1",
        values![number, to.as_str(), now_ms],
    )
    .await?;
    Ok(true)
}

/// Deletes a batch of the stray and reservation records of a removed drive, whose files can no
/// longer be deleted. Returns whether more may remain. Repair does not rely on this to avoid the
/// drive, because it checks [`removed_among`].
pub(crate) async fn delete_stray_records(tx: &mut Tx<'_>, drive: DriveId) -> Result<bool> {
    let number = tx.drives().stored_number(Some(drive))?;
    strays::delete_batch_of_drive(tx, number).await
}

/// Returns those of the given drive numbers, which may be in any order, whose drives were
/// permanently removed.
pub(crate) async fn removed_among(
    tx: &mut Tx<'_>,
    drives: impl IntoIterator<Item = u32>,
) -> Result<Vec<u32>> {
    let mut named = drives.into_iter().filter(|number| *number != 0).peekable();
    if named.peek().is_none() {
        return Ok(Vec::new());
    }
    let named = number_list(tx.dialect(), named);
    let sql = tx.dialect().pick(
        "SELECT drive_number FROM drives WHERE duty = 'removed' \
         AND drive_number IN (SELECT value FROM json_each($1))",
        "SELECT drive_number FROM drives WHERE duty = 'removed' \
         AND drive_number = ANY(CAST($1 AS BIGINT[]))",
    );
    let rows = tx.fetch(sql, values![&named]).await?;
    rows.iter().map(|row| row.small(0)).collect()
}

/// Formats numbers as a list parameter: JSON for SQLite, or an array for PostgreSQL.
pub(crate) fn number_list(dialect: Dialect, numbers: impl Iterator<Item = u32>) -> String {
    let numbers: Vec<String> = numbers.map(|number| number.to_string()).collect();
    let numbers = numbers.join(",");
    match dialect {
        Dialect::Sqlite => format!("[{numbers}]"),
        Dialect::Postgres => format!("{{{numbers}}}"),
    }
}

/// Stores an operator's settings for the workers with one name.
#[command]
pub async fn put_worker_settings(tx: &mut Tx<'_>, change: WorkerSettingsChange) -> Result<()> {
    let WorkerSettingsChange {
        name,
        pace_percent,
        paused,
    } = &change;
    tx.execute(
        "INSERT INTO worker_orders (name, pace_percent, paused) VALUES ($1, $2, $3) \
         ON CONFLICT (name) DO UPDATE SET pace_percent = COALESCE($4, worker_orders.pace_percent), \
         paused = COALESCE($5, worker_orders.paused)",
        values![
            name,
            u32::from(pace_percent.unwrap_or_default()),
            u32::from(paused.unwrap_or_default()),
            pace_percent.map(u32::from),
            paused.map(u32::from)
        ],
    )
    .await?;
    Ok(())
}
