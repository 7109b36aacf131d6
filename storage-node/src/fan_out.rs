//! Runs a short disk job for each drive. Waking a thread costs more than such a job, so the jobs share one thread
//! until a slow drive delays the others.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

/// After this time, each job that has not started gets its own thread.
const SHARED_THREAD_TIME: Duration = Duration::from_millis(10);

/// Returns the results of the jobs that finished within `limit`, in any order. No job starts after
/// this future has completed or been dropped.
pub(crate) async fn run<T, J>(jobs: Vec<J>, limit: Duration) -> Vec<T>
where
    T: Send + 'static,
    J: FnOnce() -> T + Send + 'static,
{
    let queue = Arc::new(Mutex::new(jobs));
    let (done, results) = mpsc::channel();
    let start_thread = || {
        let (queue, done) = (Arc::downgrade(&queue), done.clone());
        tokio::task::spawn_blocking(move || {
            while let Some(job) = queue.upgrade().and_then(|queue| pop(&queue)) {
                let _ignored = done.send(job());
            }
        })
    };
    let mut first = start_thread();
    let is_running = timeout(SHARED_THREAD_TIME, &mut first).await.is_err();
    let waiting = queue.lock().len();
    let mut threads: Vec<_> = (0..waiting).map(|_| start_thread()).collect();
    threads.extend(is_running.then_some(first));
    let _timed_out = timeout(limit, join_all(threads)).await;
    results.try_iter().collect()
}

fn pop<J>(queue: &Mutex<Vec<J>>) -> Option<J> {
    queue.lock().pop()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn a_job_that_blocks_does_not_hold_up_the_others() {
        let all_run = Arc::new(Barrier::new(3));
        let jobs = (0..3).map(|_| {
            let all_run = Arc::clone(&all_run);
            move || all_run.wait()
        });
        assert_eq!(run(jobs.collect(), Duration::from_secs(60)).await.len(), 3);
    }
}
