//! Congestion control for reads from far (high-latency) drives. All reads of a process from one
//! region share a *route*.
//!
//! A *call* is one read request to a drive. It waits here until it fits into the route's window of
//! bytes in flight (`congestion/window.rs`). The queue for a saturated link therefore forms in this
//! process, where it delays no other traffic and counts towards no timeout. Waiting calls are
//! admitted by self-clocked fair queueing, so each [`Flow`] gets the same share of the bytes,
//! however far it reads ahead.

mod flow;
mod window;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{FragmentStore, Region, RoundTrip};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::flow::Flow;
use self::window::{Sample, Window};
use crate::blobs::Blobs;
use crate::health::HEDGE_FAR_MAX;

/// The routes of a process.
#[derive(Default)]
pub(crate) struct Routes(Mutex<HashMap<Region, Arc<Route>>>);

pub(crate) struct Route(Mutex<State>);

struct State {
    window: Window,
    in_flight_bytes: u64,
    waiting_bytes: u64,
    delivered_bytes: u64,
    /// Ordered by turn (virtual finish time), then by arrival.
    waiting: BTreeMap<(u64, u64), Waiter>,
    arrivals: u64,
    /// The turn of the call that was admitted last.
    virtual_time: u64,
    observed_at: Instant,
}

struct Waiter {
    bytes: u64,
    waited: bool,
    admit: oneshot::Sender<Permit>,
}

/// A call's part of the window, which is released on drop.
pub(crate) struct Permit {
    route: Arc<Route>,
    bytes: u64,
    is_in_window: bool,
    waited: bool,
    admitted_at: Instant,
    /// The route's delivered bytes and rate at the time of admission.
    delivered_bytes: u64,
    rate: f64,
}

/// Returns whether reads from a drive with this round-trip time go through a route.
pub(crate) fn is_far(store: &dyn FragmentStore, round_trip: Duration) -> bool {
    round_trip >= FAR_ZONE_ROUND_TRIP
        || (round_trip >= FAR_REGION_ROUND_TRIP && store.region_count() > 1)
}

impl Routes {
    pub(crate) fn to(&self, region: &Region, round_trip: Duration) -> Arc<Route> {
        let mut routes = self.0.lock();
        let route = routes.entry(region.clone());
        Arc::clone(route.or_insert_with(|| Arc::new(Route::new(round_trip))))
    }
}

impl Blobs {
    /// Returns the rate of this process's far reads from a region in bytes per second, or 0 while
    /// there are none.
    pub fn far_rate(&self, region: &Region) -> u64 {
        let route = self.shared.routes.0.lock().get(region).cloned();
        let route = route.filter(|it| it.requested_bytes() > 0);
        route.map_or(0, |it| it.0.lock().window.rate() as u64)
    }
}

impl Route {
    fn new(round_trip: Duration) -> Self {
        Self(Mutex::new(State {
            window: Window::new(round_trip),
            in_flight_bytes: 0,
            waiting_bytes: 0,
            delivered_bytes: 0,
            waiting: BTreeMap::new(),
            arrivals: 0,
            virtual_time: 0,
            observed_at: Instant::now(),
        }))
    }

    pub(crate) fn window_bytes(&self) -> u64 {
        self.0.lock().window.bytes()
    }

    pub(crate) fn in_flight_bytes(&self) -> u64 {
        self.0.lock().in_flight_bytes
    }

    /// Returns the bytes in flight plus the bytes of the calls that wait for the window.
    pub(crate) fn requested_bytes(&self) -> u64 {
        let state = self.0.lock();
        state.in_flight_bytes + state.waiting_bytes
    }

    fn latency(&self) -> Duration {
        self.0.lock().window.latency()
    }

    /// Adjusts the window from the round trips of the status requests that each node gets every
    /// second. `nodes` has the latest one for some nodes behind the route. Uses the median, because
    /// a busy node or a lost packet delays only one of the requests.
    pub(crate) fn observe(&self, nodes: impl Iterator<Item = RoundTrip>) {
        if self.0.lock().observed_at.elapsed() < OBSERVE_EVERY {
            return;
        }
        let mut nodes: Vec<_> = nodes.collect();
        nodes.sort_unstable_by_key(|it| it.queueing);
        let mut state = self.0.lock();
        state.observed_at = Instant::now();
        if let Some(median) = nodes.get(nodes.len() / 2) {
            state.window.observe(*median);
        }
    }

