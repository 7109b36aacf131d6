//! The gateway's counters for `/metrics`: requests, bytes, failed writes and damaged fragments.
//!
//! The counters belong to a struct, so that tests and several gateways in one process do not share
//! them. The set of label values is bounded: operations, statuses and reasons are constants in the
//! code and never come from a client.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_net::server::AbortReason;
use prometheus::core::Collector;
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, TextEncoder,
};

use crate::outcomes::{Fault, Outcomes};
use crate::rate::Exceeded;

/// The gateway's counters. Cheap to clone, and clones share the counters.
#[derive(Debug, Clone)]
pub struct Metrics(Arc<Counters>);

impl Deref for Metrics {
    type Target = Counters;

    fn deref(&self) -> &Counters {
        &self.0
    }
}

/// The fields of [`Metrics`], behind one reference count because each request clones them.
#[derive(Debug)]
pub struct Counters {
    /// Recent request results, for the status report.
    pub outcomes: Outcomes,
    requests: IntCounterVec,
    errors: IntCounterVec,
    aborted: IntCounterVec,
    seconds: HistogramVec,
    in_flight: IntGauge,
    /// Bytes of object data received from clients.
    pub bytes_in: IntCounter,
    /// Bytes of object data sent to clients.
    pub bytes_out: IntCounter,
    put_failures: IntCounterVec,
    debts_reported: IntCounterVec,
    rate_limited: IntCounterVec,
    /// Reports of debts (fragments that need repair) that were dropped because the queue was full.
    /// A scrub will find the damage again.
    pub debts_dropped: IntCounter,
    pub(crate) audit: AuditMetrics,
    /// Calls to the key service, labelled `ok` or `error`.
    pub(crate) kms_requests: IntCounterVec,
}

/// The counters of the audit log.
#[derive(Debug, Clone)]
pub(crate) struct AuditMetrics {
    pub(crate) written: IntCounter,
    pub(crate) lost: IntCounter,
    pub(crate) is_failing: IntGauge,
}

/// Histogram bounds in seconds. They range from a small read of cached metadata to a long upload.
pub const LATENCY_BUCKETS: [f64; 14] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 600.0,
];

impl Metrics {
    /// Creates the counters, all at zero.
    pub fn new() -> Self {
        Self(Arc::new(Counters {
            outcomes: Outcomes::default(),
            requests: counters(
                "holdfast_s3_requests_total",
                "Completed requests, by `operation` and `status`; `cancelled` means that the client disconnected first.",
                &["operation", "status"],
            ),
            errors: counters(
                "holdfast_s3_errors_total",
                "Error responses, by `operation` and S3 error `code`.",
                &["operation", "code"],
            ),
            aborted: counters(
                "holdfast_s3_requests_aborted_total",
                "Requests that were refused or cut off, by `reason`.",
                &["reason"],
            ),
            seconds: HistogramVec::new(
                HistogramOpts::new(
                    "holdfast_s3_request_seconds",
                    "Time from request headers to response headers, by `operation`.",
                )
                .buckets(LATENCY_BUCKETS.to_vec()),
                &["operation"],
            )
            .expect("the name and label are constants that follow the rules"),
            in_flight: IntGauge::new(
                "holdfast_s3_requests_in_flight",
                "S3 requests whose response has not started.",
            )
            .expect("the name is a constant that follows the rules"),
            bytes_in: counter(
                "holdfast_s3_received_bytes_total",
                "Bytes of object data received from clients.",
            ),
            bytes_out: counter(
                "holdfast_s3_sent_bytes_total",
                "Bytes of object data sent to clients.",
            ),
            put_failures: counters(
                "holdfast_put_failures_total",
                "Unacknowledged writes, by `reason`: `body` (truncated or wrong data), `quorum` (too few drives), `busy` (too many writes), `refused` (failed condition, deleted bucket or upload), `metadata`, `internal`.",
                &["reason"],
            ),
            debts_reported: counters(
                "holdfast_debts_reported_total",
                "Bad fragments that reads and writes reported for repair, by `kind`: `unwritten`, `missing`, `corrupt`.",
                &["kind"],
            ),
            rate_limited: counters(
                "holdfast_s3_rate_limited_total",
                "Requests refused by a rate limit, by `of` (`account`, `bucket`, `key`) and `limit` (`requests`, `bytes`).",
                &["of", "limit"],
            ),
            debts_dropped: counter(
                "holdfast_debts_dropped_total",
                "Reports of bad fragments dropped because the queue was full. The scrub finds them again.",
            ),
            audit: AuditMetrics {
                written: counter(
                    "holdfast_audit_events_total",
                    "Events written to the audit log.",
                ),
                lost: counter(
                    "holdfast_audit_events_lost_total",
                    "Audit events dropped because the queue was full.",
                ),
                is_failing: IntGauge::new(
                    "holdfast_audit_failing",
                    "1 while the audit log can't be written.",
                )
                .expect("the name is a constant that follows the rules"),
            },
            kms_requests: counters(
                "holdfast_kms_requests_total",
                "Calls to the key service; `outcome` is `ok` or `error`.",
                &["outcome"],
            ),
        }))
    }

