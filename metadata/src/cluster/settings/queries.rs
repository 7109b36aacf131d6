//! Queries for settings, storage policies and drives.

use holdfast_metadata_macros::query;
use holdfast_types::{Drive, DriveId};

use crate::error::{MetadataError, Result};
use crate::model::Policy;
use crate::sql::{Tx, values};

/// The value of a setting.
#[query]
pub async fn setting(tx: &mut Tx<'_>, name: &str) -> Result<Option<String>> {
    let row = tx
        .fetch_one("SELECT value FROM settings WHERE name = $1", values![name])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

pub(crate) async fn policy(tx: &mut Tx<'_>, name: &str) -> Result<Option<Policy>> {
    let row = tx
        .fetch_one("SELECT detail FROM policies WHERE name = $1", values![name])
        .await?;
    row.map(|row| row.json(0)).transpose()
}

/// All policies, by name.
///
/// Operators create them manually, so there are few.
#[query]
pub async fn policies(tx: &mut Tx<'_>) -> Result<Vec<Policy>> {
    let rows = tx
        .fetch("SELECT detail FROM policies ORDER BY name", values![])
        .await?;
    rows.iter().map(|row| row.json(0)).collect()
}

/// All drives as they were last recorded, in the order of their ids, without removed ones.
#[query]
pub async fn drives(tx: &mut Tx<'_>) -> Result<Vec<Drive>> {
    let rows = tx
        .fetch(
            "SELECT detail, COALESCE(class, 'default') FROM drives WHERE duty <> 'removed' \
             ORDER BY drive_id",
            values![],
        )
        .await?;
    let drives = rows
        .iter()
        .map(|row| crate::cluster::drives::queries::read_drive(row, 0));
    drives.filter_map(Result::transpose).collect()
}

/// Returns the number and id of every drive.
pub(crate) async fn drive_numbers(tx: &mut Tx<'_>) -> Result<Vec<(u32, DriveId)>> {
    let rows = tx
        .fetch("SELECT drive_number, drive_id FROM drives", values![])
        .await?;
    rows.iter()
        .map(|row| {
            let id = DriveId::try_from(row.bytes(1)?.as_slice())
                .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
            Ok((row.small(0)?, id))
        })
        .collect()
}
