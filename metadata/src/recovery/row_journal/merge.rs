//! Merges runs of consecutive small segments. A store that changes every two seconds would
//! otherwise keep 600,000 files.
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start.
//!
//! A run becomes an ordinary segment with the id of its last member and the parent of its first, so
//! older releases read it too. The states inside the run can no longer be recovered.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::JournalStore;

use super::file::{Entry, unpack};
use super::segment::PART_BYTES;
use super::staging::blocking;
use super::{FileName, JournalError, SegmentId, Survey};
use crate::recovery::image::CellReader;

/// Only segments within one time window of this length are merged. The last state of each window,
/// and so of each day, stays recoverable.
const WINDOW_MS: u64 = 5 * 60_000;

/// Consecutive segments of one file each, oldest first.
#[derive(Debug)]
pub struct Run(Vec<FileName>);

/// A file that replaces several.
#[derive(Debug)]
pub struct MergedFile {
    /// Its name.
    pub name: FileName,
    /// Its bytes.
    pub content: Bytes,
    /// The files that are obsolete once this file is stored.
    pub replaces: Vec<FileName>,
}

impl Run {
    /// Returns the runs in the chain that ends with `head`, within the windows that ended before
    /// `before_ms`. Some segments must stay as they are: those in `pinned`, and those in which a
    /// finished walk began. A segment with several children can only end a run. No walk may be in
    /// progress.
    pub fn all(
        survey: &Survey,
        head: SegmentId,
        before_ms: u64,
        pinned: &[SegmentId],
    ) -> Vec<Self> {
        let mut children: HashMap<u64, usize> = HashMap::new();
        for name in survey.files.keys().filter(|it| it.is_last) {
            *children.entry(name.parent).or_default() += 1;
        }
        let mut unmergeable_stamps: HashSet<u64> = survey.files.keys().map(|it| it.base).collect();
        unmergeable_stamps.extend(pinned.iter().map(|it| it.stamp));
        let window = |name: &FileName| name.taken_ms / WINDOW_MS;
        let may_merge = |name: &FileName| {
            name.is_last
                && name.part == 0
                && name.base > 0
                && window(name) < before_ms / WINDOW_MS
                && !unmergeable_stamps.contains(&name.segment.stamp)
        };
        let mut chain = survey.chain(head);
        chain.reverse();
        let runs = chain.chunk_by(|a, b| {
            may_merge(a)
                && may_merge(b)
                && (window(a), a.base) == (window(b), b.base)
                && children.get(&a.segment.random) == Some(&1)
        });
        runs.filter(|it| it.len() > 1)
            .map(|it| Self(it.to_vec()))
            .collect()
    }

    /// Returns the run's last segment, or `None` once the whole run has been merged.
    pub fn end(&self) -> Option<SegmentId> {
        self.0.last().map(|it| it.segment)
    }

    /// Merges the next segments that fit into one file. `None` at the end of the run.
    ///
    /// # Errors
    /// A file can't be read.
    #[boxed]
    pub async fn merge_next(
        &mut self,
        store: &dyn JournalStore,
        survey: &Survey,
    ) -> Result<Option<MergedFile>, JournalError> {
        while self.0.len() > 1 {
            let (mut segments, mut bytes) = (Vec::new(), 0);
            for &name in &self.0 {
                let file = survey.read(store, name).await;
                let file = file.ok_or(JournalError::Damaged("no drive has an intact copy"))?;
                let entries = blocking(move || unpack(&file)).await?;
                bytes += entries.len();
                if bytes > 2 * PART_BYTES && !segments.is_empty() {
                    break;
                }
                segments.push(entries);
            }
            let replaces = Vec::from_iter(self.0.drain(..segments.len()));
            if let [first, .., last] = replaces[..] {
                let name = FileName {
                    parent: first.parent,
                    ..last
                };
                let content = blocking(move || Ok(name.pack(&concatenate(&segments)?)?)).await?;
                return Ok(Some(MergedFile {
                    name,
                    content,
                    replaces,
                }));
            }
        }
        Ok(None)
    }
}

/// Concatenates all rows and appends the last trailer. The rows now belong to one segment, so they
/// are renumbered to keep their original order.
fn concatenate(segments: &[Vec<u8>]) -> Result<Vec<u8>, JournalError> {
    let (mut rows, mut trailer, mut merged) = (Vec::new(), None, Vec::new());
    for (position, entries) in segments.iter().enumerate() {
        let mut reader = CellReader(entries);
        while !reader.0.is_empty() {
            match Entry::read(&mut reader)? {
                Entry::Row {
                    table,
                    number,
                    is_deleted,
                    cells,
                } => rows.push(((position, number), table, is_deleted, cells)),
                end @ Entry::Trailer(_) => trailer = Some(end),
            }
        }
    }
    rows.sort_by_key(|it| it.0);
    for (number, (_, table, is_deleted, cells)) in (1..).zip(rows) {
        Entry::Row {
            table,
            number,
            is_deleted,
            cells,
        }
        .write(&mut merged);
    }
    trailer
        .ok_or(JournalError::Damaged("it has no trailer"))?
        .write(&mut merged);
    Ok(merged)
}
