//! The index of a drive's fragments and their locations: a log-structured merge tree (ADR 19).
//!
//! Recent changes are in an in-memory map. When the map is full, the log thread flushes it to a
//! sorted file, a *run*. Only a run's filter and the first key of each page stay in memory. A drive
//! with few fragments has no runs. A *checkpoint* records how much of the drive's log the runs
//! cover. The *segments* (log files of small fragments) and `fragments/` are authoritative, and the
//! index can always be rebuilt from them.

mod files;
pub(crate) mod load;
mod merged;
mod run;
mod writer;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use holdfast_types::{FragmentId, Region};
use parking_lot::RwLock;

pub(super) use self::files::FileChange;
pub(super) use self::load::{discard, load};
use self::merged::MergeIterator;
use self::run::Run;
pub(super) use self::writer::{IndexOwner, IndexWriter, WriteError};
use crate::failure::Failure;
use crate::format::run::{Entry, Key};
pub(crate) use crate::format::run::{Packed, Slot};
use crate::format::segment::FileNote;

/// The directory of runs.
const INDEX: &str = "index";

#[derive(Default)]
pub(crate) struct Index {
    inner: RwLock<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Changes since the last flush. `None` is a removal, which hides an entry of a run.
    recent: BTreeMap<FragmentId, Option<Slot>>,
    /// Oldest first.
    runs: Vec<Arc<Run>>,
    /// The changes since the current flush began, or `None` if no flush is running.
    during_flush: Option<Vec<(FragmentId, Option<Slot>)>>,
    files: u64,
    packed: u64,
    /// Ids that a writer has reserved. No other writer may use them.
    pending: HashSet<FragmentId>,
    /// Interned region names, so that each is stored once instead of once per fragment.
    regions: HashSet<Region>,
    /// Whether a checkpoint may exist, so that the creation and removal of fragment files must be
    /// logged.
    is_logging: bool,
    /// Number of operations that are creating or removing each file.
    changing: HashMap<FragmentId, u32>,
    /// Records of created and removed fragment files, waiting for the log's next batch.
    notes: Vec<FileNote>,
}

impl Inner {
    fn set(&mut self, mut id: FragmentId, slot: Option<Slot>) {
        if let Some(changes) = &mut self.during_flush {
            changes.push((id.clone(), slot));
        }
        if slot.is_none() && self.runs.is_empty() {
            self.recent.remove(&id);
            return;
        }
        match self.regions.get(&id.region) {
            Some(known) => id.region = known.clone(),
            None => drop(self.regions.insert(id.region.clone())),
        }
        self.recent.insert(id, slot);
    }

    /// See [`Index::peek`].
    fn peek(&self, id: &FragmentId) -> Option<Option<Slot>> {
        let recent = self.recent.get(id).copied();
        if recent.is_some() || self.runs.is_empty() {
            return Some(recent.flatten());
        }
        let key = Key::of(id);
        for run in self.runs.iter().rev().filter(|run| run.may_have(&key)) {
            if !run.is_resident() {
                return None;
            }
            if let Some(slot) = run.get(&key).ok()? {
                return Some(slot);
            }
        }
        Some(None)
    }

    /// Returns the recent entries after `after`, up to `limit` entries not counting removals.
    fn recent_after(
        &self,
        after: Option<&FragmentId>,
        mut limit: usize,
    ) -> impl Iterator<Item = (&FragmentId, &Option<Slot>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.recent.range((from, Bound::Unbounded));
        entries.take_while(move |(_, slot)| {
            let is_within = limit > 0;
            limit = limit.saturating_sub(slot.is_some().into());
            is_within
        })
    }
}

impl Index {
    /// Returns the result of [`Index::get`] if that needs no disk access, or else `None`.
    /// `Some(None)` means that the fragment is known to be absent.
    pub(super) fn peek(&self, id: &FragmentId) -> Option<Option<Slot>> {
        self.inner.read().peek(id)
    }

