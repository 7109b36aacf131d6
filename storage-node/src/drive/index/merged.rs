//! Merges several sorted sources of index entries. For each key, the newest source wins.
//!
//! The sources are *runs* (the index's sorted files) and the recent changes in memory.

use std::sync::Arc;

use super::run::{Cursor, Run};
use crate::failure::Failure;
use crate::format::run::{Entry, Key};

enum Source {
    Recent(std::vec::IntoIter<Entry>),
    Run(Cursor),
}

impl Source {
    fn next(&mut self) -> Result<Option<Entry>, Failure> {
        match self {
            Self::Recent(entries) => Ok(entries.next()),
            Self::Run(cursor) => cursor.next(),
        }
    }
}

/// A merging iterator over runs and recent entries.
pub(super) struct MergeIterator {
    /// The sources that have not ended, newest first, each with its next entry.
    sources: Vec<(Entry, Source)>,
}

impl MergeIterator {
    /// Merges `runs`, which are ordered oldest first, with the newer `recent` entries. Only keys
    /// above `after` are returned, and `recent` must contain no others.
    pub(super) fn new(
        recent: Vec<Entry>,
        runs: &[Arc<Run>],
        after: Option<Key>,
    ) -> Result<Self, Failure> {
        let cursors = runs.iter().map(|run| Cursor::new(Arc::clone(run), after));
        let all = cursors.map(Source::Run);
        let mut sources = Vec::new();
        for mut source in all.chain([Source::Recent(recent.into_iter())]).rev() {
            if let Some(head) = source.next()? {
                sources.push((head, source));
            }
        }
        Ok(Self { sources })
    }

    /// Returns the next entry, which may be a removal.
    pub(super) fn next(&mut self) -> Result<Option<Entry>, Failure> {
        let heads = self.sources.iter().map(|(head, _)| head);
        // Among equal keys, `min_by_key` takes the first, which is the newest.
        let Some(smallest) = heads.min_by_key(|(key, _)| key).copied() else {
            return Ok(None);
        };
        for at in (0..self.sources.len()).rev() {
            let (head, source) = &mut self.sources[at];
            if head.0 == smallest.0 {
                match source.next()? {
                    Some(next) => *head = next,
                    None => drop(self.sources.remove(at)),
                }
            }
        }
        Ok(Some(smallest))
    }
}
