//! Lists the journal files on the drives, and determines which database states they can recover.
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start. A segment's *stamp* is a rising number that orders it in the chain. A state is
//! recoverable if no file is missing between the start of a finished walk and that state's segment.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{DriveId, JournalStore};

use super::{FileName, JournalError, SegmentId};
use crate::recovery::restore_points::{RestorePoint, newest_records};

/// Number of drives that are listed concurrently.
const CONCURRENT_LISTINGS: usize = 16;
const DAY_MS: u64 = 24 * 3_600_000;

/// A listing of the journal files on some drives.
#[derive(Debug, Default)]
pub struct Survey {
    /// Each file, oldest first, with the drives that list it. A file without drives counts as lost.
    pub files: BTreeMap<FileName, Vec<DriveId>>,
    /// The drives that could not be listed.
    pub failures: Vec<(DriveId, io::Error)>,
    /// The records of restore points on each drive, outdated ones included.
    pub point_records: Vec<(DriveId, RestorePoint)>,
    /// The newest epoch of the files that [`Self::end_at`] has removed.
    pub hidden_epoch: u64,
}

/// A state that can be recovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The state contains everything that was committed before this time.
    pub taken_ms: u64,
    /// The time of a newer segment that can't be used, because it belongs to another region or to a
    /// chain without a finished walk.
    pub unusable_ms: Option<u64>,
    /// The newest epoch (restore counter) in the journal. The drives refuse a restored database
    /// unless it begins a later epoch.
    pub epoch: u64,
    /// The files to replay, newest first.
    pub files: Vec<FileName>,
}

/// A segment of which all parts are listed.
struct CompleteSegment {
    last: FileName,
    /// The stamp of its oldest ancestor that can be reached without a gap.
    oldest_ancestor: u64,
    /// `u64::MAX` if the parent is missing.
    parent_stamp: u64,
}

impl Survey {
    /// Lists the drives.
    #[boxed]
    pub async fn take(store: &dyn JournalStore, drives: Vec<DriveId>) -> Self {
        let mut survey = Self::default();
        let list = |drive: DriveId| async move { (drive, store.list(drive).await) };
        let mut lists = stream::iter(drives)
            .map(list)
            .buffer_unordered(CONCURRENT_LISTINGS);
        while let Some((drive, names)) = lists.next().await {
            match names {
                Ok(names) => {
                    let points = names
                        .iter()
                        .filter_map(|it| RestorePoint::parse_file_name(it));
                    survey.point_records.extend(points.map(|it| (drive, it)));
                    for name in names.iter().filter_map(|it| FileName::parse(it)) {
                        survey.files.entry(name).or_default().push(drive);
                    }
                }
                Err(error) => survey.failures.push((drive, error)),
            }
        }
        survey
    }

    /// Returns the first intact copy of a file.
    #[boxed]
    pub async fn read(&self, store: &dyn JournalStore, name: FileName) -> Option<Bytes> {
        for drive in self.files.get(&name)? {
            match store.read(*drive, &name.to_string()).await {
                Ok(file) if name.is_intact(&file) => return Some(file),
                Ok(_) => tracing::warn!(%drive, %name, "a copy of a journal file is damaged"),
                Err(error) => tracing::debug!(%drive, %name, "can't read a journal file: {error}"),
            }
        }
        None
    }

    /// Returns the files of `head` and of its ancestors up to the first gap, newest first.
    pub fn chain(&self, head: SegmentId) -> Vec<FileName> {
        let (complete, mut files) = (self.complete_segments(), Vec::new());
        let mut next = complete.get(&head.random);
        while let Some(CompleteSegment { last, .. }) = next {
            files.extend(self.parts(last).rev());
            next = complete.get(&last.parent).filter(|it| it.last < *last);
        }
        files
    }

    /// Returns the times of the oldest and the newest recoverable state.
    pub fn span_ms(&self) -> Option<(u64, u64)> {
        let points = self.recovery_points();
        Some((points.iter().min()?.taken_ms, points.iter().max()?.taken_ms))
    }

    /// Returns the time of the newest segment at or before `until_ms` that was a recovery point
    /// when it was written.
    pub fn newest_ms(&self, until_ms: u64) -> Option<u64> {
        self.files
            .keys()
            .rfind(|it| it.base > 0 && it.taken_ms <= until_ms)
            .map(|it| it.taken_ms)
    }

