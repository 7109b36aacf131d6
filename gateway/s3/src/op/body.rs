//! Request and response bodies as operations see them.
//!
//! The stream itself verifies everything that the client declares about a body: its length,
//! Content-MD5, x-amz-content-sha256, chunk signatures, and x-amz-checksum-* in a header or a
//! trailer. If a check fails, the stream's last item is an `Err`. A stream that ends without an
//! `Err` has yielded exactly `len` verified bytes. An operation must therefore publish only after
//! it has seen the end, and never after an `Err`.
//!
//! The producer is in `s3::body`. It fills the [`DigestSlot`] before the stream ends.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;

use super::checksum::{Checksum, ChecksumAlgorithm};
use crate::error::S3Error;

/// A stream of bytes in pieces of any size. It ends after the first `Err`.
pub type ByteStream = BoxStream<'static, Result<Bytes, S3Error>>;

/// The decoded body of a PutObject or an UploadPart.
pub struct ObjectBody {
    /// The declared length of the decoded body, without chunk framing. The stream yields exactly
    /// this many bytes, or ends in an `Err`. For a body without a declared length
    /// (`streamed_body`), this is only an upper bound.
    pub len: u64,
    /// The bytes.
    pub stream: ByteStream,
    /// The body's digests, available once the stream has ended without an `Err`.
    pub digests: DigestSlot,
}

impl fmt::Debug for ObjectBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectBody")
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

/// The digests computed while a body was read, verified against any values that the client
/// declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BodyDigests {
    /// The MD5, which is the ETag of a single-part object or of a part.
    pub md5: [u8; 16],
    /// Number of leading bytes of the stream that the digests cover. That is all of them, except
    /// for the zero padding after the file of a form upload.
    pub object_len: u64,
    /// The checksum by the client's algorithm, or by CRC64NVME if the client named none.
    pub checksum: Checksum,
    /// Whether the client named the algorithm. A multipart upload that was created with an
    /// algorithm accepts only parts that name the same one.
    pub claimed: Claimed,
}

/// Who chose the algorithm of a body's checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claimed {
    /// The client chose it. If the client also sent a value, that was verified.
    ByClient,
    /// The client named none, so CRC64NVME was computed by default.
    Default,
}

/// A slot through which the body's reader passes the digests to the operation.
#[derive(Clone, Default)]
pub struct DigestSlot(Arc<Mutex<Option<BoxFuture<'static, BodyDigests>>>>);

impl DigestSlot {
    /// Creates an empty slot.
    pub fn new() -> Self {
        Self::default()
    }

    /// Fills the slot. The future may still have to compute digests that need no verification.
    pub fn fill(&self, digests: impl Future<Output = BodyDigests> + Send + 'static) {
        *self.0.lock() = Some(Box::pin(digests));
    }

    /// Returns the digests, once the stream has ended without an `Err`. Calling this later lets
    /// more bodies share a batch of MD5 computation.
    pub async fn take(self) -> Option<BodyDigests> {
        let filled = self.0.lock().take();
        Some(filled?.await)
    }
}

/// The digests that a request's headers declare for its body, which the reader computes and
/// verifies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BodyClaims {
    /// Content-MD5.
    pub md5: Option<[u8; 16]>,
    /// The `x-amz-checksum-*` declaration, which AWS calls a flexible checksum.
    pub checksum: ChecksumClaim,
}

/// A body's flexible checksum, as declared in the headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ChecksumClaim {
    /// Nothing is declared. CRC64NVME is computed and stored.
    #[default]
    None,
    /// The client names an algorithm but sends no value. The checksum is computed and stored.
    Algorithm(ChecksumAlgorithm),
    /// The value is in a header.
    Value(Checksum),
    /// The value follows in the announced trailer.
    Trailer(ChecksumAlgorithm),
}

impl ChecksumClaim {
    /// Returns the algorithm that the client named.
    pub const fn algorithm(&self) -> Option<ChecksumAlgorithm> {
        match self {
            Self::None => None,
            Self::Algorithm(algorithm) | Self::Trailer(algorithm) => Some(*algorithm),
            Self::Value(checksum) => Some(checksum.algorithm),
        }
    }
}
