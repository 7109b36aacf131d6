//! Runs operations on many workers, each with its own connection, until the count or time limit is
//! reached or the user interrupts. Operations in progress are then finished and counted.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connection::{Connection, Endpoint, Failure};
use super::content::Pattern;
use super::objects::{Chooser, Objects};
use super::operation::Executor;
use super::progress;
use super::stats::Stats;

/// The state shared by all workers of one run.
pub(crate) struct Load {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) pattern: Pattern,
    pub(crate) objects: Objects,
    pub(crate) chooser: Chooser,
    pub(crate) range_len: u64,
    pub(crate) part_len: u64,
    pub(crate) page: u64,
    pub(crate) concurrency: u16,
    /// Operations per second, or `None` for no limit.
    pub(crate) rate: Option<NonZeroU32>,
    /// Bytes per second on each connection, or `None` for no limit.
    pub(crate) stream_rate: Option<NonZeroU64>,
    /// How long each download is paused.
    pub(crate) pause: Option<Duration>,
    pub(crate) until: StopCondition,
    pub(crate) counters: Counters,
}

/// When to stop.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StopCondition {
    pub(crate) count: Option<u64>,
    pub(crate) duration: Option<Duration>,
}

/// Live counters of a run.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    started: AtomicU64,
    pub(crate) done: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) failed: AtomicU64,
    stopped: AtomicBool,
}

/// The result of a run.
pub(crate) struct Outcome {
    pub(crate) stats: Stats,
    /// The time from the first request to the last response.
    pub(crate) elapsed: Duration,
    /// Objects are numbered from 0. The run used only numbers below this one, so the cleanup
    /// deletes that range.
    pub(crate) used_numbers: u64,
}

impl Load {
    /// Runs to the end, and shows its progress as `name`.
    pub(crate) async fn run(self, name: &'static str, json: bool) -> anyhow::Result<Outcome> {
        let load = Arc::new(self);
        let began = Instant::now();
        let mut workers = JoinSet::new();
        for _ in 0..load.concurrency {
            workers.spawn(Arc::clone(&load).work(began));
        }
        let progress = progress::show(name, Arc::clone(&load), began, json);
        let mut stats = Stats::default();
        let mut interrupted = false;
        loop {
            tokio::select! {
                ended = workers.join_next() => match ended {
                    Some(ended) => stats.merge(ended.context("a worker ended early")?),
                    None => break,
                },
                signal = tokio::signal::ctrl_c(), if !interrupted => {
                    signal.context("can't listen for Ctrl-C")?;
                    interrupted = true;
                    load.counters.stopped.store(true, Ordering::Relaxed);
                }
            }
        }
        let elapsed = began.elapsed();
        progress.stop();
        let started = load.counters.started.load(Ordering::Relaxed);
        let started = load.until.count.map_or(started, |count| started.min(count));
        let used_numbers = load.chooser.used_numbers(started, &load.objects);
        Ok(Outcome {
            stats,
            elapsed,
            used_numbers,
        })
    }

    async fn work(self: Arc<Self>, began: Instant) -> Stats {
        let mut stats = Stats::default();
        let mut executor = Executor {
            connection: Connection::new(Arc::clone(&self.endpoint), self.stream_rate),
            pattern: &self.pattern,
            objects: &self.objects,
            range_len: self.range_len,
            part_len: self.part_len,
            page: self.page,
            pause: self.pause,
        };
        while let Some(number) = self.next(began) {
            let step = self.chooser.choose(number, &self.objects, self.range_len);
            let start = self.wait_until_due(number, began).await;
            let done = timeout(self.deadline(), executor.execute(step, &mut stats)).await;
            let done = done.unwrap_or_else(|_| {
                Err(Failure::NoResponse(
                    "not done before the deadline".to_owned(),
                ))
            });
            self.chooser.done(step, done.is_ok());
            match done {
                Ok(bytes) => {
                    stats.record(step.kind(), start.elapsed(), bytes);
                    self.counters.done.fetch_add(1, Ordering::Relaxed);
                    self.counters.bytes.fetch_add(bytes, Ordering::Relaxed);
                }
                Err(failure) => {
                    stats.record_failure(step.kind(), &failure);
                    executor.connection.close();
                    self.failed();
                    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
        stats
    }

    /// Returns the timeout of an operation, including deliberate throttling and pauses.
    fn deadline(&self) -> Duration {
        let throttled = self
            .stream_rate
            .map_or(0, |rate| self.objects.largest_len() / rate);
        OPERATION_DEADLINE + Duration::from_secs(2 * throttled) + self.pause.unwrap_or_default()
    }

    /// Waits until the operation is due. Returns the start time for its latency, which includes any
    /// wait for a free connection.
    async fn wait_until_due(&self, number: u64, began: Instant) -> Instant {
        let Some(rate) = self.rate else {
            return Instant::now();
        };
        let due = began + Duration::from_secs(number) / rate.get();
        if due <= Instant::now() {
            return due;
        }
        tokio::time::sleep_until(due.into()).await;
        Instant::now()
    }

    /// Returns the number of the next operation, or `None` if it is time to stop.
    fn next(&self, began: Instant) -> Option<u64> {
        let counters = &self.counters;
        let is_over = self
            .until
            .duration
            .is_some_and(|limit| began.elapsed() >= limit);
        if is_over || counters.stopped.load(Ordering::Relaxed) {
            return None;
        }
        let number = counters.started.fetch_add(1, Ordering::Relaxed);
        self.until
            .count
            .is_none_or(|count| number < count)
            .then_some(number)
    }

    /// Counts a failure, and stops a run in which no operation succeeds.
    fn failed(&self) {
        let failed = self.counters.failed.fetch_add(1, Ordering::Relaxed) + 1;
        if failed >= MAX_FAILURES_WITHOUT_SUCCESS && self.counters.done.load(Ordering::Relaxed) == 0
        {
            self.counters.stopped.store(true, Ordering::Relaxed);
        }
    }
}

/// Timeout for an entire operation, including all parts of a multipart upload.
const OPERATION_DEADLINE: Duration = Duration::from_secs(600);
/// Avoids sending a hundred thousand requests per second to an endpoint that is down.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
/// Number of failures without any success after which a run stops.
const MAX_FAILURES_WITHOUT_SUCCESS: u64 = 100;
