//! Metrics on the state and activity of each drive.

use holdfast_storage_node::{DriveStats, ScrubProgress};
use holdfast_types::{Drive, DriveId, DriveState};

use super::page::{Page, Row, counter, gauge, label, seconds_since};
use crate::state::Admin;

const STATES: [Row<bool>; 1] = [gauge(
    "holdfast_drive_state",
    "1 for the drive's current `state`, 0 for the others.",
    |is_current| u64::from(*is_current),
)];

const INFO: [Row<()>; 1] = [gauge(
    "holdfast_drive_info",
    "Always 1; gives the drive's `region`, `zone`, `node`, `folder` and `class`.",
    |()| 1,
)];

const SPACE: [Row<Drive>; 2] = [
    gauge(
        "holdfast_drive_capacity_bytes",
        "Size of the drive's file system.",
        |drive| drive.capacity_bytes,
    ),
    gauge(
        "holdfast_drive_free_bytes",
        "Free space on the drive's file system.",
        |drive| drive.free_bytes,
    ),
];

const ACTIVITY: [Row<DriveStats>; 17] = [
    counter(
        "holdfast_drive_read_bytes_total",
        "Bytes of fragments read.",
        |s| s.read_bytes,
    ),
    counter(
        "holdfast_drive_written_bytes_total",
        "Bytes written.",
        |s| s.written_bytes,
    ),
    counter(
        "holdfast_drive_commits_total",
        "Fragments made durable.",
        |s| s.commits,
    ),
    counter("holdfast_drive_deletes_total", "Fragments deleted.", |s| {
        s.deletes
    }),
    counter(
        "holdfast_drive_file_syncs_total",
        "Syncs of files and segments.",
        |s| s.file_syncs,
    ),
    counter(
        "holdfast_drive_folder_syncs_total",
        "Syncs of folders.",
        |s| s.folder_syncs,
    ),
    counter(
        "holdfast_drive_shared_syncs_total",
        "Small writes and deletes that shared a sync with another.",
        |s| s.shared_syncs,
    ),
    counter(
        "holdfast_drive_read_errors_total",
        "Failed disk reads.",
        |s| s.read_errors,
    ),
    counter(
        "holdfast_drive_write_errors_total",
        "Failed disk writes.",
        |s| s.write_errors,
    ),
    counter(
        "holdfast_drive_sync_errors_total",
        "Failed disk syncs.",
        |s| s.sync_errors,
    ),
    counter(
        "holdfast_drive_bad_blocks_total",
        "Blocks that did not match their checksum.",
        |s| s.bad_blocks,
    ),
    counter(
        "holdfast_drive_bad_headers_total",
        "Fragments whose header was damaged or belonged to another fragment.",
        |s| s.bad_headers,
    ),
    gauge(
        "holdfast_drive_bad_records",
        "Damaged ranges found in the segments when the drive was last opened.",
        |s| s.bad_records,
    ),
    counter(
        "holdfast_drive_compactions_total",
        "Segments removed by compaction.",
        |s| s.compactions,
    ),
    counter(
        "holdfast_drive_scrubbed_fragments_total",
        "Fragments checked by the scrub.",
        |s| s.scrubbed_fragments,
    ),
    counter(
        "holdfast_drive_scrubbed_bytes_total",
        "Bytes that the scrub read.",
        |s| s.scrubbed_bytes,
    ),
    counter(
        "holdfast_drive_scrub_findings_total",
        "Fragments that the scrub found missing or damaged.",
        |s| s.scrub_findings,
    ),
];

/// The input of each row is a drive's scrub progress and the current time.
const SCRUBS: [Row<(ScrubProgress, u64)>; 2] = [
    gauge(
        "holdfast_drive_oldest_unverified_seconds",
        "Longest time since a fragment on the drive was written or verified.",
        |(scrub, now_ms)| seconds_since(scrub.verified_since_ms, *now_ms),
    ),
    counter(
        "holdfast_drive_scrub_cycles_total",
        "Completed scrubs of the whole drive.",
        |(scrub, _)| scrub.cycles,
    ),
];

const DRAINS: [Row<u64>; 1] = [gauge(
    "holdfast_drive_drain_left_bytes",
    "Bytes left on a draining drive.",
    |left_bytes| *left_bytes,
)];

/// Exports the states of the drives, as this process sees them.
pub(super) fn export_states(drives: Vec<Drive>, page: &mut Page) {
    let states = drives.iter().flat_map(|drive| {
        DriveState::ALL.into_iter().map(move |state| {
            let labels = [label("drive", drive.id), label("state", state.as_str())];
            (labels.join(","), drive.state == state)
        })
    });
    page.export_each(&STATES, states);
    let places = drives.iter().map(|drive| {
        let labels = [
            label("drive", drive.id),
            label("region", &drive.region),
            label("zone", &drive.zone),
            label("node", &drive.node),
            label("folder", &drive.path),
            label("class", &drive.class),
        ];
        (labels.join(","), ())
    });
    page.export_each(&INFO, places);
    let drives = drives.into_iter();
    page.export_each(
        &SPACE,
        drives.map(|drive| (label("drive", drive.id), drive)),
    );
}

pub(super) fn export(
    admin: &Admin,
    stats: Vec<(DriveId, DriveStats, ScrubProgress)>,
    page: &mut Page,
) {
    export_states(admin.drives.drives(), page);
    let counters = stats.iter();
    page.export_each(
        &ACTIVITY,
        counters.map(|(drive, counters, _)| (label("drive", drive), *counters)),
    );
    let now_ms = admin.clock.now_ms();
    let scrubs = stats.into_iter().map(|(drive, _, scrub)| (drive, scrub));
    // Skip drives that were never online, because they have no verification time.
    let scrubs = scrubs.filter(|(_, scrub)| scrub.verified_since_ms > 0);
    page.export_each(
        &SCRUBS,
        scrubs.map(|(drive, scrub)| (label("drive", drive), (scrub, now_ms))),
    );
    let drains = admin.maintenance_control.drain.status().into_iter();
    page.export_each(
        &DRAINS,
        drains.map(|(drive, drain)| (label("drive", drive), drain.left.bytes)),
    );
}
