//! Metrics on background checks: the inventory, read-back sampling and parity checks.
//!
//! The *inventory* is the daily comparison of the metadata with the files on the drives. It
//! *quarantines* an unreferenced fragment for a while before deleting it. *Sampling* reads some
//! writes back later.

use holdfast_workers::{InventoryReport, ParityReport, SampleReport};

use super::page::{Page, Row, gauge};
use crate::state::Admin;

const INVENTORY: [Row<InventoryReport>; 6] = [
    gauge(
        "holdfast_inventory_timestamp_seconds",
        "End of the last complete inventory, which compares metadata and drives, in seconds since 1970; 0 if there was none.",
        |r| r.as_of_ms / 1000,
    ),
    gauge(
        "holdfast_inventory_missing_fragments",
        "Fragments that the last inventory did not find on their drives.",
        |r| r.missing,
    ),
    gauge(
        "holdfast_inventory_quarantined_fragments",
        "Unreferenced fragments that wait to be deleted.",
        |r| r.noted + r.in_quarantine,
    ),
    gauge(
        "holdfast_inventory_surplus_fragments",
        "Duplicate fragments that are kept because the original was not verified.",
        |r| r.surplus_kept,
    ),
    gauge(
        "holdfast_inventory_young_fragments",
        "Unreferenced fragments that are too recent to be quarantined.",
        |r| r.young,
    ),
    gauge(
        "holdfast_inventory_skipped_drives",
        "Drives that were not online during part of the last inventory.",
        |r| r.skipped.len() as u64,
    ),
];

const SAMPLES: [Row<SampleReport>; 5] = [
    gauge(
        "holdfast_sample_checked",
        "Sampled writes read back, fragment by fragment, since the process started.",
        |s| s.good + s.failed,
    ),
    gauge(
        "holdfast_sample_failed",
        "Sampled writes that read back wrong; normally 0.",
        |s| s.failed,
    ),
    gauge(
        "holdfast_sample_unreached",
        "Sampled writes that could not be checked because a drive was offline.",
        |s| s.unreached,
    ),
    gauge(
        "holdfast_sample_hashed",
        "Sampled objects compared with their ETag or checksum.",
        |s| s.hashed,
    ),
    gauge(
        "holdfast_sample_pending",
        "Sampled writes that wait to be read back, up to 100,000; most are not due yet.",
        |s| s.pending,
    ),
];

const PARITY: [Row<ParityReport>; 4] = [
    gauge(
        "holdfast_parity_cycles",
        "Completed passes of the parity check.",
        |p| p.cycles,
    ),
    gauge(
        "holdfast_parity_checked",
        "Blobs whose parity was compared with their data.",
        |p| p.checked,
    ),
    gauge(
        "holdfast_parity_wrong",
        "Blobs whose parity does not match their data; normally 0.",
        |p| p.wrong,
    ),
    gauge(
        "holdfast_parity_not_whole",
        "Blobs that the parity check skipped because a fragment was missing, damaged or unreachable.",
        |p| p.incomplete_blobs,
    ),
];

pub(super) fn export(admin: &Admin, page: &mut Page) {
    let sources = &admin.metrics;
    page.export(&INVENTORY, sources.inventory.borrow().clone());
    page.export(&SAMPLES, *sources.samples.borrow());
    page.export(&PARITY, *sources.parity.borrow());
}
