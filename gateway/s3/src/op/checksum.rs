//! Checksum types: the algorithm, the data covered, and the value.
//!
//! A plain body has a checksum of its bytes. A multipart object has either a checksum of all its
//! bytes (`FULL_OBJECT`, CRCs only) or a checksum of its parts' checksums (`COMPOSITE`, written
//! with the suffix `-<parts>`). They are computed in `s3::checksum`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderName;

use crate::error::{ErrorCode, S3Error};

/// S3's checksum algorithms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChecksumAlgorithm {
    /// CRC-32 (ISO 3309).
    Crc32,
    /// CRC-32C (Castagnoli).
    Crc32c,
    /// CRC-64/NVME, the default if the client names no algorithm.
    Crc64Nvme,
    /// SHA-1.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
    /// MD5.
    Md5,
    /// XXH64 with seed 0.
    XxHash64,
    /// XXH3, 64 bits.
    XxHash3,
    /// XXH3, 128 bits.
    XxHash128,
}

impl ChecksumAlgorithm {
    /// All algorithms.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
    ];

    /// Returns the name used in `x-amz-checksum-algorithm`, such as `CRC32`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
            Self::Md5 => "MD5",
            Self::XxHash64 => "XXHASH64",
            Self::XxHash3 => "XXHASH3",
            Self::XxHash128 => "XXHASH128",
        }
    }

    /// Returns the XML element for the value, such as `ChecksumCRC32`.
    pub const fn element(self) -> &'static str {
        match self {
            Self::Crc32 => "ChecksumCRC32",
            Self::Crc32c => "ChecksumCRC32C",
            Self::Crc64Nvme => "ChecksumCRC64NVME",
            Self::Sha1 => "ChecksumSHA1",
            Self::Sha256 => "ChecksumSHA256",
            Self::Sha512 => "ChecksumSHA512",
            Self::Md5 => "ChecksumMD5",
            Self::XxHash64 => "ChecksumXXHASH64",
            Self::XxHash3 => "ChecksumXXHASH3",
            Self::XxHash128 => "ChecksumXXHASH128",
        }
    }

    /// Returns the header for the value, such as `x-amz-checksum-crc32`.
    pub const fn header(self) -> HeaderName {
        match self {
            Self::Crc32 => const { HeaderName::from_static("x-amz-checksum-crc32") },
            Self::Crc32c => const { HeaderName::from_static("x-amz-checksum-crc32c") },
            Self::Crc64Nvme => const { HeaderName::from_static("x-amz-checksum-crc64nvme") },
            Self::Sha1 => const { HeaderName::from_static("x-amz-checksum-sha1") },
            Self::Sha256 => const { HeaderName::from_static("x-amz-checksum-sha256") },
            Self::Sha512 => const { HeaderName::from_static("x-amz-checksum-sha512") },
            Self::Md5 => const { HeaderName::from_static("x-amz-checksum-md5") },
            Self::XxHash64 => const { HeaderName::from_static("x-amz-checksum-xxhash64") },
            Self::XxHash3 => const { HeaderName::from_static("x-amz-checksum-xxhash3") },
            Self::XxHash128 => const { HeaderName::from_static("x-amz-checksum-xxhash128") },
        }
    }

    /// Returns the length of the value in bytes.
    pub const fn digest_len(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::XxHash64 | Self::XxHash3 => 8,
            Self::Md5 | Self::XxHash128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Returns whether this is a CRC. CRCs are cheap to compute, and can be combined from the CRCs
    /// of parts.
    pub const fn is_crc(self) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c | Self::Crc64Nvme)
    }

    /// Looks up an algorithm by name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.as_str().eq_ignore_ascii_case(name))
    }

    /// Looks up an algorithm by the name of its value header, ignoring case.
    pub fn from_header(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|a| a.header().as_str().eq_ignore_ascii_case(name))
    }

    /// Returns AWS's default checksum type for a multipart upload that names only the algorithm.
    pub const fn default_type(self) -> ChecksumType {
        match self {
            Self::Crc64Nvme => ChecksumType::FullObject,
            _ => ChecksumType::Composite,
        }
    }

    /// Returns whether a multipart object can have a checksum of this type with this algorithm.
    pub const fn allows(self, kind: ChecksumType) -> bool {
        match self {
            Self::Crc32 | Self::Crc32c => true,
            Self::Crc64Nvme => matches!(kind, ChecksumType::FullObject),
            _ => matches!(kind, ChecksumType::Composite),
        }
    }
}

/// The data that an object's checksum covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChecksumType {
    /// All bytes of the object.
    FullObject,
    /// The concatenated checksums of the object's parts.
    Composite,
}

impl ChecksumType {
    /// Returns the name used in `x-amz-checksum-type`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }

