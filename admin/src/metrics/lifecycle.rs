//! Metrics on lifecycle rules and re-encoding.

use holdfast_metadata::buckets::lifecycle::LifecycleOutcome;
use holdfast_workers::{LifecycleReport, ReencodeStatus};

use super::page::{Page, Row, counter, gauge, label, seconds_since};
use crate::state::Admin;

const ACTION_COUNTS: [Row<u64>; 1] = [counter(
    "holdfast_lifecycle_actions_total",
    "Lifecycle checks of versions and uploads, by `action`: `expire`, `put_marker`, `remove_marker`, `remove_noncurrent`, `transition`, `abort_upload`, `held_by_lock`, `none`.",
    |count| *count,
)];

/// The possible results of a lifecycle check, each with its label.
const ACTIONS: [(LifecycleOutcome, &str); 8] = [
    (LifecycleOutcome::Expired, "expire"),
    (LifecycleOutcome::MarkerPut, "put_marker"),
    (LifecycleOutcome::MarkerRemoved, "remove_marker"),
    (LifecycleOutcome::NoncurrentRemoved, "remove_noncurrent"),
    (LifecycleOutcome::Transitioned, "transition"),
    (LifecycleOutcome::UploadAborted, "abort_upload"),
    (LifecycleOutcome::Locked, "held_by_lock"),
    (LifecycleOutcome::Nothing, "none"),
];

/// The input of each row is the lifecycle report and the current time.
const BACKLOG: [Row<(LifecycleReport, u64)>; 4] = [
    gauge(
        "holdfast_lifecycle_overdue",
        "Versions and uploads that are due for a lifecycle check, counted up to 10,000 of each.",
        |(report, _)| report.backlog.overdue,
    ),
    gauge(
        "holdfast_lifecycle_oldest_overdue_seconds",
        "How long the oldest due lifecycle check has waited; 0 if none is due.",
        |(report, now_ms)| {
            let due_ms = report.backlog.oldest_due_ms.unwrap_or(*now_ms);
            seconds_since(due_ms, *now_ms)
        },
    ),
    gauge(
        "holdfast_lifecycle_buckets_to_walk",
        "Buckets whose existing versions are still being scanned for new lifecycle rules.",
        |(report, _)| report.backlog.buckets_to_walk,
    ),
    gauge(
        "holdfast_lifecycle_walked",
        "Versions and uploads scanned for new lifecycle rules since the process started.",
        |(report, _)| report.walked,
    ),
];

const REENCODE: [Row<ReencodeStatus>; 7] = [
    counter(
        "holdfast_reencode_blobs_total",
        "Blobs converted to another layout, by a re-encode or for their storage class.",
        |status| status.moved_blobs,
    ),
    counter(
        "holdfast_reencode_bytes_total",
        "Size of the converted blobs, before redundancy.",
        |status| status.moved_bytes,
    ),
    counter(
        "holdfast_reencode_written_bytes_total",
        "Bytes of fragments written for converted blobs.",
        |status| status.written_bytes,
    ),
    counter(
        "holdfast_reencode_failures_total",
        "Blobs that could not be converted.",
        |status| status.failed_blobs,
    ),
    gauge(
        "holdfast_reencode_active",
        "1 while this process runs a re-encode.",
        |status| u64::from(status.is_active),
    ),
    gauge(
        "holdfast_reencode_remaining_bytes",
        "Bytes that the running re-encode has left to convert.",
        |status| status.remaining_bytes,
    ),
    gauge(
        "holdfast_reencode_queued_blobs",
        "Blobs of this region that wait for the layout of another storage class, counted up to 10,000.",
        |status| status.pending_checks,
    ),
];

pub(super) fn export(admin: &Admin, page: &mut Page) {
    let report = admin.metrics.lifecycle.borrow().clone();
    let done = ACTIONS.map(|(outcome, action)| (label("action", action), report.count(outcome)));
    page.export_each(&ACTION_COUNTS, done);
    page.export(&BACKLOG, (report, admin.clock.now_ms()));
    page.export(&REENCODE, admin.metrics.reencode.status());
}
