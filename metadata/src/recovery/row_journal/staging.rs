//! A temporary SQLite file in which a replay of the metadata journal collects the newest entry for
//! each row, so that the replay's memory does not grow with the database.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rusqlite::Connection;

use super::JournalError;
use crate::recovery::image::Cell;

/// One entry of a journal.
pub(crate) struct Change {
    /// The position of its table in the schema.
    pub(crate) table_index: usize,
    pub(crate) key: Vec<Cell>,
    /// `None` for a deletion.
    pub(crate) row: Option<Vec<Cell>>,
    /// The position of the change in the journal. `stamp` orders the segments, and `number` the
    /// changes within a segment.
    pub(crate) stamp: u64,
    pub(crate) number: u64,
}

/// Creates the table `entries` at `path`, or in memory.
pub(crate) fn create(path: Option<&Path>) -> Result<Connection, JournalError> {
    let staging = match path {
        Some(path) => {
            OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(path)?;
            Connection::open(path)?
        }
        None => Connection::open_in_memory()?,
    };
    staging.execute_batch(
        "PRAGMA page_size = 16384; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -32768; BEGIN; \
         CREATE TABLE entries (place INTEGER, key BLOB, stamp INTEGER, number INTEGER, cells BLOB, \
         PRIMARY KEY (place, key)) WITHOUT ROWID",
    )?;
    // Unlink the file at once, so that it disappears with the connection, even after a kill. The
    // transaction is never committed.
    path.map(std::fs::remove_file).transpose()?;
    Ok(staging)
}

/// Stores `cells` under the key of `change`, unless that key has a newer entry.
pub(crate) fn put(
    staging: &Connection,
    change: &Change,
    cells: Option<Vec<u8>>,
) -> rusqlite::Result<()> {
    let mut upsert = staging.prepare_cached(
        "INSERT INTO entries (place, key, stamp, number, cells) VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO UPDATE \
         SET stamp = ?3, number = ?4, cells = ?5 WHERE (?3, ?4) >= (stamp, number)",
    )?;
    let (stamp, number) = (change.stamp.cast_signed(), change.number.cast_signed());
    upsert
        .execute((
            change.table_index as u32,
            sort_key(&change.key),
            stamp,
            number,
            cells,
        ))
        .map(drop)
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, JournalError> + Send + 'static,
) -> Result<T, JournalError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::from)?
}

/// Encodes a key so that distinct keys of a table give distinct bytes. The lengths come last, so
/// that the bytes sort almost like the keys.
pub(crate) fn sort_key(key: &[Cell]) -> Vec<u8> {
    let (mut values, mut ends) = (Vec::with_capacity(64), Vec::new());
    for cell in key {
        match cell {
            Cell::Null => {}
            Cell::Integer(number) => values.extend_from_slice(&number.to_be_bytes()),
            Cell::Text(text) => values.extend_from_slice(text.as_bytes()),
            Cell::Bytes(bytes) => values.extend_from_slice(bytes),
        }
        ends.extend_from_slice(&(values.len() as u32).to_be_bytes());
    }
    values.append(&mut ends);
    values
}
