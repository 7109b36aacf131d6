//! How many copies run at once. Each source region has one lane for small blobs and one for large ones.
//!
//! A copy is *admitted* from its begin to its settle. Most of that time a small one waits for the database and holds no
//! bytes, so many are admitted. Fewer may *transfer* at once, which bounds memory and requests to the nodes.
//!
//! One copy of each [`Turn`] runs whatever the others do, so that a backfill of huge blobs holds up no new write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_erasure::Blobs;
use holdfast_metadata::regions::Turn;
use holdfast_metadata::regions::copying::OwedCopy;
use holdfast_types::Region;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The longest blob that is small.
pub(super) const SMALL_BYTES: u64 = 1 << 20;
/// A copy is admitted for about a second if the database is 80 ms away.
const MAX_ADMITTED: u64 = 512;
const MAX_ADMITTED_BYTES: u64 = 128 << 20;
/// No blob counts for more, so that eight of any size are admitted.
const MAX_COUNTED_BYTES: u64 = MAX_ADMITTED_BYTES / 8;
/// Under a bandwidth limit, what it allows in so many seconds is admitted. More would only finish each copy later.
const ADMITTED_SECONDS: u64 = 2;
/// Always admitted, so that one huge blob does not stop all buckets.
const MIN_ADMITTED: u64 = 2;
/// A transfer takes a permit for each [`PERMIT_BYTES`] of its blob up to [`SMALL_BYTES`]: 8 to 64 run at once.
const PERMITS: usize = 64;
const PERMIT_BYTES: u64 = 128 << 10;

/// Which lane a blob belongs in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LaneId {
    /// It is not needed any more, or no region that has it is in reach.
    NoSource,
    Small(Region),
    Large(Region),
}

impl LaneId {
    /// That of the nearest region in reach that has it.
    pub(super) fn of(owed: &OwedCopy, blobs: &Blobs) -> Self {
        let mut places = owed.places.clone();
        blobs.sort_nearest_first(&mut places);
        match places
            .first()
            .filter(|it| owed.is_needed && blobs.is_in_reach(it))
        {
            None => Self::NoSource,
            Some(place) if owed.len <= SMALL_BYTES => Self::Small(place.placement.region.clone()),
            Some(place) => Self::Large(place.placement.region.clone()),
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct Lane {
    id: LaneId,
    /// By turn.
    admitted: [AtomicU64; Turn::ALL.len()],
    admitted_bytes: AtomicU64,
    transferring: Semaphore,
}

impl Lane {
    pub(super) fn new(id: LaneId) -> Arc<Self> {
        Arc::new(Self {
            id,
            admitted: Default::default(),
            admitted_bytes: AtomicU64::new(0),
            transferring: Semaphore::new(PERMITS),
        })
    }

    pub(super) const fn source(&self) -> Option<&Region> {
        match &self.id {
            LaneId::NoSource => None,
            LaneId::Small(region) | LaneId::Large(region) => Some(region),
        }
    }

    /// Whether another copy may be admitted, under a limit of `rate` bytes per second.
    pub(super) fn has_room(&self, turn: Turn, rate: Option<u64>) -> bool {
        let allowed = rate.unwrap_or(u64::MAX).saturating_mul(ADMITTED_SECONDS);
        let counts = self
            .admitted
            .each_ref()
            .map(|it| it.load(Ordering::Relaxed));
        let count: u64 = counts.iter().sum();
        let bytes = self.admitted_bytes.load(Ordering::Relaxed);
        counts[turn as usize] == 0
            || count < MIN_ADMITTED
            || count < MAX_ADMITTED && bytes < allowed.min(MAX_ADMITTED_BYTES)
    }

    pub(super) fn admit(self: &Arc<Self>, turn: Turn, len: u64) -> Slot {
        let bytes = len.min(MAX_COUNTED_BYTES);
        let is_first = self.admitted[turn as usize].fetch_add(1, Ordering::Relaxed) == 0;
        self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
        Slot {
            lane: Arc::clone(self),
            bytes,
            turn,
            is_first,
        }
    }
}

/// A copy's place in its lane, until it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    lane: Arc<Lane>,
    bytes: u64,
    turn: Turn,
    /// Whether no other copy of its turn was admitted when it was.
    is_first: bool,
}

impl Slot {
    pub(super) fn lane(&self) -> &LaneId {
        &self.lane.id
    }

    /// Waits until the copy may transfer.
    pub(super) async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        let permits = self.bytes.min(SMALL_BYTES).div_ceil(PERMIT_BYTES) as u32;
        if self.is_first {
            return self.lane.transferring.try_acquire_many(permits).ok();
        }
        let permit = self.lane.transferring.acquire_many(permits).await;
        Some(permit.expect("the semaphore is never closed"))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.lane.admitted[self.turn as usize].fetch_sub(1, Ordering::Relaxed);
        self.lane
            .admitted_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_backfill_that_fills_a_lane_leaves_room_for_one_of_each_other_turn() {
        let (lane, huge) = (Lane::new(LaneId::NoSource), 5 << 30);
        let admit = |turn| lane.has_room(turn, None).then(|| lane.admit(turn, huge));
        let backfill: Vec<Slot> = std::iter::from_fn(|| admit(Turn::Older)).collect();
        let _permits: Vec<_> = backfill
            .iter()
            .map(|it| it.permit().now_or_never())
            .collect();
        assert_eq!(lane.transferring.available_permits(), 0);
        for turn in [Turn::Awaited, Turn::Written] {
            let slot = admit(turn).unwrap();
            assert!(slot.permit().now_or_never().is_some());
            assert!(admit(turn).is_none());
        }
    }
}
