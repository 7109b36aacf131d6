//! Metrics on the data path's activity since the process started, and on its memory use.
//!
//! A *blob* is the stored bytes of one PUT or part. An *owed* fragment is one that repair must
//! still write.

use holdfast_erasure::{Blobs, Counters};

use super::page::{Page, Row, counter, gauge, label};

const ACTIVITY: [Row<Counters>; 8] = [
    counter(
        "holdfast_blobs_put_total",
        "Blobs made durable on their write quorum.",
        |counters| counters.blobs_put,
    ),
    counter(
        "holdfast_fragments_owed_total",
        "Fragments that were not durable when their write was acknowledged.",
        |counters| counters.fragments_owed,
    ),
    counter(
        "holdfast_fragments_replaced_total",
        "Fragments that a spare drive took over during a write.",
        |counters| counters.fragments_replaced,
    ),
    counter(
        "holdfast_drive_reads_total",
        "Block reads sent to drives.",
        |counters| counters.reads,
    ),
    counter(
        "holdfast_drive_reads_late_total",
        "Block reads that were so slow that other drives were read too.",
        |counters| counters.reads_late,
    ),
    counter(
        "holdfast_drive_reads_failed_total",
        "Block reads that failed.",
        |counters| counters.reads_failed,
    ),
    counter(
        "holdfast_rebuilt_blocks_total",
        "Blocks that reads reconstructed because a fragment was missing, damaged, slow or farther away.",
        |counters| counters.blocks_rebuilt,
    ),
    counter(
        "holdfast_rotten_blocks_total",
        "Blocks that did not match their checksum.",
        |counters| counters.blocks_rotten,
    ),
];

/// The input of each row is the used bytes and the limit of one kind of request.
const MEMORY: [Row<(u64, u64)>; 2] = [
    gauge(
        "holdfast_memory_used_bytes",
        "Memory that requests hold; `for` is `reads`, `writes` or `documents`.",
        |(used_bytes, _)| *used_bytes,
    ),
    gauge(
        "holdfast_memory_limit_bytes",
        "Memory budget of requests; `for` is `reads`, `writes` or `documents`.",
        |(_, limit_bytes)| *limit_bytes,
    ),
];

const TRAFFIC: [Row<u64>; 1] = [counter(
    "holdfast_zone_traffic_bytes_total",
    "Fragment bytes between this process in `zone` (empty without `[cluster] zone`) and storage nodes in `node_zone`; `direction` is `read` or `write`.",
    |bytes| *bytes,
)];

pub(super) fn export(blobs: &Blobs, page: &mut Page) {
    page.export(&ACTIVITY, blobs.counters());
    let traffic = blobs.traffic().into_iter().flat_map(|zone_pair| {
        let process_zone = zone_pair.own_zone.unwrap_or_default();
        let zones = [
            label("zone", process_zone),
            label("node_zone", zone_pair.node_zone),
        ]
        .join(",");
        [
            ("read", zone_pair.read_bytes),
            ("write", zone_pair.written_bytes),
        ]
        .map(|(direction, bytes)| (format!("{zones},{}", label("direction", direction)), bytes))
    });
    page.export_each(&TRAFFIC, traffic);
    let memory = blobs.memory_use();
    let sample = |kind, used_bytes| (label("for", kind), (used_bytes, memory.limit_bytes));
    page.export_each(
        &MEMORY,
        [
            sample("reads", memory.reads_bytes),
            sample("writes", memory.writes_bytes),
            sample("documents", memory.documents_bytes),
        ],
    );
}
