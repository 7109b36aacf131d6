//! Per-drive activity counters for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A drive's counters. Those of its activity begin when the process starts.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct DriveStats {
            $($(#[$doc])* pub $name: u64,)*
        }

        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Counter,)*
        }

        impl Counters {
            pub(crate) fn snapshot(&self) -> DriveStats {
                DriveStats { $($name: self.$name.0.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Fragment bytes read, whether verified or not.
    read_bytes,
    /// Bytes written to files and segments, including headers and padding.
    written_bytes,
    /// Fragments made durable.
    commits,
    /// Fragments deleted.
    deletes,
    /// File system calls of any kind.
    disk_calls,
    /// Syncs of files and segments.
    file_syncs,
    /// Syncs of directories.
    folder_syncs,
    /// Small writes and deletes that shared another operation's sync. Not counted in `file_syncs`.
    shared_syncs,
    /// Failed disk reads.
    read_errors,
    /// Failed disk writes, renames and removals.
    write_errors,
    /// Failed disk syncs.
    sync_errors,
    /// Blocks that did not match their checksum.
    bad_blocks,
    /// Fragments whose header was corrupt or belonged to another fragment.
    bad_headers,
    /// Damaged byte ranges that the segment scan found when the drive was last opened.
    bad_records,
    /// Current memory use of the index in bytes, excluding allocator overhead.
    index_bytes,
    /// Segments removed by compaction.
    compactions,
    /// Fragments that the scrub read completely.
    scrubbed_fragments,
    /// Bytes that the scrub read.
    scrubbed_bytes,
    /// Fragments that the scrub found missing or corrupt.
    scrub_findings,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn one(&self) {
        self.add(1);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}
