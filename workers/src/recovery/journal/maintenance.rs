//! The worker that verifies the files of the metadata journal, adds missing copies, merges small
//! files, and deletes obsolete ones.
//!
//! The journal is a *chain* of *segments*, each with a few seconds of changes and a link to the
//! previous one. The *head* is the newest confirmed segment, and a *side branch* consists of files
//! that the head does not lead back to. A *walk* copies all tables into the chain, which makes
//! older segments unnecessary. A *run* is a series of small segments that can be merged.
//!
//! A round lists all drives of the region (the *survey*). It begins when a drive changes its state,
//! or after a pause.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::recovery::row_journal::{FileName, RegionJournal, Run, SegmentId, Survey};
use holdfast_types::{Drive, DriveId};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::JournalDrives;
use super::holders::{can_store_journal, choose};
use super::merging::MERGE_AGE_MS;
use crate::WorkerConfig;
use crate::worker::{Progress, ProgressCounts, WorkError, Worker};

const MIN_PAUSE: Duration = Duration::from_secs(60);
/// Listing takes longer with more files, so the pause grows with them.
const PAUSE_PER_FILE: Duration = Duration::from_millis(2);
/// Every copy is read about once in this time.
const VERIFY_PERIOD: Duration = Duration::from_secs(24 * 3600);
const MIN_VERIFIED_FILES: usize = 16;
const TASKS_PER_STEP: usize = 64;
const TASKS_AT_ONCE: usize = 4;
/// Maximum runs that one round merges, so that a backlog of merges does not delay the next check of
/// the copies for long.
const RUNS_PER_ROUND: usize = 256;

/// Maintains the journal files of one region.
pub struct JournalMaintenance {
    region: JournalDrives,
    /// How long the journal keeps the files for recovering the state of a past day.
    daily_ms: u64,
    round: Round,
    /// The position in the chain at which verification continues.
    next_verified: usize,
    /// Files without an intact copy. They stay on the drives, in case the damage happened while reading.
    unreadable: BTreeSet<FileName>,
    /// Drives that refused a copy in the last round.
    failed_drives: BTreeSet<DriveId>,
    failed_rounds: u32,
    /// Whether the drives changed before this round. The writer may still store a segment on the
    /// former drives without this round seeing it, so another round follows soon.
    follows_change: bool,
    /// Runs up to this segment are not read again, because their files are too large to merge.
    merged_up_to: Option<SegmentId>,
}

#[derive(Default)]
struct Round {
    drives: Vec<Drive>,
    survey: Survey,
    /// The remaining tasks, with the next one last.
    tasks: Vec<Task>,
    total: usize,
    /// The runs to merge after the tasks, with the next one last.
    runs: Vec<Run>,
    failure: Option<String>,
}

enum Task {
    /// Makes sure that these drives have an intact copy.
    EnsureCopies(FileName, Vec<DriveId>),
    Delete(FileName),
}

enum TaskError {
    Unreadable(FileName),
    Refused(DriveId, io::Error),
}

impl JournalMaintenance {
    /// Creates the worker for one region. It keeps one past state of the metadata for each day.
    /// Those states are kept for as long as the inventory keeps fragments that the metadata does
    /// not know.
    pub fn new(region: JournalDrives, config: &WorkerConfig) -> Self {
        let seconds = config
            .unknown_age_seconds
            .saturating_add(config.quarantine_seconds);
        Self {
            daily_ms: seconds.saturating_mul(1000),
            region,
            round: Round::default(),
            // Random, so that restarts don't verify the same files again and again.
            next_verified: Uuid::new_v4().as_fields().0 as usize,
            unreadable: BTreeSet::new(),
            failed_drives: BTreeSet::new(),
            failed_rounds: 0,
            follows_change: false,
            merged_up_to: None,
        }
    }

