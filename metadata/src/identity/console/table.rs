//! Statements on `console_records`. See [`crate::identity::console`].
//!
//! No worker cleans the table. Instead, each insert also removes up to 16 expired rows.

use holdfast_metadata_macros::command;

use crate::error::Result;
use crate::identity::console::{ConsoleRecord, RecordKind};
use crate::sql::{Row, Tx, values};

macro_rules! remove_expired {
    ($locking:literal) => {
        concat!(
            "DELETE FROM console_records WHERE (kind, id) IN (SELECT kind, id FROM console_records \
             WHERE expires_ms <= $1 ORDER BY expires_ms LIMIT 16",
            $locking,
            ")"
        )
    };
}

/// Stores a new record.
#[command(keeps_settings)]
pub async fn add_console_record(tx: &mut Tx<'_>, record: ConsoleRecord) -> Result<()> {
    let (new, trusted_ms) = (&record, tx.trusted_ms());
    let sql = tx.dialect().pick(
        remove_expired!(""),
        remove_expired!(" FOR UPDATE SKIP LOCKED"),
    );
    tx.execute(sql, values![trusted_ms]).await?;
    tx.execute(
        "INSERT INTO console_records (kind, id, owner, expires_ms, detail) VALUES ($1, $2, $3, $4, $5) \
         ON CONFLICT (kind, id) DO NOTHING",
        values![new.kind.as_str(), &new.id, &new.owner, new.expires_ms, &new.detail],
    )
    .await?;
    Ok(())
}

/// Replaces the detail of a record, or removes the record if `detail` is `None`. Does nothing if
/// the record has changed since it was read.
#[command(keeps_settings)]
pub(super) async fn swap_console_record(
    tx: &mut Tx<'_>,
    read: &ConsoleRecord,
    detail: Option<String>,
) -> Result<bool> {
    let (kind, id, old) = (read.kind.as_str(), &read.id, &read.detail);
    let changed = match &detail {
        Some(new) => {
            let sql = "UPDATE console_records SET detail = $4 WHERE kind = $1 AND id = $2 AND detail = $3";
            tx.execute(sql, values![kind, id, old, new]).await?
        }
        None => {
            let sql = "DELETE FROM console_records WHERE kind = $1 AND id = $2 AND detail = $3";
            tx.execute(sql, values![kind, id, old]).await?
        }
    };
    Ok(changed > 0)
}

pub(crate) async fn find(
    tx: &mut Tx<'_>,
    kind: RecordKind,
    id: &str,
) -> Result<Option<ConsoleRecord>> {
    let sql = "SELECT id, owner, expires_ms, detail FROM console_records \
               WHERE kind = $1 AND id = $2 AND expires_ms > $3";
    let now_ms = tx.now_ms();
    let row = tx
        .fetch_one(sql, values![kind.as_str(), id, now_ms])
        .await?;
    row.map(|row| read(kind, &row)).transpose()
}

pub(crate) async fn of_owner(
    tx: &mut Tx<'_>,
    kind: RecordKind,
    owner: &str,
    before: &str,
    limit: usize,
) -> Result<Vec<ConsoleRecord>> {
    let sql = "SELECT id, owner, expires_ms, detail FROM console_records \
               WHERE kind = $1 AND owner = $2 AND id < $3 AND expires_ms > $4 ORDER BY id DESC LIMIT $5";
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(sql, values![kind.as_str(), owner, before, now_ms, limit])
        .await?;
    rows.iter().map(|row| read(kind, row)).collect()
}

fn read(kind: RecordKind, row: &Row) -> Result<ConsoleRecord> {
    Ok(ConsoleRecord {
        kind,
        id: row.text(0)?,
        owner: row.text(1)?,
        expires_ms: row.number(2)?,
        detail: row.text(3)?,
    })
}
