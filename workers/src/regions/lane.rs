//! Limits how many blob copies between regions run concurrently. Each source region has two *lanes*
//! (queues with their own limits): one for small blobs and one for large blobs.
//!
//! A copy counts as *admitted* from the transaction that reserves its drives to the one that
//! commits it. A small copy spends most of that time waiting for the database and holds no data. So
//! a lane admits as many bytes as arrive in several seconds at the [measured rate](DeliveryRate).
//! That amount is its *window*. Fewer copies may *transfer* data at once, which bounds memory and
//! requests to the nodes. [`Blobs`] bounds the bytes in flight on the link, for all reads together.
//!
//! A copy has one of three priorities ([`CopyPriority`]): a request waits for it, it belongs to a
//! new write, or it belongs to an older object. One copy of each priority can always run, so that
//! copying huge old blobs never blocks new writes.
//!
//! *Helpers* are the region's other worker processes. The *spool* is the region's cache of blocks
//! that were recently read from other regions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_metadata::regions::CopyPriority;
use holdfast_metadata::regions::copying::QueuedCopy;
use holdfast_types::Region;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::batch::SmallReads;
use super::rate::{DeliveryRate, SampleStart};

/// Maximum size of a small blob.
pub(super) const SMALL_BYTES: u64 = 1 << 20;
/// Every blob counts as at least this size, because its metadata rows cross the link too.
const MIN_COUNTED_BYTES: u64 = 4 << 10;
/// Without helpers, an admitted blob counts as at most this size, so that many huge blobs are
/// copied concurrently.
const MAX_COUNTED_BYTES: u64 = 16 << 20;
/// Maximum admitted copies. A copy stays admitted for almost two seconds if the database is 100 ms
/// away.
const MAX_ADMITTED: u64 = 4096;
/// Under a bandwidth limit, a lane admits this many seconds of data. Admitting more would only
/// delay each copy.
const ADMITTED_SECONDS: u64 = 2;
/// Number of copies that are always admitted, so that one huge blob does not block all buckets.
const MIN_ADMITTED: u64 = 2;
/// A lane's transfer permits. A transfer takes one per [`PERMIT_BYTES`] of its blob and at most
/// four, so 16 to 64 transfers run concurrently.
const PERMITS: usize = 64;
const PERMIT_BYTES: u64 = 256 << 10;
/// The window is the bytes that arrive in [`ADMITTED_SECONDS`] plus this many round trips. The
/// round trips allow for a copy's database transactions.
const ADMITTED_ROUND_TRIPS: u32 = 25;
/// This time plus `BEGIN_ROUND_TRIPS` round trips is the most that a copy needs from its admission
/// to its first bytes, even on a saturated link.
const BEGIN_TIME: Duration = Duration::from_secs(1);
const BEGIN_ROUND_TRIPS: u32 = 10;
const MAX_ROUND_TRIP: Duration = Duration::from_millis(600);
const MIN_WINDOW_BYTES: u64 = 2 << 20;
const MAX_WINDOW_BYTES: u64 = 512 << 20;
/// Fast reads from the spool raise the window only up to this size, because the next copies may
/// miss the spool and cross a slow link.
const MAX_SPOOLED_WINDOW_BYTES: u64 = 64 << 20;

/// Identifies the lane for a blob.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LaneId {
    /// The blob is no longer needed, or no region that stores it is reachable.
    NoSource,
    Small(Region),
    Large(Region),
}

impl LaneId {
    /// Returns the lane of the nearest reachable region that stores the blob.
    pub(super) fn of(pending_copy: &QueuedCopy, blobs: &Blobs) -> Self {
        let mut locations = pending_copy.places.clone();
        blobs.sort_nearest_first(&mut locations);
        match locations
            .first()
            .filter(|it| pending_copy.is_needed && blobs.is_reachable(it))
        {
            None => Self::NoSource,
            Some(location) if pending_copy.len <= SMALL_BYTES => {
                Self::Small(location.placement.region.clone())
            }
            Some(location) => Self::Large(location.placement.region.clone()),
        }
    }
}

/// Whether other workers may take the copies that a lane does not admit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Alone,
    WithHelpers,
}

