//! The metadata's journal on the drives, the clock, and rollbacks of the database or of drives.

use std::time::Duration;

use holdfast_metadata::clock_guard::ClockStatus;
use holdfast_metadata::journal::{JournalState, JournalStatus};

use super::{Page, Row, gauge, gauge_if_known, seconds_since};
use crate::Admin;

/// Read from the journal's state, and the time.
const JOURNAL: [Row<(JournalStatus, u64)>; 8] = [
    gauge(
        "holdfast_journal_holders",
        "Drives that the metadata's journal is on.",
        |(status, _)| status.holders.len() as u64,
    ),
    gauge(
        "holdfast_journal_holders_wanted",
        "Drives that the metadata's journal should be on.",
        |(status, _)| status.holders_wanted as u64,
    ),
    gauge(
        "holdfast_journal_stopped",
        "1 while the journal is on too few drives for anything to be written.",
        |(status, _)| u64::from(status.state == JournalState::Stopped),
    ),
    gauge(
        "holdfast_journal_degraded_seconds",
        "For how long the journal has been on fewer drives than it should be; 0 when it is whole.",
        |(status, now_ms)| {
            let since_ms = status.not_whole_since_ms;
            since_ms.map_or(0, |since_ms| seconds_since(since_ms, *now_ms))
        },
    ),
    gauge(
        "holdfast_journal_term",
        "Rises with every change of the drives that hold the journal.",
        |(status, _)| status.term,
    ),
    gauge(
        "holdfast_journal_record_bytes",
        "Bytes of the journal's records since its last image.",
        |(status, _)| status.record_bytes,
    ),
    gauge(
        "holdfast_journal_image_bytes",
        "Bytes of the last image that this process has made.",
        |(status, _)| status.image_bytes,
    ),
    gauge_if_known(
        "holdfast_journal_image_age_seconds",
        "How old the journal's last image is.",
        |(status, now_ms)| {
            let image_ms = status.image_ms?;
            Some(seconds_since(image_ms, *now_ms) as f64)
        },
    ),
];

const CLOCK: [Row<ClockStatus>; 1] = [gauge(
    "holdfast_clock_trusted",
    "1 while the clock is trusted; 0: nothing is deleted by time, see `holdfast admin clock`.",
    |clock| u64::from(clock.doubt.is_none()),
)];

const RECONCILE: [Row<bool>; 1] = [gauge(
    "holdfast_reconcile_pending",
    "1 while the database was restored or went back in time and nothing is deleted.",
    |is_pending| u64::from(*is_pending),
)];

const BEHIND: [Row<usize>; 1] = [gauge(
    "holdfast_drives_behind",
    "Drives that went back in time and were not compared with the metadata yet.",
    |drives| *drives as u64,
)];

/// Without values while the database does not answer.
pub(super) async fn show_rollbacks(admin: &Admin, page: &mut Page) {
    let read = async {
        let Some(records) = admin.metadata.mark_records().await.ok()? else {
            return Some((admin.metadata.reconcile_pending().await.ok()?, 0));
        };
        Some((records.reconcile_pending_since_ms, records.behind().count()))
    };
    let known = tokio::time::timeout(QUERY_DEADLINE, read).await;
    let known = known.ok().flatten();
    page.show_each(&RECONCILE, known.map(|it| (String::new(), it.0.is_some())));
    page.show_each(&BEHIND, known.map(|it| (String::new(), it.1)));
}

const QUERY_DEADLINE: Duration = Duration::from_secs(1);

pub(super) fn show(admin: &Admin, page: &mut Page) {
    let now_ms = admin.clock.now_ms();
    // There is none where the database keeps its own.
    let journal = admin.metadata.journal_status();
    page.show_each(
        &JOURNAL,
        journal.map(|status| (String::new(), (status, now_ms))),
    );
    page.show(&CLOCK, admin.metadata.clock_status());
}
