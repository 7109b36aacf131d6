//! Compares a drive's index with its folders, in steps that the caller requests.
//!
//! Opening every file would cost a seek each, and the folders are not in the index's order. So the
//! hashes of all names in the folders and in the index are combined by XOR into buckets. A name
//! that is in both cancels out. Only the files whose bucket is not zero, the *suspects*, are
//! opened. A concurrent write or delete causes a few needless opens, but never a wrong result.
//!
//! Cost: one listing of each folder, up to two passes over the index, one open for each segment, and half a byte of
//! memory for each file. The contents of files are left to the scrub.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::{FragmentId, StoreError};
use parking_lot::Mutex;

use super::health::{Health, is_disk_fault};
use super::index::Slot;
use super::lanes::on_thread;
use super::{Core, FRAGMENTS, LocalDrive, SEGMENTS, large, small};
use crate::disk::NamePages;
use crate::failure::{Context, Failure, Op};
use crate::format::segment;

/// The unfinished checks of a drive, the most recently used last.
#[derive(Default)]
pub(super) struct FileChecks(Mutex<Vec<Check>>);

struct Check {
    id: u64,
    step_began: Instant,
    stage: Stage,
    /// Folders that are still to be listed.
    folders: Vec<String>,
    /// The folder that is being listed.
    listing: Option<(String, NamePages)>,
    /// The last index entry that was checked.
    after: Option<FragmentId>,
    differences: Differences,
    checked_segments: HashSet<u64>,
    /// An index entry that this step corrected.
    corrected: Option<FragmentId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Folders,
    Index,
    Suspects,
    Finished,
}

/// A filter that reports which ids may have been added an odd number of times. It misses one such
/// id in 2³², and each check uses a new hash key.
struct Differences {
    hasher: RandomState,
    buckets: Vec<u32>,
}

impl LocalDrive {
    /// See [`holdfast_types::FragmentStore::check_files`].
    pub(crate) async fn check_files(&self, id: u64) -> Result<bool, StoreError> {
        let core = self.core_to_read()?;
        let step = move || {
            let mut check = match core.file_checks.take(id) {
                Some(check) => check,
                None => Check::begin(&core, id)?,
            };
            check.step(&core)?;
            let (is_finished, corrected) = (check.stage == Stage::Finished, check.corrected.take());
            if !is_finished {
                core.file_checks.put(check);
            }
            Ok((is_finished, corrected))
        };
        let (is_finished, corrected) = on_thread(&self.health, &self.lanes.reads, step).await?;
        if let Some(fragment) = corrected {
            // Corrections stay in memory until the log's next batch, so trigger a batch. A
            // read-only drive rejects it.
            let (core, log) = {
                let running = self.open_for(Health::check_readable)?;
                (Arc::clone(&running.core), running.log.sender())
            };
            drop(small::begin_file_change(&core, &log, &fragment).await);
        }
        Ok(is_finished)
    }

    /// Whether the next refresh rebuilds the index.
    pub(crate) fn is_index_damaged(&self) -> bool {
        self.health.is_index_damaged()
    }
}

impl FileChecks {
    fn take(&self, id: u64) -> Option<Check> {
        let mut checks = self.0.lock();
        checks.retain(|check| check.step_began.elapsed() < ABANDONED_AFTER);
        let at = checks.iter().position(|check| check.id == id)?;
        Some(checks.remove(at))
    }

    fn put(&self, check: Check) {
        let mut checks = self.0.lock();
        if checks.len() == MAX_CHECKS {
            checks.remove(0);
        }
        checks.push(check);
    }
}

impl Check {
    fn begin(core: &Core, id: u64) -> Result<Self, StoreError> {
        Ok(Self {
            id,
            step_began: Instant::now(),
            stage: Stage::Folders,
            folders: skip_if_unreadable(core, core.tree.list(FRAGMENTS))?.unwrap_or_default(),
            listing: None,
            after: None,
            differences: Differences::new(core.index.file_count()),
            checked_segments: HashSet::new(),
            corrected: None,
        })
    }

    fn step(&mut self, core: &Core) -> Result<(), StoreError> {
        self.step_began = Instant::now();
        while self.step_began.elapsed() < STEP_DURATION {
            match self.stage {
                Stage::Folders => self.read_names(core)?,
                Stage::Index | Stage::Suspects => self.read_index(core)?,
                Stage::Finished => break,
            }
        }
        Ok(())
    }

    /// Reads one batch of names from a folder. If a folder cannot be listed, its files are opened
    /// individually later.
    fn read_names(&mut self, core: &Core) -> Result<(), StoreError> {
        let Some((folder, mut pages)) = self.listing.take() else {
            return self.open_next_folder(core);
        };
        let page = pages.next().transpose().during(Op::List, &folder);
        let Some(names) = skip_if_unreadable(core, page)?.flatten() else {
            return Ok(());
        };
        let ids = names.iter().filter_map(|it| it.parse::<FragmentId>().ok());
        for id in ids.filter(|id| large::folder(id) == folder) {
            self.differences.add(&id);
            if core.index.peek(&id) == Some(None) && large::adopt(core, &id)?.is_some() {
                self.corrected = Some(id);
            }
        }
        self.listing = Some((folder, pages));
        Ok(())
    }

