//! Blobs, and ids that can never become one.
//!
//! - **One insert decides.** A publish inserts `live`, whoever resolves a lost attempt `aborted`,
//!   whoever found fragments without a row `condemned`: the primary key lets one of them win.
//! - **`live` becomes `dead`; nothing else changes, and nothing comes back.** Only the sweeper says
//!   so, with the row locked, after it has found no reference and no garbage row that is not due.
//! - **References need a live blob.** Whoever takes one shares the blob's lock (`commands/locks.rs`), and
//!   the sweeper takes that alone. Whoever decides about fragments (sweep, repair, re-encode, stray)
//!   locks the row.
//! - A row that is not `live` is deleted when no COMMIT that could publish its id can be under way,
//!   and no placement is left.

use holdfast_types::BlobId;

use crate::error::Result;
use crate::model::{Rewrapped, Seal, WrappedRow};
use crate::sql::{ListSql, Statement, Tx, values};
use crate::tables::BLOB;

/// Inserts a row if the id has none; how many were inserted.
pub(crate) async fn insert(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    state: &'static str,
    len: u64,
) -> Result<u64> {
    let insertion = insertion(blob, state, len, tx.now_ms());
    tx.execute_statement(&insertion).await
}

fn insertion<'v>(blob: &'v BlobId, state: &'static str, len: u64, now_ms: u64) -> Statement<'v> {
    Statement::new(
        "INSERT INTO blobs (blob_id, state, len, since_ms) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (blob_id) DO NOTHING",
        values![blob, state, len, now_ms],
    )
    .counted_by("blob_id")
}

/// Inserts the row of a live blob; nothing if its id has one, or if its master key was retired. The
/// caller shares that key's lock.
pub(crate) fn publish<'v>(
    blob: &'v BlobId,
    len: u64,
    seal: Option<&'v Seal>,
    now_ms: u64,
) -> Statement<'v> {
    let Some(seal) = seal else {
        return insertion(blob, "live", len, now_ms);
    };
    Statement::new(
        "INSERT INTO blobs \
         (blob_id, state, len, since_ms, content_len, wrapped_key, master_key) \
         SELECT $1, 'live', $2, $3, $4, $5, $6 WHERE $6 IS NULL OR EXISTS \
         (SELECT 1 FROM master_keys WHERE master_key = $6 AND retired = 0) \
         ON CONFLICT (blob_id) DO NOTHING",
        values![
            blob,
            len,
            now_ms,
            seal.content_len,
            seal.wrapped_key.as_slice(),
            seal.master_key.as_deref()
        ],
    )
    .counted_by("blob_id")
}

/// Condemns an id that has no row; whether it had none.
pub(crate) async fn condemn_unknown(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    Ok(insert(tx, blob, "condemned", 0).await? > 0)
}

/// A blob's state, without a lock.
pub(crate) async fn state(tx: &mut Tx<'_>, blob: &BlobId) -> Result<Option<String>> {
    let row = tx
        .fetch_one("SELECT state FROM blobs WHERE blob_id = $1", values![blob])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

/// A blob's state, which stays as it is until the transaction ends.
pub(crate) async fn lock(tx: &mut Tx<'_>, blob: &BlobId) -> Result<Option<String>> {
    let row = tx.fetch_statement(&locked_state(blob)).await?.pop();
    row.map(|row| row.text(0)).transpose()
}

/// Locks a blob's row and gives its state.
pub(crate) fn locked_state(blob: &BlobId) -> Statement<'_> {
    Statement::new(
        "SELECT state FROM blobs WHERE blob_id = $1 FOR UPDATE",
        values![blob],
    )
}

/// Locks a blob; whether it is live.
pub(crate) async fn lock_live(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    Ok(lock(tx, blob).await?.as_deref() == Some("live"))
}

/// Declares blobs dead at the time `$2`. The caller has locked their rows. Their keys go at once.
pub(crate) static DECLARE_DEAD: ListSql = ListSql::new(
    BLOB,
    "UPDATE blobs SET state = 'dead', since_ms = $2, wrapped_key = NULL, master_key = NULL WHERE blob_id {IN_LIST}",
);

/// Forgets ids that ended before a time, `limit` at most; how many. A dead blob whose fragments are
/// still somewhere is not forgotten.
pub(crate) async fn expire(tx: &mut Tx<'_>, before_ms: u64, limit: usize) -> Result<u64> {
    tx.execute(
        "DELETE FROM blobs WHERE blob_id IN (SELECT blob_id FROM blobs \
         WHERE state <> 'live' AND since_ms <= $1 \
         AND NOT EXISTS (SELECT 1 FROM placements \
         WHERE placements.blob_id = blobs.blob_id) \
         ORDER BY since_ms LIMIT $2)",
        values![before_ms, limit],
    )
    .await
}

/// Whether a master key wraps any blob's data key.
pub(crate) async fn is_any_wrapped_by(tx: &mut Tx<'_>, master_key: &str) -> Result<bool> {
    tx.exists(
        "SELECT 1 FROM blobs WHERE master_key = $1 LIMIT 1",
        values![master_key],
    )
    .await
}

/// Blobs whose data keys are wrapped by `master_key`, in the order of their ids, after one.
pub(crate) async fn wrapped_by(
    tx: &mut Tx<'_>,
    master_key: &str,
    after: Option<&BlobId>,
    limit: usize,
) -> Result<Vec<WrappedRow>> {
    let first = BlobId::from_bytes([0; 16]);
    let rows = tx
        .fetch(
            "SELECT blob_id, wrapped_key FROM blobs WHERE master_key = $1 AND blob_id > $2 \
             ORDER BY blob_id LIMIT $3",
            values![master_key, after.unwrap_or(&first), limit],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(WrappedRow {
                blob: row.blob(0)?,
                master_key: master_key.to_owned(),
                wrapped_key: row.bytes(1)?,
            })
        })
        .collect()
}

/// Puts a data key under another master key, if it is still as it was read; how many.
pub(crate) async fn rewrap(
    tx: &mut Tx<'_>,
    Rewrapped { row, wrapped_key }: &Rewrapped,
    to: &str,
) -> Result<u64> {
    tx.execute(
        "UPDATE blobs SET master_key = $3, wrapped_key = $4 \
         WHERE blob_id = $1 AND master_key = $2",
        values![&row.blob, &row.master_key, to, wrapped_key.as_slice()],
    )
    .await
}