    async fn begin_round(&mut self) -> Result<(), WorkError> {
        self.round = Round {
            drives: self.region.drives.drives(),
            ..Round::default()
        };
        // Read the database's record before listing the drives. Every segment that it shows as
        // confirmed is then already on the drives.
        let journal = self.region.journal().await?.filter(|it| it.is_current);
        let Some((head, journal)) = journal.and_then(|it| Some((it.head()?, it))) else {
            return Ok(());
        };
        let readable = self
            .round
            .drives
            .iter()
            .filter(|it| it.state.readable())
            .map(|it| it.id)
            .collect();
        let mut survey = Survey::take(&*self.region.files, readable).await;
        // Check for a rollback of the database before deleting anything. The files with the changes
        // that the database lost would look like an obsolete side branch.
        let is_current = matches!(self.region.is_database_current().await, Ok(true));
        let points = match is_current {
            true => self.region.sync_restore_points(&survey).await?,
            false => Vec::new(),
        };
        let now_ms = self.region.metadata.trusted_ms();
        let daily_ms = now_ms.saturating_sub(self.daily_ms)..now_ms;
        let retained = survey.retained(&points, daily_ms.clone());
        self.unreadable.retain(|it| {
            survey.files.contains_key(it) && it.segment.stamp >= journal.needed_from()
        });
        survey
            .files
            .retain(|name, _| !self.unreadable.contains(name));
        let mut chain = survey.chain(head);
        self.round.survey = survey;

        let oldest_stamp = chain.last().map_or(head.stamp + 1, |it| it.segment.stamp);
        let gap = if (1..oldest_stamp).contains(&journal.needed_from()) {
            oldest_stamp
        } else {
            0
        };
        if gap != journal.gap {
            self.region.metadata.record_journal_gap(gap).await?;
        }
        let copies = self.region.wanted_copies().await?;
        let mut tasks = Vec::new();
        let is_complete = gap == 0 && journal.recovery_point().age_ms.is_some();
        // Until a restore is confirmed, the operator may want another state from the same files.
        if is_complete && is_current && self.region.metadata.reconcile_pending().await?.is_none() {
            tasks.extend(
                self.obsolete_files(&journal, head, &chain, &retained, copies)
                    .into_iter()
                    .map(Task::Delete),
            );
            if journal.walk_position().is_none() && self.round.survey.failures.is_empty() {
                let states = self.round.survey.retained_states(&points, daily_ms);
                let pinned = Vec::from_iter(states.iter().map(|it| it.segment).chain([head]));
                self.plan_merges(head, &pinned, &tasks);
            }
        }
        let first = chain.last().map_or(head, |it| it.segment);
        chain.retain(|it| it.segment >= journal.oldest_retained_segment() || retained.contains(it));
        chain.extend(
            retained
                .iter()
                .filter(|it| it.segment < first && !self.unreadable.contains(*it)),
        );
        // The current chain can't be recovered from until a walk has finished, so maintain the
        // files of an earlier chain too.
        if !is_complete && let Ok(earlier) = self.round.survey.plan(u64::MAX) {
            chain.extend(earlier.files);
        }
        chain.sort_unstable();
        chain.dedup();
        tasks.extend(self.plan_copies(&chain, copies));
        (self.round.total, self.round.tasks) = (tasks.len(), tasks);
        Ok(())
    }

    fn plan_merges(&mut self, head: SegmentId, pinned: &[SegmentId], deletions: &[Task]) {
        let before_ms = self
            .region
            .metadata
            .trusted_ms()
            .saturating_sub(MERGE_AGE_MS);
        let deleted = BTreeSet::from_iter(deletions.iter().filter_map(|task| match task {
            Task::Delete(name) => Some(name.segment),
            Task::EnsureCopies(..) => None,
        }));
        let mut runs = Run::all(&self.round.survey, head, before_ms, pinned);
        runs.retain(|run| run.end().filter(|it| !deleted.contains(it)) > self.merged_up_to);
        self.round.runs = runs.into_iter().take(RUNS_PER_ROUND).rev().collect();
    }

