//! A region's spool: blocks of other regions' blobs that its readers leave for each other, so that each crosses the link once.
//!
//! The first reader of a block gets a *claim*, reads the block from its region and stores it. Later readers get the block,
//! or wait for the claimant. A spool holds the only copy of nothing: without an answer, a reader reads the source itself.

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::BlobId;

/// The blocks that begin in one such stretch of a blob are kept together.
pub const CHUNK_BYTES: u64 = 8 << 20;

/// The bytes of a blob that one block holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Extent {
    /// Where they begin.
    pub offset: u64,
    /// How many they are.
    pub len: u32,
}

impl Extent {
    /// The number of its chunk.
    #[must_use]
    pub const fn chunk(self) -> u64 {
        self.offset / CHUNK_BYTES
    }
}

/// The spool's answer for one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Spooled {
    /// The block, verified.
    Here(Bytes),
    /// The caller is to read it from its region.
    Claimed,
    /// Another reader has claimed it.
    Pending,
}

/// Whether a lookup waits for another reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// It returns at once.
    No,
    /// It waits up to a second while its first block is pending.
    ForFirst,
}

/// The claim on the blocks of one lookup. It lasts while it is held and its process runs.
pub trait Claim: Send {
    /// Stores the claimed blocks in the background.
    fn store(self: Box<Self>, blocks: Vec<(Extent, Bytes)>);
}

/// The spool of this process's region.
#[async_trait]
pub trait Spool: Send + Sync {
    /// Looks up blocks of one chunk, and claims those that are neither stored nor claimed. `None` if the spool is late
    /// or failing.
    async fn look_up(
        &self,
        blob: BlobId,
        blocks: &[Extent],
        wait: Wait,
    ) -> Option<(Vec<Spooled>, Box<dyn Claim>)>;

    /// Frees the blocks of a blob of `len` bytes in a few seconds, once readers have found the region's own copy.
    fn release(&self, blob: BlobId, len: u64);
}
