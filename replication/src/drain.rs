//! Empties the drives that an operator wants out.
//!
//! Passes over the placement sets of the draining drives: a *count* says what draining drives still hold, a *move* gives each
//! such fragment another drive (`moves.rs`). The state is in the metadata: which drives are
//! draining stands there, what is left to do is what placements still name; killed at any point,
//! the next pass finds the rest. A drive is *drained* when a whole count found nothing; it is counted
//! again every while, because a write that had chosen the drive before may be published late.
//!
//! Every few seconds the metadata is told how far it is, for processes that do not have the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use async_trait::async_trait;
use holdfast_erasure::Blobs;
use holdfast_metadata::drives::{DriveDuty, DriveRecord, PlacedOn};
use holdfast_metadata::placement_index::{SetFilter, SetWalk};
use holdfast_metadata::queues::Queue;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobLocation, Clock, Drive, DriveId, FragmentIndex, FragmentStore};

use serde::{Deserialize, Serialize};

use crate::crew::{Crew, PAGES_PER_STEP};
use crate::moves::{Chunks, Job, Kind, MOVING, Mover, Outcome, Selection, chunk_bytes};
use crate::worker::{Advance, Progress, WorkError, Worker};

/// How far the draining of one drive is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Draining {
    /// What is left on it: by the last whole count, less what was moved since.
    pub left: PlacedOn,
    /// When it was last counted whole; 0: not yet.
    pub counted_ms: u64,
    /// What was on it when this process first counted.
    pub first: PlacedOn,
    /// What stands in the way of the rest; empty when nothing does.
    pub obstacle: String,
    /// Placements that can't be read, by the last whole count: each may name the drive.
    pub unreadable: u64,
}

impl Draining {
    /// Whether placements name it no more, for certain.
    #[must_use]
    pub const fn is_drained(&self) -> bool {
        self.counted_ms > 0 && self.left.fragments == 0 && self.unreadable == 0
    }
}

/// The draining drives as others see them. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct DrainHandle(Arc<Mutex<BTreeMap<DriveId, Draining>>>);

impl DrainHandle {
    /// Each drive that is being drained.
    #[must_use]
    pub fn all(&self) -> BTreeMap<DriveId, Draining> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<DriveId, Draining>)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// How far the process is that empties drives, by its last word. Of drives that nobody has counted yet
/// nothing is known.
///
/// # Errors
/// `Unavailable`, `Database`, `Corrupt`.
#[boxed]
pub async fn told_draining(
    metadata: &Metadata,
) -> Result<BTreeMap<DriveId, Draining>, MetadataError> {
    let Some(text) = metadata.setting(&told_in(metadata)).await? else {
        return Ok(BTreeMap::new());
    };
    let told: Vec<(DriveId, Draining)> =
        serde_json::from_str(&text).map_err(|error| MetadataError::Corrupt(error.to_string()))?;
    Ok(told.into_iter().collect())
}

/// The worker that empties drives.
pub struct Drainer {
    crew: Crew,
    clock: Arc<dyn Clock>,
    handle: DrainHandle,
    /// The drives of the pass under way.
    drives: BTreeSet<DriveId>,
    /// `None` before a count.
    pass: Option<Pass>,
    /// The drives as they were when the last count began.
    seen: Vec<Drive>,
    /// What the metadata was told last, and when.
    told: Option<(String, Instant)>,
}

enum Pass {
    Counting(Box<SetWalk>, BTreeMap<DriveId, PlacedOn>),
    Moving(Box<Round>),
}

/// A pass that moves.
struct Round {
    selection: Selection,
    chunks: Chunks,
    has_moved: bool,
    obstacle: String,
}

