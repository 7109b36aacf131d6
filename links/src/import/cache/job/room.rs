//! Lets a copy into a cache begin only if the quotas and the drives have room for it. So a cache takes
//! no space that clients need, and fetches no bytes that it can't store.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::model::{Bucket, Quota, Usage};
use holdfast_types::Drive;
use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;

use crate::Engine;
use crate::import::volume::space::{Reservation, Space};
use crate::remote::{Remote, Result};

const POLL_EVERY: Duration = Duration::from_millis(20);

const OVER_QUOTA: &str =
    "the quota of the bucket or its account is used up: raise it, or lower the budget";
const DRIVES_FULL: &str = "the drives are nearly full: add drives, or lower the budget";

/// The room of one cache. It begins closed.
#[derive(Default)]
pub(super) struct Room {
    /// Copies begin in the order in which they ask.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the room is closed.
    space: Option<Arc<Space>>,
    /// The total growth of the copies that have begun.
    begun_bytes: u64,
    /// The total growth of those that have ended.
    ended_bytes: u64,
    /// How far the quotas let `begun_bytes` rise.
    max_begun_bytes: u64,
}

/// The slot and the reserved space of a running copy.
pub(super) struct Permit<'r> {
    room: &'r Room,
    growth_bytes: u64,
    _held: (SemaphorePermit<'r>, Option<Reservation>),
}

impl Room {
    /// Makes further copies wait.
    pub(super) fn close(&self) {
        self.state.lock().space = None;
    }

    /// Lets copies begin, by the bucket's present policy and the rest of its quotas.
    pub(super) async fn open(&self, engine: &Engine, bucket: Bucket) -> Result<()> {
        let (metadata, ended_bytes) = (&engine.metadata, self.state.lock().ended_bytes);
        let account = metadata.account_usage(bucket.owner).await?;
        let used = metadata.bucket_quota_usage(bucket.id).await?;
        let left_bytes =
            remaining_bytes(bucket.quota, used).min(remaining_bytes(account.quota, account.used));
        let mut state = self.state.lock();
        state.max_begun_bytes = ended_bytes.saturating_add(left_bytes);
        state.space = Some(Arc::new(Space::new(engine, bucket.policy, false)));
        Ok(())
    }

    /// Waits until the room is open and the link has a slot. The copy has `bytes`, and adds
    /// `growth_bytes` to the bucket. The error is the reason why it does not fit.
    ///
    /// The slot is taken last, because the link's other transfers need the slots too.
    pub(super) async fn enter<'r>(
        &'r self,
        engine: &Engine,
        remote: &'r Remote,
        bytes: u64,
        growth_bytes: u64,
    ) -> std::result::Result<Permit<'r>, &'static str> {
        let _turn = self.turn.lock().await;
        let space = loop {
            let space = self.state.lock().space.clone();
            match space {
                Some(space) => break space,
                None => tokio::time::sleep(POLL_EVERY).await,
            }
        };
        if growth_bytes > self.state.lock().left_bytes() {
            return Err(OVER_QUOTA);
        }
        let reservation = space.reserve_cached(bytes).await;
        let all_slots_bytes = bytes.saturating_mul(remote.parallel as u64);
        if reservation.is_none() && !has_ample_space(engine, all_slots_bytes) {
            return Err(DRIVES_FULL);
        }
        let slot = remote.slots.acquire().await;
        self.state.lock().begun_bytes += growth_bytes;
        Ok(Permit {
            room: self,
            growth_bytes,
            _held: (slot.expect("the slots are never closed"), reservation),
        })
    }
}

impl State {
    const fn left_bytes(&self) -> u64 {
        self.max_begun_bytes.saturating_sub(self.begun_bytes)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.room.state.lock().ended_bytes += self.growth_bytes;
    }
}

fn remaining_bytes(quota: Quota, used: Usage) -> u64 {
    if quota.objects.is_some_and(|it| used.versions >= it) {
        return 0;
    }
    let left = quota.bytes.map(|it| it.saturating_sub(used.bytes));
    left.unwrap_or(u64::MAX)
}

/// Returns whether each reachable drive has `bytes` and a tenth of its capacity to spare. A
/// reservation may fail even then: it needs room at full redundancy, which an offline drive can take
/// away, and it counts its headroom in the bytes of objects, without their parity or further copies.
fn has_ample_space(engine: &Engine, bytes: u64) -> bool {
    let drives = engine.gateway.blobs().known_drives();
    let is_reachable = |it: &&Drive| it.region == *engine.metadata.region() && it.state.readable();
    let spare_bytes = |it: &Drive| it.usable_bytes().saturating_sub(it.capacity_bytes / 10);
    drives.iter().filter(is_reachable).map(spare_bytes).min() > Some(bytes)
}
