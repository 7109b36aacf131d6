//! Transfers that run beside a worker's steps, because one object can take hours.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;

use crate::TransferError;

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// At most one job for each id. `S` is what a job was started with: it is cancelled when that changes.
pub(super) struct Jobs<I, S>(HashMap<I, Job<S>>);

struct Job<S> {
    settings: S,
    task: Option<AbortOnDropHandle<Result<(), TransferError>>>,
    /// After a failure.
    not_before: Instant,
    pause: Duration,
}

impl<I: Hash + Eq, S: PartialEq> Jobs<I, S> {
    pub(super) fn new() -> Self {
        Self(HashMap::new())
    }

    /// Forgets the jobs that have ended. Call it before reading the state from which the next ones are started.
    pub(super) fn collect(&mut self) {
        self.0.retain(|_, job| {
            let error = match job.task.as_mut().and_then(FutureExt::now_or_never) {
                None => return true,
                Some(Ok(Ok(()))) => return false,
                Some(Ok(Err(error))) => error,
                Some(Err(panic)) => panic.into(),
            };
            if job.pause == FIRST_PAUSE {
                tracing::warn!(%error, "an import or a link is waiting, and retries by itself");
            }
            (job.task, job.not_before) = (None, Instant::now() + job.pause);
            job.pause = LONGEST_PAUSE.min(job.pause * 2);
            true
        });
    }

    /// Cancels the jobs that are not wanted with the settings that they have.
    pub(super) fn keep_only(&mut self, wanted: &HashMap<I, S>) {
        self.0
            .retain(|id, job| wanted.get(id) == Some(&job.settings));
    }

    /// Does nothing if the job is running or has just failed.
    pub(super) fn start(
        &mut self,
        id: I,
        settings: S,
        work: impl FnOnce() -> BoxFuture<'static, Result<(), TransferError>>,
    ) {
        let now = Instant::now();
        let job = self.0.entry(id).or_insert(Job {
            settings,
            task: None,
            not_before: now,
            pause: FIRST_PAUSE,
        });
        if job.task.is_none() && job.not_before <= now {
            job.task = Some(AbortOnDropHandle::new(tokio::spawn(work())));
        }
    }

    pub(super) fn running(&self) -> usize {
        self.0.values().filter(|job| job.task.is_some()).count()
    }

    pub(super) fn cancel_all(&mut self) {
        self.0.clear();
    }
}
