//! Runs each worker in its own task: throttles it, backs off after failures, publishes its state,
//! and stops it between steps.
//!
//! A step is never cancelled: on shutdown, the runner lets each worker finish its current step. A
//! panic counts as an ordinary failure and is retried, because a repair worker that silently ended
//! would be worse than the defect. A worker that may run in only one process at a time starts no
//! step without its *lease*, a time-limited right that is recorded in the metadata.
//!
//! A worker's *pace* is the share of the time that it may work, and *orders* are an operator's
//! settings for pace and pause.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::placement::moves::MOVE_LEASE;
use crate::runner::lease::Leases;
use crate::worker::{Progress, RETRY, WorkError, Worker};

mod forecast;
pub mod lease;
mod lease_guard;
mod queues;
pub(crate) mod status;
mod table;

use self::forecast::EtaEstimator;
use self::lease_guard::{LeaseAttempt, LeaseGuard};
pub use self::table::{LeaseStatus, Orders, WorkerState, WorkerStatus, WorkerTable};

/// The workers of this process. Cheap to clone: all clones share one set.
#[derive(Debug, Clone, Default)]
pub struct Workers(Arc<Running>);

#[derive(Debug, Default)]
struct Running {
    tasks: Mutex<JoinSet<()>>,
    stop: CancellationToken,
    table: WorkerTable,
    leases: Option<(Leases, AbortHandle)>,
    pending: queues::Pending,
}

impl Workers {
    /// Creates an empty set without leases. Its workers run even if another process runs them too.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty set in which exclusive workers run under their leases. Must be called
    /// within a tokio runtime.
    pub fn leased(leases: Leases) -> Self {
        let table = WorkerTable::default();
        let pending = queues::Pending::default();
        let poll = queues::poll(leases.metadata().clone(), pending.clone());
        let renew = lease_guard::renew_leases(leases.clone(), table.clone());
        let renewal_task = tokio::spawn(futures::future::join(poll, renew)).abort_handle();
        Self(Arc::new(Running {
            pending,
            table,
            leases: Some((leases, renewal_task)),
            ..Running::default()
        }))
    }

    /// Starts a worker. Must be called within a tokio runtime. Cancelling the returned token stops
    /// only this worker, after its current step, and removes it from the table.
    pub fn start(&self, worker: impl Worker) -> CancellationToken {
        self.start_boxed(Box::new(worker))
    }

    fn start_boxed(&self, mut worker: Box<dyn Worker>) -> CancellationToken {
        let table = self.0.table.clone();
        let (row, wake_up) = table.add(&*worker);
        let leases = self.0.leases.as_ref().map(|(leases, _)| leases);
        let lease_guard = LeaseGuard::new(leases, &mut *worker);
        let (stop_all, stop_worker) = (self.0.stop.clone(), self.0.stop.child_token());
        let (task_stop, pending) = (stop_worker.clone(), self.0.pending.clone());
        let mut tasks = self.0.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let context = RunContext {
                stop: &task_stop,
                wake_up: &wake_up,
                table: &table,
                pending: &pending,
                row,
            };
            run(worker, lease_guard, &context).await;
            if stop_all.is_cancelled() {
                table.change(row, |status| status.state = WorkerState::Stopped);
            } else {
                table.remove(row);
            }
        });
        stop_worker
    }

    /// Returns the cluster-wide name of the lease for this region's workers that move fragments.
    pub fn move_lease(&self) -> String {
        let leases = self.0.leases.as_ref();
        leases.map_or_else(
            || MOVE_LEASE.to_owned(),
            |(leases, _)| leases.name(MOVE_LEASE, true),
        )
    }

    /// Returns a live view of the workers.
    pub fn table(&self) -> WorkerTable {
        self.0.table.clone()
    }

    /// Tells all workers to stop and waits for their current steps. Steps still running at
    /// `deadline` are aborted, which is safe at any point. Returns whether all workers finished.
    #[boxed]
    pub async fn stop(self, deadline: Duration) -> bool {
        self.0.stop.cancel();
        let mut tasks = std::mem::take(&mut *self.0.tasks.lock());
        let all = async { while tasks.join_next().await.is_some() {} };
        let finished = tokio::time::timeout(deadline, all).await.is_ok();
        tasks.abort_all();
        if let Some((leases, renewal_task)) = &self.0.leases {
            renewal_task.abort();
            // An aborted step may still have I/O in flight on the drives, so in that case the
            // leases are left to expire.
            if finished {
                leases.end().await;
            }
        }
        finished
    }
}

