//! Detects whether a process has almost no client traffic, in which case repair need not be
//! throttled.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::blobs::Blobs;

/// A process is idle below this rate. Health probes and a few small requests stay below it, and one
/// video stream is above it.
const IDLE_BYTES_PER_SECOND: f64 = 500_000.0;
/// Fixed cost that each request adds to its transferred bytes.
const REQUEST_BYTES: u64 = 128 << 10;
/// Minimum interval over which the rate is measured.
const MIN_INTERVAL: Duration = Duration::from_secs(2);

/// The last sample of a process's load.
pub(crate) struct Activity(Mutex<Sample>);

struct Sample {
    at: Instant,
    bytes: u64,
    is_idle: bool,
}

impl Default for Activity {
    fn default() -> Self {
        Self(Mutex::new(Sample {
            at: Instant::now(),
            bytes: 0,
            is_idle: false,
        }))
    }
}

impl Blobs {
    /// Returns whether this process read and wrote almost nothing in the latest sampling interval.
    /// Rebuilds do not count.
    pub fn is_idle(&self) -> bool {
        let mut last = self.shared.activity.0.lock();
        let elapsed = last.at.elapsed();
        if elapsed >= MIN_INTERVAL {
            let counters = self.counters();
            let requests = counters.blobs_put + self.readers().begun();
            let bytes = counters.bytes_sent + counters.bytes_got + requests * REQUEST_BYTES;
            let rate = (bytes - last.bytes) as f64 / elapsed.as_secs_f64();
            *last = Sample {
                at: Instant::now(),
                bytes,
                is_idle: rate < IDLE_BYTES_PER_SECOND,
            };
        }
        last.is_idle
    }
}
