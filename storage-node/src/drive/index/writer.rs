//! Writes the index to disk: flushes, checkpoints and merges. It is used while a drive is opened,
//! and afterwards only by the drive's log thread.
//!
//! A *flush* writes the recent changes to a new *run* (a sorted file), and a *merge* combines runs.
//! A *checkpoint* records the *horizon*: the position in the drive's log up to which the runs are
//! complete.
//!
//! A checkpoint is kept in `staging/` on purpose. Older releases empty that folder before they
//! change a drive, so an existing checkpoint proves that no older release has written since.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_types::{DriveId, FragmentId};
use uuid::Uuid;

use super::merged::MergeIterator;
use super::run::{Run, RunWriter};
use super::{INDEX, Index};
use crate::disk::PAGE;
use crate::drive::usage::Segment;
use crate::failure::{Context, Failure, Op};
use crate::format::checkpoint::{self, Checkpoint};
use crate::format::run::{Entry, Key, RunId, RunShape};
use crate::format::segment::Position;
use crate::staged::{STAGING, StagedFile, Tree};
use crate::store::StoreConfig;

/// Entries that a flush copies under the index's lock at once.
const FLUSH_ENTRIES: usize = 4096;
/// Entries that one merge step handles before it yields to writers: about 1 MiB.
const STEP_ENTRIES: usize = 20_000;
/// A removal counts as this many entries towards a merge. This limits dead entries, which take
/// memory and which listings must skip, to a quarter of a run.
const REMOVAL_WEIGHT: u64 = 4;
/// Upper bound on a run's size per entry.
const ENTRY_BYTES: u64 = 88;

/// The drive that an index belongs to.
#[derive(Clone)]
pub(in crate::drive) struct IndexOwner {
    pub(in crate::drive) tree: Arc<Tree>,
    pub(in crate::drive) drive: DriveId,
    /// The inode number of the drive's identity file.
    pub(in crate::drive) inode: u64,
    pub(in crate::drive) config: StoreConfig,
}

impl IndexOwner {
    pub(super) fn open_run(&self, id: RunId) -> Result<Arc<Run>, Failure> {
        Run::open(&self.tree, id, 2 * self.config.index_changes).map(Arc::new)
    }

    /// Returns whether a run of `entries` fits on the drive. It may use half of the reserve.
    fn has_space_for(&self, entries: u64) -> bool {
        let needed = entries * ENTRY_BYTES + PAGE as u64 + self.config.reserve_bytes / 2;
        (self.tree.volume.space()).is_ok_and(|space| space.writable_bytes() >= needed)
    }

    fn publish(&self, writer: RunWriter) -> Result<Arc<Run>, Failure> {
        let id = writer.shape.id;
        writer.publish()?;
        // Remove an unreadable run, because the next attempt uses the same name.
        self.open_run(id).inspect_err(|_| self.unlink(id))
    }

    fn unlink(&self, id: RunId) {
        let path = format!("{INDEX}/{}", id.file_name());
        let _removed_at_the_next_opening = self.tree.volume.unlink(&path);
    }
}

/// Why a step of a merge failed.
pub(in crate::drive) enum WriteError {
    /// A run can't be read: the index must be rebuilt.
    Damaged(Failure),
    /// The new run can't be written. The index is unchanged.
    Failed(Failure),
}

struct Merge {
    inputs: MergeIterator,
    /// The runs that are older than the inputs.
    older: Vec<Arc<Run>>,
    output: RunWriter,
}

/// Flushes, checkpoints and merges one drive's index.
pub(in crate::drive) struct IndexWriter {
    owner: IndexOwner,
    index: Arc<Index>,
    id: u64,
    /// The last flush and the horizon of the newest checkpoint that is durable.
    saved: Option<(u64, Position)>,
    merge: Option<Merge>,
    should_find_merge: bool,
}

impl IndexWriter {
    /// Creates a writer with an empty index.
    pub(in crate::drive) fn new(owner: IndexOwner) -> Self {
        Self {
            owner,
            index: Arc::default(),
            id: Uuid::new_v4().as_u64_pair().0,
            saved: None,
            merge: None,
            should_find_merge: false,
        }
    }

