//! CRC-64/NVME, the checksum of every block and the default checksum of objects.
//!
//! `crc-fast` multiplies 512 bits at a time with AVX-512, and otherwise 128. Zen 3 and Intel's
//! desktop processors can multiply 256 bits in the same time. On those, long inputs are first
//! folded into 256 bytes that have the same CRC.

#[cfg(target_arch = "x86_64")]
mod avx2;
mod polynomial;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use holdfast_types::Buffer;

pub use self::polynomial::Polynomial;

/// The state of a CRC-64/NVME computation.
#[derive(Debug, Clone, Copy)]
pub struct Crc64 {
    state: u64,
}

impl Default for Crc64 {
    fn default() -> Self {
        Self { state: u64::MAX }
    }
}

impl Crc64 {
    /// Adds the next bytes to the checksum.
    pub fn update(&mut self, bytes: &[u8]) {
        #[cfg(target_arch = "x86_64")]
        if !is_x86_feature_detected!("avx512vl")
            && let Some((folded, rest)) = avx2::fold(self.state, bytes)
        {
            self.state = advance(advance(0, &folded), rest);
            return;
        }
        self.state = advance(self.state, bytes);
    }

    /// Like `update`, but avoids reading a pooled block twice. Such a block is part of two
    /// checksums: that of its object, and the block checksum on the drive. The block's own CRC is
    /// therefore cached with its buffer. A CRC is linear, so it is enough to advance the state by
    /// the block's length and add the cached CRC.
    pub fn update_shared(&mut self, bytes: &Bytes) {
        let block_contribution = Buffer::cached_crc(bytes, || {
            let mut block_crc = Self { state: 0 };
            block_crc.update(bytes);
            block_crc.state
        });
        const BLOCK_SHIFT_FACTOR: u64 =
            Polynomial::CRC64_NVME.power_of_x(8 * Buffer::CACHED_CRC_LEN as u64);
        match block_contribution {
            Some(block_contribution) => {
                self.state = Polynomial::CRC64_NVME.multiply(self.state, BLOCK_SHIFT_FACTOR)
                    ^ block_contribution
            }
            None => self.update(bytes),
        }
    }

    /// Returns the checksum of the bytes so far.
    pub const fn finalize(self) -> u64 {
        !self.state
    }
}

/// Returns the CRC state after `bytes`, starting from `state`.
fn advance(state: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, state);
    digest.update(bytes);
    digest.get_state()
}

#[cfg(test)]
mod tests {
    use super::{Buffer, Crc64, CrcAlgorithm};

    #[test]
    fn cached_block_crcs_match_the_reference_when_buffers_are_reused() {
        const LEN: usize = Buffer::CACHED_CRC_LEN;
        for round in 0..4_u8 {
            let mut buffer = Buffer::new(LEN);
            buffer.fill(7);
            buffer[LEN / 2] = round;
            let block = buffer.freeze();
            let pieces = [&block, &block.slice(1..), &block, &block.slice(..LEN - 1)];
            let (mut crc, mut all) = (Crc64::default(), Vec::new());
            for piece in pieces {
                crc.update_shared(piece);
                all.extend_from_slice(piece);
                assert_eq!(
                    crc.finalize(),
                    crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &all)
                );
            }
            assert!(Buffer::cached_crc(&block, || panic!("it is read again")).is_some());
        }
    }

    #[test]
    fn every_length_and_split_matches_the_reference() {
        let bytes: Vec<u8> = (0..140_000_u32)
            .map(|it| (it.wrapping_mul(0x9E37_79B9) >> 24) as u8)
            .collect();
        for len in (0..5000).chain([128 << 10, bytes.len()]) {
            let expected = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &bytes[..len]);
            let (head, tail) = bytes[..len].split_at(len % 41);
            let mut crc = Crc64::default();
            crc.update(head);
            // Test the folding even on CPUs where `update` uses AVX-512 instead.
            #[cfg(target_arch = "x86_64")]
            if let Some((folded, rest)) = super::avx2::fold(crc.state, tail) {
                assert_eq!(!super::advance(0, &[&folded, rest].concat()), expected);
            }
            crc.update(tail);
            assert_eq!(crc.finalize(), expected, "{len} bytes");
        }
    }
}
