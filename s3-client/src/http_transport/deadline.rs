//! The timeout of a request, which moves with its progress.
//!
//! Sockets and proxies take megabytes of an upload at once, and a slow line then needs minutes in which the sender sees
//! nothing. So each byte that is handed over earns the time that the slowest supported line needs for it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{LONGEST_UPLOAD_STALL, STALL};
use crate::Error;

const SLOWEST_BYTES_PER_SECOND: f64 = 2048.0;

pub(super) struct Deadline {
    stall: Duration,
    /// The last progress, and how long the buffers may take to drain from then.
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
            drain.min(LONGEST_UPLOAD_STALL.saturating_sub(STALL)),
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