/// Admission control for the small or the large copies from one source region.
pub(super) struct Lane {
    id: LaneId,
    load: Mutex<Load>,
    transferring: Semaphore,
    small_reads: SmallReads,
}

#[derive(Default)]
struct Load {
    /// Number of admitted copies of each priority.
    admitted: [u64; CopyPriority::ALL.len()],
    /// Total size of the admitted copies, counting each up to [`MAX_COUNTED_BYTES`].
    counted_bytes: u64,
    /// Bytes that the admitted copies have yet to read.
    unread_bytes: u64,
    link_rate: DeliveryRate,
    spool_rate: DeliveryRate,
    /// See [`Lane::set_route_rate`].
    route_rate: u64,
    round_trip: Duration,
}

impl Load {
    fn count(&self) -> u64 {
        self.admitted.iter().sum()
    }

    fn window(&self) -> u64 {
        let time = Duration::from_secs(ADMITTED_SECONDS) + self.round_trip * ADMITTED_ROUND_TRIPS;
        self.bytes_in(time)
    }

    fn bytes_in(&self, time: Duration) -> u64 {
        let link_bytes = match self.route_rate {
            0 => self.link_rate.bytes_in(time),
            rate => (rate as f64 * time.as_secs_f64()) as u64,
        };
        let spool_bytes = self.spool_rate.bytes_in(time).min(MAX_SPOOLED_WINDOW_BYTES);
        link_bytes
            .max(spool_bytes)
            .clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES)
    }
}

impl Lane {
    pub(super) fn new(id: LaneId) -> Arc<Self> {
        Arc::new(Self {
            id,
            load: Mutex::default(),
            transferring: Semaphore::new(PERMITS),
            small_reads: SmallReads::new(),
        })
    }

    pub(super) const fn id(&self) -> &LaneId {
        &self.id
    }

    pub(super) const fn source(&self) -> Option<&Region> {
        match &self.id {
            LaneId::NoSource => None,
            LaneId::Small(region) | LaneId::Large(region) => Some(region),
        }
    }

    /// Gives a lane of large copies the rate of the network route to its source
    /// ([`Blobs::far_rate`]). A rate other than 0 replaces the lane's own measurement. Large copies
    /// consume their blocks late and in bursts, so the lane's measurement is too low on a fast link
    /// and too high on a slow one. Lanes of small copies ignore the call, because the route's rate
    /// is not measured for their batched reads.
    pub(super) fn set_route_rate(&self, bytes_per_second: u64) {
        if matches!(self.id, LaneId::Large(_)) {
            self.load.lock().route_rate = bytes_per_second;
        }
    }

    /// Returns whether the lane is about to run out of work: its copies will have read everything
    /// by the time that a new copy could start reading. Admitting a copy any earlier slows the
    /// others, because they share the link equally. For small copies the threshold is the entire
    /// window, because most of their time goes to transactions.
    pub(super) fn is_running_out(&self) -> bool {
        let load = self.load.lock();
        let bytes = match self.id {
            LaneId::Large(_) => load.bytes_in(BEGIN_TIME + load.round_trip * BEGIN_ROUND_TRIPS),
            LaneId::Small(_) | LaneId::NoSource => load.window(),
        };
        load.count() < MAX_ADMITTED && load.unread_bytes < bytes
    }

    /// Returns whether a less urgent copy may be admitted, in addition to [`Lane::has_capacity`].
    /// It is stricter, to keep the link free for the blobs that a safe point (a fully replicated
    /// snapshot) is waiting for.
    pub(super) fn has_spare_capacity(&self, priority: CopyPriority) -> bool {
        let load = self.load.lock();
        let is_guaranteed = load.admitted[priority as usize] == 0 || load.count() < MIN_ADMITTED;
        drop(load);
        is_guaranteed || self.is_running_out()
    }

    /// Returns how many bytes the lane admits without a bandwidth limit.
    pub(super) fn window_bytes(&self) -> u64 {
        self.load.lock().window()
    }

    /// Returns whether the link would go idle within seconds without more copies.
    pub(super) fn needs_work(&self) -> bool {
        let load = self.load.lock();
        load.count() < MAX_ADMITTED && load.unread_bytes < load.window()
    }

