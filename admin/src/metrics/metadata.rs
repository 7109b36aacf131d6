//! Metrics on the metadata journal on the drives, the clock, and rollbacks of the database or of
//! drives.
//!
//! The *journal* is a continuous backup of SQLite's metadata: an *image* (a full copy) followed by
//! records of changes. The drives that have it are its *holders*, and a *term* is a period with one
//! set of holders.

use std::time::Duration;

use holdfast_metadata::cluster::clock_guard::ClockStatus;
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};

use super::page::{Page, Row, gauge, gauge_if_known, seconds_since};
use crate::state::Admin;

/// The input of each row is the journal's status and the current time.
const JOURNAL: [Row<(JournalStatus, u64)>; 8] = [
    gauge(
        "holdfast_journal_holders",
        "Drives that hold the metadata journal.",
        |(status, _)| status.holders.len() as u64,
    ),
    gauge(
        "holdfast_journal_holders_wanted",
        "Drives that should hold the metadata journal.",
        |(status, _)| status.holders_wanted as u64,
    ),
    gauge(
        "holdfast_journal_stopped",
        "1 while the journal is on too few drives to accept writes.",
        |(status, _)| u64::from(status.state == JournalState::Stopped),
    ),
    gauge(
        "holdfast_journal_degraded_seconds",
        "How long the journal has been on fewer drives than it should; 0 if it is healthy.",
        |(status, now_ms)| {
            let since_ms = status.not_whole_since_ms;
            since_ms.map_or(0, |since_ms| seconds_since(since_ms, *now_ms))
        },
    ),
    gauge(
        "holdfast_journal_term",
        "Increases whenever the journal's drives change.",
        |(status, _)| status.term,
    ),
    gauge(
        "holdfast_journal_record_bytes",
        "Bytes of journal records since the last image.",
        |(status, _)| status.record_bytes,
    ),
    gauge(
        "holdfast_journal_image_bytes",
        "Size of the last journal image that this process wrote; 0 if none.",
        |(status, _)| status.image_bytes,
    ),
    gauge_if_known(
        "holdfast_journal_image_age_seconds",
        "Age of the last journal image.",
        |(status, now_ms)| {
            let image_ms = status.image_ms?;
            Some(seconds_since(image_ms, *now_ms) as f64)
        },
    ),
];

const CLOCK: [Row<ClockStatus>; 1] = [gauge(
    "holdfast_clock_trusted",
    "1 while the clock is trusted; at 0 nothing is deleted by time.",
    |clock| u64::from(clock.doubt.is_none()),
)];

const RECONCILE: [Row<bool>; 1] = [gauge(
    "holdfast_reconcile_pending",
    "1 while a restored or rolled-back database waits to be reconciled; nothing is deleted meanwhile.",
    |is_pending| u64::from(*is_pending),
)];

const ROLLED_BACK_DRIVES: [Row<usize>; 1] = [gauge(
    "holdfast_drives_behind",
    "Drives that were rolled back and have not been compared with the metadata yet.",
    |drives| *drives as u64,
)];

/// Exports the rollback metrics. They have no values while the database does not respond.
pub(super) async fn export_rollbacks(admin: &Admin, page: &mut Page) {
    let read = async {
        let Some(records) = admin.metadata.mark_records().await.ok()? else {
            return Some((admin.metadata.reconcile_pending().await.ok()?, 0));
        };
        Some((records.reconcile_pending_since_ms, records.behind().count()))
    };
    let rollbacks = tokio::time::timeout(QUERY_DEADLINE, read).await;
    let rollbacks = rollbacks.ok().flatten();
    page.export_if_known(&RECONCILE, rollbacks.map(|it| it.0.is_some()));
    page.export_if_known(&ROLLED_BACK_DRIVES, rollbacks.map(|it| it.1));
}

const QUERY_DEADLINE: Duration = Duration::from_secs(1);

pub(super) fn export(admin: &Admin, page: &mut Page) {
    let now_ms = admin.clock.now_ms();
    // There is no such journal with PostgreSQL.
    let journal = admin.metadata.journal_status();
    page.export_if_known(&JOURNAL, journal.map(|status| (status, now_ms)));
    page.export(&CLOCK, admin.metadata.clock_status());
}
