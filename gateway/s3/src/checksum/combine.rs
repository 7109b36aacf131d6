//! Computes the checksum of a multipart object from the checksums of its parts.

use holdfast_digest::Polynomial;

use super::hasher::{ChecksumHasher, from_crc};
use crate::op::checksum::{Checksum, ChecksumAlgorithm};

/// A part's checksum and length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartChecksum {
    /// The checksum of the part's bytes.
    pub checksum: Checksum,
    /// The part's length in bytes.
    pub len_bytes: u64,
}

/// The reason why the parts' checksums can't be combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CombineError {
    /// There are no parts.
    #[error("there are no parts to combine")]
    NoParts,
    /// A part's checksum uses a different algorithm.
    #[error("a part's checksum uses a different algorithm")]
    AnotherAlgorithm,
    /// Only CRCs can be combined into a full-object checksum.
    #[error("a full-object {} can't be computed from the parts' checksums", .0.as_str())]
    NotACrc(ChecksumAlgorithm),
}

/// Returns the checksum of the concatenated checksums of the parts. A client sees it as `BASE64-N`.
///
/// # Errors
/// `NoParts`, `AnotherAlgorithm`.
pub fn composite(
    algorithm: ChecksumAlgorithm,
    parts: &[PartChecksum],
) -> Result<Checksum, CombineError> {
    check(algorithm, parts)?;
    let mut hasher = ChecksumHasher::new(algorithm);
    for part in parts {
        hasher.update(&part.checksum.digest);
    }
    Ok(hasher.finish())
}

/// Returns the checksum of the concatenated parts, without reading their bytes.
///
/// Cost: O(log length) per part.
///
/// # Errors
/// `NotACrc`, `NoParts`, `AnotherAlgorithm`.
pub fn full_object(
    algorithm: ChecksumAlgorithm,
    parts: &[PartChecksum],
) -> Result<Checksum, CombineError> {
    let polynomial = match algorithm {
        ChecksumAlgorithm::Crc32 => Polynomial::CRC32,
        ChecksumAlgorithm::Crc32c => Polynomial::CRC32C,
        ChecksumAlgorithm::Crc64Nvme => Polynomial::CRC64_NVME,
        _ => return Err(CombineError::NotACrc(algorithm)),
    };
    check(algorithm, parts)?;
    let (first, rest) = parts.split_first().ok_or(CombineError::NoParts)?;
    let combined = rest
        .iter()
        .fold(crc_value(&first.checksum), |before, part| {
            polynomial.combine(before, crc_value(&part.checksum), part.len_bytes)
        });
    Ok(from_crc(algorithm, combined))
}

fn check(algorithm: ChecksumAlgorithm, parts: &[PartChecksum]) -> Result<(), CombineError> {
    if parts.is_empty() {
        return Err(CombineError::NoParts);
    }
    if parts
        .iter()
        .any(|part| part.checksum.algorithm != algorithm)
    {
        return Err(CombineError::AnotherAlgorithm);
    }
    Ok(())
}

fn crc_value(checksum: &Checksum) -> u64 {
    checksum
        .digest
        .iter()
        .fold(0, |crc, byte| crc << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts_of(algorithm: ChecksumAlgorithm, parts: &[&[u8]]) -> Vec<PartChecksum> {
        parts
            .iter()
            .map(|part| PartChecksum {
                checksum: ChecksumHasher::checksum(algorithm, part),
                len_bytes: part.len() as u64,
            })
            .collect()
    }

    #[test]
    fn combined_crc_equals_crc_of_concatenated_parts() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|n| (n * 31 % 253) as u8).collect();
        let cuts: [&[usize]; 5] = [&[0], &[1], &[35_000], &[1, 2, 3, 69_999], &[0, 70_000]];
        let crcs = [
            ChecksumAlgorithm::Crc32,
            ChecksumAlgorithm::Crc32c,
            ChecksumAlgorithm::Crc64Nvme,
        ];
        for algorithm in crcs {
            for cut in cuts {
                let edges = [&[0], cut, &[bytes.len()]].concat();
                let parts: Vec<&[u8]> = edges.windows(2).map(|w| &bytes[w[0]..w[1]]).collect();
                assert_eq!(
                    full_object(algorithm, &parts_of(algorithm, &parts)),
                    Ok(ChecksumHasher::checksum(algorithm, &bytes)),
                    "{algorithm:?} cut at {cut:?}"
                );
            }
        }
    }

    #[test]
    fn a_composite_is_the_checksum_of_checksums() {
        let algorithm = ChecksumAlgorithm::Sha256;
        let parts = parts_of(algorithm, &[b"one", b"two"]);
        let joined = [&parts[0].checksum.digest[..], &parts[1].checksum.digest[..]].concat();
        assert_eq!(
            composite(algorithm, &parts),
            Ok(ChecksumHasher::checksum(algorithm, &joined))
        );
    }

    #[test]
    fn non_crc_mixed_and_empty_parts_are_rejected() {
        let sha1 = ChecksumAlgorithm::Sha1;
        let parts = parts_of(sha1, &[b"one"]);
        assert_eq!(full_object(sha1, &parts), Err(CombineError::NotACrc(sha1)));
        let other = composite(ChecksumAlgorithm::Crc32, &parts);
        assert_eq!(other, Err(CombineError::AnotherAlgorithm));
        assert_eq!(composite(sha1, &[]), Err(CombineError::NoParts));
        assert_eq!(
            full_object(ChecksumAlgorithm::Crc32, &[]),
            Err(CombineError::NoParts)
        );
    }
}
