//! In-memory drives behind a simulated link, whose queue is first in, first out and never drops a
//! packet.

use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{
    Deleted, Drive, DriveId, FragmentHeader, FragmentId, FragmentStore, FragmentWriter, ReadBlocks,
    RoundTrip, StoreError,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(100);

pub(super) struct Link {
    store: MemoryStore,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) bytes_per_sec: u64,
    /// Drives that are not behind the link.
    pub(super) near: Vec<DriveId>,
    /// The queueing delay caused by other traffic.
    pub(super) foreign_queue: Duration,
    /// The delay that busy CPUs add to each status request.
    pub(super) status_delay: Duration,
    /// If set, calls need TCP connections. Holds the congestion windows of the idle connections, in
    /// bytes.
    pub(super) connections: Option<Vec<u64>>,
    pub(super) is_cut: bool,
    pub(super) carried_bytes: u64,
    busy_until: Instant,
    /// When each status request was sent, and how long it waited.
    polls: Vec<(Instant, Duration)>,
}

impl Link {
    pub(super) fn new(store: MemoryStore, bytes_per_sec: u64) -> Arc<Self> {
        let state = Mutex::new(State {
            bytes_per_sec,
            near: Vec::new(),
            foreign_queue: Duration::ZERO,
            status_delay: Duration::ZERO,
            connections: None,
            is_cut: false,
            carried_bytes: 0,
            busy_until: Instant::now(),
            polls: vec![(Instant::now(), Duration::ZERO)],
        });
        let link = Arc::new(Self { store, state });
        tokio::spawn(Arc::clone(&link).poll());
        link
    }

    async fn poll(self: Arc<Self>) {
        loop {
            sleep(Duration::from_secs(1)).await;
            let sent = Instant::now();
            self.carry(0).await;
            let delay = self.state.lock().status_delay;
            sleep(delay).await;
            self.state
                .lock()
                .polls
                .push((sent, sent.elapsed() - ROUND_TRIP));
        }
    }

    /// Simulates a call. A new connection takes two round trips with TLS, and then doubles its
    /// window with each round trip.
    async fn call(&self, mut bytes: u64) {
        let idle = self.state.lock().connections.as_mut().map(Vec::pop);
        let Some(idle) = idle else {
            return self.carry(bytes).await;
        };
        if idle.is_none() {
            self.carry(0).await;
            self.carry(0).await;
        }
        let mut window = idle.unwrap_or(10 * 1448);
        while bytes > 0 {
            let sent = window.min(bytes);
            self.carry(sent).await;
            (bytes, window) = (bytes - sent, window.max(2 * sent));
        }
        self.state.lock().connections.as_mut().unwrap().push(window);
    }

    async fn carry(&self, bytes: u64) {
        let arrival = {
            let mut state = self.state.lock();
            let takes = Duration::from_secs_f64(bytes as f64 / state.bytes_per_sec as f64);
            state.busy_until = state.busy_until.max(Instant::now()) + takes;
            state.busy_until + ROUND_TRIP + state.foreign_queue
        };
        sleep_until(arrival).await;
        self.state.lock().carried_bytes += bytes;
    }

    pub(super) fn queued_bytes(&self) -> u64 {
        let state = self.state.lock();
        let wait = state.busy_until.saturating_duration_since(Instant::now());
        (wait.as_secs_f64() * state.bytes_per_sec as f64) as u64
    }
}

#[boxed]
impl FragmentStore for Link {
    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        let read = self.store.read(drive, header, first, count).await?;
        if !self.state.lock().near.contains(&drive) {
            self.call(read.blocks.iter().flatten().map(|it| it.len() as u64).sum())
                .await;
        }
        Ok(read)
    }

    fn round_trip_to(&self, drive: DriveId) -> Option<RoundTrip> {
        let state = self.state.lock();
        let (sent, waited) = *state.polls.last()?;
        let least = state.polls.iter().rev().take(16).map(|it| it.1).min()?;
        let (shortest, queueing) = match state.near.contains(&drive) {
            true => (Duration::ZERO, Duration::ZERO),
            false => (ROUND_TRIP + least, waited - least),
        };
        let age = sent.elapsed();
        (!state.is_cut).then_some(RoundTrip {
            shortest,
            queueing,
            age,
        })
    }

    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        self.store.create(drive, header).await
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        self.store.stat(drive, id).await
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        self.store.delete(drive, id).await
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        self.store.list(drive, after, limit).await
    }

    fn drives(&self) -> Vec<Drive> {
        self.store.drives()
    }

    fn is_remote(&self) -> bool {
        true
    }
}
