//! CRC-64/NVME, the checksum for all data on a drive.
//!
//! A block's checksum is seeded with its fragment's identity and its number, so a block that was
//! written to the wrong position or the wrong fragment never verifies.

use bytes::Bytes;
use holdfast_digest::Crc64;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{FragmentHeader, FragmentId};

/// The checksum of `bytes` on their own.
pub(crate) fn of(bytes: &[u8]) -> u64 {
    let mut digest = Crc64::default();
    digest.update(bytes);
    digest.finalize()
}

/// Computes the checksums of one fragment's blocks.
#[derive(Clone)]
pub struct BlockChecksum {
    seeded: Crc64,
}

impl BlockChecksum {
    /// Creates the checksum state for the fragment `id`.
    pub fn new(id: &FragmentId) -> Self {
        let mut seeded = Crc64::default();
        seeded.update(id.blob.as_bytes());
        seeded.update(&[id.region.as_str().len() as u8]);
        seeded.update(id.region.as_str().as_bytes());
        seeded.update(&id.generation.0.to_le_bytes());
        seeded.update(&[id.index.0]);
        Self { seeded }
    }

    pub(crate) fn of(&self, number: u64, block: &Bytes) -> u64 {
        let mut digest = self.seeded;
        digest.update(&number.to_le_bytes());
        digest.update_shared(block);
        digest.finalize()
    }

    /// Returns whether `block` matches the checksum `expected` for block `number`.
    pub fn holds(&self, number: u64, block: &Bytes, expected: u64) -> bool {
        mutant::active(Mutant::SkipChecksum) || self.of(number, block) == expected
    }
}

/// Returns whether the fragment that was found is the expected one.
pub(crate) fn is_same(found: &FragmentHeader, expected: &FragmentHeader) -> bool {
    mutant::active(Mutant::SkipIdentity) || found == expected
}
