//! Memory for blocks, from a pool that the process shares.
//!
//! A pooled buffer needs no zeroing and no page faults, and begins on a page boundary, as direct I/O requires.
//!
//! Blocks of the default length use fixed *slots* in an arena of huge pages. Each slot can cache
//! the CRC of its content, because a block is checksummed both for its object and for its drive.

mod huge;

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};

use self::huge::{SLOT_BYTES, crc_of_slot, free_slots};

/// Bytes that return to the pool when dropped.
///
/// A new buffer still contains the data of its previous user, which belongs to another object. Pass
/// on only the bytes that you have overwritten.
pub struct Buffer {
    memory: Memory,
    start: usize,
    len: usize,
}

enum Memory {
    Heap(Vec<u8>),
    Slot(&'static mut [u8]),
    /// A block for which no slot was free, in a memory mapping of its own. On the heap, thousands
    /// of such blocks would be interleaved with the buffers of connections, and the allocator could
    /// never return their memory to the system.
    Mapped(MmapMut),
}

impl Memory {
    /// Allocates at least `size` bytes that start at a page boundary.
    fn aligned(size: usize) -> Self {
        if size == SLOT_BYTES
            && let Ok(pages) = MmapOptions::new().len(size).populate().map_anon()
        {
            return Self::Mapped(pages);
        }
        Self::Heap(vec![0; size + ALIGNMENT])
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Heap(memory) => memory,
            Self::Slot(slot) => slot,
            Self::Mapped(pages) => pages,
        }
    }

    /// Returns the length without the padding for alignment.
    fn pooled_size(&self) -> usize {
        self.bytes().len() / SIZE_STEP * SIZE_STEP
    }
}

const ALIGNMENT: usize = 4096;
/// Pooled lengths are rounded up to a multiple of this, so that similar ones share buffers.
const SIZE_STEP: usize = 32 << 10;
/// Maximum size of the idle buffers in the pool. The oldest buffer is evicted first.
const IDLE_BYTES: usize = 24 << 20;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

impl Buffer {
    /// See [`Buffer::cached_crc`].
    pub const CACHED_CRC_LEN: usize = SLOT_BYTES;

    /// Returns a buffer of `len` bytes. Buffers of 32 KiB or more are pooled and page-aligned.
    pub fn new(len: usize) -> Self {
        if len < SIZE_STEP {
            return Self {
                memory: Memory::Heap(vec![0; len]),
                start: 0,
                len,
            };
        }
        Self::aligned(len)
    }

    /// Returns a pooled, page-aligned buffer of `len` bytes, even if `len` is small.
    pub fn aligned(len: usize) -> Self {
        let size = len.next_multiple_of(SIZE_STEP);
        let slot = (size == SLOT_BYTES).then(|| free_slots().pop()).flatten();
        let memory = (slot.map(Memory::Slot))
            .or_else(|| {
                POOL.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .take(size)
            })
            .unwrap_or_else(|| Memory::aligned(size));
        let start = memory.bytes().as_ptr().addr().wrapping_neg() % ALIGNMENT;
        Self { memory, start, len }
    }

    /// Whether `bytes` begin on a page boundary.
    pub fn is_aligned(bytes: &[u8]) -> bool {
        bytes.as_ptr().addr().is_multiple_of(ALIGNMENT)
    }

    /// Converts the buffer to shared, read-only bytes without copying.
    pub fn freeze(self) -> Bytes {
        if let Some(mut crc) = crc_of_slot(&self) {
            *crc = None;
        }
        Bytes::from_owner(self)
    }

    /// Returns the result of `compute`, cached since these bytes were frozen. Returns `None` unless
    /// they are a whole pooled buffer of [`Buffer::CACHED_CRC_LEN`]. Every caller must compute the
    /// same function.
    pub fn cached_crc(bytes: &Bytes, compute: impl FnOnce() -> u64) -> Option<u64> {
        Some(*crc_of_slot(bytes)?.get_or_insert_with(compute))
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory.bytes()[self.start..][..self.len]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.memory {
            Memory::Heap(memory) => &mut memory[self.start..][..self.len],
            Memory::Slot(slot) => &mut slot[..self.len],
            Memory::Mapped(pages) => &mut pages[..self.len],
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
        match std::mem::replace(&mut self.memory, Memory::Heap(Vec::new())) {
            Memory::Slot(slot) => free_slots().push(slot),
            memory if memory.pooled_size() > 0 => {
                // Freed after the lock is released, because that can take a system call.
                let _evicted = POOL
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .put(memory);
            }
            _ => {}
        }
    }
}

struct Pool {
    /// Idle buffers, the newest last. The newest may still be in the processor's cache.
    idle: VecDeque<Memory>,
    bytes: usize,
}

impl Pool {
    const fn new() -> Self {
        Self {
            idle: VecDeque::new(),
            bytes: 0,
        }
    }

    fn take(&mut self, size: usize) -> Option<Memory> {
        let index = self
            .idle
            .iter()
            .rposition(|memory| memory.pooled_size() == size)?;
        self.bytes -= size;
        self.idle.remove(index)
    }

    /// Adds a buffer to the pool, and returns the evicted buffers.
    fn put(&mut self, memory: Memory) -> Vec<Memory> {
        self.bytes += memory.pooled_size();
        self.idle.push_back(memory);
        let mut evicted = Vec::new();
        while self.bytes > crate::memory::scaled(IDLE_BYTES)
            && let Some(oldest) = self.idle.pop_front()
        {
            self.bytes -= oldest.pooled_size();
            evicted.push(oldest);
        }
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::{ALIGNMENT, Buffer, IDLE_BYTES, Memory, Pool, SIZE_STEP, SLOT_BYTES};

    #[test]
    fn memory_is_reused_only_after_its_last_slice_is_dropped() {
        for len in [7 * SIZE_STEP + 1, SLOT_BYTES - 5] {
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
    fn a_block_without_a_slot_has_its_own_pages_and_is_pooled() {
        let mut pool = Pool::new();
        assert!(pool.put(Memory::aligned(SLOT_BYTES)).is_empty());
        let memory = pool.take(SLOT_BYTES).unwrap();
        assert!(matches!(&memory, Memory::Mapped(pages) if pages.len() == SLOT_BYTES));
        assert!(Buffer::is_aligned(memory.bytes()));
    }

    #[test]
    fn a_full_pool_drops_its_oldest_buffer() {
        let mut pool = Pool::new();
        pool.put(Memory::aligned(SIZE_STEP));
        pool.put(Memory::aligned(IDLE_BYTES));
        assert!(pool.take(SIZE_STEP).is_none() && pool.take(IDLE_BYTES).is_some());
        assert_eq!(pool.bytes, 0);
    }
}
