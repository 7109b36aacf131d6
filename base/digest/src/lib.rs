//! MD5 of concurrent uploads, computed together in SIMD lanes, [`Crc64`], and a [`Hasher`] for S3's checksums.
//!
//! An S3 ETag is the MD5 of the body, which is the most expensive step of a PUT: each step of MD5
//! waits for the one before, so one stream leaves most of a core idle. [`Md5Stream`] lets uploads that
//! run at the same time share it. `combiner` decides when and by whom waiting pieces are hashed,
//! `kernel` computes. It has no threads of its own and no settings.

mod combiner;
mod crc;
mod hasher;
mod kernel;
mod stream;

pub use crc::{Crc64, Polynomial};
pub use hasher::Hasher;
pub use stream::{Md5Stream, Spawn};
