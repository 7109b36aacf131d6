//! The metric that shows whether this process's requests keep failing.

use super::page::{Page, Row, gauge, label};
use crate::status::outcomes::RequestHealth;

const FAILING: [Row<bool>; 1] = [gauge(
    "holdfast_s3_failing",
    "1 if requests or probes of this process have failed for a minute, by `kind`: `reads`, `writes`, `address`.",
    |is_failing| u64::from(*is_failing),
)];

pub(super) fn export(health: &RequestHealth, page: &mut Page) {
    let report = health.report();
    let kinds = [
        ("reads", report.reads),
        ("writes", report.writes),
        ("address", report.address),
    ];
    page.export_each(
        &FAILING,
        kinds.map(|(kind, failure)| (label("kind", kind), failure.is_some())),
    );
}
