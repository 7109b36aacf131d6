//! Computes a checksum over a stream.

use std::fmt;

use bytes::Bytes;
use holdfast_digest::Hasher;

use crate::op::checksum::{Checksum, ChecksumAlgorithm};

/// Computes one checksum.
#[derive(Clone)]
pub struct ChecksumHasher {
    algorithm: ChecksumAlgorithm,
    state: Hasher,
}

impl ChecksumHasher {
    /// Creates a hasher for `algorithm`.
    pub fn new(algorithm: ChecksumAlgorithm) -> Self {
        let state =
            Hasher::by_name(algorithm.as_str()).expect("every algorithm of S3 has a hasher");
        Self { algorithm, state }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.state.update(bytes);
    }

    /// Like `update`, for bytes that are also stored as a block on a drive. See
    /// [`Hasher::update_shared`].
    pub fn update_shared(&mut self, bytes: &Bytes) {
        self.state.update_shared(bytes);
    }

    /// Returns the checksum of all bytes added.
    pub fn finish(self) -> Checksum {
        Checksum {
            algorithm: self.algorithm,
            digest: self.state.finish().into(),
        }
    }

    /// Returns the checksum of `bytes`.
    pub fn checksum(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = Self::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }
}

impl fmt::Debug for ChecksumHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChecksumHasher({})", self.algorithm.as_str())
    }
}

/// Converts a CRC value to a big-endian checksum of the algorithm's length.
pub(super) fn from_crc(algorithm: ChecksumAlgorithm, crc: u64) -> Checksum {
    let bytes = crc.to_be_bytes();
    let digest = Bytes::copy_from_slice(&bytes[bytes.len() - algorithm.digest_len()..]);
    Checksum { algorithm, digest }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The CRC values come from the CRC catalogue ("123456789"), and the others from Python's
    /// hashlib and AWS's CRT.
    #[test]
    fn checksums_match_published_test_vectors() {
        for (algorithm, hex_value) in [
            (ChecksumAlgorithm::Crc32, "cbf43926"),
            (ChecksumAlgorithm::Crc32c, "e3069283"),
            (ChecksumAlgorithm::Crc64Nvme, "ae8b14860a799888"),
            (
                ChecksumAlgorithm::Sha1,
                "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
            ),
            (
                ChecksumAlgorithm::Sha256,
                "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
            ),
            (
                ChecksumAlgorithm::Sha512,
                "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274a\
                 d27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85",
            ),
            (ChecksumAlgorithm::Md5, "25f9e794323b453885f5181f1b624d0b"),
            (ChecksumAlgorithm::XxHash64, "8cb841db40e6ae83"),
            (ChecksumAlgorithm::XxHash3, "72dcb18b67a17dff"),
            (
                ChecksumAlgorithm::XxHash128,
                "33119477ede5dcd5e9716427681d5860",
            ),
        ] {
            let checksum = ChecksumHasher::checksum(algorithm, b"123456789");
            assert_eq!(hex::encode(&checksum.digest), hex_value, "{algorithm:?}");
        }
    }

    #[test]
    fn checksum_is_independent_of_piece_length() {
        let bytes: Vec<u8> = (0..100_000_u32).map(|n| (n * 7 % 251) as u8).collect();
        for algorithm in ChecksumAlgorithm::ALL {
            let whole = ChecksumHasher::checksum(algorithm, &bytes);
            assert_eq!(whole.digest.len(), algorithm.digest_len());
            for cut in [1, 7, 255, 4096, 65_537] {
                let mut hasher = ChecksumHasher::new(algorithm);
                bytes.chunks(cut).for_each(|piece| hasher.update(piece));
                assert_eq!(hasher.finish(), whole, "{algorithm:?} cut at {cut}");
            }
        }
    }
}
