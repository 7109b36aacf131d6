//! Queries for drive duties (in use, draining or removed), running transactions and worker
//! settings.

use holdfast_metadata_macros::query;
use holdfast_types::{Drive, DriveClass, DriveId};

use crate::cluster::drives::{DriveDuty, DriveRecord, Running, WorkerSettings};
use crate::error::{MetadataError, Result};
use crate::objects::locks::transaction_id;
use crate::sql::{Row, Tx, oldest_running, values};

/// Returns all drives, including removed ones, in id order.
#[query]
pub async fn drive_records(tx: &mut Tx<'_>) -> Result<Vec<DriveRecord>> {
    let rows = tx
        .fetch(
            "SELECT drive_id, duty, duty_since_ms, detail, COALESCE(class, 'default') FROM drives \
             ORDER BY drive_id",
            values![],
        )
        .await?;
    rows.iter().map(record).collect()
}

pub(crate) fn record(row: &Row) -> Result<DriveRecord> {
    let id = DriveId::try_from(row.bytes(0)?.as_slice())
        .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
    let duty = row.text(1)?;
    let known = [DriveDuty::InUse, DriveDuty::Draining, DriveDuty::Removed];
    Ok(DriveRecord {
        id,
        duty: known
            .into_iter()
            .find(|known| known.as_str() == duty)
            .ok_or_else(|| MetadataError::Corrupt(format!("a drive's duty is `{duty}`")))?,
        since_ms: row.number(2)?,
        drive: read_drive(row, 3)?,
    })
}

/// Reads a drive from its `detail` in column `at` and its class in the next column. Returns `None`
/// if only its number is known.
pub(crate) fn read_drive(row: &Row, at: usize) -> Result<Option<Drive>> {
    let class = row.text(at + 1)?.parse::<DriveClass>();
    let class = class.map_err(|error| MetadataError::Corrupt(error.to_string()))?;
    let drive: Option<Drive> = row.optional_json(at)?;
    Ok(drive.map(|drive| Drive { class, ..drive }))
}

/// Returns the range of transactions that are running now. See [`Running`].
///
/// On SQLite it is empty, because readers see only transactions that the single writer has
/// finished.
#[query]
pub async fn running(tx: &mut Tx<'_>) -> Result<Running> {
    let sql = tx.dialect().pick(
        "SELECT 0, 0",
        concat!("SELECT ", oldest_running!(), ", ", transaction_id!()),
    );
    let row = tx.fetch_one(sql, values![]).await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no snapshot".to_owned()))?;
    Ok(Running {
        oldest: row.number(0)?,
        next: row.number(1)?,
    })
}

/// Returns the operators' settings for workers, in name order.
#[query]
pub async fn worker_orders(tx: &mut Tx<'_>) -> Result<Vec<WorkerSettings>> {
    let rows = tx
        .fetch(
            "SELECT name, pace_percent, paused FROM worker_orders ORDER BY name",
            values![],
        )
        .await?;
    rows.iter()
        .map(|row| {
            let pace_percent: u8 = row.small(1)?;
            Ok(WorkerSettings {
                name: row.text(0)?,
                pace_percent: (pace_percent > 0).then_some(pace_percent),
                paused: row.truth(2)?,
            })
        })
        .collect()
}
