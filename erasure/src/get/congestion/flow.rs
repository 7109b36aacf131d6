//! A *flow* is one reader's use of a *route*, the shared path to a region's far (high-latency)
//! drives. It tracks the reader's position in the route's fair queue, and the rate at which it
//! consumes bytes. A *call* is one read request to a drive.

use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{DriveId, DriveState, FragmentStore, StoreError};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Permit, Route};

pub(crate) struct Flow {
    pub(crate) route: Arc<Route>,
    virtual_time: Mutex<u64>,
    recent: Mutex<ConsumptionStats>,
}

/// Exponentially decaying sums, with the duration of [`CALLS_AHEAD`] consecutive calls as the time
/// constant.
#[derive(Clone, Copy)]
struct ConsumptionStats {
    as_of: Instant,
    consumed_bytes: f64,
    elapsed_secs: f64,
    /// The part of `elapsed_secs` in which the reader waited for blocks.
    waited_secs: f64,
}

impl Flow {
    pub(crate) fn new(route: Arc<Route>) -> Self {
        Self {
            route,
            virtual_time: Mutex::new(0),
            recent: Mutex::new(ConsumptionStats {
                as_of: Instant::now(),
                consumed_bytes: 0.0,
                elapsed_secs: 0.0,
                waited_secs: 0.0,
            }),
        }
    }

    /// Queues a call for `bytes` immediately, and returns a future that waits for its turn. The
    /// future fails if the drive's node goes offline meanwhile, because the queue of a dead link
    /// hardly moves.
    pub(crate) fn admit(
        &self,
        store: Arc<dyn FragmentStore>,
        drive: DriveId,
        bytes: u64,
    ) -> impl Future<Output = Result<Permit, StoreError>> + Send + use<> {
        let route = Arc::clone(&self.route);
        let mut admitted = route.enqueue(&mut self.virtual_time.lock(), bytes);
        async move {
            let _keeps_the_queue = route;
            loop {
                if let Ok(permit) = timeout(CHECK_NODE_EVERY, &mut admitted).await {
                    return Ok(permit.expect("a route drops only cancelled calls"));
                }
                if store.round_trip_to(drive).is_none() {
                    return Err(StoreError::Unavailable {
                        drive,
                        state: DriveState::NotResponding,
                        reason: "its node has stopped responding".to_owned(),
                    });
                }
            }
        }
    }

    /// Records that the reader received a block after waiting `waited` for it.
    pub(crate) fn consume(&self, bytes: usize, waited: Duration) {
        let mut recent = self.recent_now();
        recent.consumed_bytes += bytes as f64;
        recent.waited_secs += waited.as_secs_f64();
        *self.recent.lock() = recent;
    }

    /// Returns the read-ahead that the reader needs: the bytes that it would consume during
    /// [`CALLS_AHEAD`] calls if it never had to wait.
    pub(crate) fn demand_bytes(&self) -> u64 {
        let recent = self.recent_now();
        let waiting_share = recent.waited_secs / recent.elapsed_secs.max(f64::EPSILON);
        let speedup = 1.0 / (1.0 - waiting_share.min(MAX_WAITING_SHARE));
        let buffered_bytes = recent.consumed_bytes.min(BUFFERED_BYTES);
        (buffered_bytes + (recent.consumed_bytes - buffered_bytes) * speedup) as u64
    }

    fn recent_now(&self) -> ConsumptionStats {
        let (before, now) = (*self.recent.lock(), Instant::now());
        let (elapsed, span) = (now - before.as_of, self.route.latency() * CALLS_AHEAD);
        let decay = (-elapsed.div_duration_f64(span)).exp();
        ConsumptionStats {
            as_of: now,
            consumed_bytes: before.consumed_bytes * decay,
            elapsed_secs: before.elapsed_secs * decay + elapsed.as_secs_f64(),
            waited_secs: before.waited_secs * decay,
        }
    }
}

/// A reader should read ahead what it consumes during this many average calls. More than one is
/// needed because some calls are slower than the average.
const CALLS_AHEAD: u32 = 3;
/// Caps the share of time that a reader is assumed to have waited. A read-ahead that is too small
/// can thus grow up to sixteenfold with each round of calls. It must grow that fast because, on new
/// connections, one round takes six round trips.
const MAX_WAITING_SHARE: f64 = 15.0 / 16.0;
/// The first bytes consumed, up to this many, are not scaled up in `demand_bytes`. Even a slow
/// client's socket buffers absorb this much at once, so they say nothing about its speed.
const BUFFERED_BYTES: f64 = (2 << 20) as f64;
const CHECK_NODE_EVERY: Duration = Duration::from_millis(500);