    /// Looks up a type by name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::FullObject, Self::Composite]
            .into_iter()
            .find(|t| t.as_str() == name)
    }
}

/// The checksum of a body or a part.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Checksum {
    /// The algorithm.
    pub algorithm: ChecksumAlgorithm,
    /// The value: `algorithm.digest_len()` bytes, big-endian.
    pub digest: Bytes,
}

impl Checksum {
    /// Parses the Base64 value of a header or an element.
    ///
    /// # Errors
    /// `InvalidRequest`, with AWS's message, unless it is Base64 of the right length.
    pub fn parse(algorithm: ChecksumAlgorithm, text: &str) -> Result<Self, S3Error> {
        match STANDARD.decode(text.trim()) {
            Ok(digest) if digest.len() == algorithm.digest_len() => Ok(Self {
                algorithm,
                digest: digest.into(),
            }),
            _ => Err(S3Error::message(
                ErrorCode::InvalidRequest,
                format!("Value for {} header is invalid.", algorithm.header()),
            )),
        }
    }

    /// Returns the value in Base64.
    pub fn text(&self) -> String {
        STANDARD.encode(&self.digest)
    }
}

/// The checksum of an object, as it is stored and returned.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ObjectChecksum {
    /// The value.
    pub checksum: Checksum,
    /// The data that the checksum covers.
    pub kind: ChecksumType,
    /// The number of parts, for a composite checksum.
    pub parts: Option<u32>,
}

impl ObjectChecksum {
    /// Creates a checksum over all bytes.
    pub const fn full_object(checksum: Checksum) -> Self {
        Self {
            checksum,
            kind: ChecksumType::FullObject,
            parts: None,
        }
    }

    /// Creates a checksum over the checksums of `parts` parts.
    pub const fn composite(checksum: Checksum, parts: u32) -> Self {
        Self {
            checksum,
            kind: ChecksumType::Composite,
            parts: Some(parts),
        }
    }

    /// Formats the checksum as AWS does: Base64, followed by `-<parts>` if it is composite.
    pub fn text(&self) -> String {
        match self.parts {
            Some(parts) if self.kind == ChecksumType::Composite => {
                format!("{}-{parts}", self.checksum.text())
            }
            _ => self.checksum.text(),
        }
    }

    /// Parses an object checksum that a client declares: Base64, optionally followed by `-<parts>`.
    ///
    /// # Errors
    /// `InvalidRequest` as [`Checksum::parse`].
    pub fn parse(algorithm: ChecksumAlgorithm, text: &str) -> Result<Self, S3Error> {
        // Base64 contains no `-`, so any text after one must be the number of parts.
        let Some((value, parts)) = text.trim().split_once('-') else {
            return Checksum::parse(algorithm, text).map(Self::full_object);
        };
        let checksum = Checksum::parse(algorithm, value)?;
        match parts.parse::<u32>() {
            Ok(parts) => Ok(Self::composite(checksum, parts)),
            Err(_) => Checksum::parse(algorithm, text).map(Self::full_object),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_base64_of_the_right_length() {
        let crc = Checksum::parse(ChecksumAlgorithm::Crc32, "AAAAAQ==").unwrap();
        assert_eq!(&crc.digest[..], [0, 0, 0, 1]);
        assert_eq!(crc.text(), "AAAAAQ==");
        for bad in ["", "AAAA", "AAAAAQ", "!!!!", "AAAAAAAAAAE="] {
            let error = Checksum::parse(ChecksumAlgorithm::Crc32, bad).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidRequest);
            assert_eq!(
                error.text(),
                "Value for x-amz-checksum-crc32 header is invalid."
            );
        }
    }

    #[test]
    fn composite_checksum_includes_the_part_count() {
        let text = "AAAAAQ==-3";
        let checksum = ObjectChecksum::parse(ChecksumAlgorithm::Crc32, text).unwrap();
        assert_eq!(
            (checksum.kind, checksum.parts),
            (ChecksumType::Composite, Some(3))
        );
        assert_eq!(checksum.text(), text);
        assert!(ObjectChecksum::parse(ChecksumAlgorithm::Crc32, "AAAAAQ==-x").is_err());
    }

    #[test]
    fn algorithms_are_found_by_name_and_header() {
        for algorithm in ChecksumAlgorithm::ALL {
            assert_eq!(
                ChecksumAlgorithm::from_name(algorithm.as_str()),
                Some(algorithm)
            );
            let header = algorithm.header();
            assert_eq!(
                ChecksumAlgorithm::from_header(header.as_str()),
                Some(algorithm)
            );
            assert!(algorithm.allows(algorithm.default_type()));
        }
        assert_eq!(ChecksumAlgorithm::from_name("MD4"), None);
    }
}
