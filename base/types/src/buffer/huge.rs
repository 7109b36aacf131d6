//! An arena of huge pages, divided into slots for blocks of the default length (128 KiB).
//!
//! In a huge page, such a block is physically contiguous. A direct write of it is then one DMA
//! segment instead of 32, and the kernel pins only one page. The memory is committed on first use
//! and never released.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use memmap2::{Advice, MmapMut};

pub(super) const SLOT_BYTES: usize = 128 << 10;
/// Enough for the largest write batches of the drives, plus the stripes of some uploads.
const ARENA_BYTES: usize = 80 << 20;

#[derive(Default)]
struct Arena {
    address: usize,
    /// The free slots, as a stack: the slot that was freed last is used first.
    free: Mutex<Vec<&'static mut [u8]>>,
    /// One for each slot: see [`super::Buffer::cached_crc`].
    crcs: Vec<Mutex<Option<u64>>>,
}

static ARENA: LazyLock<Arena> = LazyLock::new(|| {
    let bytes = crate::memory::scaled(ARENA_BYTES).next_multiple_of(SLOT_BYTES);
    let Ok(memory) = MmapMut::map_anon(bytes) else {
        return Arena::default();
    };
    let _ordinary_pages_will_do = memory.advise(Advice::HugePage);
    let address = memory.as_ptr().addr();
    let slots: Vec<_> = Box::leak(Box::new(memory)).chunks_mut(SLOT_BYTES).collect();
    Arena {
        address,
        crcs: slots.iter().map(|_| Mutex::default()).collect(),
        free: Mutex::new(slots),
    }
});

pub(super) fn free_slots() -> MutexGuard<'static, Vec<&'static mut [u8]>> {
    ARENA.free.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the CRC cache entry for `bytes`, if they are a whole slot.
pub(super) fn crc_of_slot(bytes: &[u8]) -> Option<MutexGuard<'static, Option<u64>>> {
    if bytes.len() != SLOT_BYTES {
        return None;
    }
    // A slice of this length that begins in a slot must be the whole slot.
    let offset = bytes.as_ptr().addr().checked_sub(ARENA.address)?;
    let crc = ARENA.crcs.get(offset / SLOT_BYTES)?;
    Some(crc.lock().unwrap_or_else(PoisonError::into_inner))
}
