//! Verifies the download of a whole object against its stored length and checksum.
//!
//! Each block is verified on its drive. But the list of an object's blocks and its length are in a
//! database that has no checksums. A client that receives the announced number of bytes assumes
//! that they are correct. The last chunk is therefore held back until verification succeeds, so
//! that a mismatch shows as a truncated response.
//!
//! Only a full-object CRC is verified, because it costs almost nothing. For a SHA or a composite
//! checksum, only the length is compared.

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_metadata::model::Version;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::ByteStream;
use holdfast_s3::op::checksum::{Checksum, ChecksumType};

use crate::ops::convert;

/// Error for data that differs from what was written.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data of {object} differs from what was written: {what}. The response was aborted before \
     its end. Delete nothing; `holdfast admin verify --deep` shows whether metadata or data is \
     damaged"
)]
struct ContentMismatch {
    object: String,
    what: String,
}

/// The state of a body that is being verified.
struct VerifiedBody {
    bytes: ByteStream,
    /// The running checksum and its expected value.
    checksum_state: Option<(ChecksumHasher, Checksum)>,
    /// Number of bytes still expected.
    remaining: u64,
    /// Whether the response has begun. After that, no other code logs an error.
    has_begun: bool,
    object: String,
}

/// Wraps a version's data so that the last chunk is released only after verification. The first
/// chunk is read immediately, so an object of one chunk fails before the response begins.
pub(crate) async fn verify_whole_object(
    version: &Version,
    object: String,
    bytes: ByteStream,
) -> Result<ByteStream, S3Error> {
    // Boxed, because the stream moves its state for each block.
    let mut body = Box::new(VerifiedBody {
        bytes,
        checksum_state: expected_crc(version)?,
        remaining: version.size,
        has_begun: false,
        object,
    });
    let first = match body.next().await {
        None => return Ok(stream::empty().boxed()),
        Some(first) => first?,
    };
    body.has_begun = true;
    let later = stream::unfold(Some(body), |body| async move {
        let mut body = body?;
        match body.next().await? {
            Ok(bytes) => Some((Ok(bytes), Some(body))),
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(stream::once(async { Ok(first) }).chain(later).boxed())
}

/// Returns a hasher and the expected value, if the version has a full-object CRC.
fn expected_crc(version: &Version) -> Result<Option<(ChecksumHasher, Checksum)>, S3Error> {
    let Some(stored) = &version.attributes.checksum else {
        return Ok(None);
    };
    let stored = convert::object_checksum(stored)?;
    let algorithm = stored.checksum.algorithm;
    let is_full_object = stored.kind == ChecksumType::FullObject;
    Ok((algorithm.is_crc() && is_full_object)
        .then(|| (ChecksumHasher::new(algorithm), stored.checksum)))
}

impl VerifiedBody {
    async fn next(&mut self) -> Option<Result<Bytes, S3Error>> {
        let bytes = match self.bytes.next().await {
            Some(Ok(bytes)) => bytes,
            None if self.remaining > 0 => {
                return Some(Err(
                    self.mismatch_error(format!("{} bytes are missing", self.remaining))
                ));
            }
            ended => return ended,
        };
        let Some(remaining) = self.remaining.checked_sub(bytes.len() as u64) else {
            return Some(Err(self.mismatch_error("it is too long".to_owned())));
        };
        self.remaining = remaining;
        if let Some((hasher, _)) = &mut self.checksum_state {
            hasher.update_shared(&bytes);
        }
        if remaining == 0
            && let Some((hasher, expected)) = self.checksum_state.take()
        {
            let actual = hasher.finish();
            if actual != expected {
                let what = format!(
                    "its {} is {}, not {}",
                    expected.algorithm.as_str(),
                    hex::encode(&actual.digest),
                    hex::encode(&expected.digest)
                );
                return Some(Err(self.mismatch_error(what)));
            }
        }
        Some(Ok(bytes))
    }

    fn mismatch_error(&self, what: String) -> S3Error {
        let mismatch = ContentMismatch {
            object: self.object.clone(),
            what,
        };
        if self.has_begun {
            tracing::error!("a response was aborted: {mismatch}");
        }
        S3Error::internal(mismatch)
    }
}