    /// Returns whether another copy may be admitted. `limit` is in bytes per second.
    pub(super) fn has_capacity(
        &self,
        priority: CopyPriority,
        limit: Option<u64>,
        sharing: Sharing,
    ) -> bool {
        let load = self.load.lock();
        let window = load.window();
        let fits = match (limit, sharing) {
            // Copies without a source only fail or are cancelled, so they need no bandwidth.
            _ if self.id == LaneId::NoSource => load.count() < MAX_ADMITTED / 8,
            (Some(limit), _) => {
                load.counted_bytes < window.min(limit.saturating_mul(ADMITTED_SECONDS))
            }
            (None, Sharing::Alone) => load.counted_bytes.min(load.unread_bytes) < window,
            (None, Sharing::WithHelpers) => load.unread_bytes < window,
        };
        load.admitted[priority as usize] == 0
            || load.count() < MIN_ADMITTED
            || load.count() < MAX_ADMITTED && fits
    }

    /// Admits a copy. `round_trip` is the latest round-trip time to its source.
    pub(super) fn admit(
        self: &Arc<Self>,
        priority: CopyPriority,
        len: u64,
        round_trip: Duration,
    ) -> Slot {
        let (mut load, len) = (self.load.lock(), len.max(MIN_COUNTED_BYTES));
        load.round_trip = round_trip.min(MAX_ROUND_TRIP);
        load.admitted[priority as usize] += 1;
        load.counted_bytes += len.min(MAX_COUNTED_BYTES);
        load.unread_bytes += len;
        Slot {
            lane: Arc::clone(self),
            len,
            unread_bytes: AtomicU64::new(len),
            priority,
            is_first: load.admitted[priority as usize] == 1,
        }
    }
}

/// The starting points of one copy's rate samples.
pub(super) struct SampleStarts {
    link: SampleStart,
    spool: SampleStart,
}

/// A copy's admission to its lane. Dropping it frees the capacity.
pub(super) struct Slot {
    lane: Arc<Lane>,
    len: u64,
    unread_bytes: AtomicU64,
    priority: CopyPriority,
    /// Whether this was the only copy of its priority when it was admitted. Such a copy never waits
    /// for a transfer permit.
    is_first: bool,
}

impl Slot {
    pub(super) fn lane(&self) -> &LaneId {
        &self.lane.id
    }

    pub(super) fn small_reads(&self) -> &SmallReads {
        &self.lane.small_reads
    }

    pub(super) fn start_reading(&self) -> SampleStarts {
        let load = self.lane.load.lock();
        SampleStarts {
            link: load.link_rate.start(),
            spool: load.spool_rate.start(),
        }
    }

    /// Records a received block. Its `spooled_bytes` don't count towards the link's rate.
    pub(super) fn record(&self, start: &mut SampleStarts, bytes: u64, spooled_bytes: u64) {
        let mut load = self.lane.load.lock();
        let bytes = bytes
            .max(MIN_COUNTED_BYTES)
            .min(self.unread_bytes.load(Ordering::Relaxed));
        self.unread_bytes.fetch_sub(bytes, Ordering::Relaxed);
        load.unread_bytes -= bytes;
        let transferred_bytes = bytes.saturating_sub(spooled_bytes);
        load.link_rate.record(&mut start.link, transferred_bytes);
        load.spool_rate
            .record(&mut start.spool, bytes - transferred_bytes);
    }

    /// Waits until the copy may transfer.
    pub(super) async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        let permits = self.len.min(SMALL_BYTES).div_ceil(PERMIT_BYTES) as u32;
        if self.is_first {
            return self.lane.transferring.try_acquire_many(permits).ok();
        }
        let permit = self.lane.transferring.acquire_many(permits).await;
        Some(permit.expect("the semaphore is never closed"))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut load = self.lane.load.lock();
        load.admitted[self.priority as usize] -= 1;
        load.counted_bytes -= self.len.min(MAX_COUNTED_BYTES);
        load.unread_bytes -= *self.unread_bytes.get_mut();
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::FuturesUnordered;
    use futures::{FutureExt as _, StreamExt as _};
    use tokio::time::{Instant, sleep, sleep_until};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(100);

