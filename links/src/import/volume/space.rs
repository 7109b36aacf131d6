//! Keeps the import of a stopped MinIO's files from filling the disk that this store may share with
//! them.
//!
//! Measurements of the free space lag behind the writes, so copies reserve their space in a ledger
//! that all imports of the process share. A bucket's whole size is reserved when its copy begins.
//! Each key then takes its part of that as a [`Reservation`]. The *headroom* is the space that
//! stays free for clients. A *release* is an import that deletes MinIO's files as it goes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Engine;

/// How long a write may take to show in the free space, which the drives measure every second.
pub(super) const MEASUREMENT_LAG: Duration = Duration::from_secs(2);
const MEASUREMENT_TTL: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A tenth of the capacity stays free for clients, up to this limit.
const MAX_HEADROOM: u64 = 20 << 30;

/// The free space and the capacity of a storage policy.
#[derive(Debug, Clone, Copy, Default)]
pub struct Room {
    /// The bytes of objects that still fit.
    pub free_bytes: u64,
    /// The raw size of the drives.
    pub capacity_bytes: u64,
}

/// Measures the space of the storage policy with the given name. Returns `None` if it can't be
/// measured now.
pub type RoomGauge = Box<dyn Fn(String) -> BoxFuture<'static, Option<Room>> + Send + Sync>;

/// The space that the imports of this process are about to use.
#[derive(Default)]
pub(crate) struct SpaceLedger {
    gauge: OnceLock<RoomGauge>,
    reserved: Mutex<ReservedBytes>,
}

#[derive(Default)]
struct ReservedBytes {
    /// Bytes reserved for the keys of admitted buckets whose copy has not begun.
    for_buckets: u64,
    in_flight: u64,
    /// Bytes of finished copies that a measurement may not include yet: those that ended in the
    /// current period of `MEASUREMENT_LAG`, and those of the previous period.
    recent: [u64; 2],
    period_began: Option<Instant>,
}

impl ReservedBytes {
    fn unmeasured_bytes(&mut self) -> u64 {
        let age = self.period_began.map_or(Duration::MAX, |it| it.elapsed());
        if age >= MEASUREMENT_LAG {
            self.recent = [
                0,
                if age < 2 * MEASUREMENT_LAG {
                    self.recent[0]
                } else {
                    0
                },
            ];
            self.period_began = Some(Instant::now());
        }
        self.in_flight + self.recent[0] + self.recent[1]
    }
}

impl Engine {
    /// Sets the function that measures free space. Imports from MinIO's volume wait until this is
    /// called.
    pub fn measure_room_with(&self, gauge: RoomGauge) {
        let _ignored_if_already_set = self.remotes.space.gauge.set(gauge);
    }
}

/// Estimates the space for `versions` versions with `bytes` in total. Small versions need more than
/// their size because they are stored as full copies, and each version also has a metadata row.
pub(super) fn needed_bytes(versions: u64, bytes: u64) -> u64 {
    let small = bytes.min(versions.saturating_mul(64 << 10));
    bytes
        .saturating_add(small)
        .saturating_add(versions.saturating_mul(2048))
}

/// The reservations of one pass over a bucket.
pub(crate) struct Space {
    ledger: Arc<SpaceLedger>,
    policy: String,
    /// A release frees space as it goes. So it may use half of the headroom, and a key that does
    /// not fit waits for the other keys.
    is_release: bool,
    room: tokio::sync::Mutex<Option<(Instant, Room)>>,
    for_buckets: Mutex<u64>,
}

/// Space for a key that is being copied.
pub(crate) struct Reservation(Arc<SpaceLedger>, u64);

impl Space {
    pub(crate) fn new(engine: &Engine, policy: String, is_release: bool) -> Self {
        Self {
            ledger: Arc::clone(&engine.remotes.space),
            policy,
            is_release,
            room: tokio::sync::Mutex::default(),
            for_buckets: Mutex::default(),
        }
    }

    pub(super) async fn room(&self) -> Room {
        let mut cached = self.room.lock().await;
        loop {
            if let Some((_, room)) = cached.filter(|it| it.0.elapsed() < MEASUREMENT_TTL) {
                return room;
            }
            if let Some(gauge) = self.ledger.gauge.get()
                && let Some(room) = gauge(self.policy.clone()).await
            {
                return cached.insert((Instant::now(), room)).1;
            }
            tokio::time::sleep(MEASUREMENT_TTL).await;
        }
    }

