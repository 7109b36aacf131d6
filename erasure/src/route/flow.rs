//! One reader on a route: its place in the fair queue, and how fast it consumes the bytes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{DriveId, DriveState, FragmentStore, StoreError};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Permit, Route};

/// See the module.
pub(crate) struct Flow {
    pub(crate) route: Arc<Route>,
    turn: Mutex<u64>,
    /// An exponentially decaying sum of the consumed bytes, and when it was computed.
    consumed: Mutex<(f64, Instant)>,
}

impl Flow {
    pub(crate) fn new(route: Arc<Route>) -> Self {
        Self {
            route,
            turn: Mutex::new(0),
            consumed: Mutex::new((0.0, Instant::now())),
        }
    }

    /// Queues a call for `bytes` at once, and waits for its turn. Fails if the drive's node goes offline meanwhile, as
    /// the call would have: on a dead link the queue hardly moves.
    pub(crate) fn admit(
        &self,
        store: Arc<dyn FragmentStore>,
        drive: DriveId,
        bytes: u64,
    ) -> impl Future<Output = Result<Permit, StoreError>> + Send + use<> {
        let route = Arc::clone(&self.route);
        let mut admitted = route.enqueue(&mut self.turn.lock(), bytes);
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

    pub(crate) fn consume(&self, bytes: usize) {
        let sum = self.demand_bytes() as f64 + bytes as f64;
        *self.consumed.lock() = (sum, Instant::now());
    }

    /// The read-ahead that the reader's speed needs: the bytes that it consumes during [`CALLS_AHEAD`] calls in a row.
    pub(crate) fn demand_bytes(&self) -> u64 {
        let (sum, as_of) = *self.consumed.lock();
        let span = self.route.latency() * CALLS_AHEAD;
        (sum * (-as_of.elapsed().div_duration_f64(span)).exp()) as u64
    }
}

/// Covers calls that take longer than the average, and doubles a read-ahead that is too short with each round trip.
const CALLS_AHEAD: u32 = 3;
const CHECK_NODE_EVERY: Duration = Duration::from_millis(500);
