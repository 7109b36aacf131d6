//! S3's checksum algorithms behind one type, for uploads, verification and copies between regions.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest as CrcDigest};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha512};
use twox_hash::{XxHash3_64, XxHash3_128, XxHash64};

use crate::Crc64;

/// Computes one checksum over a stream.
#[derive(Clone)]
pub struct Hasher(State);

#[derive(Clone)]
enum State {
    Crc32(CrcDigest),
    Crc64(Crc64),
    Md5(Md5),
    Sha1(Sha1),
    Sha256(Sha256),
    Sha512(Sha512),
    XxHash64(XxHash64),
    XxHash3(Box<XxHash3_64>),
    XxHash128(Box<XxHash3_128>),
}

impl Hasher {
    /// Starts a checksum with the algorithm that S3 calls `name`. Returns `None` for an unknown
    /// name.
    pub fn by_name(name: &str) -> Option<Self> {
        Some(Self(match name {
            "CRC32" => State::Crc32(CrcDigest::new(CrcAlgorithm::Crc32IsoHdlc)),
            "CRC32C" => State::Crc32(CrcDigest::new(CrcAlgorithm::Crc32Iscsi)),
            "CRC64NVME" => State::Crc64(Crc64::default()),
            "MD5" => State::Md5(Md5::new()),
            "SHA1" => State::Sha1(Sha1::new()),
            "SHA256" => State::Sha256(Sha256::new()),
            "SHA512" => State::Sha512(Sha512::new()),
            "XXHASH64" => State::XxHash64(XxHash64::with_seed(0)),
            "XXHASH3" => State::XxHash3(Box::new(XxHash3_64::new())),
            "XXHASH128" => State::XxHash128(Box::new(XxHash3_128::new())),
            _ => return None,
        }))
    }

    /// Adds the next bytes to the checksum.
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            State::Crc32(state) => state.update(bytes),
            State::Crc64(state) => state.update(bytes),
            State::Md5(state) => state.update(bytes),
            State::Sha1(state) => state.update(bytes),
            State::Sha256(state) => state.update(bytes),
            State::Sha512(state) => state.update(bytes),
            State::XxHash64(state) => std::hash::Hasher::write(state, bytes),
            State::XxHash3(state) => std::hash::Hasher::write(state, bytes),
            State::XxHash128(state) => state.write(bytes),
        }
    }

    /// Like `update`, for bytes that are also a block on a drive. See [`Crc64::update_shared`].
    pub fn update_shared(&mut self, bytes: &Bytes) {
        match &mut self.0 {
            State::Crc64(state) => state.update_shared(bytes),
            _ => self.update(bytes),
        }
    }

    /// Returns the checksum of all bytes. Numeric checksums are big-endian, as S3 writes them.
    pub fn finish(self) -> Vec<u8> {
        match self.0 {
            State::Crc32(state) => state.finalize().to_be_bytes()[4..].to_vec(),
            State::Crc64(state) => state.finalize().to_be_bytes().to_vec(),
            State::Md5(state) => state.finalize().to_vec(),
            State::Sha1(state) => state.finalize().to_vec(),
            State::Sha256(state) => state.finalize().to_vec(),
            State::Sha512(state) => state.finalize().to_vec(),
            State::XxHash64(state) => std::hash::Hasher::finish(&state).to_be_bytes().to_vec(),
            State::XxHash3(state) => std::hash::Hasher::finish(&state).to_be_bytes().to_vec(),
            State::XxHash128(state) => state.finish_128().to_be_bytes().to_vec(),
        }
    }
}
