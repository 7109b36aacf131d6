//! Counts the S3 requests that succeeded, and those that failed through the store's own fault.
//!
//! An error that a client can cause in a healthy store counts as neither. That covers every 4xx,
//! `SlowDown`, and a 503 caused by the client's concurrent writes or its choice of KMS key, session
//! token, storage class, object size or commit mode. Bad requests therefore can neither raise an
//! alarm nor hide one. `timeouts` counts the requests that hang.

mod timeouts;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_erasure::{QuorumLost, TooFewDrives};
use holdfast_metadata::MetadataError;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::header;
use holdfast_s3::op::OperationKind;
use holdfast_s3::query::Query;
use holdfast_types::Drive;
use http::request::Parts;
use http::{HeaderName, Method};
use parking_lot::Mutex;

use crate::kms::KmsError;

/// The message with which writes are refused while the database's disk is full.
pub const METADATA_FULL: &str = "The metadata store is out of space. Please retry later.";

/// Marks the `OPTIONS` request by which a gateway probes an S3 listener.
pub const PROBE_HEADER: HeaderName = HeaderName::from_static("x-holdfast-probe");

const MAX_DISTINCT_ERRORS: usize = 32;

/// The results of a gateway's requests.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// GET, HEAD and GetObjects.
    pub reads: Counter,
    /// All other requests.
    pub writes: Counter,
}

impl Outcomes {
    pub(crate) fn record(&self, head: &Parts, operation: &str, error: Option<&S3Error>) {
        let counter = match head.method {
            Method::OPTIONS => return,
            Method::GET | Method::HEAD => &self.reads,
            _ if operation == OperationKind::GetObjects.name() => &self.reads,
            _ => &self.writes,
        };
        match error {
            None => {
                counter.succeeded.fetch_add(1, Ordering::Relaxed);
            }
            Some(error) if is_store_fault(error) || lacks_drives(error, head, operation) => {
                counter.fail(error.into());
            }
            Some(_) => {}
        }
    }
}

fn is_store_fault(error: &S3Error) -> bool {
    match error.code() {
        ErrorCode::InternalError => true,
        ErrorCode::ServiceUnavailable => !error.source().is_some_and(client_can_cause),
        _ => false,
    }
}

