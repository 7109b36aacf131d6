//! The memory of the process, which sizes its pools and caches.

use std::sync::atomic::{AtomicU64, Ordering};

/// From this much memory on, pools and caches have their full size.
const AMPLE_BYTES: u64 = 2 << 30;

static AVAILABLE_BYTES: AtomicU64 = AtomicU64::new(AMPLE_BYTES);

/// Sets the memory that the process may use. Pools that exist already keep their size.
pub fn set_available(bytes: u64) {
    AVAILABLE_BYTES.store(bytes.min(AMPLE_BYTES), Ordering::Relaxed);
}

/// The size of a pool that has `full_size` with 2 GiB of memory or more, in any unit. At least 1.
pub fn scaled(full_size: usize) -> usize {
    let size = full_size as u64 * AVAILABLE_BYTES.load(Ordering::Relaxed) / AMPLE_BYTES;
    (size as usize).max(1)
}
