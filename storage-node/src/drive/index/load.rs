//! Loads or discards the index that an earlier process left on the drive.
//!
//! The index consists of *runs* (sorted files of entries) and a *checkpoint*, which says how much
//! of the drive's log they cover.

use std::collections::BTreeMap;

use super::run::{damaged, read_exact};
use super::{INDEX, IndexOwner, IndexWriter};
use crate::drive::usage::Segment;
use crate::failure::{Context, Failure, Op};
use crate::format::checkpoint::{self, Checkpoint};
use crate::format::run::RunId;
use crate::staged::{STAGING, Tree};

/// An index as of its checkpoint.
pub(in crate::drive) struct LoadedIndex {
    pub(in crate::drive) writer: IndexWriter,
    pub(in crate::drive) checkpoint: Checkpoint,
    pub(in crate::drive) segments: BTreeMap<u64, Segment>,
    /// Runs that a crash left behind.
    unused: Vec<String>,
}

impl LoadedIndex {
    /// Syncs the checkpoint and its runs, because their writer may have been killed. Then removes
    /// older checkpoints and unused runs.
    pub(in crate::drive) fn clean_up(&self, tree: &Tree) -> Result<(), Failure> {
        tree.sync_folder(INDEX)?;
        tree.sync_folder(STAGING)?;
        let older = checkpoints(tree)?.into_iter();
        for number in older.filter(|number| *number != self.checkpoint.last_flush) {
            tree.remove(STAGING, &checkpoint::file_name(number))?;
        }
        (self.unused.iter()).try_for_each(|name| tree.remove(INDEX, name))
    }
}

/// Opens the newest checkpoint and its runs. `None` if the drive has no checkpoint.
pub(in crate::drive) fn load(owner: &IndexOwner) -> Result<Option<LoadedIndex>, Failure> {
    let Some(newest) = checkpoints(&owner.tree)?.into_iter().max() else {
        return Ok(None);
    };
    let path = format!("{STAGING}/{}", checkpoint::file_name(newest));
    let file = owner.tree.volume.open(&path).during(Op::Open, &path)?;
    let mut bytes = vec![0; file.len_bytes().during(Op::Read, &path)? as usize];
    read_exact(&*file, &path, &mut bytes, 0)?;
    let (checkpoint, segments) = checkpoint::decode(&bytes)
        .filter(|(it, _)| (it.drive, it.inode, it.last_flush) == (owner.drive, owner.inode, newest))
        .ok_or_else(|| damaged(&path))?;

    let names = owner.tree.list(INDEX)?.into_iter();
    let mut ids: Vec<RunId> = names
        .filter_map(|name| RunId::parse(checkpoint.index, &name))
        .collect();
    // A merged run comes before the runs that it replaces.
    ids.sort_unstable_by_key(|id| (id.first, u64::MAX - id.last));
    let (mut runs, mut unused, mut last_loaded_flush) = (Vec::new(), Vec::new(), 0);
    for id in ids {
        if id.first == last_loaded_flush + 1 && id.last <= newest {
            runs.push(owner.open_run(id)?);
            last_loaded_flush = id.last;
        } else {
            unused.push(id.file_name());
        }
    }
    if last_loaded_flush != newest {
        return Err(damaged(INDEX));
    }
    Ok(Some(LoadedIndex {
        writer: IndexWriter::resume(owner.clone(), &checkpoint, runs),
        checkpoint,
        segments,
        unused,
    }))
}

/// Removes all checkpoints and runs, durably.
pub(in crate::drive) fn discard(tree: &Tree) -> Result<(), Failure> {
    // Remove the oldest checkpoint first, so that a crash never leaves an outdated one as the
    // newest.
    for number in checkpoints(tree)? {
        tree.remove(STAGING, &checkpoint::file_name(number))?;
    }
    let mut runs = tree.list(INDEX)?;
    runs.retain(|name| RunId::parse(0, name).is_some());
    if !runs.is_empty() {
        // An older release may have deleted the checkpoint without a sync. Make that deletion
        // durable first, or a crash could bring back a checkpoint whose runs are gone.
        tree.sync_folder(STAGING)?;
    }
    runs.iter().try_for_each(|name| tree.remove(INDEX, name))
}

/// Returns the numbers of the drive's checkpoints in ascending order.
fn checkpoints(tree: &Tree) -> Result<Vec<u64>, Failure> {
    let names = tree.list(STAGING)?.into_iter();
    let mut numbers: Vec<u64> = names
        .filter_map(|name| checkpoint::parse_file_name(&name))
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}