impl Drainer {
    /// Empties drives onto others of `store`.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
    ) -> (Self, DrainHandle) {
        let handle = DrainHandle::default();
        let drainer = Self {
            crew: Crew::new(
                Mover {
                    metadata,
                    blobs,
                    store,
                },
                NAME,
                Kind::Move,
            ),
            clock,
            handle: handle.clone(),
            drives: BTreeSet::new(),
            pass: None,
            seen: Vec::new(),
            told: None,
        };
        (drainer, handle)
    }

    /// Those of this region: what is on others is not known here.
    async fn wanted(&self) -> Result<BTreeSet<DriveId>, WorkError> {
        let metadata = &self.crew.mover.metadata;
        let records = metadata.drive_records().await?;
        let is_here = |record: &DriveRecord| {
            let drive = record.drive.as_ref();
            drive.is_none_or(|drive| drive.region == *metadata.region())
        };
        let draining = records
            .into_iter()
            .filter(|record| record.duty == DriveDuty::Draining && is_here(record));
        Ok(draining.map(|record| record.id).collect())
    }

    /// Tells the metadata how far this is, if that has changed and was not told just now.
    async fn tell(&mut self, progress: Progress) -> Result<(), WorkError> {
        let is_recent = |(_, at): &(String, Instant)| at.elapsed() < TELL_EVERY;
        if progress == Progress::Busy && self.told.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        let all: Vec<(DriveId, Draining)> = self.handle.all().into_iter().collect();
        let text = serde_json::to_string(&all)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
        if self.told.as_ref().is_none_or(|(told, _)| *told != text) {
            let metadata = &self.crew.mover.metadata;
            metadata.put_setting(&told_in(metadata), &text).await?;
            self.told = Some((text, Instant::now()));
        }
        Ok(())
    }

    fn filter(&self) -> SetFilter {
        SetFilter::OnDrives(self.drives.iter().copied().collect())
    }

    async fn count(
        &mut self,
        mut walk: SetWalk,
        mut found: BTreeMap<DriveId, PlacedOn>,
    ) -> Result<Progress, WorkError> {
        let metadata = &self.crew.mover.metadata;
        for set in metadata.next_sets(&mut walk).await? {
            let drives = set.sample.placement.drives.iter().flatten();
            for drive in drives.filter(|it| self.drives.contains(it)) {
                let here = found.entry(*drive).or_default();
                here.fragments += set.blobs;
                here.bytes += set.bytes;
            }
        }
        if !walk.is_at_end() {
            self.pass = Some(Pass::Counting(Box::new(walk), found));
            return Ok(Progress::Busy);
        }
        for drive in &self.drives {
            if !walk.is_complete() && walk.unreadable() == 0 && !found.contains_key(drive) {
                found.insert(*drive, metadata.placed_on(*drive).await?);
            }
        }
        self.show_count(&found, walk.unreadable());
        if found.values().all(|left| left.fragments == 0) {
            return Ok(Progress::Idle);
        }
        self.pass = Some(Pass::Moving(Box::new(Round {
            selection: Selection::new(self.filter()),
            chunks: Chunks::default(),
            has_moved: false,
            obstacle: String::new(),
        })));
        Ok(Progress::Busy)
    }

    fn show_count(&self, found: &BTreeMap<DriveId, PlacedOn>, unreadable_placements: u64) {
        let now_ms = self.clock.now_ms();
        self.handle.change(|all| {
            for drive in &self.drives {
                let left = found.get(drive).copied().unwrap_or_default();
                let one = all.entry(*drive).or_default();
                if one.counted_ms == 0 {
                    one.first = left;
                }
                one.left = left;
                one.counted_ms = now_ms;
                one.unreadable = unreadable_placements;
                if left.fragments == 0 {
                    one.obstacle = unreadable(one.unreadable);
                }
            }
        });
    }

    async fn move_some(&mut self, mut round: Box<Round>) -> Result<Progress, WorkError> {
        let drives = self.crew.mover.store.known_drives();
        for _ in 0..PAGES_PER_STEP {
            if round.selection.is_at_end() || !self.crew.wants_jobs() {
                break;
            }
            let page = round.selection.next(&self.crew.mover.metadata, |_| Some(0));
            for placed in page.await? {
                self.queue(&mut round, placed.blob, &drives);
            }
        }
        for outcome in self.crew.step().await? {
            self.note(&mut round, outcome);
        }
        if !round.selection.is_at_end() || !self.crew.is_idle() {
            self.pass = Some(Pass::Moving(round));
            return Ok(Progress::Busy);
        }
        // The next count says what is left. When nothing could be moved it waits first.
        self.handle.change(|all| {
            for one in all.values_mut() {
                one.obstacle.clone_from(&round.obstacle);
            }
        });
        Ok(match round.has_moved {
            true => Progress::Busy,
            false => Progress::Idle,
        })
    }

    fn queue(&mut self, round: &mut Round, location: BlobLocation, drives: &[Drive]) {
        let leaving = location
            .fragments()
            .filter(|it| self.drives.contains(&it.0));
        let (from, indices): (Vec<DriveId>, Vec<FragmentIndex>) =
            leaving.map(|(drive, id)| (drive, id.index)).unzip();
        if indices.is_empty() {
            return;
        }
        let targets = round.chunks.targets(&location, &indices, || {
            let targets = (self.crew.mover.blobs).choose_targets(&location, &indices, &from);
            let bytes = chunk_bytes(drives, &targets);
            (targets, bytes)
        });
        if let Some(index) = indices
            .iter()
            .find(|it| targets.iter().all(|to| to.0 != **it))
        {
            round.obstacle = format!(
                "no drive can take fragment {} of blob {}: it needs an online drive of the same class with \
                 free space that holds none of the blob's {} fragments",
                index.0,
                location.blob,
                location.placement.layout.width()
            );
        }
        if !targets.is_empty() {
            self.crew.push(Job::new(location, targets));
        }
    }

    fn note(&self, round: &mut Round, outcome: Outcome) {
        round.has_moved |= outcome.is_stale || outcome.written() > 0;
        round.chunks.avoid(&outcome.refused);
        self.handle.change(|all| {
            for from in outcome.written_from.iter().flatten() {
                // The last fragment is left to a count, which alone may call the drive drained.
                if let Some(one) = all.get_mut(from).filter(|it| it.left.fragments > 1) {
                    one.left.fragments -= 1;
                    one.left.bytes = one.left.bytes.saturating_sub(outcome.fragment_bytes);
                }
            }
        });
        if let Some(error) = outcome.error {
            round.obstacle = error;
        }
    }
}

