//! The spool: a region's shared cache of blocks that were read from other regions, or from the source
//! of a cache bucket, so that each block is transferred once.
//!
//! The first reader of a block gets a *claim*, which is the exclusive task of fetching the block
//! from the source region and storing it in the spool. Later readers get the stored block, or wait
//! until the first has stored it. The spool never holds the only copy of a block: if it does not
//! respond, a reader reads from the source.

use bytes::Bytes;
use holdfast_macros::boxed;
use serde::{Deserialize, Serialize};

use crate::BlobId;

/// Size of a chunk. The blocks that begin in the same chunk of a blob are stored together.
pub const CHUNK_BYTES: u64 = 8 << 20;

/// The byte range of a blob that one block holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Extent {
    /// The offset in the blob.
    pub offset: u64,
    /// The length in bytes.
    pub len: u32,
}

impl Extent {
    /// Returns the number of the chunk in which the extent begins.
    pub const fn chunk(self) -> u64 {
        self.offset / CHUNK_BYTES
    }
}

/// The spool's answer for one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Spooled {
    /// The block, verified.
    Here(Bytes),
    /// The caller has claimed the block, and must read it from the source region.
    Claimed,
    /// Another reader has claimed the block.
    Pending,
}

/// Whether a lookup waits for another reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// The lookup returns at once.
    No,
    /// The lookup waits up to a second while its first block is pending.
    ForFirst,
}

/// The claim on the blocks of one lookup. It ends when this value is dropped or its process stops.
pub trait Claim: Send {
    /// Stores the claimed blocks in the background.
    fn store(self: Box<Self>, blocks: Vec<(Extent, Bytes)>);
}

/// The spool of this process's region.
#[boxed]
pub trait Spool: Send + Sync {
    /// Looks up blocks of one chunk, and claims those that are neither stored nor claimed. Returns
    /// `None` if the spool times out or fails.
    async fn look_up(
        &self,
        blob: BlobId,
        blocks: &[Extent],
        wait: Wait,
    ) -> Option<(Vec<Spooled>, Box<dyn Claim>)>;

    /// Stores some of the blocks that the caller has claimed, and leaves it the claim on the others.
    /// Returns `None` if the spool times out or fails.
    async fn store(&self, blob: BlobId, blocks: Vec<(Extent, Bytes)>) -> Option<()>;

    /// Removes the spooled blocks of a blob of `len` bytes, even if readers use them.
    fn discard(&self, blob: BlobId, len: u64);

    /// Frees the spooled blocks of a blob of `len` bytes. This happens after a few seconds, so that
    /// readers have time to switch to the region's own copy of the blob.
    fn release(&self, blob: BlobId, len: u64);
}