/// Whether a client can cause this 503 in a healthy store. Every 503 that is not listed here counts
/// as a failure.
fn client_can_cause(cause: &(dyn Error + 'static)) -> bool {
    use MetadataError::{Abandoned, StaleContext};
    let is_full = |lost: &QuorumLost| {
        lost.reasons
            .iter()
            .any(|it| it.reason.contains(Drive::FULL))
    };
    cause.is::<Provoked>()
        // Whether these two are the store's fault depends on the request, so `lacks_drives` decides
        // that.
        || cause.is::<TooFewDrives>()
        || cause.is::<RegionFailed>()
        || cause.downcast_ref().is_some_and(is_full)
        || matches!(cause.downcast_ref(), Some(Abandoned | StaleContext))
        || cause.downcast_ref().is_some_and(|it| !matches!(it, KmsError::Unavailable(_)))
}

/// Returns whether a write failed because too few drives or regions were available for its bucket's
/// own policy. That is the store's fault, unless the request chose a storage class or commit mode.
fn lacks_drives(error: &S3Error, head: &Parts, operation: &str) -> bool {
    let Some(cause) = error.source() else {
        return false;
    };
    let is_placement_failure = match cause.downcast_ref::<TooFewDrives>() {
        // Only PutObject counts. The storage class of a part or a form upload is not in its
        // headers, so it is unknown whether the client chose one.
        Some(shortage) => shortage.full == 0 && operation == OperationKind::PutObject.name(),
        None => cause.is::<RegionFailed>(),
    };
    is_placement_failure && !chooses_placement(head)
}

/// Whether the request chooses a storage class or commit mode. The storage class can also be in the
/// query string.
fn chooses_placement(head: &Parts) -> bool {
    let query = Query::parse(head.uri.query().unwrap_or_default()).unwrap_or_default();
    let is_standard = Headers::of_unchecked(head, &query)
        .is_ok_and(|it| matches!(it.get(&header::STORAGE_CLASS), Ok(None | Some("STANDARD"))));
    !is_standard || head.headers.contains_key(header::COMMIT)
}

/// The cause of a 503 that a client can provoke in a healthy store, as with concurrent writes or a slow upload.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Provoked(pub String);

/// Another region did not store its synchronous copy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct RegionFailed(pub(crate) String);

/// Collects a [`Tally`]. A success takes no lock.
#[derive(Debug, Default)]
pub struct Counter {
    succeeded: AtomicU64,
    /// Number of requests that were counted in `succeeded` for their status, but then failed in the
    /// body.
    retracted: AtomicU64,
    failures: Mutex<Tally>,
}

impl Counter {
    fn fail(&self, fault: Fault) {
        self.failures.lock().add(Err(fault).into());
    }

    /// Records a failure in the body of a response whose status was already counted as a success.
    pub(crate) fn fail_in_body(&self, fault: Fault) {
        self.retracted.fetch_add(1, Ordering::Relaxed);
        self.fail(fault);
    }

    /// Records one failure if any object of a batch failed through the store's fault, although the
    /// batch has status 200.
    pub(crate) fn record_batch<'e>(&self, errors: impl IntoIterator<Item = &'e S3Error>) {
        if let Some(error) = errors.into_iter().find(|it| is_store_fault(it)) {
            self.fail_in_body(error.into());
        }
    }

    /// Returns and resets the results since the previous call.
    pub fn take(&self) -> Tally {
        let mut tally = std::mem::take(&mut *self.failures.lock());
        let succeeded = self.succeeded.swap(0, Ordering::Relaxed);
        tally.succeeded = succeeded.saturating_sub(self.retracted.swap(0, Ordering::Relaxed));
        tally
    }
}

/// Why a request or a probe failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fault {
    /// For an S3 error, `CODE: MESSAGE`.
    pub error: String,
    /// The cause, which may name drives and hosts.
    pub cause: String,
}

impl Fault {
    /// Creates a fault. The cause is truncated, because it is sent in heartbeats.
    pub fn new(error: impl Into<String>, cause: &dyn std::fmt::Display) -> Self {
        Self {
            error: error.into(),
            cause: cause.to_string().chars().take(300).collect(),
        }
    }
}

impl From<&S3Error> for Fault {
    fn from(error: &S3Error) -> Self {
        let cause = error.source().map(ToString::to_string);
        Self::new(error.to_string(), &cause.unwrap_or_default())
    }
}

/// The counts of successful and failed requests.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Number of requests that succeeded.
    pub succeeded: u64,
    /// Number of requests that failed.
    pub failed: u64,
    /// The count and the latest cause of each error.
    errors: BTreeMap<String, (u64, String)>,
}

impl Tally {
    /// Adds later results.
    pub fn add(&mut self, later: Self) {
        self.succeeded += later.succeeded;
        self.failed += later.failed;
        for (error, (count, cause)) in later.errors {
            if self.errors.len() < MAX_DISTINCT_ERRORS || self.errors.contains_key(&error) {
                let entry = self.errors.entry(error).or_default();
                *entry = (entry.0 + count, cause);
            }
        }
    }

    /// Returns the percentage of failed requests, or 0 if there were no requests.
    pub fn failed_percent(&self) -> u64 {
        self.failed * 100 / (self.failed + self.succeeded).max(1)
    }

    /// Returns the most frequent error, with its latest cause.
    pub fn commonest(&self) -> Option<Fault> {
        let (error, (_, cause)) = self.errors.iter().max_by_key(|(_, it)| it.0)?;
        Some(Fault::new(error, cause))
    }
}

impl From<Result<(), Fault>> for Tally {
    fn from(result: Result<(), Fault>) -> Self {
        Self {
            succeeded: result.is_ok().into(),
            failed: result.is_err().into(),
            errors: result
                .err()
                .map(|it| (it.error, (1, it.cause)))
                .into_iter()
                .collect(),
        }
    }
}
