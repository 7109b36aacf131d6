//! Reads the files of a *chain* (one region's sequence of PostgreSQL journal files) and decodes
//! their rows. A recovery uses it, and so does the drill that rehearses one.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_types::JournalStore;
use holdfast_types::mutant::{self, Mutant};

use super::catalog::{key_of, table_of};
use super::file::{Entry, Trailer, decode_cells, unpack};
use super::staging::Change;
use super::{FileName, JournalError, Survey};
use crate::recovery::image::{Cell, CellReader, Malformed};

/// Number of files that are read concurrently.
const READ_AHEAD: usize = 8;

/// Reads a chain's files, oldest first. If files are merged in the meantime, it continues with the
/// merged file.
pub(crate) struct ChainReader {
    /// The remaining files, with the next one last.
    names: Vec<FileName>,
    /// Prefetched contents of the next files.
    prefetched: VecDeque<Option<Bytes>>,
    /// A fresh listing of the drives. It replaces the caller's listing after a file was missing.
    newer_survey: Option<Survey>,
}

impl ChainReader {
    /// Creates a reader. `names` must be ordered newest first.
    pub(crate) const fn new(names: Vec<FileName>) -> Self {
        Self {
            names,
            prefetched: VecDeque::new(),
            newer_survey: None,
        }
    }

    pub(crate) const fn files_left(&self) -> usize {
        self.names.len()
    }

    /// Returns the next file. Its content is `None` if no drive has an intact copy.
    pub(crate) async fn next(
        &mut self,
        store: &dyn JournalStore,
        survey: &Survey,
    ) -> Option<(FileName, Option<Bytes>)> {
        loop {
            let head = self.names.first()?.segment;
            if self.prefetched.is_empty() {
                let listing = self.newer_survey.as_ref().unwrap_or(survey);
                let next = self.names.iter().rev().take(READ_AHEAD);
                let reads = Vec::from_iter(next.map(|it| listing.read(store, *it)));
                self.prefetched = join_all(reads).await.into();
            }
            let (name, file) = (self.names.pop()?, self.prefetched.pop_front()?);
            if file.is_some() {
                return Some((name, file));
            }
            let drives = BTreeSet::from_iter(survey.files.values().flatten().copied());
            let listing = Survey::take(store, Vec::from_iter(drives)).await;
            let mut chain = listing.chain(head);
            let was_merged =
                !chain.contains(&name) && chain.last().is_some_and(|it| it.segment < name.segment);
            if !was_merged {
                return Some((name, None));
            }
            chain.retain(|it| it.segment >= name.segment);
            *self = Self {
                newer_survey: Some(listing),
                ..Self::new(chain)
            };
        }
    }
}

impl Trailer {
    /// Reads the trailer from the last file of a segment.
    pub(crate) fn read(file: &[u8]) -> Result<Self, JournalError> {
        let entries = unpack(file)?;
        let mut reader = CellReader(&entries);
        loop {
            if let Entry::Trailer(json) = Entry::read(&mut reader)? {
                return serde_json::from_slice(json)
                    .map_err(|_| JournalError::Damaged("its trailer can't be read"));
            }
        }
    }

    /// Decodes the rows of a file with the columns of this trailer's schema. Also returns the
    /// number of undecodable rows.
    pub(crate) fn changes(
        &self,
        name: &FileName,
        file: &[u8],
    ) -> Result<(Vec<Change>, u64), JournalError> {
        let entries = unpack(file)?;
        let (mut reader, mut changes, mut malformed) = (CellReader(&entries), Vec::new(), 0);
        while !reader.0.is_empty() {
            match self.change(name.segment.stamp, &Entry::read(&mut reader)?) {
                Ok(change) => changes.extend(change),
                Err(_) => malformed += 1,
            }
        }
        Ok((changes, malformed))
    }

    /// Decodes one entry. Columns that were added after it was journalled get their defaults.
    fn change(&self, stamp: u64, entry: &Entry<'_>) -> Result<Option<Change>, Malformed> {
        let &Entry::Row {
            table,
            number,
            is_deleted,
            cells,
        } = entry
        else {
            return Ok(None);
        };
        let (table_index, table) = table_of(&self.header.schema, table)?;
        let mut cells = decode_cells(cells)?;
        let (key, row) = if is_deleted {
            (cells, None)
        } else {
            let key = key_of(table, &cells)?;
            for added in table.columns.iter().skip(cells.len()) {
                let default = self.defaults.get(&format!("{}.{added}", table.name));
                cells.push(default.cloned().unwrap_or(Cell::Null));
            }
            cells.truncate(table.columns.len());
            (key, Some(cells))
        };
        let number = if mutant::active(Mutant::JournalIgnoresNumbers) {
            0
        } else {
            number
        };
        Ok(Some(Change {
            table_index,
            key,
            row,
            stamp,
            number,
        }))
    }
}