/// What stands in the way of a drive that no readable placement names; empty when nothing does.
fn unreadable(placements: u64) -> String {
    match placements {
        0 => String::new(),
        _ => format!(
            "{placements} placements are unreadable and may refer to this drive: `holdfast admin \
             verify` names the objects"
        ),
    }
}

#[async_trait]
impl Worker for Drainer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn lease(&self) -> &'static str {
        MOVING
    }

    fn set_pace(&mut self, percent: u8) {
        self.crew.style.pace_percent = percent;
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.crew.mover.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let wanted = self.wanted().await?;
        if wanted != self.drives {
            self.handle
                .change(|all| all.retain(|drive, _| wanted.contains(drive)));
            self.drives = wanted;
            self.pass = None;
            self.crew.drop_queued();
            self.tell(Progress::Idle).await?;
        }
        if self.drives.is_empty() {
            return Ok(Progress::Idle);
        }
        let progress = match self.pass.take() {
            Some(Pass::Counting(walk, found)) => self.count(*walk, found).await?,
            Some(Pass::Moving(round)) => self.move_some(round).await?,
            None => {
                self.seen = self.crew.mover.store.drives();
                self.count(SetWalk::new(self.filter()), BTreeMap::new())
                    .await?
            }
        };
        self.tell(progress).await?;
        Ok(progress)
    }

    /// What it knows is old from now on: another process tells the metadata.
    fn lease_lost(&mut self) {
        self.handle.change(BTreeMap::clear);
        self.drives.clear();
        self.crew.reset();
        self.told = None;
    }

    fn idle_until(&mut self) -> Option<Queue> {
        self.drives.is_empty().then_some(Queue::LeavingDrives)
    }

    /// Until other drives are to be drained, a drive has come, or a while has passed.
    async fn wait(&mut self) {
        if self.drives.is_empty() {
            return tokio::time::sleep(LOOK_EVERY).await;
        }
        let until = tokio::time::Instant::now() + AGAIN;
        let known = |drives: &[Drive]| -> Vec<_> {
            drives.iter().map(|drive| (drive.id, drive.state)).collect()
        };
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(LOOK_EVERY).await;
            let others = self.wanted().await.is_ok_and(|now| now != self.drives);
            let is_stuck = known(&self.crew.mover.store.drives()) != known(&self.seen);
            if others || is_stuck {
                return;
            }
        }
    }

    fn doing(&self) -> String {
        let all = self.handle.all();
        if all.is_empty() {
            return "no drive is draining".to_owned();
        }
        let left: u64 = all.values().map(|one| one.left.fragments).sum();
        let drained = all.values().filter(|one| one.is_drained()).count();
        let obstacle = all.values().map(|one| one.obstacle.as_str()).max();
        let obstacle = obstacle.filter(|text| !text.is_empty());
        format!(
            "{} drives to drain, {drained} drained; {left} fragments left{}",
            all.len(),
            obstacle.map_or_else(String::new, |text| format!("; {text}"))
        )
    }

    fn advance(&self) -> Option<Advance> {
        let all = self.handle.all();
        let total: u64 = all.values().map(|one| one.first.bytes).sum();
        let left: u64 = all.values().map(|one| one.left.bytes).sum();
        (total > 0).then(|| Advance {
            done: total.saturating_sub(left),
            total,
            unit: "bytes",
        })
    }

    fn longest_rest(&self) -> Duration {
        LONGEST_REST
    }
}

impl fmt::Debug for Drainer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drainer").finish_non_exhaustive()
    }
}

/// The setting that says how far it is in this region.
fn told_in(metadata: &Metadata) -> String {
    format!("draining@{}", metadata.region())
}

const NAME: &str = "drain";
/// How old the progress in the metadata may be while there is work.
const TELL_EVERY: Duration = Duration::from_secs(5);
/// How soon a drive that is to be emptied, or that can take something, is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Between two passes that had nothing to do.
const AGAIN: Duration = Duration::from_secs(30);
/// A step may take seconds (big fragments), and is to be followed by a rest of its share.
const LONGEST_REST: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