    /// Queues a call behind the previous call of its flow, and advances the flow's `virtual_time`.
    fn enqueue(self: &Arc<Self>, virtual_time: &mut u64, bytes: u64) -> oneshot::Receiver<Permit> {
        let (admit, admitted) = oneshot::channel();
        let mut state = self.0.lock();
        *virtual_time = state.virtual_time.max(*virtual_time) + bytes;
        state.arrivals += 1;
        state.waiting_bytes += bytes;
        let (key, waited) = ((*virtual_time, state.arrivals), state.is_full());
        let waiter = Waiter {
            bytes,
            waited,
            admit,
        };
        state.waiting.insert(key, waiter);
        drop(state);
        self.admit_waiters();
        admitted
    }

    fn admit_waiters(self: &Arc<Self>) {
        // Send without holding the lock, because dropping the permit of a cancelled call acquires
        // it.
        while let Some((admit, permit)) = self.next_permit() {
            drop(admit.send(permit));
        }
    }

    fn next_permit(self: &Arc<Self>) -> Option<(oneshot::Sender<Permit>, Permit)> {
        let mut state = self.0.lock();
        while !state.is_full() {
            let ((virtual_time, _), waiter) = state.waiting.pop_first()?;
            state.waiting_bytes -= waiter.bytes;
            if waiter.admit.is_closed() {
                continue;
            }
            state.virtual_time = virtual_time;
            state.in_flight_bytes += waiter.bytes;
            let permit = Permit {
                route: Arc::clone(self),
                bytes: waiter.bytes,
                is_in_window: true,
                waited: waiter.waited,
                admitted_at: Instant::now(),
                delivered_bytes: state.delivered_bytes,
                rate: state.window.rate(),
            };
            return Some((waiter.admit, permit));
        }
        None
    }
}

impl State {
    fn is_full(&self) -> bool {
        self.in_flight_bytes >= self.window.bytes()
    }
}

impl Permit {
    /// Records that the call's bytes have arrived.
    pub(crate) fn delivered(self) {
        let mut state = self.route.0.lock();
        state.delivered_bytes += self.bytes;
        let sample = Sample {
            bytes: self.bytes,
            took: self.admitted_at.elapsed(),
            delivered_bytes: state.delivered_bytes - self.delivered_bytes,
            waited: self.waited,
        };
        state.window.record(sample);
    }

    /// Waits until the call is late, which is after `hedge_after` plus twice the transfer time of the
    /// bytes in flight. The call then stops counting towards the window, so that a hanging drive
    /// can't block the route.
    pub(crate) async fn late(&mut self, hedge_after: Duration) {
        sleep_until(self.admitted_at + hedge_after).await;
        let transfer_secs = self.route.0.lock().in_flight_bytes as f64 / self.rate;
        let allowed = hedge_after + Duration::from_secs_f64(2.0 * transfer_secs);
        sleep_until(self.admitted_at + allowed.min(HEDGE_FAR_MAX)).await;
        {
            let mut state = self.route.0.lock();
            if state.delivered_bytes == self.delivered_bytes {
                state.window.forget_rate();
            }
        }
        self.leave_window();
    }

    fn leave_window(&mut self) {
        if std::mem::take(&mut self.is_in_window) {
            self.route.0.lock().in_flight_bytes -= self.bytes;
            self.route.admit_waiters();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.leave_window();
    }
}

/// Round-trip time from which a drive is far in a store with several regions. A link between
/// regions may have low bandwidth even if its latency is low.
const FAR_REGION_ROUND_TRIP: Duration = Duration::from_millis(3);
/// Round-trip time from which a drive is far even in a store with one region. Below it, the fixed
/// read-ahead achieves 400 MB/s without congestion control, and the delay may come from busy CPUs
/// and not from distance.
const FAR_ZONE_ROUND_TRIP: Duration = Duration::from_millis(10);
const OBSERVE_EVERY: Duration = Duration::from_millis(100);