    fn lane() -> Arc<Lane> {
        Lane::new(LaneId::Large(Region::parse("east").unwrap()))
    }

    fn admit(lane: &Arc<Lane>, priority: CopyPriority, len: u64) -> Option<Slot> {
        lane.has_capacity(priority, None, Sharing::Alone)
            .then(|| lane.admit(priority, len, ROUND_TRIP))
    }

    /// Copies blobs over a simulated link. Returns the peak number of admitted copies.
    async fn peak(lane: &Arc<Lane>, bytes_per_second: u32, blobs: usize, len: u64) -> usize {
        let busy_until = &Mutex::new(Instant::now());
        let copy = |slot: Slot| async move {
            sleep(5 * ROUND_TRIP).await;
            let mut start = slot.start_reading();
            let sent = Instant::now().max(*busy_until.lock())
                + Duration::from_secs(len) / bytes_per_second;
            *busy_until.lock() = sent;
            sleep_until(sent + ROUND_TRIP).await;
            slot.record(&mut start, len, 0);
        };
        let (mut running, mut peak) = (FuturesUnordered::new(), 0);
        for _ in 0..blobs {
            running
                .extend(std::iter::from_fn(|| admit(lane, CopyPriority::Written, len)).map(copy));
            peak = running.len().max(peak);
            running.next().await;
        }
        peak
    }

    #[tokio::test(start_paused = true)]
    async fn the_copies_in_flight_follow_the_rate_of_the_link() {
        let (slow, fast, parts) = (625_000, 1_000_000_000, lane());
        assert_eq!(peak(&lane(), fast, 2000, 4096).await, 4096);
        assert!(peak(&lane(), slow, 2000, 4096).await < 750);
        assert_eq!(peak(&parts, fast, 200, 8 << 20).await, 64);
        peak(&parts, slow, 20, 8 << 20).await;
        assert_eq!(peak(&parts, slow, 20, 8 << 20).await, 2);
    }

    #[test]
    fn the_route_rate_sets_the_window_and_the_spare_capacity() {
        for (rate, spare, all) in [(2_500_000, 2, 4), (100_000_000, 64, 144)] {
            let (lane, len) = (lane(), 3 << 20);
            lane.set_route_rate(rate);
            let if_spare = || lane.has_spare_capacity(CopyPriority::Written).then_some(());
            let first = std::iter::from_fn(|| {
                if_spare().and_then(|()| admit(&lane, CopyPriority::Written, len))
            });
            let mut slots = Vec::from_iter(first);
            assert_eq!(slots.len(), spare);
            slots.extend(std::iter::from_fn(|| {
                admit(&lane, CopyPriority::Written, len)
            }));
            assert_eq!(slots.len(), all);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn spool_hits_raise_the_window_only_to_the_spool_limit() {
        let (lane, len) = (lane(), 8 << 20);
        let mut admitted = 0;
        for _ in 0..10 {
            let slots = Vec::from_iter(std::iter::from_fn(|| {
                admit(&lane, CopyPriority::Written, len)
            }));
            admitted = slots.len();
            sleep(2 * ROUND_TRIP).await;
            for slot in slots {
                slot.record(&mut slot.start_reading(), len, len);
            }
        }
        assert_eq!(admitted, 8);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_full_of_backfill_admits_one_copy_of_each_other_priority() {
        let (lane, huge) = (lane(), 5 << 30);
        peak(&lane, 1_000_000_000, 200, 8 << 20).await;
        let backfill = Vec::from_iter(std::iter::from_fn(|| {
            admit(&lane, CopyPriority::Older, huge)
        }));
        let _permits: Vec<_> = backfill
            .iter()
            .map(|it| it.permit().now_or_never())
            .collect();
        assert_eq!(lane.transferring.available_permits(), 0);
        for priority in [CopyPriority::Awaited, CopyPriority::Written] {
            let slot = admit(&lane, priority, huge).unwrap();
            assert!(slot.permit().now_or_never().is_some());
            assert!(admit(&lane, priority, huge).is_none());
        }
    }
}