    /// Chooses the newest state at or before `until_ms`.
    ///
    /// # Errors
    /// `Incomplete` if there is none. `Gap` if lost files keep a newer one from being recovered.
    pub fn plan(&self, until_ms: u64) -> Result<Plan, JournalError> {
        let points = self.recovery_points().into_iter();
        let best = points.filter(|it| it.taken_ms <= until_ms).max();
        let best = best.ok_or(JournalError::Incomplete)?;
        let newer = || {
            self.files
                .keys()
                .rev()
                .take_while(|it| **it > best)
                .filter(|it| it.is_last && it.taken_ms <= until_ms)
        };
        let is_after_gap = |it: &&FileName| {
            it.base > 0 && (it.region == best.region || it.segment.epoch > best.segment.epoch)
        };
        if let Some(newest) = newer().find(is_after_gap)
            && !mutant::active(Mutant::JournalIgnoresGap)
        {
            return Err(JournalError::Gap {
                complete_ms: best.taken_ms,
                newest_ms: newest.taken_ms,
            });
        }
        let mut files = self.chain(best.segment);
        files.retain(|it| it.segment.stamp >= best.base);
        let unusable_ms = newer().next().map(|it| it.taken_ms);
        Ok(Plan {
            taken_ms: best.taken_ms,
            unusable_ms,
            epoch: self.newest_epoch(),
            files,
        })
    }

    /// Returns the restore points (states that are kept from before PostgreSQL lost rows), oldest
    /// first. Some may have ended.
    pub fn restore_points(&self) -> Vec<RestorePoint> {
        newest_records(self.point_records.iter().map(|it| it.1))
    }

    /// Whether the newest listed state up to `point` can be recovered, with no file missing.
    pub fn can_recover(&self, point: &RestorePoint) -> bool {
        let last = self.states().rfind(|it| it.segment <= point.last);
        last.is_some_and(|last| {
            last.segment.epoch == point.last.epoch
                && self
                    .recovery_points()
                    .iter()
                    .any(|it| it.segment == last.segment)
        })
    }

    /// Removes all segments after `last` from the survey.
    pub fn end_at(&mut self, last: SegmentId) {
        self.hidden_epoch = self.newest_epoch();
        self.files.retain(|name, _| name.segment <= last);
    }

    /// Returns the files of one region that are needed for `points`, and for the last state before
    /// each midnight (UTC) in `daily_ms`. Files are chosen by name, so a gap caused by an offline
    /// drive makes no other file obsolete.
    pub fn retained(&self, points: &[RestorePoint], daily_ms: Range<u64>) -> BTreeSet<FileName> {
        let mut files = BTreeSet::new();
        for state in self.retained_states(points, daily_ms) {
            let earlier = self
                .files
                .keys()
                .rev()
                .skip_while(|it| it.segment > state.segment);
            files.extend(earlier.take_while(|it| {
                it.segment.epoch == state.segment.epoch && it.segment.stamp >= state.base
            }));
        }
        files
    }

    /// Returns the last file of each state that `retained` keeps. If a state has a gap, the last
    /// complete state before it is kept too.
    pub fn retained_states(
        &self,
        points: &[RestorePoint],
        daily_ms: Range<u64>,
    ) -> BTreeSet<FileName> {
        let (mut complete, mut states) = (self.recovery_points(), BTreeSet::new());
        complete.sort_unstable();
        let first_ms = self
            .states()
            .map(|it| it.taken_ms)
            .min()
            .unwrap_or(daily_ms.end);
        let days = daily_ms.start.max(first_ms).div_ceil(DAY_MS)..daily_ms.end.div_ceil(DAY_MS);
        for candidates in [Vec::from_iter(self.states().copied()), complete] {
            for point in points {
                states.extend(candidates.iter().rfind(|it| it.segment <= point.last));
            }
            for day in days.clone() {
                states.extend(candidates.iter().rfind(|it| it.taken_ms < day * DAY_MS));
            }
        }
        states
    }

    /// Returns the newest state that the journal has and the database lacks, with its time. Only
    /// epochs before `epoch` are considered. The database's state is from `state_ms`, and it
    /// includes the chains that end with the segments `heads`.
    pub(crate) fn lost_state(
        &self,
        epoch: u64,
        state_ms: u64,
        heads: &[SegmentId],
    ) -> Option<(SegmentId, u64)> {
        let known = heads
            .iter()
            .flat_map(|it| self.chain(*it))
            .map(|it| it.segment);
        let known = BTreeSet::from_iter(known);
        self.states()
            .rfind(|it| {
                it.segment.epoch < epoch && it.taken_ms > state_ms && !known.contains(&it.segment)
            })
            .map(|it| (it.segment, it.taken_ms))
    }

    /// Returns the newest segment that was recoverable when it was written.
    pub(super) fn last_state(&self) -> Option<SegmentId> {
        self.states().next_back().map(|it| it.segment)
    }

