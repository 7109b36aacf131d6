//! Applies lifecycle rules when they are due.
//!
//! The queue is in the metadata. Every version and upload that a rule affects carries the time of
//! its next check, so the cost of a query depends only on the number of due entries. Each step
//! takes a page of due entries and has the metadata check each one. The check decides afresh, under
//! the key's lock, from the current version and rules. Each step also scans one page of a bucket
//! with new rules, to assign due dates to its existing versions and uploads.
//!
//! The worker keeps no state: after a crash at any point, the next one finds the same queue. A
//! failed check is retried later and does not block the others.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use holdfast_macros::boxed;
use holdfast_metadata::buckets::lifecycle::{
    DueLifecycle, LifecycleBacklog, LifecycleDay, LifecycleOutcome,
};
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::{Metadata, MetadataError};
use tokio::sync::watch;

use crate::worker::{Progress, WorkError, Worker};

/// The work done since the process started, and the backlog.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LifecycleReport {
    /// Number of checks by their result.
    pub turns: BTreeMap<LifecycleOutcome, u64>,
    /// Number of versions and uploads that predate their bucket's rules and were given a due date.
    pub walked: u64,
    /// The pending work.
    pub backlog: LifecycleBacklog,
}

impl LifecycleReport {
    /// Returns the number of checks with this result.
    pub fn count(&self, outcome: LifecycleOutcome) -> u64 {
        self.turns.get(&outcome).copied().unwrap_or_default()
    }
}

/// The worker that applies lifecycle rules.
pub struct Lifecycle {
    metadata: Metadata,
    report: watch::Sender<LifecycleReport>,
    is_day_length_checked: bool,
    after_version: Option<DueLifecycle>,
    after_upload: Option<DueLifecycle>,
    steps: u64,
    failure: Option<MetadataError>,
}

impl Lifecycle {
    /// Creates the worker, and a receiver for its report.
    pub fn new(metadata: Metadata) -> (Self, watch::Receiver<LifecycleReport>) {
        let (report, receiver) = watch::channel(LifecycleReport::default());
        let worker = Self {
            metadata,
            report,
            is_day_length_checked: false,
            after_version: None,
            after_upload: None,
            steps: 0,
            failure: None,
        };
        (worker, receiver)
    }

    /// Restarts the computation of due dates if the length of a lifecycle day has changed. Runs
    /// once.
    async fn check_day_length(&mut self) -> Result<(), WorkError> {
        if self.is_day_length_checked {
            return Ok(());
        }
        let restarted = self.metadata.restart_lifecycle_walks().await?;
        if restarted > 0 {
            tracing::info!(
                buckets = restarted,
                "the length of a lifecycle day has changed: recomputing all due dates"
            );
        }
        self.is_day_length_checked = true;
        Ok(())
    }

    /// Checks a page of due versions and uploads. Returns their number.
    async fn check_due(&mut self) -> Result<usize, WorkError> {
        let metadata = &self.metadata;
        let after = self.after_version.as_ref();
        let versions = metadata.due_versions(after, PAGE).await?;
        let after = self.after_upload.as_ref();
        let uploads = metadata.due_uploads(after, PAGE).await?;
        if let Some(last) = versions.last() {
            self.after_version = Some(last.clone());
        }
        if let Some(last) = uploads.last() {
            self.after_upload = Some(last.clone());
        }
        let count = versions.len() + uploads.len();
        let mut outcomes = Vec::with_capacity(count);
        // Concurrent checks of different keys share their transactions.
        for group in split_by_unique_key(versions) {
            outcomes
                .extend(join_all(group.into_iter().map(|due| metadata.apply_lifecycle(due))).await);
        }
        let uploads = stream::iter(uploads).map(|due| metadata.apply_lifecycle(due));
        outcomes.extend(
            uploads
                .buffer_unordered(CONCURRENT_UPLOADS)
                .collect::<Vec<_>>()
                .await,
        );
        self.report.send_modify(|report| {
            for outcome in outcomes.iter().flatten() {
                *report.turns.entry(*outcome).or_default() += 1;
            }
        });
        if let Some(failure) = outcomes.into_iter().find_map(Result::err) {
            self.failure = Some(failure);
        }
        Ok(count)
    }

