//! Settings, policies, drives.

use holdfast_types::{Drive, DriveId};

use crate::error::{MetadataError, Result};
use crate::model::Policy;
use crate::sql::{Tx, values};

/// A setting's value.
pub(crate) async fn setting(tx: &mut Tx<'_>, name: &str) -> Result<Option<String>> {
    let row = tx
        .fetch_one("SELECT value FROM settings WHERE name = $1", values![name])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

/// A policy.
pub(crate) async fn policy(tx: &mut Tx<'_>, name: &str) -> Result<Option<Policy>> {
    let row = tx
        .fetch_one("SELECT detail FROM policies WHERE name = $1", values![name])
        .await?;
    row.map(|row| row.json(0)).transpose()
}

/// All policies, by name. There are few: an operator makes each by hand.
pub(crate) async fn policies(tx: &mut Tx<'_>) -> Result<Vec<Policy>> {
    let rows = tx
        .fetch("SELECT detail FROM policies ORDER BY name", values![])
        .await?;
    rows.iter().map(|row| row.json(0)).collect()
}

/// All drives that were described and not removed, in the order of their ids.
pub(crate) async fn drives(tx: &mut Tx<'_>) -> Result<Vec<Drive>> {
    let rows = tx
        .fetch(
            "SELECT detail, COALESCE(class, 'default') FROM drives WHERE duty <> 'removed' \
             ORDER BY drive_id",
            values![],
        )
        .await?;
    let drives = rows.iter().map(|row| super::duty::described(row, 0));
    drives.filter_map(Result::transpose).collect()
}

/// The numbers of all drives.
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