    /// Returns a fragment's location. May block on the disk.
    pub(super) fn get(&self, id: &FragmentId) -> Result<Option<Slot>, Failure> {
        let runs = {
            let inner = self.inner.read();
            match inner.peek(id) {
                Some(known) => return Ok(known),
                None => inner.runs.clone(),
            }
        };
        let key = Key::of(id);
        for run in runs.iter().rev().filter(|run| run.may_have(&key)) {
            if let Some(slot) = run.get(&key)? {
                return Ok(slot);
            }
        }
        Ok(None)
    }

    /// Whether the fragment has changed since the last flush.
    pub(super) fn is_recent(&self, id: &FragmentId) -> bool {
        self.inner.read().recent.contains_key(id)
    }

    pub(super) fn recent_len(&self) -> u64 {
        self.inner.read().recent.len() as u64
    }

    /// Whether a part of the index is on the disk.
    pub(super) fn has_runs(&self) -> bool {
        !self.inner.read().runs.is_empty()
    }

    /// Sets an entry without updating the counts. Used for a moved record and while opening the
    /// drive.
    pub(super) fn set(&self, id: FragmentId, slot: Option<Slot>) {
        self.inner.write().set(id, slot);
    }

    pub(super) fn set_counts(&self, files: u64, packed: u64) {
        let mut inner = self.inner.write();
        (inner.files, inner.packed) = (files, packed);
    }

    pub(super) fn add_packed(&self, id: FragmentId, packed: Packed) {
        let mut inner = self.inner.write();
        inner.set(id, Some(Slot::Packed(packed)));
        inner.packed += 1;
    }

    pub(super) fn remove_packed(&self, id: FragmentId) {
        let mut inner = self.inner.write();
        inner.set(id, None);
        inner.packed = inner.packed.saturating_sub(1);
    }

    /// Returns the ids that [`Index::entries`] would, or `None` if the index has runs.
    pub(super) fn peek_list(
        &self,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Option<Vec<FragmentId>> {
        let inner = self.inner.read();
        let ids = inner.recent_after(after, limit).map(|(id, _)| id.clone());
        inner.runs.is_empty().then(|| ids.collect())
    }

    /// Returns up to `limit` entries after `after`. May block on the disk.
    pub(super) fn entries(
        &self,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<(FragmentId, Slot)>, Failure> {
        let (recent, runs): (Vec<Entry>, _) = {
            let inner = self.inner.read();
            let recent = inner.recent_after(after, limit);
            let recent = recent.map(|(id, slot)| (Key::of(id), *slot));
            (recent.collect(), inner.runs.clone())
        };
        let mut merged = MergeIterator::new(recent, &runs, after.map(Key::of))?;
        let mut entries = Vec::new();
        while entries.len() < limit
            && let Some((key, slot)) = merged.next()?
        {
            if let Some(slot) = slot {
                entries.push((key.id().ok_or_else(|| run::damaged(INDEX))?, slot));
            }
        }
        Ok(entries)
    }

    /// Returns the number of fragments that have their own file.
    pub(super) fn file_count(&self) -> u64 {
        self.inner.read().files
    }

    /// Returns the total number of fragments.
    pub(super) fn count(&self) -> u64 {
        let inner = self.inner.read();
        inner.files + inner.packed
    }

    /// Returns the memory use in bytes, excluding allocator and map overhead.
    pub(super) fn memory_bytes(&self) -> u64 {
        let inner = self.inner.read();
        let runs: usize = inner.runs.iter().map(|run| run.memory_bytes()).sum();
        (runs + inner.recent.len() * size_of::<(FragmentId, Option<Slot>)>()) as u64
    }

    /// Reserves an id for one writer, which must then check that the id is not in the index.
    /// Returns `None` if it is already reserved.
    pub(super) fn reserve(self: &Arc<Self>, id: &FragmentId) -> Option<Reservation> {
        let is_free = self.inner.write().pending.insert(id.clone());
        is_free.then(|| Reservation {
            index: Arc::clone(self),
            id: id.clone(),
        })
    }
}

/// A writer's exclusive claim on an id, released on drop.
pub(crate) struct Reservation {
    index: Arc<Index>,
    id: FragmentId,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.index.inner.write().pending.remove(&self.id);
    }
}