/// The runner's context for one worker.
struct RunContext<'a> {
    stop: &'a CancellationToken,
    wake_up: &'a Notify,
    table: &'a WorkerTable,
    pending: &'a queues::Pending,
    row: u64,
}

async fn run(
    mut worker: Box<dyn Worker>,
    mut lease_guard: Option<LeaseGuard>,
    context: &RunContext<'_>,
) {
    let RunContext {
        stop,
        wake_up,
        table,
        pending,
        row,
    } = *context;
    let (mut failures, mut is_paused) = (0, false);
    let mut forecast = EtaEstimator::default();
    let name = worker.name();
    while !stop.is_cancelled() {
        if let Some(lease_guard) = &mut lease_guard {
            lease_guard.check_lease(&mut *worker, context);
        }
        let orders = table.orders(name);
        if orders.paused != is_paused {
            is_paused = orders.paused;
            worker.set_paused(is_paused);
        }
        if is_paused {
            let doing = worker.doing();
            table.change(row, |status| {
                status.state = WorkerState::Paused;
                status.doing = doing;
            });
            forecast = EtaEstimator::default();
            tokio::select! {
                () = stop.cancelled() => {}
                () = wake_up.notified() => {}
                () = lease_guard::lost(lease_guard.as_ref()) => {}
            }
            continue;
        }
        if let Some(lease_guard) = &mut lease_guard {
            match lease_guard.try_acquire(&mut *worker, context).await {
                LeaseAttempt::Ours => {}
                LeaseAttempt::Theirs(retry_after) => {
                    forecast = EtaEstimator::default();
                    failures = 0;
                    rest(stop, Some(wake_up), retry_after).await;
                    continue;
                }
                LeaseAttempt::Unknown(error) => {
                    failures += 1;
                    record_failure(&error.into(), name, failures, context);
                    rest(stop, Some(wake_up), RETRY.pause(failures)).await;
                    continue;
                }
            }
        }
        worker.set_pace(orders.pace_percent(worker.default_pace()));
        let began = Instant::now();
        let step = AssertUnwindSafe(worker.work()).catch_unwind().await;
        let step = step.unwrap_or_else(|panic| Err(WorkError::Panicked(panic_message(&*panic))));
        let (doing, default_pace) = (worker.doing(), worker.default_pace());
        let advance = worker.advance();
        let eta = advance.and_then(|advance| forecast.estimate(advance));
        match step {
            Ok(progress) => {
                failures = 0;
                table.change(row, |status| {
                    status.state = match progress {
                        Progress::Busy => WorkerState::Busy,
                        Progress::Idle => WorkerState::Idle,
                    };
                    status.doing = doing;
                    status.advance = advance;
                    status.eta = eta;
                    status.pace_percent = default_pace;
                    status.last_error = None;
                });
                match progress {
                    Progress::Busy => {
                        let pace = table.orders(name).pace_percent(default_pace);
                        let longest = worker.max_rest();
                        rest(stop, None, rest_after(began.elapsed(), pace, longest)).await;
                    }
                    Progress::Idle => {
                        tokio::select! {
                            () = stop.cancelled() => {}
                            () = wake_up.notified() => {}
                            () = queues::wait_for_work(&mut *worker, pending) => {}
                            () = lease_guard::lost(lease_guard.as_ref()) => {}
                        }
                    }
                }
            }
            // This is not a failure. The next lease check reports the new holder.
            Err(WorkError::Metadata(MetadataError::LeaseLost(_))) if lease_guard.is_some() => {
                if let Some(lease_guard) = &mut lease_guard {
                    lease_guard.give_up(&mut *worker);
                }
            }
            Err(error) => {
                failures += 1;
                table.change(row, |status| {
                    status.doing = doing;
                    status.advance = advance;
                });
                record_failure(&error, name, failures, context);
                rest(stop, Some(wake_up), RETRY.pause(failures)).await;
            }
        }
    }
}

