//! The body of a whole object: its last bytes are held back until all agree with what is kept of it.
//!
//! Each block is verified on its drive, but which blocks an object is of, and how long it is, are rows
//! of a database that has no checksums. A client that has all the bytes it was promised takes them
//! for the object; one that lacks the last piece sees an error. The sum is a CRC, which costs next to
//! nothing; where only a SHA or a checksum of checksums is kept, the length alone is compared.

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_metadata::model::Version;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::ByteStream;
use holdfast_s3::op::checksum::{Checksum, ChecksumType};

use super::convert;

/// The bytes that were read are not those that were written.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data of {object} differs from what was written: {what}. The response was aborted before \
     its end. Delete nothing; `holdfast admin verify --deep` shows whether metadata or data is \
     damaged"
)]
struct OtherBytes {
    object: String,
    what: String,
}

/// The body under way.
struct Whole {
    bytes: ByteStream,
    /// What is summed up, and what must come out.
    sum: Option<(ChecksumHasher, Checksum)>,
    /// Bytes that are still to come.
    left: u64,
    /// Whether the answer has begun: then nobody else tells the operator of an error.
    has_begun: bool,
    object: String,
}

/// All of a version's bytes, of which the last come only if all are right. The first are at hand: if
/// they are the last, it is an error before the answer begins.
pub(super) async fn whole(
    version: &Version,
    object: String,
    bytes: ByteStream,
) -> Result<ByteStream, S3Error> {
    // Boxed, because the stream moves its state for each block.
    let mut whole = Box::new(Whole {
        bytes,
        sum: sum_of(version)?,
        left: version.size,
        has_begun: false,
        object,
    });
    let first = match whole.next().await {
        None => return Ok(stream::empty().boxed()),
        Some(first) => first?,
    };
    whole.has_begun = true;
    let later = stream::unfold(Some(whole), |whole| async move {
        let mut whole = whole?;
        match whole.next().await? {
            Ok(bytes) => Some((Ok(bytes), Some(whole))),
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(stream::once(async { Ok(first) }).chain(later).boxed())
}

/// The checksum over all bytes that is kept with a version, if it is a cheap one.
fn sum_of(version: &Version) -> Result<Option<(ChecksumHasher, Checksum)>, S3Error> {
    let Some(stored) = &version.attributes.checksum else {
        return Ok(None);
    };
    let stored = convert::object_checksum(stored)?;
    let algorithm = stored.checksum.algorithm;
    let is_of_all = stored.kind == ChecksumType::FullObject;
    Ok(
        (algorithm.is_crc() && is_of_all)
            .then(|| (ChecksumHasher::new(algorithm), stored.checksum)),
    )
}

impl Whole {
    async fn next(&mut self) -> Option<Result<Bytes, S3Error>> {
        let bytes = match self.bytes.next().await {
            Some(Ok(bytes)) => bytes,
            None if self.left > 0 => {
                return Some(Err(self.wrong(format!("{} bytes are missing", self.left))));
            }
            ended => return ended,
        };
        let Some(left) = self.left.checked_sub(bytes.len() as u64) else {
            return Some(Err(self.wrong("it is too long".to_owned())));
        };
        self.left = left;
        if let Some((hasher, _)) = &mut self.sum {
            hasher.update_shared(&bytes);
        }
        if left == 0
            && let Some((hasher, kept)) = self.sum.take()
        {
            let found = hasher.finish();
            if found != kept {
                let what = format!(
                    "its {} is {}, not {}",
                    kept.algorithm.as_str(),
                    hex::encode(&found.digest),
                    hex::encode(&kept.digest)
                );
                return Some(Err(self.wrong(what)));
            }
        }
        Some(Ok(bytes))
    }

    fn wrong(&self, what: String) -> S3Error {
        let other = OtherBytes {
            object: self.object.clone(),
            what,
        };
        if self.has_begun {
            tracing::error!("a response was aborted: {other}");
        }
        S3Error::internal(other)
    }
}