    fn collectors(&self) -> [&dyn Collector; 15] {
        [
            &self.requests,
            &self.errors,
            &self.aborted,
            &self.seconds,
            &self.in_flight,
            &self.bytes_in,
            &self.bytes_out,
            &self.put_failures,
            &self.debts_reported,
            &self.rate_limited,
            &self.debts_dropped,
            &self.audit.written,
            &self.audit.lost,
            &self.audit.is_failing,
            &self.kms_requests,
        ]
    }

    /// Counts a request as in flight until the returned guard is finished or dropped.
    pub fn request(&self, operation: &'static str) -> RequestTimer {
        self.in_flight.inc();
        RequestTimer {
            metrics: self.clone(),
            operation,
            began: Instant::now(),
            has_response: false,
        }
    }

    /// Counts an error response.
    pub fn refused(&self, operation: &'static str, code: &'static str) {
        self.errors.with_label_values(&[operation, code]).inc();
    }

    /// Counts a request that was refused or cut off.
    pub fn aborted(&self, reason: AbortReason) {
        self.aborted.with_label_values(&[reason.as_str()]).inc();
        if reason == AbortReason::ServerError {
            self.outcomes
                .reads
                .fail_in_body(Fault::new("the response broke off", &""));
        }
    }

    /// Counts a write of object data that was not acknowledged.
    pub fn put_failed(&self, reason: PutFailure) {
        self.put_failures
            .with_label_values(&[reason.as_str()])
            .inc();
    }

    /// Counts a request that a rate limit refused.
    pub fn rate_limited(&self, exceeded: &Exceeded) {
        let labels = [exceeded.of.as_str(), exceeded.what.as_str()];
        self.rate_limited.with_label_values(&labels).inc();
    }

    /// Counts fragments that were reported for repair because they are unwritten, missing or
    /// corrupt.
    pub fn debts_reported(&self, kind: &'static str, count: u64) {
        self.debts_reported.with_label_values(&[kind]).inc_by(count);
    }

    /// Returns the number of requests so far: in total, with a 4xx status, and with a 5xx status.
    pub fn request_totals(&self) -> [u64; 3] {
        let mut totals = [0; 3];
        for family in self.requests.collect() {
            for metric in family.get_metric() {
                let count = metric.get_counter().get_value() as u64;
                let status = metric.get_label().iter().find(|it| it.name() == "status");
                totals[0] += count;
                match status.and_then(|it| it.value().bytes().next()) {
                    Some(b'4') => totals[1] += count,
                    Some(b'5') => totals[2] += count,
                    _ => {}
                }
            }
        }
        totals
    }

    /// Returns the cumulative number of responses for each of the [`LATENCY_BUCKETS`], followed by
    /// the total.
    pub fn latency_totals(&self) -> [u64; LATENCY_BUCKETS.len() + 1] {
        let mut totals = [0; LATENCY_BUCKETS.len() + 1];
        for family in self.seconds.collect() {
            for histogram in family.get_metric().iter().map(|it| it.get_histogram()) {
                let within = histogram
                    .get_bucket()
                    .iter()
                    .map(|it| it.cumulative_count());
                let counts = within.chain([histogram.get_sample_count()]);
                for (total, count) in totals.iter_mut().zip(counts) {
                    *total += count;
                }
            }
        }
        totals
    }