/// Returns a panic's message.
fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no panic message".to_owned())
}

/// Logs a failure and records it in the worker's status. `failures` counts consecutive failures.
fn record_failure(error: &WorkError, name: &'static str, failures: u32, context: &RunContext<'_>) {
    log_failure(name, error, failures, RETRY.pause(failures));
    context.table.change(context.row, |status| {
        status.state = WorkerState::Failing;
        status.eta = None;
        status.errors += 1;
        status.last_error = Some(error.to_string());
    });
}

/// Logs the first of a series of failures, and then every tenth.
fn log_failure(name: &'static str, error: &WorkError, failures: u32, pause: Duration) {
    if failures == 1 || failures.is_multiple_of(10) {
        tracing::warn!(
            worker = name,
            failures,
            pause_seconds = pause.as_secs(),
            "background work failed and will be retried: {error}"
        );
    }
}

/// Sleeps for `pause`, or until shutdown. With `wake_up`, an operator's request for work also ends
/// the sleep. That applies to the backoff after a failure, but not to throttling.
async fn rest(stop: &CancellationToken, wake_up: Option<&Notify>, pause: Duration) {
    let woken = async {
        match wake_up {
            Some(wake_up) => wake_up.notified().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = woken => {}
        () = tokio::time::sleep(pause) => {}
    }
}

/// Returns how long to rest after a step. A busy worker works for at most its share of the time,
/// which leaves the drives and the metadata writer free for requests. `max_rest` caps the rest after
/// a long step.
fn rest_after(worked: Duration, pace_percent: u8, max_rest: Duration) -> Duration {
    let pace = u32::from(pace_percent.clamp(1, 100));
    let share = |time: Duration| time * (100 - pace) / pace;
    share(worked).min(share(max_rest)).max(MIN_REST)
}

const MIN_REST: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use holdfast_macros::boxed;
    use holdfast_metadata::{Metadata, MetadataError};

    use super::*;

    /// Fails twice, works three times, then waits forever.
    struct Scripted {
        steps: Arc<AtomicU64>,
    }

    #[boxed]
    impl Worker for Scripted {
        fn name(&self) -> &'static str {
            "scripted"
        }

        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            match self.steps.fetch_add(1, Ordering::SeqCst) {
                0 | 1 => Err(MetadataError::Unavailable("away".to_owned()).into()),
                2..=4 => Ok(Progress::Busy),
                _ => Ok(Progress::Idle),
            }
        }

        async fn wait(&mut self) {
            std::future::pending().await
        }

        fn doing(&self) -> String {
            format!("{} steps", self.steps.load(Ordering::SeqCst))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_fails_recovers_works_waits_and_stops() {
        let steps = Arc::new(AtomicU64::new(0));
        let workers = Workers::new();
        workers.start(Scripted {
            steps: Arc::clone(&steps),
        });
        let table = workers.table();

        tokio::time::sleep(Duration::from_millis(500)).await;
        let status = table.list().remove(0);
        assert_eq!(status.state, WorkerState::Failing);
        assert_eq!(status.errors, 1);
        assert!(status.last_error.unwrap().contains("away"));

        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(
            table.list(),
            [WorkerStatus {
                name: "scripted",
                subject: None,
                state: WorkerState::Idle,
                doing: "6 steps".to_owned(),
                advance: None,
                eta: None,
                errors: 2,
                last_error: None,
                pace_percent: 50,
                lease: None,
            }]
        );
        assert!(table.set_pace("scripted", 200));
        assert!(!table.set_pace("nobody", 10));
        assert_eq!(table.list()[0].pace_percent, 100);

        assert!(workers.stop(Duration::from_secs(1)).await, "it was waiting");
        assert_eq!(table.list()[0].state, WorkerState::Stopped);
        assert_eq!(steps.load(Ordering::SeqCst), 6);
    }

    /// One of several workers with the same name. Records the paces that it is given.
    struct PaceRecorder {
        subject: &'static str,
        seen: Arc<Mutex<Vec<(&'static str, u8)>>>,
    }

    #[boxed]
    impl Worker for PaceRecorder {
        fn name(&self) -> &'static str {
            "some"
        }

        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        fn subject(&self) -> Option<String> {
            Some(self.subject.to_owned())
        }

        fn set_pace(&mut self, percent: u8) {
            self.seen.lock().push((self.subject, percent));
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            Ok(Progress::Idle)
        }

        async fn wait(&mut self) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }

        fn doing(&self) -> String {
            String::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stale_read_does_not_undo_an_unsaved_order() {
        let table = WorkerTable::default();
        table.add(&PaceRecorder {
            subject: "a",
            seen: Arc::default(),
        });
        let read = async |ends_meanwhile| {
            drop(ends_meanwhile);
            Ok(vec![holdfast_metadata::cluster::drives::WorkerSettings {
                name: "some".to_owned(),
                pace_percent: None,
                paused: false,
            }])
        };
        let save = table.begin_save();
        table.order("some", |it| it.paused = true).unwrap();
        for (save, is_paused) in [
            (None, true),
            (None, true),
            (Some(save), true),
            (None, false),
        ] {
            table.adopt(read(save)).await.unwrap();
            assert_eq!(table.orders("some").paused, is_paused);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn orders_apply_to_running_and_later_workers_with_the_same_name() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let one = |subject| PaceRecorder {
            subject,
            seen: Arc::clone(&seen),
        };
        let workers = Workers::new();
        let table = workers.table();
        table.remember(
            "some",
            Orders {
                pace: Some(7),
                paused: false,
            },
        );
        workers.start(one("a"));
        let own = workers.start(one("b"));
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(std::mem::take(&mut *seen.lock()), [("a", 7), ("b", 7)]);

        assert!(table.set_pace("some", 20));
        let paused = table.order("some", |orders| orders.paused = true);
        assert!(paused.is_some_and(|orders| orders.paused));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(seen.lock().is_empty(), "a paused worker does nothing");
        let states: Vec<_> = table.list().iter().map(|row| row.state).collect();
        assert_eq!(states, [WorkerState::Paused; 2]);

        own.cancel();
        workers.start(one("c"));
        tokio::time::sleep(Duration::from_secs(1)).await;
        let subjects: Vec<_> = table
            .list()
            .into_iter()
            .filter_map(|row| row.subject)
            .collect();
        assert_eq!(
            subjects,
            ["a", "c"],
            "one that was ended alone is not shown"
        );
        let resumed = table.order("some", |orders| orders.paused = false);
        assert!(resumed.is_some());
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(*seen.lock(), [("a", 20), ("c", 20)]);
        assert_eq!(table.list()[1].pace_percent, 20);
        assert!(workers.stop(Duration::from_secs(5)).await);
    }

    /// Records the calls that it receives.
    struct CallRecorder(Arc<Mutex<Vec<&'static str>>>);

    #[boxed]
    impl Worker for CallRecorder {
        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        fn name(&self) -> &'static str {
            "told"
        }

        fn set_paused(&mut self, paused: bool) {
            let word = if paused { "pause" } else { "go on" };
            self.0.lock().push(word);
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            self.0.lock().push("work");
            Ok(Progress::Idle)
        }

        async fn wait(&mut self) {
            std::future::pending().await
        }

        fn doing(&self) -> String {
            String::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_is_notified_of_pauses_even_before_its_first_step() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let workers = Workers::new();
        let table = workers.table();
        let paused = Orders {
            pace: None,
            paused: true,
        };
        table.remember("told", paused);
        workers.start(CallRecorder(Arc::clone(&calls)));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(*calls.lock(), ["pause"]);
        for is_paused in [false, true, false] {
            let ordered = table.order("told", |orders| orders.paused = is_paused);
            assert!(ordered.is_some());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let expected = ["pause", "go on", "work", "pause", "go on", "work"];
        assert_eq!(*calls.lock(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn waking_an_idle_worker_runs_a_step_at_once() {
        let steps = Arc::new(AtomicU64::new(5));
        let workers = Workers::new();
        workers.start(Scripted {
            steps: Arc::clone(&steps),
        });
        let table = workers.table();
        for expected in 6..9 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(steps.load(Ordering::SeqCst), expected);
            assert!(table.wake("scripted"));
        }
        assert!(!table.wake("nobody"));
    }

    #[test]
    fn rests_follow_the_pace_within_their_bounds() {
        let [worked, longest] = [100, 250].map(Duration::from_millis);
        let rest = |worked, pace| rest_after(worked, pace, longest).as_millis();
        assert_eq!(rest(worked, 50), 100);
        assert_eq!(rest(worked, 20), 400);
        assert_eq!(rest(worked, 100), 1);
        assert_eq!(rest(worked * 10, 50), 250);
        assert_eq!(rest(worked * 100, 10), 2250);
    }

    /// Panics once.
    struct Panicking(Arc<AtomicU64>);

    #[boxed]
    impl Worker for Panicking {
        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        fn name(&self) -> &'static str {
            "panicking"
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            assert!(
                self.0.fetch_add(1, Ordering::SeqCst) > 0,
                "a broken invariant"
            );
            Ok(Progress::Idle)
        }

        async fn wait(&mut self) {
            std::future::pending().await
        }

        fn doing(&self) -> String {
            String::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_panics_is_shown_and_tried_again() {
        let steps = Arc::new(AtomicU64::new(0));
        let workers = Workers::new();
        workers.start(Panicking(Arc::clone(&steps)));
        tokio::time::sleep(Duration::from_millis(500)).await;
        let status = workers.table().list().remove(0);
        assert_eq!(status.state, WorkerState::Failing);
        assert!(status.last_error.unwrap().contains("a broken invariant"));
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(workers.table().list()[0].state, WorkerState::Idle);
        assert_eq!(steps.load(Ordering::SeqCst), 2);
        assert!(workers.stop(Duration::from_secs(1)).await);
    }

    /// A worker whose step takes ten seconds.
    struct Slow(Arc<AtomicU64>);

    #[boxed]
    impl Worker for Slow {
        fn name(&self) -> &'static str {
            "slow"
        }

        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            tokio::time::sleep(Duration::from_secs(10)).await;
            self.0.fetch_add(1, Ordering::SeqCst);
            Ok(Progress::Busy)
        }

        async fn wait(&mut self) {}

        fn doing(&self) -> String {
            String::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_under_way_is_finished_before_the_stop() {
        let done = Arc::new(AtomicU64::new(0));
        let workers = Workers::new();
        workers.start(Slow(Arc::clone(&done)));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(workers.stop(Duration::from_secs(30)).await);
        assert_eq!(done.load(Ordering::SeqCst), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn stop_aborts_a_step_at_the_deadline() {
        let workers = Workers::new();
        workers.start(Slow(Arc::new(AtomicU64::new(0))));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!workers.stop(Duration::from_secs(2)).await);
    }
}
