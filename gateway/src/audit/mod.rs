//! The audit log: one JSON line for each request.
//!
//! A service opens an [`AuditEntry`] for a request, and the code that handles the request adds
//! details through the [`Trail`] in the request's extensions. The entry becomes an [`AuditEvent`]
//! before the response begins. It also becomes an event if the client disconnects, because a write
//! may still commit.
//!
//! An event goes to the configured target, which is a file, a webhook or a bucket (see `queue` and
//! `target`). It is also kept in memory (see `recent`) if it is a refusal or an operator is tracing
//! requests. If none of these applies, no event is built.

mod arguments;
mod entry;
mod escape;
mod event;
mod queue;
mod recent;
mod target;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_metadata::cluster::AuditFailure;
use holdfast_types::Clock;

pub use self::entry::{AuditEntry, Trail, ViaConsole};
pub use self::escape::{is_unprintable, printable_json};
pub use self::event::{AuditDecision, AuditEvent, AuditPrincipal, AuditService, AuditShare};
use self::queue::Queue;
use self::recent::Recent;
pub use self::recent::TracePage;
pub use self::target::{AuditTarget, AuditWriteError, BucketTarget, FileTarget, WebhookTarget};
use crate::metrics::Metrics;

/// The handling of requests while the target can't be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// Requests get 503. No response begins before its event is durable.
    Strict,
    /// Requests are served. Events wait in memory, and those that don't fit are counted as lost.
    BestEffort,
}

/// A strict audit log can't accept an event. The cause is in the server's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The audit log can't be written, so requests are refused. Please retry later.")]
pub struct AuditUnavailable;

/// The audit log of one process. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<Inner>);

struct Inner {
    /// The value of `process` in events.
    process: String,
    clock: Arc<dyn Clock>,
    queue: Option<Arc<Queue>>,
    file: Option<PathBuf>,
    recent: Recent,
}

impl AuditLog {
    /// Creates a log without a target. It still keeps refusals and serves traces.
    pub fn in_memory(process: String, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Inner {
            process,
            clock,
            queue: None,
            file: None,
            recent: Recent::new(),
        }))
    }

    /// Starts to write to `target`, beginning with an event that marks the start.
    pub fn start(
        process: String,
        clock: Arc<dyn Clock>,
        (target, strictness): (Box<dyn AuditTarget>, Strictness),
        metrics: Metrics,
    ) -> Self {
        let file = target.file();
        let notice = {
            let (process, clock) = (process.clone(), Arc::clone(&clock));
            move |operation: &str, detail| {
                event::encode_line(&event::log_notice(
                    clock.now_ms(),
                    &process,
                    operation,
                    detail,
                ))
            }
        };
        Self(Arc::new(Inner {
            queue: Some(Queue::start(target, strictness, metrics, Box::new(notice))),
            process,
            clock,
            file,
            recent: Recent::new(),
        }))
    }

    /// Returns why the target currently can't be written, if it can't.
    pub fn failure(&self) -> Option<AuditFailure> {
        let queue = self.0.queue.as_ref()?;
        Some(AuditFailure {
            cause: queue.failure()?,
            is_strict: queue.strictness == Strictness::Strict,
        })
    }

    /// Returns the events after `cursor` that `is_wanted` selects. Tracing stays on until 10 s
    /// after the last call.
    pub fn trace(&self, cursor: &str, is_wanted: impl Fn(&AuditEvent) -> bool) -> TracePage {
        self.0
            .recent
            .trace(cursor, self.0.clock.now_ms(), is_wanted)
    }

    /// Finds a request's event in the recent refusals or near the end of the audit file.
    pub async fn find(&self, request_id: &str) -> Option<AuditEvent> {
        if let Some(event) = self.0.recent.refusal(request_id) {
            return Some(event);
        }
        let (file, id) = (self.0.file.clone()?, request_id.to_owned());
        let search = tokio::task::spawn_blocking(move || target::search(&file, &id));
        search.await.ok()?.ok()?
    }

    /// Flushes the queued events, waiting a few seconds at most. Call this after the last request.
    pub async fn close(&self) {
        if let Some(queue) = &self.0.queue {
            queue.close().await;
        }
    }

    fn is_recording(&self, now_ms: u64) -> bool {
        self.0.queue.is_some() || self.0.recent.is_traced(now_ms)
    }

    /// Records an event and returns its position in the queue.
    fn record(&self, event: &AuditEvent) -> Option<u64> {
        let line: Bytes = event::encode_line(event);
        self.0.recent.add(event, &line, self.0.clock.now_ms());
        self.0.queue.as_ref()?.push(line)
    }
}