    /// Renders all metrics in the Prometheus text format.
    ///
    /// # Errors
    /// If a collector's output can't be encoded as text.
    pub fn render(&self) -> Result<String, prometheus::Error> {
        let mut page = String::new();
        for family in self.collectors().iter().flat_map(|one| one.collect()) {
            if family.get_metric().is_empty() {
                page.push_str(&help_and_type_lines(&family));
            } else {
                TextEncoder::new().encode_utf8(&[family], &mut page)?;
            }
        }
        Ok(page)
    }
}

/// Returns the `HELP` and `TYPE` lines of a metric without samples, which the encoder rejects. They
/// let users see that the metric exists.
fn help_and_type_lines(family: &MetricFamily) -> String {
    let name = family.name();
    let kind = match family.get_field_type() {
        MetricType::COUNTER => "counter",
        MetricType::HISTOGRAM => "histogram",
        _ => "gauge",
    };
    format!("# HELP {name} {}\n# TYPE {name} {kind}\n", family.help())
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Why a write of object data was not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutFailure {
    /// The request body was truncated, failed validation or could not be read.
    Body,
    /// Too few drives stored their fragments.
    Quorum,
    /// Too many writes were in progress.
    Busy,
    /// The metadata rejected the commit, for example because a condition failed or the bucket or
    /// upload was deleted.
    Refused,
    /// The metadata is unavailable, or the outcome of the commit is unknown.
    Metadata,
    /// Any other internal error.
    Internal,
}

impl PutFailure {
    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Body => "body",
            Self::Quorum => "quorum",
            Self::Busy => "busy",
            Self::Refused => "refused",
            Self::Metadata => "metadata",
            Self::Internal => "internal",
        }
    }
}

/// Times a request in progress. If dropped before the response (the client disconnected), it counts
/// the request with status `cancelled`.
#[derive(Debug)]
pub struct RequestTimer {
    metrics: Metrics,
    operation: &'static str,
    began: Instant,
    has_response: bool,
}

impl RequestTimer {
    /// Records a response with this status. Returns the time since the request began.
    pub fn finish(mut self, status: u16) -> Duration {
        self.has_response = true;
        let elapsed = self.began.elapsed();
        self.metrics
            .seconds
            .with_label_values(&[self.operation])
            .observe(elapsed.as_secs_f64());
        self.metrics
            .requests
            .with_label_values(&[self.operation, &status.to_string()])
            .inc();
        elapsed
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        self.metrics.in_flight.dec();
        if !self.has_response {
            self.metrics
                .requests
                .with_label_values(&[self.operation, "cancelled"])
                .inc();
        }
    }
}

fn counter(name: &str, help: &str) -> IntCounter {
    IntCounter::new(name, help).expect("the name is a constant that follows the rules")
}

fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    IntCounterVec::new(Opts::new(name, help), labels)
        .expect("the name and labels are constants that follow the rules")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_and_cancelled_requests_are_each_counted_once() {
        let metrics = Metrics::new();
        let answered = metrics.request("PutObject");
        let cancelled = metrics.request("GetObject");
        assert_eq!(metrics.in_flight.get(), 2);
        answered.finish(200);
        drop(cancelled);
        metrics.put_failed(PutFailure::Quorum);
        metrics.bytes_in.inc_by(7);

        let page = metrics.render().unwrap();
        for line in [
            r#"holdfast_s3_requests_total{operation="PutObject",status="200"} 1"#,
            r#"holdfast_s3_requests_total{operation="GetObject",status="cancelled"} 1"#,
            r#"holdfast_s3_request_seconds_count{operation="PutObject"} 1"#,
            r#"holdfast_put_failures_total{reason="quorum"} 1"#,
            "holdfast_s3_received_bytes_total 7",
            "holdfast_s3_requests_in_flight 0",
            "# TYPE holdfast_s3_errors_total counter",
        ] {
            assert!(page.contains(line), "{line} is not in:\n{page}");
        }
        assert!(!page.contains(r#"request_seconds_count{operation="GetObject"}"#));
    }
}
