//! Scales pools and caches to the memory that is available to the process.

use std::sync::atomic::{AtomicU64, Ordering};

/// From this much memory on, pools and caches have their full size.
const FULL_SIZE_THRESHOLD_BYTES: u64 = 2 << 30;

static AVAILABLE_BYTES: AtomicU64 = AtomicU64::new(FULL_SIZE_THRESHOLD_BYTES);

/// Sets the memory that the process may use. Pools that exist already keep their size.
pub fn set_available(bytes: u64) {
    AVAILABLE_BYTES.store(bytes.min(FULL_SIZE_THRESHOLD_BYTES), Ordering::Relaxed);
}

/// Scales the size of a pool or cache to the available memory. Returns `full_size` with 2 GiB or
/// more, and proportionally less below that, but at least 1. `full_size` may have any unit.
pub fn scaled(full_size: usize) -> usize {
    let size =
        full_size as u64 * AVAILABLE_BYTES.load(Ordering::Relaxed) / FULL_SIZE_THRESHOLD_BYTES;
    (size as usize).max(1)
}