    /// Creates a writer for the index that `checkpoint` describes.
    pub(super) fn resume(owner: IndexOwner, checkpoint: &Checkpoint, runs: Vec<Arc<Run>>) -> Self {
        let writer = Self {
            id: checkpoint.index,
            saved: Some((checkpoint.last_flush, checkpoint.horizon)),
            should_find_merge: true,
            ..Self::new(owner)
        };
        let mut inner = writer.index.inner.write();
        (inner.runs, inner.is_logging) = (runs, true);
        drop(inner);
        writer
    }

    pub(in crate::drive) const fn index(&self) -> &Arc<Index> {
        &self.index
    }

    /// Returns the first segment that would be replayed when the drive is next opened.
    pub(in crate::drive) fn first_replayed(&self) -> u64 {
        self.saved.map_or(0, |(_, horizon)| horizon.segment)
    }

    /// The first segment that must not be compacted, because a checkpoint needs its records.
    pub(in crate::drive) fn first_protected(&self) -> u64 {
        match self.index.inner.read().is_logging {
            true => self.first_replayed(),
            false => u64::MAX,
        }
    }

    pub(in crate::drive) fn is_full(&self) -> bool {
        self.index.recent_len() >= self.owner.config.index_changes
    }

    /// Whether there is space to flush. A drive that has a checkpoint may use all of its reserved
    /// space for this, because compaction cannot free the newer segments until the next checkpoint.
    pub(in crate::drive) fn can_flush(&self) -> bool {
        self.saved.is_some() || self.owner.has_space_for(self.index.recent_len())
    }

    /// Writes the recent changes to a new run, and returns the number of this flush.
    pub(in crate::drive) fn flush(&mut self) -> Result<u64, Failure> {
        let (shape, older) = {
            let mut inner = self.index.inner.write();
            inner.during_flush = Some(Vec::new());
            let number = inner.runs.last().map_or(0, |run| run.shape.id.last) + 1;
            let width = inner.regions.iter().map(Key::width).max().unwrap_or(0);
            let shape = RunShape::new(
                self.run_id(number, number),
                width,
                inner.recent.len() as u64,
            );
            (shape, inner.runs.clone())
        };
        let written = self.write_recent(shape, &older);
        let mut inner = self.index.inner.write();
        let changes = inner.during_flush.take().unwrap_or_default();
        inner.runs.push(written?);
        let flushed = std::mem::take(&mut inner.recent);
        for (id, slot) in changes {
            inner.set(id, slot);
        }
        // Release the lock first, because freeing the map takes milliseconds.
        drop(inner);
        drop(flushed);
        self.should_find_merge = true;
        Ok(shape.id.last)
    }

    const fn run_id(&self, first: u64, last: u64) -> RunId {
        let index = self.id;
        RunId { index, first, last }
    }

    /// Writes the recent changes to a run. Concurrent file changes may or may not be included, and
    /// stay among the recent changes either way.
    fn write_recent(&self, shape: RunShape, older: &[Arc<Run>]) -> Result<Arc<Run>, Failure> {
        let mut output = RunWriter::create(&self.owner.tree, shape)?;
        let mut after: Option<FragmentId> = None;
        loop {
            let inner = self.index.inner.read();
            let chunk = inner.recent_after(after.as_ref(), usize::MAX);
            let chunk: Vec<_> = chunk.take(FLUSH_ENTRIES).collect();
            let Some((last, _)) = chunk.last() else { break };
            after = Some((*last).clone());
            let entries: Vec<Entry> = (chunk.into_iter())
                .filter(|(id, _)| Key::width(&id.region) <= shape.width)
                .map(|(id, slot)| (Key::of(id), *slot))
                .collect();
            drop(inner);
            for entry in entries.iter().filter(|entry| is_needed(entry, older)) {
                output.push(entry)?;
            }
        }
        self.owner.publish(output)
    }

    /// Flushes, and records that the runs and `segments` reflect the log up to `horizon`.
    pub(in crate::drive) fn checkpoint(
        &mut self,
        segments: &BTreeMap<u64, Segment>,
        horizon: Position,
    ) -> Result<(), Failure> {
        let (files, changing) = {
            let mut inner = self.index.inner.write();
            inner.is_logging = true;
            (inner.files, inner.changing.keys().cloned().collect())
        };
        let checkpoint = Checkpoint {
            drive: self.owner.drive,
            inode: self.owner.inode,
            index: self.id,
            last_flush: self.flush()?,
            horizon,
            files,
            changing,
        };
        let tree = &self.owner.tree;
        let name = checkpoint::file_name(checkpoint.last_flush);
        let staged = StagedFile::create(tree, "next")?;
        staged.write(&checkpoint::encode(&checkpoint, segments), 0)?;
        (staged.publish(STAGING, &name)).map_err(|error| error.into_failure(&name))?;
        // Remove older checkpoints durably. After compaction they could no longer be replayed.
        for other in tree.volume.list(STAGING).during(Op::List, STAGING)? {
            if other != name && checkpoint::parse_file_name(&other).is_some() {
                tree.remove(STAGING, &other)?;
            }
        }
        self.saved = Some((checkpoint.last_flush, horizon));
        Ok(())
    }

