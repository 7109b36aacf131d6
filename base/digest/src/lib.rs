//! MD5 of concurrent uploads, computed together in SIMD lanes, [`Crc64`], and a [`Hasher`] for S3's
//! checksums.
//!
//! An S3 ETag is the MD5 of the body, which is the most expensive step of a PUT. Each step of MD5
//! waits for the previous step, so one stream leaves most of a core idle. [`Md5Stream`] lets
//! concurrent uploads share the core. `combiner` decides when and by which task pending pieces are
//! hashed, and `kernel` does the hashing. The crate has no threads of its own and no settings.

mod combiner;
mod crc;
mod hasher;
mod kernel;
mod stream;

pub use crc::{Crc64, Polynomial};
pub use hasher::Hasher;
pub use stream::{Md5Stream, Spawn};
