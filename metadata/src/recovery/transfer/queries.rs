//! Queries for the database's epoch, and for whether it is the still unused copy made by a
//! migration between SQLite and PostgreSQL.

use holdfast_metadata_macros::query;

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

/// Returns the epoch, which increases with each restore and each migration.
#[query]
pub async fn epoch(tx: &mut Tx<'_>) -> Result<u64> {
    let Some(epoch) = meta(tx, "cluster_epoch").await? else {
        return Ok(FIRST_EPOCH);
    };
    epoch
        .parse()
        .map_err(|_| MetadataError::Corrupt("cluster_epoch is not a number".to_owned()))
}

/// Returns whether this database is a copy that has not yet served a store.
#[query]
pub async fn is_copy(tx: &mut Tx<'_>) -> Result<bool> {
    Ok(meta(tx, COPY).await?.is_some())
}
