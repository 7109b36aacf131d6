//! The handle's methods for restores of a bucket, for forks, and for the history worker.
//!
//! A *fork* is a bucket that inherits the objects of a past state of another bucket, its *base*. A
//! *cut* is a numbered, consistent state of a bucket. The worker's *review* drops unneeded cuts,
//! and *pruning* then deletes their rows from the undo log.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use holdfast_macros::boxed;

use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_command, run_query};
use crate::model::{Bucket, BucketId};
use crate::snapshots::base_denies::BaseDenies;
use crate::snapshots::forks::{self, CreateFork, Inherit, OBJECTS_AT_ONCE, end_fork};
use crate::snapshots::kept::CheckKeptVersions;
use crate::snapshots::prune::{self, Prune};
use crate::snapshots::restore;
use crate::snapshots::review::{self, Work, update_flags};
use crate::snapshots::{Fork, ForkState, Point, Restore, RestoreCheck, RestoreRequest, copies};

/// Number of buckets that are processed concurrently, because the database may be distant.
const BUCKETS_AT_ONCE: usize = 4;

impl Metadata {
    /// Starts restoring a bucket to a past state. It first takes a snapshot with which the restore
    /// can be undone, and leaves the rest to the background worker. For a dry run see
    /// [`Self::diff`].
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn start_restore(&self, request: RestoreRequest) -> Result<Restore> {
        // A worker of release 0.23.0 would treat the restore's path as a prefix, and would not
        // check the requester's permissions.
        if request.requester.is_some() && !self.is_upgraded().await? {
            let message = "restores by S3 requests work once every process of the cluster is upgraded: until then, \
                           an administrator can run `holdfast admin snapshot restore`";
            return Err(MetadataError::Conflict(message.to_owned()));
        }
        self.check_mirror(&self.bucket(&request.bucket).await?)
            .await?;
        let (undo, restore) = self.run(request).await?;
        self.confirm_cuts(vec![undo]).await.map(|()| restore)
    }

    /// Refuses to restore a bucket that *mirrors* (sends its changes back to the source of its
    /// import), while a region is down or objects are lost. The source may then have the only copy
    /// of an object, and the mirror would overwrite it.
    async fn check_mirror(&self, bucket: &Bucket) -> Result<()> {
        let routes = self.routes(Some(bucket.id)).await?;
        if routes.iter().any(|it| it.plan.is_mirror())
            && (!self.regions_down().await?.is_empty() || self.count_lost_versions().await? > 0)
        {
            return Err(MetadataError::Conflict(format!(
                "a region is declared down or objects were lost with one, and the mirror of bucket {0} would replace \
                 their copies at the source: run `holdfast admin import stop {0}` first, and keep the source",
                bucket.name
            )));
        }
        Ok(())
    }

    /// Creates the bucket `name` as a fork of `base` in the past state `point`. The caller has
    /// validated the name.
    ///
    /// # Errors
    /// `NoSuchBucket`, `BucketExists`, `History`, `Refused`.
    #[boxed]
    pub async fn create_fork(
        &self,
        name: &str,
        base: &str,
        point: Point,
        denies: BaseDenies,
    ) -> Result<()> {
        let (name, base) = (name.to_owned(), base.to_owned());
        self.run(CreateFork {
            name,
            base,
            point,
            denies,
        })
        .await
    }