    /// The space that copies leave to clients.
    pub(super) fn headroom(&self, room: Room) -> u64 {
        (room.capacity_bytes / 10).min(MAX_HEADROOM) / if self.is_release { 2 } else { 1 }
    }

    fn shortfall(&self, room: Room, bytes: u64) -> u64 {
        bytes
            .saturating_add(self.headroom(room))
            .saturating_sub(room.free_bytes)
    }

    /// Returns how much more space a copy of `bytes` needs, given the reservations of the other
    /// buckets that are being copied.
    pub(super) async fn shortfall_for(&self, bytes: u64) -> u64 {
        let (room, own) = (self.room().await, *self.for_buckets.lock());
        let others = self.ledger.reserved.lock().for_buckets - own;
        self.shortfall(room, bytes.saturating_add(others))
    }

    /// Reserves space for a whole bucket. Returns whether it fits.
    pub(super) async fn reserve_bucket(&self, bytes: u64) -> bool {
        let room = self.room().await;
        let mut reserved = self.ledger.reserved.lock();
        let taken = reserved.for_buckets + reserved.unmeasured_bytes();
        let fits = bytes == 0 || self.shortfall(room, bytes.saturating_add(taken)) == 0;
        if fits {
            reserved.for_buckets += bytes;
            *self.for_buckets.lock() += bytes;
        }
        fits
    }

    /// Reserves space for an object of a cache. A further fiftieth of the capacity stays free,
    /// because with less the sweeper ends the grace period of deleted data.
    pub(crate) async fn reserve_cached(&self, bytes: u64) -> Option<Reservation> {
        let margin_bytes = self.room().await.capacity_bytes / 50;
        self.reserve(needed_bytes(1, bytes), margin_bytes).await
    }

    /// Reserves space for one key. Returns `None` if it does not fit, even after the other copies
    /// have ended and been measured.
    pub(crate) async fn reserve_key(&self, bytes: u64) -> Option<Reservation> {
        self.reserve(bytes, 0).await
    }

    async fn reserve(&self, bytes: u64, margin_bytes: u64) -> Option<Reservation> {
        loop {
            let mut room = self.room().await;
            room.free_bytes = room.free_bytes.saturating_sub(margin_bytes);
            {
                let mut reserved = self.ledger.reserved.lock();
                let unmeasured_bytes = reserved.unmeasured_bytes();
                if self.shortfall(room, bytes.saturating_add(unmeasured_bytes)) == 0 {
                    let mut for_buckets = self.for_buckets.lock();
                    let used = bytes.min(*for_buckets);
                    (*for_buckets, reserved.for_buckets) =
                        (*for_buckets - used, reserved.for_buckets - used);
                    reserved.in_flight += bytes;
                    return Some(Reservation(Arc::clone(&self.ledger), bytes));
                }
                if unmeasured_bytes == 0 || !self.is_release && self.shortfall(room, bytes) > 0 {
                    return None;
                }
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

impl SpaceLedger {
    /// Reserves space for a copy that a client's request needs. The copy may use part of the
    /// headroom: only as much as its own size must stay free, and at most the full headroom. The
    /// error is the number of missing bytes. Returns `None` in a cluster's gateway, which can't
    /// measure free space.
    pub(crate) async fn reserve_for_client(
        self: &Arc<Self>,
        policy: &str,
        bytes: u64,
    ) -> Result<Option<Reservation>, u64> {
        let Some(gauge) = self.gauge.get().filter(|_| bytes > 0) else {
            return Ok(None);
        };
        loop {
            if let Some(room) = gauge(policy.to_owned()).await {
                let needed =
                    bytes.saturating_add(bytes.min(room.capacity_bytes / 10).min(MAX_HEADROOM));
                if needed > room.free_bytes {
                    return Err(needed - room.free_bytes);
                }
                let mut reserved = self.reserved.lock();
                if reserved.unmeasured_bytes() <= room.free_bytes - needed {
                    reserved.in_flight += bytes;
                    return Ok(Some(Reservation(Arc::clone(self), bytes)));
                }
            }
            tokio::time::sleep(MEASUREMENT_TTL).await;
        }
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.ledger.reserved.lock().for_buckets -= *self.for_buckets.get_mut();
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved = self.0.reserved.lock();
        reserved.unmeasured_bytes();
        reserved.in_flight -= self.1;
        reserved.recent[0] += self.1;
    }
}
