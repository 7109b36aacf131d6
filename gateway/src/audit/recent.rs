//! Events in memory: recent refusals, and all requests while an operator traces them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_types::memory::scaled;
use parking_lot::Mutex;

use super::AuditEvent;
use super::entry::is_refusal;

/// Memory limit of each of the two rings (refusals and traced events): about 10,000 events.
const MAX_BYTES: usize = 8 << 20;
/// A page ends after this many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// How long tracing stays on after a page was requested.
const TRACE_MS: u64 = 10_000;

/// Traced events of one process.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TracePage {
    /// The events, in the order in which their responses began.
    pub events: Vec<AuditEvent>,
    /// This process's part of the next cursor, in the form `PROCESS-POSITION`. A full cursor joins
    /// the parts of several processes with `.`.
    pub cursor: String,
    /// Number of events dropped before they were fetched, whether or not they match the filter.
    pub missed: u64,
    /// Whether more events are waiting.
    pub has_more: bool,
}

pub(super) struct Recent {
    /// Identifies this process's part of a cursor.
    id: String,
    traced_until_ms: AtomicU64,
    traced: Mutex<Ring>,
    refusals: Mutex<Ring>,
}

#[derive(Default)]
struct Ring {
    lines: VecDeque<Bytes>,
    bytes: usize,
    /// The position of the first line: the number of lines that were dropped before it.
    first: u64,
}

impl Ring {
    fn push(&mut self, line: &Bytes) {
        self.bytes += line.len();
        self.lines.push_back(line.clone());
        while self.bytes > scaled(MAX_BYTES)
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
            self.first += 1;
        }
    }
}

impl Recent {
    pub(super) fn new() -> Self {
        Self {
            id: format!("{:08x}", rand::random::<u32>()),
            traced_until_ms: AtomicU64::new(0),
            traced: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    pub(super) fn is_traced(&self, now_ms: u64) -> bool {
        now_ms < self.traced_until_ms.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, event: &AuditEvent, line: &Bytes, now_ms: u64) {
        if self.is_traced(now_ms) {
            self.traced.lock().push(line);
        }
        if is_refusal(
            event.status.unwrap_or(0),
            event.error.as_deref(),
            &event.decisions,
        ) {
            self.refusals.lock().push(line);
        }
    }

    pub(super) fn refusal(&self, request_id: &str) -> Option<AuditEvent> {
        let lines = self.refusals.lock().lines.clone();
        lines
            .iter()
            .find_map(|line| super::event::event_of_request(line, request_id))
    }

    /// Returns the events after `cursor`. A cursor without a part for this process starts at the
    /// present.
    pub(super) fn trace(
        &self,
        cursor: &str,
        now_ms: u64,
        is_wanted: impl Fn(&AuditEvent) -> bool,
    ) -> TracePage {
        self.traced_until_ms
            .store(now_ms + TRACE_MS, Ordering::Relaxed);
        let mut parts = cursor.split('.').filter_map(|it| it.split_once('-'));
        let cursor_position = parts
            .find(|(id, _)| *id == self.id)
            .and_then(|it| it.1.parse().ok());
        let ring = self.traced.lock();
        let end = ring.first + ring.lines.len() as u64;
        let requested_position = cursor_position.unwrap_or(end).min(end);
        let mut next = requested_position.max(ring.first);
        let mut page = TracePage {
            missed: next - requested_position,
            ..TracePage::default()
        };
        let lines: Vec<Bytes> = ring
            .lines
            .range((next - ring.first) as usize..)
            .cloned()
            .collect();
        drop(ring);
        let mut bytes = 0;
        for line in lines {
            next += 1;
            if let Some(event) = serde_json::from_slice(&line).ok().filter(&is_wanted) {
                page.events.push(event);
                bytes += line.len();
            }
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        page.has_more = next < end;
        page.cursor = format!("{}-{next}", self.id);
        page
    }
}
