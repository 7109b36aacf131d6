//! The API for traces and audit events.

use std::collections::BTreeSet;

use holdfast_model::audit::AuditEvent;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Returns the events of the requests since `cursor`. Repeat it within ten seconds to follow them.
    TraceRequests(; cursor, bucket, key, access_key, status): GET "/admin/v1/trace",
        () => TraceView;
    /// Finds the event of a request among the recent refusals, and near the end of the audit files.
    FindAuditEvent(request): GET "/admin/v1/audit/{request}",
        () => FoundEventView;
}

/// Maximum number of processes whose positions a cursor holds.
const MAX_POSITIONS: usize = 256;

/// One page of live requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceView {
    /// The events that the filters select. `docs/audit.md` describes their fields.
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub events: Vec<AuditEvent>,
    /// The value of `cursor` for the next page.
    pub cursor: String,
    /// Whether the next page has events already.
    pub has_more: bool,
    /// The events that were dropped before they were fetched, whether the filters select them or not.
    pub missed: u64,
    /// An id for each process that is included.
    pub sources: BTreeSet<String>,
    /// The number of running processes that did not respond.
    pub missing_processes: u64,
}

/// The result of a search for a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundEventView {
    /// Its event; `null` if no process has it.
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub event: Option<AuditEvent>,
    /// The number of running processes that did not respond.
    pub missing_processes: u64,
}

impl TraceView {
    /// Merges the page of another process. The process counts as missing if it did not respond, or
    /// if its address led to a process that is already included.
    pub fn add(&mut self, other: Option<Self>) {
        let Some(other) = other.filter(|it| it.sources.is_disjoint(&self.sources)) else {
            self.missing_processes += 1;
            return;
        };
        self.cursor = advanced(
            &self.cursor,
            other.cursor.split('.').next().unwrap_or_default(),
        );
        self.events.extend(other.events);
        self.events.sort_by(|a, b| a.time.cmp(&b.time));
        self.has_more |= other.has_more;
        self.missed += other.missed;
        self.sources.extend(other.sources);
    }
}

impl FoundEventView {
    /// Merges the result of another process.
    pub fn add(&mut self, other: Option<Self>) {
        match other {
            Some(other) => self.event = self.event.take().or(other.event),
            None => self.missing_processes += 1,
        }
    }
}

/// Returns `cursor` with one process's new position in front. A cursor is a `.`-separated list with
/// one trace position per process. The other positions are kept, so a process that misses a page
/// can resume.
pub fn advanced(cursor: &str, position: &str) -> String {
    let others = cursor
        .split('.')
        .filter(|it| !it.is_empty() && process_of(it) != process_of(position));
    let all: Vec<&str> = [position]
        .into_iter()
        .chain(others)
        .take(MAX_POSITIONS)
        .collect();
    all.join(".")
}

/// Returns the process that a trace position belongs to.
pub fn process_of(position: &str) -> &str {
    position.split('-').next().unwrap_or_default()
}