    fn open_next_folder(&mut self, core: &Core) -> Result<(), StoreError> {
        let Some(name) = self.folders.pop() else {
            self.stage = Stage::Index;
            return Ok(());
        };
        let folder = format!("{FRAGMENTS}/{name}");
        let pages = core
            .tree
            .volume
            .list_pages(&folder)
            .during(Op::List, &folder);
        self.listing = skip_if_unreadable(core, pages)?.map(|pages| (folder, pages));
        Ok(())
    }

    /// Handles one page of the index, or as much of it as fits into the step.
    fn read_index(&mut self, core: &Core) -> Result<(), StoreError> {
        let entries = core.index.entries(self.after.as_ref(), INDEX_PAGE);
        let entries = entries.map_err(|failure| core.fail_index(failure))?;
        let is_last = entries.len() < INDEX_PAGE;
        for (id, slot) in entries {
            match slot {
                Slot::Packed(packed) => self.check_segment(core, &id, packed.at.segment)?,
                Slot::File if self.stage == Stage::Index => self.differences.add(&id),
                Slot::File if self.differences.may_contain(&id) => self.check_file(core, &id)?,
                Slot::File => {}
            }
            self.after = Some(id);
            if self.step_began.elapsed() >= STEP_DURATION {
                return Ok(());
            }
        }
        if is_last {
            self.after = None;
            self.stage = match self.stage {
                Stage::Index if !self.differences.is_empty() => Stage::Suspects,
                _ => Stage::Finished,
            };
        }
        Ok(())
    }

    fn check_file(&mut self, core: &Core, id: &FragmentId) -> Result<(), StoreError> {
        let path = large::path(id);
        let opened = core.tree.volume.open(&path).during(Op::Open, &path);
        if skip_if_unreadable(core, opened)?.is_none() {
            core.check_in_place()?;
            large::unindex_if_missing(core, id, &path);
            self.corrected = Some(id.clone());
        }
        Ok(())
    }

    /// Checks that a segment exists. If it is missing, the drive rebuilds its index as it would at
    /// startup, because the log may still be appending to the deleted file.
    fn check_segment(
        &mut self,
        core: &Core,
        id: &FragmentId,
        number: u64,
    ) -> Result<(), StoreError> {
        if self.checked_segments.contains(&number) {
            return Ok(());
        }
        let path = format!("{SEGMENTS}/{}", segment::file_name(number));
        match core.tree.volume.open(&path).during(Op::Open, &path) {
            Err(failure) if failure.kind() == io::ErrorKind::NotFound => {
                // Compaction removes a segment only after the index has stopped pointing to it.
                let _not_retired = core.enter()?;
                if core.packed(id)?.is_some_and(|now| now.at.segment == number) {
                    return Err(core.fail_index(failure));
                }
            }
            opened => {
                skip_if_unreadable(core, opened)?;
                self.checked_segments.insert(number);
            }
        }
        Ok(())
    }
}

/// Returns `None` if a file or folder is missing or unreadable, so that the check continues with
/// the others.
fn skip_if_unreadable<T>(core: &Core, result: Result<T, Failure>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(failure) if !is_disk_fault(&failure) => Err(core.fail(failure)),
        Err(failure) => {
            if !matches!(
                failure.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) {
                core.record_failure(&failure);
            }
            Ok(None)
        }
    }
}

impl Differences {
    fn new(files: u64) -> Self {
        Self {
            hasher: RandomState::new(),
            buckets: vec![0; (files / FILES_PER_BUCKET) as usize + 1],
        }
    }

    fn bucket_and_hash(&self, id: &FragmentId) -> (usize, u32) {
        let hash = self.hasher.hash_one(id);
        ((hash >> 32) as usize % self.buckets.len(), hash as u32)
    }

    fn add(&mut self, id: &FragmentId) {
        let (bucket, hash) = self.bucket_and_hash(id);
        self.buckets[bucket] ^= hash;
    }

    fn may_contain(&self, id: &FragmentId) -> bool {
        self.buckets[self.bucket_and_hash(id).0] != 0
    }

    fn is_empty(&self) -> bool {
        self.buckets.iter().all(|bucket| *bucket == 0)
    }
}

/// The duration of a step. The calling worker throttles itself by pausing between steps, for at
/// most this long. With longer steps the throttle could not limit the load on the drive.
const STEP_DURATION: Duration = Duration::from_millis(250);
const INDEX_PAGE: usize = 2000;
/// About this many files are opened for each difference.
const FILES_PER_BUCKET: u64 = 8;
/// Unfinished checks that a drive keeps: enough for the inventory worker and a few verifications.
/// An evicted check restarts at its next step.
const MAX_CHECKS: usize = 4;
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests {
    use holdfast_types::BlobId;

    use super::*;

    #[test]
    fn the_filter_reports_all_missing_ids_and_few_others() {
        let id = |_| format!("{}.here.0.0", BlobId::generate()).parse().unwrap();
        let ids: Vec<FragmentId> = (0..10_000).map(id).collect();
        let mut differences = Differences::new(10_000);
        let (missing, present) = ids.split_at(10);
        ids.iter().chain(present).for_each(|id| differences.add(id));
        assert!(missing.iter().all(|id| differences.may_contain(id)));
        assert!(
            present
                .iter()
                .filter(|id| differences.may_contain(id))
                .count()
                < 200
        );
        missing.iter().for_each(|id| differences.add(id));
        assert!(differences.is_empty());
    }
}
