//! A request timeout that is extended as the request makes progress.
//!
//! Sockets and proxies buffer megabytes of an upload at once. A slow link then needs minutes to
//! send them, during which the sender sees no progress. Each byte handed to the socket therefore
//! extends the timeout by the time it takes on the slowest supported link.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{LONGEST_UPLOAD_STALL, STALL_TIMEOUT};
use crate::Error;

const SLOWEST_BYTES_PER_SECOND: f64 = 2048.0;

pub(super) struct Deadline {
    stall: Duration,
    /// The time of the last progress, and how long the buffers may take to drain from then.
    progress: Mutex<(Instant, Duration)>,
}

impl Deadline {
    pub(super) fn new(stall: Duration) -> Self {
        Self {
            stall,
            progress: Mutex::new((Instant::now(), Duration::ZERO)),
        }
    }

    pub(super) fn sent(&self, len: usize) {
        let mut progress = self.progress.lock();
        let drain = progress.1.saturating_sub(progress.0.elapsed())
            + Duration::from_secs_f64(len as f64 / SLOWEST_BYTES_PER_SECOND);
        *progress = (
            Instant::now(),
            drain.min(LONGEST_UPLOAD_STALL.saturating_sub(STALL_TIMEOUT)),
        );
    }

    pub(super) async fn expired(&self) -> Error {
        loop {
            let (at, drain) = *self.progress.lock();
            let allowed = drain + self.stall;
            if at.elapsed() >= allowed {
                return Error::Stalled(allowed.as_secs());
            }
            sleep_until(at + allowed).await;
        }
    }
}
