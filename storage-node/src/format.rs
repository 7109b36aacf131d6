//! Encodes and decodes the on-disk formats, without any I/O. `docs/internals/formats.md` documents
//! them.
//!
//! All numbers are little-endian. Every structure has a magic number, a version, a length and a
//! checksum. A released version stays readable: its decoder remains in its own module, such as
//! `v1`.

pub(crate) mod checkpoint;
pub(crate) mod fragment_file;
pub(crate) mod header;
pub(crate) mod run;
pub(crate) mod segment;
pub(crate) mod summary;

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array_at(bytes, at))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

pub(crate) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(&bytes[at..at + N]);
    array
}

pub(crate) fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes[at..at + value.len()].copy_from_slice(value);
}