    /// Returns the last files of the segments that were recoverable when they were written.
    fn states(&self) -> impl DoubleEndedIterator<Item = &FileName> {
        self.files.keys().filter(|it| it.base > 0)
    }

    fn newest_epoch(&self) -> u64 {
        let listed = self
            .files
            .last_key_value()
            .map_or(0, |it| it.0.segment.epoch);
        listed.max(self.hidden_epoch)
    }

    /// Returns the last files of the segments whose chains reach the start of a finished walk.
    fn recovery_points(&self) -> Vec<FileName> {
        let complete = self.complete_segments().into_values();
        complete
            .filter(|it| it.oldest_ancestor <= it.last.base)
            .map(|it| it.last)
            .collect()
    }

    /// Returns the segments whose parts are all listed, keyed by their random ids.
    fn complete_segments(&self) -> HashMap<u64, CompleteSegment> {
        let mut complete: HashMap<u64, CompleteSegment> = HashMap::new();
        for &last in self.files.keys().filter(|it| it.is_last) {
            if self.parts(&last).map(|it| it.part).eq(0..=last.part) {
                let parent = complete.get(&last.parent);
                let oldest_ancestor = parent.map_or(last.segment.stamp, |it| it.oldest_ancestor);
                let parent_stamp = parent.map_or(u64::MAX, |it| it.last.segment.stamp);
                // A merged file has the id of the last segment that it replaces, and an earlier
                // parent.
                let other = complete.get(&last.segment.random);
                if other.is_none_or(|it| {
                    (oldest_ancestor, parent_stamp) < (it.oldest_ancestor, it.parent_stamp)
                }) {
                    complete.insert(
                        last.segment.random,
                        CompleteSegment {
                            last,
                            oldest_ancestor,
                            parent_stamp,
                        },
                    );
                }
            }
        }
        complete
    }

    fn parts(&self, last: &FileName) -> impl DoubleEndedIterator<Item = FileName> {
        let first = FileName {
            segment: last.segment,
            ..FileName::default()
        };
        self.files
            .range(first..=*last)
            .filter(|it| !it.1.is_empty() && it.0.parent == last.parent)
            .map(|it| *it.0)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Builds a one-file segment whose id and time equal its stamp.
    fn segment(stamp: u64, parent: u64, base: u64) -> FileName {
        let segment = SegmentId {
            epoch: 1,
            stamp,
            random: stamp,
        };
        FileName {
            segment,
            is_last: true,
            parent,
            base,
            taken_ms: stamp,
            ..FileName::default()
        }
    }

    fn planned(names: &[FileName], until_ms: u64) -> Result<Vec<u64>, JournalError> {
        let files = names
            .iter()
            .map(|it| (*it, vec![DriveId::generate()]))
            .collect();
        let plan = Survey {
            files,
            ..Survey::default()
        }
        .plan(until_ms)?;
        Ok(plan.files.iter().map(|it| it.segment.stamp).collect())
    }

    #[test]
    fn a_plan_follows_parents_to_the_last_finished_walk() {
        let names = [
            segment(1, 0, 0),
            segment(2, 1, 1),
            segment(3, 2, 1),
            segment(4, 2, 1),
            segment(5, 4, 4),
        ];
        assert_eq!(planned(&names, 9).unwrap(), [5, 4]);
        assert_eq!(planned(&names, 4).unwrap(), [4, 2, 1]);
        assert_matches!(planned(&names, 1), Err(JournalError::Incomplete));
    }

    #[test]
    fn a_lost_part_is_a_gap_and_an_unfinished_segment_is_not() {
        let (first, second) = (segment(1, 0, 1), segment(2, 1, 1));
        assert_eq!(
            planned(
                &[
                    first,
                    FileName {
                        is_last: false,
                        ..second
                    }
                ],
                9
            )
            .unwrap(),
            [1]
        );
        let lost = planned(&[first, FileName { part: 1, ..second }], 9);
        assert!(
            matches!(
                lost,
                Err(JournalError::Gap {
                    complete_ms: 1,
                    newest_ms: 2
                })
            ),
            "no gap: {lost:?}"
        );
    }

    #[test]
    fn plan_prefers_region_without_gap_and_later_epoch() {
        let west = FileName {
            region: 7,
            ..segment(3, 0, 3)
        };
        assert_eq!(
            planned(&[segment(1, 0, 1), segment(4, 2, 1), west], 9).unwrap(),
            [3]
        );
        let mut restored = segment(2, 0, 2);
        restored.segment.epoch = 2;
        assert_eq!(planned(&[west, restored], 9).unwrap(), [2]);
    }
}