    /// Merges a run. A failure costs only space, and the next round tries again.
    async fn merge(&mut self, run: Run) {
        let end = run.end();
        match self.region.merge(run, &self.round.survey).await {
            Ok(()) => self.merged_up_to = end,
            Err(error) => {
                tracing::warn!("can't merge small journal files: {error}");
                self.round.runs.clear();
            }
        }
    }

    /// Returns the files to delete: side branches, and files from before the last two walks unless
    /// they are `retained`. `chain` has the newest first.
    fn obsolete_files(
        &self,
        journal: &RegionJournal,
        head: SegmentId,
        chain: &[FileName],
        retained: &BTreeSet<FileName>,
        wanted_copies: usize,
    ) -> Vec<FileName> {
        let covered = chain.last().map_or(head, |it| it.segment)..head;
        // After an interrupted merge, the originals stay until the file that replaces them has as many copies.
        let copies = |name: &FileName| self.round.survey.files[name].len().min(wanted_copies);
        let successor =
            |name: &FileName| &chain[chain.partition_point(|it| it.segment >= name.segment) - 1];
        let is_side_branch = |name: &FileName| {
            covered.contains(&name.segment)
                && copies(successor(name)) >= copies(name)
                && chain.binary_search_by(|it| name.cmp(it)).is_err()
        };
        let names = self.round.survey.files.keys().copied();
        names
            .filter(|it| {
                (it.segment < journal.oldest_retained_segment() && !retained.contains(it))
                    || is_side_branch(it)
            })
            .collect()
    }

    /// Returns the tasks for the files that lack a copy, and for the next files to verify.
    fn plan_copies(&mut self, chain: &[FileName], copies: usize) -> Vec<Task> {
        let Round { drives, survey, .. } = &self.round;
        let mut candidates: Vec<&Drive> =
            drives.iter().filter(|it| can_store_journal(it)).collect();
        let mut failing = std::mem::take(&mut self.failed_drives);
        failing.extend(survey.failures.iter().map(|it| it.0));
        // Avoid the drives that failed, unless too few others are left. Then they are tried again,
        // so that the failure is reported.
        if candidates.len() >= copies + failing.len() {
            candidates.retain(|it| !failing.contains(&it.id));
        }
        let share = self.pause().div_duration_f64(VERIFY_PERIOD);
        let verify_count = MIN_VERIFIED_FILES.max((chain.len() as f64 * share) as usize);
        let first = self.next_verified % chain.len().max(1);
        self.next_verified = first + verify_count;
        let (mut tasks, mut choices) = (Vec::new(), HashMap::new());
        for (at, name) in chain.iter().enumerate() {
            let holders = &survey.files[name];
            let wanted: &Vec<DriveId> = choices.entry(holders).or_insert_with(|| {
                choose(Vec::new(), &candidates, holders, copies)
                    .iter()
                    .map(|it| it.id)
                    .collect()
            });
            if (at + chain.len() - first) % chain.len() < verify_count
                || wanted.iter().any(|it| !holders.contains(it))
            {
                tasks.push(Task::EnsureCopies(*name, wanted.clone()));
            }
        }
        tasks
    }

    async fn run(&self, task: Task) -> Result<(), TaskError> {
        match task {
            Task::EnsureCopies(name, wanted) => self.repair(name, &wanted).await,
            Task::Delete(name) => {
                for &drive in &self.round.survey.files[&name] {
                    if let Err(error) = self.region.files.remove(drive, &name.to_string()).await {
                        tracing::debug!(%drive, "can't delete an obsolete journal file: {error}");
                    }
                }
                Ok(())
            }
        }
    }

