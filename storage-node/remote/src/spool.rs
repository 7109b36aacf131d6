//! The messages of the [spool](holdfast_types::spool), a region's cache of blocks that were read
//! from other regions. `docs/internals/protocol.md` specifies the requests.
//!
//! A *claim* is one reader's right to fetch and upload a missing block. The block is *pending* for
//! other readers until then.

use std::time::Duration;

use holdfast_types::BlobId;
use holdfast_types::spool::{Extent, Wait};
use serde::{Deserialize, Serialize};

/// A claim passes to another reader after this long without a renewal.
pub(crate) const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a lookup waits for a pending block.
pub(crate) const MAX_LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// An upload ends the claim that it names. With this id, it ends none.
pub(crate) const NO_CLAIM: u64 = 0;

/// The response to a lookup begins with one state byte for each block. `CACHED`: the block follows in
/// the response. `CLAIMED`: the caller must fetch and upload it. `PENDING`: another reader is doing
/// so.
pub(crate) const CACHED: u8 = 0;
pub(crate) const CLAIMED: u8 = 1;
pub(crate) const PENDING: u8 = 2;

/// The body of a lookup, and the first part of an upload.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lookup {
    /// A random id for the claim on any blocks that this lookup is granted.
    pub(crate) claim: u64,
    pub(crate) blocks: Vec<Extent>,
    pub(crate) wait: Wait,
}

/// A process's update of its claims. It is sent to a node four times a second, unless it is empty.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Renewal {
    /// The claims that the process still holds.
    pub(crate) held: Vec<u64>,
    /// The claims that the process has given up.
    pub(crate) ended: Vec<u64>,
    /// Blobs that the region now has its own copy of.
    pub(crate) released: Vec<BlobId>,
    /// Blobs with a spooled block that did not match its checksum.
    pub(crate) damaged: Vec<BlobId>,
}

/// Returns the block number for a spooled block's checksum, so that a block of another blob or
/// offset never verifies in its place.
pub(crate) fn block_number(blob: BlobId, offset: u64) -> u64 {
    let id = u128::from_le_bytes(*blob.as_bytes());
    mix((id >> 64) as u64 ^ mix(id as u64)) ^ offset
}

/// The finalizer of SplitMix64. All processes and releases must agree on it.
pub(crate) const fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
