//! Slots for blocks of the default length, cut from huge pages.
//!
//! A direct write of such a block is one segment for the device instead of 32, and one page to pin. The memory is taken
//! as it is first needed, and kept.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use memmap2::{Advice, MmapMut};

pub(super) const SLOT_BYTES: usize = 128 << 10;
/// What the drives' write batches hold at most, and the stripes of some uploads.
const ARENA_BYTES: usize = 80 << 20;

/// Reused slots come last, and are taken first.
static FREE: LazyLock<Mutex<Vec<&'static mut [u8]>>> = LazyLock::new(|| {
    let Ok(arena) = MmapMut::map_anon(ARENA_BYTES) else {
        return Mutex::default();
    };
    let _ordinary_pages_will_do = arena.advise(Advice::HugePage);
    Mutex::new(Box::leak(Box::new(arena)).chunks_mut(SLOT_BYTES).collect())
});

pub(super) fn free_slots() -> MutexGuard<'static, Vec<&'static mut [u8]>> {
    FREE.lock().unwrap_or_else(PoisonError::into_inner)
}