    /// Requests that the worker turn a fork into an ordinary bucket, which no longer needs its
    /// base.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn detach_fork(&self, name: &str) -> Result<()> {
        let state = ForkState::Detaching;
        run_command!(self, end_fork(name, state))
    }

    /// Requests that the worker delete a fork with all its objects.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`.
    #[boxed]
    pub async fn delete_fork(&self, name: &str) -> Result<()> {
        let state = ForkState::Deleting;
        run_command!(self, end_fork(name, state))
    }

    /// The fork of this name; `None` if there is no such bucket, or it is an ordinary one.
    #[boxed]
    pub async fn fork(&self, name: &str) -> Result<Option<Fork>> {
        Ok(run_query!(self.reader, forks::page(Some(name), "", 1))?.pop())
    }

    /// The forks whose names follow `after`.
    #[boxed]
    pub async fn forks(&self, after: &str, limit: usize) -> Result<Vec<Fork>> {
        run_query!(self.reader, forks::page(None, after, limit.min(MAX_ROWS)))
    }

    /// Copies the metadata of the objects that a fork inherits under these keys into the fork. Call
    /// this before every command that changes a key of a fork, and before the lookups that prepare
    /// such a command. It does nothing in other buckets.
    #[boxed]
    pub async fn inherit(&self, bucket: &Bucket, keys: &[Vec<u8>]) -> Result<()> {
        for keys in keys
            .chunks(OBJECTS_AT_ONCE)
            .filter(|_| bucket.mode.is_fork())
        {
            let objects = run_query!(self.snapshot(Lookup), forks::inherited(bucket.id, keys))?;
            if !objects.is_empty() {
                self.run(Inherit {
                    fork: bucket.id,
                    objects,
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Runs one step of the history worker: a bounded part of each pending review, pruning,
    /// restore, change of a fork and copy to a region. Returns how many of them made progress.
    /// `check` authorizes the keys of the restores that S3 requests started.
    ///
    /// # Errors
    /// The first error, and only if nothing made progress, so that one damaged bucket does not stop
    /// the others.
    #[boxed]
    pub async fn maintain_history(&self, check: RestoreCheck) -> Result<usize> {
        let mut by_bucket = BTreeMap::<_, Vec<_>>::new();
        for (work, bucket) in run_query!(self.reader, review::pending())? {
            by_bucket.entry(bucket).or_default().push(work);
        }
        let outcomes = stream::iter(by_bucket)
            .map(|(bucket, works)| self.work_sequentially(bucket, works, check))
            .buffer_unordered(BUCKETS_AT_ONCE);
        let (mut done, mut failure) = (0, None);
        for outcome in outcomes.concat().await {
            match outcome {
                Ok(has_worked) => done += usize::from(has_worked),
                Err(error) if stops_all_work(&error) => return Err(error),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.filter(|_| done == 0).map_or(Ok(done), Err)
    }

    /// Runs a bucket's work sequentially. Pruning first waits for running writes, which may still
    /// add rows for the dropped cuts. A concurrent review could drop another cut after that wait.
    async fn work_sequentially(
        &self,
        bucket: BucketId,
        works: Vec<Work>,
        check: RestoreCheck,
    ) -> Vec<Result<bool>> {
        let mut outcomes = Vec::new();
        for work in works {
            let outcome = self.do_history_work(work, bucket, check).await;
            let is_fatal = outcome.as_ref().is_err_and(stops_all_work);
            outcomes.push(outcome);
            if is_fatal {
                break;
            }
        }
        outcomes
    }

    async fn do_history_work(
        &self,
        work: Work,
        bucket: BucketId,
        check: RestoreCheck,
    ) -> Result<bool> {
        match work {
            Work::Review => {
                if self.review_history(bucket).await? {
                    run_command!(self, update_flags(bucket))?;
                }
            }
            Work::UpdateFlags => run_command!(self, update_flags(bucket))?,
            Work::Prune => {
                let cuts = run_query!(self.reader(Lookup), prune::dropped(bucket))?;
                // A writer that has read one of these cuts may still add a row for it.
                self.await_writers(&[bucket]).await?;
                self.run(Prune { bucket, cuts }).await?;
            }
            Work::CheckKeptVersions => self.run(CheckKeptVersions(bucket)).await?,
            Work::Restore => match run_query!(self.snapshot, restore::plan(bucket))? {
                Some(mut step) => {
                    if let Some(it) = step.requester() {
                        let context = self
                            .load_context(Some(&it.access_key), Some(&it.bucket))
                            .await?;
                        step.authorize(&context, check, self.now_ms());
                    }
                    self.run(step).await?;
                }
                None => return Ok(false),
            },
            Work::Fork => match run_query!(self.snapshot, forks::plan(bucket))? {
                Some(step) => self.run(step).await?,
                None => return Ok(false),
            },
            Work::Copy => match run_query!(self.snapshot, copies::plan(bucket))? {
                Some(step) => self.run(step).await?,
                None => return Ok(false),
            },
        }
        Ok(true)
    }
}

const fn stops_all_work(error: &MetadataError) -> bool {
    error.is_outage() || matches!(error, MetadataError::LeaseLost(_))
}