    pub(in crate::drive) const fn has_merge_to_do(&self) -> bool {
        self.merge.is_some() || self.should_find_merge
    }

    pub(in crate::drive) fn cancel_merge(&mut self) {
        (self.merge, self.should_find_merge) = (None, false);
    }

    /// Runs one merge step, starting a merge if necessary. After an error, merging stops until the
    /// next flush.
    pub(in crate::drive) fn merge_step(&mut self) -> Result<(), WriteError> {
        let merge = self.merge.take().map(Ok).or_else(|| self.begin_merge());
        let Some(mut merge) = merge.transpose()? else {
            return Ok(());
        };
        for _ in 0..STEP_ENTRIES {
            match merge.inputs.next().map_err(WriteError::Damaged)? {
                None => return self.finish_merge(merge).map_err(WriteError::Failed),
                Some(entry) if is_needed(&entry, &merge.older) => {
                    merge.output.push(&entry).map_err(WriteError::Failed)?;
                }
                Some(_) => {}
            }
        }
        self.merge = Some(merge);
        Ok(())
    }

    /// Starts merging a run with all newer runs once their total size reaches that run's size. Run
    /// sizes therefore grow geometrically with age.
    fn begin_merge(&mut self) -> Option<Result<Merge, WriteError>> {
        self.should_find_merge = false;
        let (mut older, is_logging) = {
            let inner = self.index.inner.read();
            (inner.runs.clone(), inner.is_logging)
        };
        // Leave out runs that are newer than the checkpoint. Loading the index needs a run that
        // ends exactly at the checkpoint's flush, so no merge may span that flush.
        let saved = self.saved.map_or(0, |(last_flush, _)| last_flush);
        older.retain(|run| !is_logging || run.shape.id.last <= saved);
        let sum = |runs: &[Arc<Run>], measure: fn(&RunShape) -> u64| -> u64 {
            runs.iter().map(|run| measure(&run.shape)).sum()
        };
        let weight = |shape: &RunShape| shape.entries + (REMOVAL_WEIGHT - 1) * shape.removals;
        let start = (0..older.len().saturating_sub(1)).find(|at| {
            weight(&older[*at].shape) <= sum(&older[at + 1..], weight)
                && (self.owner).has_space_for(sum(&older[*at..], |shape| shape.entries))
        })?;
        let inputs = older.split_off(start);
        let capacity = match start {
            0 => sum(&inputs, |shape| shape.entries - shape.removals),
            _ => sum(&inputs, |shape| shape.entries),
        };
        let id = self.run_id(inputs.first()?.shape.id.first, inputs.last()?.shape.id.last);
        let width = inputs.iter().map(|run| run.shape.width).max()?;
        let merge = || {
            let output = RunWriter::create(&self.owner.tree, RunShape::new(id, width, capacity));
            Ok(Merge {
                output: output.map_err(WriteError::Failed)?,
                inputs: MergeIterator::new(Vec::new(), &inputs, None)
                    .map_err(WriteError::Damaged)?,
                older,
            })
        };
        Some(merge())
    }

    fn finish_merge(&mut self, merge: Merge) -> Result<(), Failure> {
        let run = self.owner.publish(merge.output)?;
        let inputs: Vec<_> = {
            let runs = &mut self.index.inner.write().runs;
            let end = runs.partition_point(|it| it.shape.id.last <= run.shape.id.last);
            runs.splice(merge.older.len()..end, [run]).collect()
        };
        for input in inputs {
            self.owner.unlink(input.shape.id);
        }
        self.should_find_merge = true;
        Ok(())
    }
}

/// Returns whether an entry must be written. A removal is needed only while an older run may have
/// its key.
fn is_needed((key, slot): &Entry, older: &[Arc<Run>]) -> bool {
    slot.is_some() || older.iter().any(|run| run.may_have(key))
}
