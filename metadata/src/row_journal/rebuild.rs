//! Merges a chain into an image, which restores like a backup.
//!
//! The newest entry of each key is kept in a temporary SQLite file, so memory does not grow with the database.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_types::JournalStore;
use holdfast_types::mutant::{self, Mutant};
use rusqlite::Connection;

use super::catalog::{key_of, table_of};
use super::file::{Entry, Trailer, decode_cells, unpack};
use super::{FileName, JournalError, Plan, Survey};
use crate::image::{Cell, CellReader, ImageWriter};

/// Files that are read at once.
const READ_AHEAD: usize = 8;

/// How far a [`rebuild`] is. It merges the files first, and then writes the rows.
#[derive(Debug, Default)]
pub struct RebuildProgress {
    /// Done and total.
    pub files: [AtomicU64; 2],
    /// Done and total. The total is 0 until the files are merged.
    pub rows: [AtomicU64; 2],
}

/// Writes the newest state at or before `until_ms` to `image`. `staging` is a path for a temporary file of about the
/// same size.
///
/// # Errors
/// See [`JournalError`].
#[boxed]
pub async fn rebuild(
    store: &dyn JournalStore,
    mut survey: Survey,
    until_ms: u64,
    staging: &Path,
    image: File,
    progress: Arc<RebuildProgress>,
) -> Result<Plan, JournalError> {
    loop {
        let plan = survey.plan(until_ms)?;
        match merge(store, &survey, &plan, staging, &progress).await? {
            Merged::All(rows) => {
                blocking(move || rows.write_image(image, &progress)).await?;
                return Ok(plan);
            }
            // The next plan uses another region, or reports the gap.
            Merged::Unreadable(name) => drop(survey.files.insert(name, Vec::new())),
        }
    }
}

enum Merged {
    All(Box<Rows>),
    Unreadable(FileName),
}

async fn merge(
    store: &dyn JournalStore,
    survey: &Survey,
    plan: &Plan,
    staging: &Path,
    progress: &RebuildProgress,
) -> Result<Merged, JournalError> {
    // The newest file comes first, because it has the schema. The others follow in the order of the walk's keys.
    let mut names = plan.files.clone();
    names[1..].reverse();
    progress.files[0].store(0, Relaxed);
    progress.files[1].store(names.len() as u64, Relaxed);
    let read = |name: FileName| async move { (name, survey.read(store, name).await) };
    let mut files = stream::iter(names).map(read).buffered(READ_AHEAD);
    let mut merged: Option<Box<Rows>> = None;
    while let Some((name, file)) = files.next().await {
        let Some(file): Option<Bytes> = file else {
            return Ok(Merged::Unreadable(name));
        };
        let staging = staging.to_owned();
        let add = move || {
            let entries = unpack(&file)?;
            let rows = match merged {
                Some(rows) => rows,
                None => Box::new(Rows::create(&staging, trailer_of(&entries)?)?),
            };
            rows.add(name.segment.stamp, &entries).map(|()| rows)
        };
        merged = Some(blocking(add).await?);
        progress.files[0].fetch_add(1, Relaxed);
    }
    merged.map(Merged::All).ok_or(JournalError::Incomplete)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, JournalError> + Send + 'static,
) -> Result<T, JournalError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::from)?
}

fn trailer_of(entries: &[u8]) -> Result<Trailer, JournalError> {
    let mut reader = CellReader(entries);
    loop {
        if let Entry::Trailer(json) = Entry::read(&mut reader)? {
            return serde_json::from_slice(json)
                .map_err(|_| JournalError::Damaged("its trailer can't be read"));
        }
    }
}

/// The newest entry of each key so far.
struct Rows {
    staging: Connection,
    trailer: Trailer,
}

impl Rows {
    fn create(path: &Path, trailer: Trailer) -> Result<Self, JournalError> {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        let staging = Connection::open(path)?;
        staging.execute_batch(
            "PRAGMA page_size = 16384; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -32768; BEGIN; \
             CREATE TABLE entries (place INTEGER, key BLOB, stamp INTEGER, number INTEGER, cells BLOB, \
             PRIMARY KEY (place, key)) WITHOUT ROWID",
        )?;
        // The transaction stays open, and the file disappears with the connection, even after a kill.
        std::fs::remove_file(path)?;
        Ok(Self { staging, trailer })
    }

    fn add(&self, stamp: u64, entries: &[u8]) -> Result<(), JournalError> {
        let mut upsert = self.staging.prepare(
            "INSERT INTO entries VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO UPDATE \
             SET stamp = ?3, number = ?4, cells = ?5 WHERE (?3, ?4) >= (stamp, number)",
        )?;
        let mut reader = CellReader(entries);
        while !reader.0.is_empty() {
            let Entry::Row {
                table,
                number,
                is_deleted,
                cells,
            } = Entry::read(&mut reader)?
            else {
                continue;
            };
            let (place, table) = table_of(&self.trailer.header.schema, table)?;
            let (key, row) = match is_deleted {
                true => (decode_cells(cells)?, None),
                false => (key_of(table, &decode_cells(cells)?)?, Some(cells)),
            };
            let number = if mutant::active(Mutant::JournalIgnoresNumbers) {
                0
            } else {
                number.cast_signed()
            };
            upsert.execute((
                place as u32,
                sort_key(&key),
                stamp.cast_signed(),
                number,
                row,
            ))?;
        }
        Ok(())
    }

    fn write_image(&self, mut image: File, progress: &RebuildProgress) -> Result<(), JournalError> {
        let Trailer {
            header,
            counters,
            defaults,
        } = &self.trailer;
        let count: i64 = self
            .staging
            .query_row("SELECT COUNT(cells) FROM entries", [], |row| row.get(0))?;
        progress.rows[1].store(count.unsigned_abs(), Relaxed);
        let mut writer = ImageWriter::new(header);
        let mut select = self.staging.prepare(
            "SELECT place, cells FROM entries WHERE cells IS NOT NULL ORDER BY place, key",
        )?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (place, cells): (u32, Vec<u8>) = row.try_into()?;
            let (table, mut cells) = (&header.schema.tables[place as usize], decode_cells(&cells)?);
            for added in table.columns.iter().skip(cells.len()) {
                let default = defaults.get(&format!("{}.{added}", table.name));
                cells.push(default.cloned().unwrap_or(Cell::Null));
            }
            writer.row(place as usize, &cells[..table.columns.len()]);
            if let Some(chunk) = writer.chunk() {
                image.write_all(&chunk)?;
            }
            progress.rows[0].fetch_add(1, Relaxed);
        }
        Ok(image.write_all(&writer.end(counters.clone()))?)
    }
}

/// Distinct keys of a table give distinct bytes, which sort almost as the keys do. The lengths come last for that.
fn sort_key(key: &[Cell]) -> Vec<u8> {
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
