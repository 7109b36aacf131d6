//! Queries for the database's epoch and for whether it is a copy.

use crate::error::{MetadataError, Result};
use crate::recovery::journal::FIRST_EPOCH;
use crate::recovery::transfer::COPY;
use crate::sql::{Tx, values};

async fn meta(tx: &mut Tx<'_>, name: &str) -> Result<Option<String>> {
    let row = tx
        .fetch_one("SELECT value FROM meta WHERE name = $1", values![name])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

/// Returns the epoch of the metadata.
pub(crate) async fn epoch(tx: &mut Tx<'_>) -> Result<u64> {
    let Some(epoch) = meta(tx, "cluster_epoch").await? else {
        return Ok(FIRST_EPOCH);
    };
    epoch
        .parse()
        .map_err(|_| MetadataError::Corrupt("cluster_epoch is not a number".to_owned()))
}

/// Whether the database is a copy from which no store has been served yet.
pub(crate) async fn is_copy(tx: &mut Tx<'_>) -> Result<bool> {
    Ok(meta(tx, COPY).await?.is_some())
}