    /// Assigns due dates to one page of a bucket with new rules. Returns whether there may be more.
    async fn assign_due_dates(&self) -> Result<bool, WorkError> {
        let Some(page) = self.metadata.walk_lifecycle(WALK_PAGE).await? else {
            return Ok(false);
        };
        self.report
            .send_modify(|report| report.walked += page.walked);
        Ok(true)
    }

    async fn count_backlog(&self) -> Result<(), WorkError> {
        let backlog = self.metadata.lifecycle_backlog().await?;
        self.report.send_modify(|report| report.backlog = backlog);
        Ok(())
    }
}

#[boxed]
impl Worker for Lifecycle {
    fn name(&self) -> &'static str {
        "lifecycle"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.check_day_length().await?;
        let checked_count = self.check_due().await?;
        let has_assigned = self.assign_due_dates().await?;
        self.steps += 1;
        if checked_count > 0 || has_assigned {
            if self.steps.is_multiple_of(STEPS_BETWEEN_COUNTS) {
                self.count_backlog().await?;
            }
            return Ok(Progress::Busy);
        }
        // The round is over. The next round handles the failed entries, and those that became due
        // behind the cursor.
        (self.after_version, self.after_upload) = (None, None);
        self.count_backlog().await?;
        match self.failure.take() {
            Some(failure) => Err(failure.into()),
            None => Ok(Progress::Idle),
        }
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        // When the lifecycle day is shortened for tests, the runner's shared poll of all queues is
        // too slow, so this worker keeps polling by itself.
        let has_normal_pause = pause(self.metadata.lifecycle_day()) == MAX_PAUSE;
        let has_no_backlog = self.report.borrow().backlog == LifecycleBacklog::default();
        (has_normal_pause && has_no_backlog).then_some(Queue::Lifecycle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(pause(self.metadata.lifecycle_day())).await;
    }

    fn doing(&self) -> String {
        let report = self.report.borrow();
        let count = |outcome| report.count(outcome);
        let mut text = format!(
            "{} objects expired, {} delete markers added and {} removed, {} noncurrent versions \
             removed, {} uploads aborted",
            count(LifecycleOutcome::Expired),
            count(LifecycleOutcome::MarkerPut),
            count(LifecycleOutcome::MarkerRemoved),
            count(LifecycleOutcome::NoncurrentRemoved),
            count(LifecycleOutcome::UploadAborted),
        );
        let transitioned = count(LifecycleOutcome::Transitioned);
        if transitioned > 0 {
            text.push_str(&format!(", {transitioned} versions transitioned"));
        }
        let locked = count(LifecycleOutcome::Locked);
        if locked > 0 {
            text.push_str(&format!(", {locked} actions blocked by object lock"));
        }
        let backlog = report.backlog;
        if backlog.overdue > 0 {
            text.push_str(&format!("; {} due", backlog.overdue));
        }
        if backlog.buckets_to_walk > 0 {
            text.push_str(&format!(
                "; computing due dates in {} buckets with new rules",
                backlog.buckets_to_walk
            ));
        }
        text
    }
}

/// Splits versions into groups in which each key appears once.
fn split_by_unique_key(versions: Vec<DueLifecycle>) -> Vec<Vec<DueLifecycle>> {
    let mut groups: Vec<Vec<DueLifecycle>> = Vec::new();
    for due in versions {
        let has_other_key = |it: &DueLifecycle| it.bucket != due.bucket || it.key != due.key;
        match groups
            .iter_mut()
            .find(|group| group.iter().all(has_other_key))
        {
            Some(group) => group.push(due),
            None => groups.push(vec![due]),
        }
    }
    groups
}

/// Returns the pause between rounds. An idle round costs three queries on mostly empty indexes.
fn pause(day: LifecycleDay) -> Duration {
    Duration::from_millis(day.as_ms() / 10).clamp(MIN_PAUSE, MAX_PAUSE)
}

/// Checks per step. They take a few hundred statements and a fraction of a second.
const PAGE: usize = 64;
/// Uploads that are checked at once.
const CONCURRENT_UPLOADS: usize = 16;
/// Versions that one step scans, in one transaction of some tens of milliseconds.
const WALK_PAGE: usize = 256;
/// Steps between counts of the backlog. Counting a long backlog costs as much as a few steps.
const STEPS_BETWEEN_COUNTS: u64 = 64;
/// The pause with a normal day length. Rules act at midnight, so a few seconds' delay is harmless.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The pause when a lifecycle day is shortened to seconds.
const MIN_PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
