//! Computes S3's checksums, over a stream or from the checksums of an object's parts.
//!
//! The types of checksums and their forms in headers and XML are in
//! [`op::checksum`](crate::op::checksum). Every body gets a checksum. If the client names no
//! algorithm, it is CRC-64/NVME, as at AWS, which is nearly free (70 GB/s per core). This module
//! also computes the ETag of a multipart object.

mod combine;
mod etag;
mod hasher;

pub use combine::{CombineError, PartChecksum, composite, full_object};
pub use etag::multipart_etag;
pub use hasher::ChecksumHasher;
