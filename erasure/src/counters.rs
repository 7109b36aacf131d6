//! Counters of the data path's activity since the process started, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A snapshot of the counters since the process started.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: u64,)*
        }

        /// The live, atomic counters.
        #[derive(Debug, Default)]
        pub(crate) struct LiveCounters {
            $(pub(crate) $name: Count,)*
        }

        impl LiveCounters {
            pub(crate) fn read(&self) -> Counters {
                Counters { $($name: self.$name.0.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Blobs written by puts.
    blobs_put,
    /// Data bytes of the blobs written by puts.
    bytes_put,
    /// Data bytes that puts have sent to drives, including those of unfinished and failed puts.
    bytes_sent,
    /// Fragments that were not yet durable when their put returned its receipt.
    fragments_owed,
    /// Fragments that were redirected to a spare drive.
    fragments_replaced,
    /// Data bytes returned by reads.
    bytes_got,
    /// Block read requests sent to drives.
    reads,
    /// Read requests that were late and were hedged on other drives.
    reads_late,
    /// Read requests that failed.
    reads_failed,
    /// Requests for drives to load blocks into their page cache.
    prefetches,
    /// Blocks that were rebuilt from other blocks.
    blocks_rebuilt,
    /// Blocks that did not match their checksums.
    blocks_rotten,
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, number: usize) {
        self.0.fetch_add(number as u64, Ordering::Relaxed);
    }
}
