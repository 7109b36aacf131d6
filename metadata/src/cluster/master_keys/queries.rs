//! Queries for the use of master keys.

use holdfast_metadata_macros::query;

use crate::error::Result;
use crate::model::MasterKeyUse;
use crate::sql::{Tx, values};

/// Returns every master key that was ever registered, with the number of data keys and secrets that
/// it wraps (encrypts).
#[query]
pub async fn master_keys(tx: &mut Tx<'_>) -> Result<Vec<MasterKeyUse>> {
    let rows = tx
        .fetch(
            "SELECT master_key, retired, (SELECT COUNT(*) FROM (SELECT 1 FROM blobs \
             WHERE blobs.master_key = master_keys.master_key LIMIT $1) AS wrapped), \
             (SELECT COUNT(*) FROM access_keys WHERE substr(sealed_secret, 1, 16) = master_keys.master_key) \
             FROM master_keys ORDER BY admitted_ms, master_key",
            values![MasterKeyUse::COUNTED],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(MasterKeyUse {
                key: row.text(0)?,
                retired: row.truth(1)?,
                blobs: row.number(2)?,
                secrets: row.number(3)?,
            })
        })
        .collect()
}
