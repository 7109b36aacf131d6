//! Long-running tasks that a worker starts and supervises alongside its own steps.

use std::collections::HashMap;
use std::hash::Hash;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::Backoff;

/// A set with at most one task for each id, and the settings `S` that the task was started with.
/// Dropping the set cancels all tasks.
pub struct TaskSet<I, S, E> {
    jobs: HashMap<I, Job<S, E>>,
    backoff: Backoff,
}

struct Job<S, E> {
    settings: S,
    task: Option<AbortOnDropHandle<Result<(), E>>>,
    not_before: Instant,
    failures: u32,
}

impl<I: Hash + Eq, S, E: From<JoinError> + Send + 'static> TaskSet<I, S, E> {
    /// Creates an empty set. `backoff` delays the restart of a task that has failed.
    pub fn new(backoff: Backoff) -> Self {
        let jobs = HashMap::new();
        Self { jobs, backoff }
    }

    /// Collects the tasks that have ended, and reports each error or panic with the number of failures in a row.
    /// Call it before reading the state from which the next tasks are started.
    pub fn collect(&mut self, mut report: impl FnMut(&S, E, u32)) {
        self.jobs.retain(|_, job| {
            let error = match job.task.as_mut().and_then(FutureExt::now_or_never) {
                None => return true,
                Some(Ok(Ok(()))) => return false,
                Some(Ok(Err(error))) => error,
                Some(Err(panic)) => panic.into(),
            };
            (job.task, job.failures) = (None, job.failures.saturating_add(1));
            job.not_before = Instant::now() + self.backoff.pause(job.failures);
            report(&job.settings, error, job.failures);
            true
        });
    }

    /// Cancels the tasks that are not wanted, and forgets their failures.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&I, &S) -> bool) {
        self.jobs.retain(|id, job| is_wanted(id, &job.settings));
    }

    /// Starts a task. Does nothing if the task is running or is waiting out its backoff after a
    /// failure.
    pub fn start(
        &mut self,
        id: I,
        settings: S,
        work: impl FnOnce() -> BoxFuture<'static, Result<(), E>>,
    ) {
        let now = Instant::now();
        let job = self.jobs.entry(id).or_insert(Job {
            settings,
            task: None,
            not_before: now,
            failures: 0,
        });
        if job.task.is_none() && job.not_before <= now {
            job.task = Some(AbortOnDropHandle::new(tokio::spawn(work())));
        }
    }

    /// Returns whether the task was started and has not been collected yet.
    pub fn is_running(&self, id: &I) -> bool {
        self.jobs.get(id).is_some_and(|job| job.task.is_some())
    }

    /// Returns the number of running tasks.
    pub fn running(&self) -> usize {
        self.jobs.values().filter(|job| job.task.is_some()).count()
    }

    /// Cancels all tasks and forgets all failures.
    pub fn cancel_all(&mut self) {
        self.jobs.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::time::sleep;

    use super::*;

    fn tasks() -> TaskSet<u8, (), io::Error> {
        TaskSet::new(Backoff::from_millis(3000, 60_000))
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_task_restarts_after_its_pause() {
        let (mut tasks, mut reports) = (tasks(), Vec::new());
        for step in 0..12 {
            tasks.start(1, (), || async { Err(io::Error::other("offline")) }.boxed());
            sleep(Duration::from_secs(1)).await;
            tasks.collect(|_, _, failures| reports.push((step, failures)));
        }
        assert_eq!(reports, [(0, 1), (4, 2), (11, 3)]);
    }

    #[tokio::test]
    async fn a_task_runs_once_until_it_is_unwanted() {
        let (mut tasks, (mut sender, receiver)) = (tasks(), oneshot::channel());
        tasks.start(1, (), || {
            async { receiver.await.map_err(io::Error::other) }.boxed()
        });
        tasks.start(1, (), || panic!("started twice"));
        assert!(tasks.is_running(&1));
        tasks.retain(|id, _| *id != 1);
        sender.closed().await;
        assert_eq!(tasks.running(), 0);
    }
}
