//! The handle's methods for snapshots and for the settings of a bucket's history.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. Taking
//! a cut has three steps: commit it, wait for the writes that were running, and *confirm* it, which
//! makes it readable. A history *window* keeps a cut for each recent second with writes.

mod jobs;
mod reads;

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_runtime::Backoff;
use holdfast_types::mutant::{self, Mutant};

use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_query};
use crate::model::{Bucket, BucketId};
use crate::snapshots::cuts::{self, ConfirmCuts, Cut};
use crate::snapshots::histories::{EnableHistory, SetHistory};
use crate::snapshots::{
    DiffCursor, HistoryError, HistorySettings, KeptVersions, NewSnapshot, SnapshotName, prune, take,
};

/// How long to wait for running writes. The database terminates a transaction that is idle for 30
/// s.
const WRITERS_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of snapshots that one request deletes.
const MAX_DELETED: usize = 1000;

impl Metadata {
    /// Takes a snapshot of one or several buckets. It has every write that was acknowledged before
    /// the call, and none that began after its return. No writer waits for it, except once when a
    /// bucket's history is switched on.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`. After `Unavailable` the snapshot may still appear.
    #[boxed]
    pub async fn create_snapshot(&self, new: NewSnapshot) -> Result<()> {
        if !(1..=NewSnapshot::MAX_BUCKETS).contains(&new.buckets.len()) {
            return Err(
                HistoryError::Invalid("a snapshot is of 1 to 100 buckets".to_owned()).into(),
            );
        }
        let mut attempts = 0;
        loop {
            match self.run(new.clone()).await {
                Err(MetadataError::SourceChanged) if attempts < 3 => attempts += 1,
                begun => return self.confirm_cuts(begun?).await,
            }
            for name in &new.buckets {
                if !self.bucket(name).await?.mode.has_history() {
                    self.run(EnableHistory(name.clone())).await?;
                }
            }
        }
    }

    /// Runs the second and third step of taking cuts: waits for running writes, then confirms the
    /// cuts. `cuts` must be in bucket order.
    pub(super) async fn confirm_cuts(&self, cuts: Vec<Cut>) -> Result<()> {
        if cuts.is_empty() {
            return Ok(());
        }
        if !mutant::active(Mutant::CutWithoutWait) {
            self.await_writers(&Vec::from_iter(cuts.iter().map(|it| it.bucket)))
                .await?;
        }
        // The cuts are committed, so they are confirmed even if the client has disconnected.
        self.without_assumption().run(ConfirmCuts(cuts)).await
    }

    /// Waits for all transactions that currently hold the lock of one of these buckets.
    pub(super) async fn await_writers(&self, buckets: &[BucketId]) -> Result<()> {
        // A standby does not know the leader's locks.
        let leader = Self {
            replica: None,
            assumption: None,
            ..self.clone()
        };
        let mut awaited = run_query!(leader.reader(Lookup), cuts::writers(buckets))?;
        let backoff = Backoff::from_millis(1, 100);
        let (mut pause, mut waited) = (backoff.first, Duration::ZERO);
        while !awaited.is_empty() {
            if waited > WRITERS_TIMEOUT {
                return Err(MetadataError::Unavailable(
                    "a write to the bucket has not ended for a minute".to_owned(),
                ));
            }
            tokio::time::sleep(pause).await;
            (waited, pause) = (waited + pause, backoff.after(pause));
            let running = run_query!(leader.reader(Lookup), cuts::writers(buckets))?;
            awaited.retain(|it| running.contains(it));
        }
        Ok(())
    }

    /// Runs one step of the worker: takes the cuts that windows and schedules need, and confirms
    /// abandoned cuts. Returns their number, or `None` if no bucket has a window or a schedule.
    #[boxed]
    pub async fn take_due_cuts(&self) -> Result<Option<usize>> {
        let (buckets, has_window_or_schedule) = run_query!(self.reader, take::due())?;
        if buckets.is_empty() {
            return Ok(has_window_or_schedule.then_some(0));
        }
        let cuts = self.begin_due_cuts(&buckets).await?;
        let count = cuts.len();
        self.confirm_cuts(cuts).await.map(|()| Some(count))
    }

    /// Deletes up to 1,000 snapshots atomically. The worker frees their space. A fork keeps the
    /// state from which it was created.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn delete_snapshots(&self, bucket: &str, names: Vec<SnapshotName>) -> Result<()> {
        self.delete_distinct_snapshots(bucket, distinct(names)?)
            .await
    }

    /// Counts the versions that deleting these snapshots would release. Bytes that a copy shares
    /// stay on the drives. The cost is proportional to the number of changes between each snapshot
    /// and the following cut.
    ///
    /// # Errors
    /// `History`.
    #[boxed]
    pub async fn freed_by_deleting(
        &self,
        bucket: &Bucket,
        names: Vec<SnapshotName>,
    ) -> Result<KeptVersions> {
        let names = distinct(names)?;
        let dropping = run_query!(self.snapshot, prune::cuts_of(bucket, &names))?;
        let mut total = KeptVersions::default();
        for &(cut, until) in &dropping {
            let mut next = Some(DiffCursor::before(cut));
            while let Some(after) = next {
                let page;
                (page, next) = run_query!(
                    self.reader,
                    prune::freed(bucket.id, &dropping, &after, until)
                )?;
                total = KeptVersions {
                    versions: total.versions + page.versions,
                    bytes: total.bytes + page.bytes,
                };
            }
        }
        Ok(total)
    }

    /// Replaces the settings of a bucket's history. The regions of schedules must exist. Removing a
    /// schedule keeps its snapshots. If `expected` is given, the current settings must equal it.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn set_history(
        &self,
        bucket: &str,
        settings: HistorySettings,
        expected: Option<HistorySettings>,
    ) -> Result<()> {
        if settings == HistorySettings::default() && !self.bucket(bucket).await?.mode.has_history()
        {
            return Ok(());
        }
        let window_start_cut = self
            .run(SetHistory {
                bucket: bucket.to_owned(),
                settings,
                expected,
            })
            .await?;
        self.confirm_cuts(Vec::from_iter(window_start_cut)).await
    }
}

fn distinct(mut names: Vec<SnapshotName>) -> Result<Vec<SnapshotName>> {
    names.sort();
    names.dedup();
    if names.len() > MAX_DELETED {
        return Err(HistoryError::Invalid(
            "at most 1,000 snapshots can be deleted at once".to_owned(),
        )
        .into());
    }
    Ok(names)
}
