//! The table `blobs`: stored blobs, and ids that can never become a blob.
//!
//! A *blob* is the stored bytes of one PUT or part. Its data key is *wrapped* (encrypted) by a
//! master key. *Garbage* rows queue the blobs of removed objects, and the *sweep* is the worker
//! that deletes those blobs after a grace period.
//!
//! - **The first insert decides an id's state.** A write inserts `live`. A caller that must settle
//!   a write with an unknown outcome inserts `aborted`. A scan that finds fragments of an id
//!   without a row inserts `condemned`. The primary key lets only one of them win.
//! - **The only transition is from `live` to `dead`.** Only the sweep makes it, with the row
//!   locked. The blob must have no reference, and the grace periods of all its garbage rows must
//!   have ended.
//! - **References need a live blob.** A transaction that adds a reference takes the blob's lock in
//!   shared mode (`objects/locks.rs`), and the sweep takes it exclusively. Transactions that
//!   decide about fragments (sweep, repair, re-encode, stray deletion) lock the row.
//! - A row that is not `live` is deleted once no COMMIT that could publish its id can still be in
//!   flight, and no placement is left.

use holdfast_metadata_macros::query;
use holdfast_types::BlobId;

use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::model::{Rewrapped, Seal, WrappedRow};
use crate::placement::BLOB;
use crate::sql::{ListSql, Statement, Tx, values};

/// Inserts a row if the id has none, and returns the number of rows inserted.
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

/// Inserts the row of a live blob, unless its id already has a row or its master key was retired.
/// The caller holds that key's lock in shared mode.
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

/// Inserts a `condemned` row for an id that has no row, so that no write can commit that id.
/// Returns whether the row was inserted.
pub(crate) async fn condemn_unknown(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    Ok(insert(tx, blob, "condemned", 0).await? > 0)
}

/// Reads a blob's state without a lock.
pub(crate) async fn state(tx: &mut Tx<'_>, blob: &BlobId) -> Result<Option<String>> {
    let row = tx
        .fetch_one("SELECT state FROM blobs WHERE blob_id = $1", values![blob])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

/// Locks a blob's row until the transaction ends, and returns its state.
pub(crate) async fn lock(tx: &mut Tx<'_>, blob: &BlobId) -> Result<Option<String>> {
    let row = tx.fetch_statement(&locked_state(blob)).await?.pop();
    row.map(|row| row.text(0)).transpose()
}

/// Builds the statement that locks a blob's row and selects its state.
pub(crate) fn locked_state(blob: &BlobId) -> Statement<'_> {
    Statement::new(
        "SELECT state FROM blobs WHERE blob_id = $1 FOR UPDATE",
        values![blob],
    )
}

/// Locks a blob's row and returns whether the blob is live.
pub(crate) async fn lock_live(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    Ok(lock(tx, blob).await?.as_deref() == Some("live"))
}

/// Marks blobs as dead at time `$2`, and erases their data keys. The caller must have locked their
/// rows.
pub(crate) static DECLARE_DEAD: ListSql = ListSql::new(
    BLOB,
    "UPDATE blobs SET state = 'dead', since_ms = $2, wrapped_key = NULL, master_key = NULL WHERE blob_id {IN_LIST}",
);

/// Deletes up to `limit` rows that entered a state other than `live` at or before `before_ms`, and
/// returns their number. Keeps a dead blob that still has a placement (a record of its drives).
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

/// Returns a page of the data keys that a master key wraps, in blob order, starting after
/// `after`.
#[query]
pub async fn wrapped_by(
    tx: &mut Tx<'_>,
    master_key: &str,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Vec<WrappedRow>> {
    let limit = limit.min(MAX_ROWS);
    let after = after.as_ref();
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

/// Stores a data key wrapped by the master key `to`, if the row still has the master key that was
/// read. Returns the number of rows changed.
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
