//! The queue of events for the target. One task writes them in order, in batches, and retries until
//! it succeeds.
//!
//! A batch whose write failed may still have arrived, so an event can be written twice.
//!
//! A strict log refuses requests while the target fails, and delays each response until its event
//! is durable. A best-effort log drops events when the queue is full.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_runtime::Backoff;
use holdfast_types::memory::scaled;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{AuditTarget, AuditUnavailable, Strictness};
use crate::metrics::Metrics;

/// Memory limit of the queue: about 100,000 events.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// How long a response waits for its event, and how long shutdown waits for all events.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// If a write takes longer than this, the target is reported as failing until the write ends.
const SLOW_WRITE: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Backoff = Backoff::from_millis(50, 2000);

/// Builds the line of an event about the log itself, from an operation and a detail.
type Notice = Box<dyn Fn(&str, Option<String>) -> Bytes + Send + Sync>;

pub(super) struct Queue {
    pub(super) strictness: Strictness,
    state: Mutex<State>,
    has_lines: Notify,
    /// Number of events that are durable.
    written: watch::Sender<u64>,
    closing: CancellationToken,
    closed: CancellationToken,
    metrics: Metrics,
    notice: Notice,
}

#[derive(Default)]
struct State {
    /// The queued lines, including those being written.
    lines: VecDeque<Bytes>,
    bytes: usize,
    pushed: u64,
    /// Number of events dropped since the last notice about dropped events.
    lost: u64,
    /// Number of requests refused since the last notice about refused requests.
    refused: u64,
    failure: Option<String>,
}

impl State {
    fn push(&mut self, line: Bytes) -> u64 {
        self.bytes += line.len();
        self.lines.push_back(line);
        self.pushed += 1;
        self.pushed
    }
}

impl Queue {
    pub(super) fn start(
        target: Box<dyn AuditTarget>,
        strictness: Strictness,
        metrics: Metrics,
        notice: Notice,
    ) -> Arc<Self> {
        let mut state = State::default();
        state.push(notice("Start", None));
        // No request may run before the target is known to work.
        state.failure = (strictness == Strictness::Strict)
            .then(|| "its first event is not written yet".to_owned());
        let queue = Arc::new(Self {
            strictness,
            state: Mutex::new(state),
            has_lines: Notify::new(),
            written: watch::Sender::new(0),
            closing: CancellationToken::new(),
            closed: CancellationToken::new(),
            metrics,
            notice,
        });
        let writer = Arc::clone(&queue);
        tokio::spawn(async move {
            writer
                .closed
                .run_until_cancelled(writer.run(&*target))
                .await
        });
        queue
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    pub(super) fn admit(&self) -> Result<(), AuditUnavailable> {
        if self.strictness == Strictness::BestEffort {
            return Ok(());
        }
        let mut state = self.state.lock();
        if state.failure.is_some() || state.bytes >= scaled(MAX_QUEUED_BYTES) {
            state.refused += 1;
            return Err(AuditUnavailable);
        }
        Ok(())
    }

    /// Queues an event. Returns its position, or `None` if it was dropped. A strict queue drops no
    /// events, because it is bounded by refusing requests.
    pub(super) fn push(&self, line: Bytes) -> Option<u64> {
        let mut state = self.state.lock();
        if self.strictness == Strictness::BestEffort
            && state.bytes + line.len() > scaled(MAX_QUEUED_BYTES)
        {
            state.lost += 1;
            self.metrics.audit.lost.inc();
            return None;
        }
        if state.lines.is_empty() {
            self.has_lines.notify_one();
        }
        Some(state.push(line))
    }

    pub(super) async fn wait_if_strict(&self, position: u64) -> Result<(), AuditUnavailable> {
        match self.strictness {
            Strictness::Strict => Box::pin(self.wait(position)).await,
            Strictness::BestEffort => Ok(()),
        }
    }

    async fn wait(&self, position: u64) -> Result<(), AuditUnavailable> {
        let mut written = self.written.subscribe();
        match timeout(WRITE_TIMEOUT, written.wait_for(|count| *count >= position)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(AuditUnavailable),
        }
    }

    pub(super) async fn close(&self) {
        self.closing.cancel();
        let last = self.state.lock().pushed;
        if self.wait(last).await.is_err() {
            let state = self.state.lock();
            let (lost, cause) = (state.lines.len() as u64 + state.lost, &state.failure);
            tracing::error!(
                lost,
                cause,
                "stopping with audit events that could not be written"
            );
        }
        self.closed.cancel();
    }

    async fn run(&self, target: &dyn AuditTarget) {
        loop {
            let (count, batch) = self.batch(target.max_batch_bytes());
            if count > 0 {
                self.write(target, &batch).await;
                self.remove(count, batch.len());
            }
            while self.state.lock().lines.is_empty() {
                self.has_lines.notified().await;
            }
            let is_small = self.state.lock().bytes < target.max_batch_bytes();
            if self.strictness == Strictness::BestEffort && is_small {
                self.closing
                    .run_until_cancelled(sleep(target.batch_delay()))
                    .await;
            }
        }
    }

    /// Returns the number and the bytes of the first lines that fit in `max_bytes`. A batch
    /// includes the first line even if that is longer.
    fn batch(&self, max_bytes: usize) -> (usize, Bytes) {
        let (state, mut bytes) = (self.state.lock(), 0);
        let fitting = state.lines.iter().take_while(|line| {
            let is_first = bytes == 0;
            bytes += line.len();
            is_first || bytes <= max_bytes
        });
        let lines: Vec<Bytes> = fitting.cloned().collect();
        drop(state);
        (lines.len(), lines.concat().into())
    }

    async fn write(&self, target: &dyn AuditTarget, batch: &Bytes) {
        let mut pause = RETRY_BACKOFF.first;
        loop {
            let mut attempt = pin!(target.write(batch.clone()));
            let outcome = match timeout(SLOW_WRITE, &mut attempt).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    self.fail(format!(
                        "a write takes more than {} s",
                        SLOW_WRITE.as_secs()
                    ));
                    attempt.await
                }
            };
            match outcome {
                Ok(()) => return,
                Err(error) => self.fail(error.to_string()),
            }
            sleep(pause).await;
            pause = RETRY_BACKOFF.after(pause);
        }
    }

    fn fail(&self, cause: String) {
        self.metrics.audit.is_failing.set(1);
        if self.state.lock().failure.replace(cause.clone()).as_ref() != Some(&cause) {
            tracing::error!(cause, "can't write the audit log");
        }
    }

    fn remove(&self, count: usize, bytes: usize) {
        let mut state = self.state.lock();
        state.lines.drain(..count);
        state.bytes -= bytes;
        state.failure = None;
        let (lost, refused) = (
            std::mem::take(&mut state.lost),
            std::mem::take(&mut state.refused),
        );
        for (operation, count) in [("EventsLost", lost), ("RequestsRefused", refused)] {
            if count > 0 {
                state.push((self.notice)(operation, Some(count.to_string())));
            }
        }
        drop(state);
        let metrics = &self.metrics.audit;
        if metrics.is_failing.get() == 1 {
            tracing::info!(lost, "the audit log is written again");
        }
        metrics.is_failing.set(0);
        metrics.written.inc_by(count as u64);
        self.written.send_modify(|written| *written += count as u64);
    }
}
