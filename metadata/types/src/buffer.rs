//! Memory for blocks, from a pool that the process shares.
//!
//! A pooled buffer needs no zeroing and no page faults, and begins on a page boundary, as direct I/O requires.

mod huge;

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;

use self::huge::{SLOT_BYTES, crc_of_slot, free_slots};

/// Bytes that return to the pool when dropped.
///
/// A new one holds what its last user left, which is another object's data: pass on only what you have overwritten.
pub struct Buffer {
    memory: Memory,
    start: usize,
    len: usize,
}

enum Memory {
    Heap(Vec<u8>),
    Slot(&'static mut [u8]),
}

const ALIGNMENT: usize = 4096;
/// Pooled lengths are rounded up to a multiple of this, so that similar ones share buffers.
const GRAIN: usize = 32 << 10;
/// What the pool keeps at most. The oldest buffer gives way.
const IDLE_BYTES: usize = 24 << 20;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

impl Buffer {
    /// See [`Buffer::cached_crc`].
    pub const CACHED_CRC_LEN: usize = SLOT_BYTES;

    /// `len` bytes. From 32 KiB on they are pooled and page-aligned.
    #[must_use]
    pub fn new(len: usize) -> Self {
        if len < GRAIN {
            return Self {
                memory: Memory::Heap(vec![0; len]),
                start: 0,
                len,
            };
        }
        Self::aligned(len)
    }

    /// `len` pooled and page-aligned bytes, however few.
    #[must_use]
    pub fn aligned(len: usize) -> Self {
        if len.next_multiple_of(GRAIN) == SLOT_BYTES
            && let Some(slot) = free_slots().pop()
        {
            return Self {
                memory: Memory::Slot(slot),
                start: 0,
                len,
            };
        }
        let size = len.next_multiple_of(GRAIN) + ALIGNMENT;
        let idle = POOL
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take(size);
        let memory = idle.unwrap_or_else(|| vec![0; size]);
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        Self {
            memory: Memory::Heap(memory),
            start,
            len,
        }
    }

    /// Whether `bytes` begin on a page boundary.
    #[must_use]
    pub fn is_aligned(bytes: &[u8]) -> bool {
        bytes.as_ptr().addr().is_multiple_of(ALIGNMENT)
    }

    /// The same memory, shared and read-only.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        if let Some(mut crc) = crc_of_slot(&self) {
            *crc = None;
        }
        Bytes::from_owner(self)
    }

    /// What `compute` gave for these bytes, the first time since they were frozen. `None` unless they are a whole pooled
    /// buffer of [`Buffer::CACHED_CRC_LEN`]. Every caller must compute the same function.
    pub fn cached_crc(bytes: &Bytes, compute: impl FnOnce() -> u64) -> Option<u64> {
        Some(*crc_of_slot(bytes)?.get_or_insert_with(compute))
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.memory {
            Memory::Heap(memory) => &memory[self.start..][..self.len],
            Memory::Slot(slot) => &slot[..self.len],
        }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.memory {
            Memory::Heap(memory) => &mut memory[self.start..][..self.len],
            Memory::Slot(slot) => &mut slot[..self.len],
        }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        match &mut self.memory {
            Memory::Slot(slot) => free_slots().push(std::mem::take(slot)),
            Memory::Heap(memory) if memory.len() >= GRAIN => {
                let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
                pool.put(std::mem::take(memory));
            }
            Memory::Heap(_) => {}
        }
    }
}

struct Pool {
    /// The newest last: it may still be in the processor's cache.
    idle: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl Pool {
    const fn new() -> Self {
        Self {
            idle: VecDeque::new(),
            bytes: 0,
        }
    }

    fn take(&mut self, size: usize) -> Option<Vec<u8>> {
        let place = self.idle.iter().rposition(|memory| memory.len() == size)?;
        self.bytes -= size;
        self.idle.remove(place)
    }

    fn put(&mut self, memory: Vec<u8>) {
        self.bytes += memory.len();
        self.idle.push_back(memory);
        while self.bytes > IDLE_BYTES
            && let Some(oldest) = self.idle.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ALIGNMENT, Buffer, GRAIN, IDLE_BYTES, Pool, SLOT_BYTES};

    #[test]
    fn memory_is_reused_only_after_its_last_slice_is_dropped() {
        for len in [7 * GRAIN + 1, SLOT_BYTES - 5] {
            let slice = Buffer::new(len).freeze().slice(..1);
            let address = slice.as_ptr();
            assert!(address.addr().is_multiple_of(ALIGNMENT));
            assert_ne!(Buffer::new(len).as_ptr(), address);
            drop(slice);
            let again = Buffer::new(len + 5);
            assert_eq!((again.as_ptr(), again.len()), (address, len + 5));
        }
    }

    #[test]
    fn a_full_pool_drops_its_oldest_buffer() {
        let mut pool = Pool::new();
        pool.put(vec![0; GRAIN]);
        pool.put(vec![0; IDLE_BYTES]);
        assert!(pool.take(GRAIN).is_none() && pool.take(IDLE_BYTES).is_some());
        assert_eq!(pool.bytes, 0);
    }
}