    async fn repair(&self, name: FileName, wanted: &[DriveId]) -> Result<(), TaskError> {
        let (files, survey, text) = (&*self.region.files, &self.round.survey, name.to_string());
        let (mut lacking, mut intact) = (Vec::new(), None);
        for &drive in wanted {
            match files.read(drive, &text).await {
                Ok(file) if name.is_intact(&file) => intact = Some(file),
                _ => lacking.push(drive),
            }
        }
        let file = match intact {
            Some(file) => file,
            None => survey
                .read(files, name)
                .await
                .ok_or(TaskError::Unreadable(name))?,
        };
        let mut outcome = Ok(());
        for drive in lacking {
            let replace = async {
                if survey.files[&name].contains(&drive) {
                    files.remove(drive, &text).await?;
                }
                files.write(drive, &text, file.clone()).await
            };
            outcome = outcome.and(
                replace
                    .await
                    .map_err(|error| TaskError::Refused(drive, error)),
            );
        }
        outcome
    }

    fn pause(&self) -> Duration {
        MIN_PAUSE.max(PAUSE_PER_FILE.mul_f64(self.round.survey.files.len() as f64))
    }

    fn have_drives_changed(&self) -> bool {
        let states = |drives: &[Drive]| {
            BTreeSet::from_iter(
                drives
                    .iter()
                    .map(|it| (it.id, it.state.readable(), can_store_journal(it))),
            )
        };
        states(&self.round.drives) != states(&self.region.drives.known_drives())
    }
}

#[boxed]
impl Worker for JournalMaintenance {
    fn name(&self) -> &'static str {
        "journal-upkeep"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.region.metadata)
    }

    fn lease_lost(&mut self) {
        self.round = Round::default();
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        if self.have_drives_changed() {
            self.follows_change = true;
            self.unreadable.clear();
            self.round.tasks.clear();
            self.round.runs.clear();
        }
        if self.round.tasks.is_empty() && self.round.runs.is_empty() {
            self.begin_round().await?;
        }
        let remaining_tasks = self.round.tasks.len().saturating_sub(TASKS_PER_STEP);
        let (tasks, this) = (self.round.tasks.split_off(remaining_tasks), &*self);
        let outcomes = stream::iter(tasks)
            .map(|task: Task| this.run(task))
            .buffer_unordered(TASKS_AT_ONCE);
        let outcomes: Vec<Result<(), TaskError>> = outcomes.collect().await;
        for task_error in outcomes.into_iter().filter_map(Result::err) {
            self.round.failure = Some(match task_error {
                TaskError::Unreadable(name) => {
                    self.unreadable.insert(name);
                    format!("no drive has an intact copy of the journal file {name}")
                }
                TaskError::Refused(drive, error) => {
                    self.failed_drives.insert(drive);
                    format!("can't copy the metadata journal to drive {drive}: {error}")
                }
            });
        }
        if remaining_tasks == 0
            && let Some(run) = self.round.runs.pop()
        {
            self.merge(run).await;
        }
        if remaining_tasks > 0 || !self.round.runs.is_empty() {
            return Ok(Progress::Busy);
        }
        self.failed_rounds = self
            .round
            .failure
            .as_ref()
            .map_or(0, |_| self.failed_rounds + 1);
        match self.round.failure.take() {
            // Report only a lasting failure. The first ones usually come from a node that is about
            // to be marked offline.
            Some(failure) if self.failed_rounds > 3 => Err(WorkError::Waiting(failure)),
            _ => Ok(Progress::Idle),
        }
    }

    async fn wait(&mut self) {
        let pause = if std::mem::take(&mut self.follows_change) || self.failed_rounds > 0 {
            Duration::from_secs(3)
        } else {
            self.pause()
        };
        let end = Instant::now() + pause;
        while Instant::now() < end && !self.have_drives_changed() {
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn doing(&self) -> String {
        format!("{} journal files", self.round.survey.files.len())
    }

    fn advance(&self) -> Option<ProgressCounts> {
        let (left, total) = (self.round.tasks.len() as u64, self.round.total as u64);
        (left > 0).then(|| ProgressCounts {
            done: total - left,
            total,
            unit: "files",
        })
    }
}
