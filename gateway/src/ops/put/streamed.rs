//! PutObject with a body of unknown length, in buckets that allow it.
//!
//! How data is erasure-coded depends on its length. A short body is therefore buffered and written
//! normally. A longer one becomes a multipart upload, which is aborted if the stream is
//! interrupted. One part is in memory at a time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_macros::boxed;
use holdfast_net::server::AbortReason;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    ByteStream, CompleteMultipartUploadOutput, CreateMultipartUploadInput, ObjectBody,
    PutObjectInput, PutObjectOutput, WriteCondition,
};
use holdfast_types::memory::scaled;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::from_stream::Parts;
use crate::ops::Handler;
use crate::ops::error::metadata_failure;
use crate::ops::object_lock::UploadKind;
use crate::pipeline::Arrival;

/// The minimum part size.
const PART_LEN: usize = 5 << 20;

/// A body up to this length is buffered without taking one of the `SLOTS`. So the small playlists
/// of a live video stream never wait behind its large segments.
const SMALL_LEN: usize = 256 << 10;

/// Maximum number of uploads that buffer a part at the same time. Each holds one *slot*. Together
/// they use at most 320 MiB.
const SLOTS: usize = 64;

/// How long an upload waits for a slot. Waiting is better than a rejection, which a video encoder
/// would not notice.
const SLOT_TIMEOUT: Duration = Duration::from_secs(20);

/// Bounds the memory of all streamed uploads.
#[derive(Debug, Clone)]
pub(crate) struct StreamSlots(Arc<Semaphore>);

impl Default for StreamSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(scaled(SLOTS))))
    }
}

impl StreamSlots {
    async fn take(&self) -> Result<SemaphorePermit<'_>, S3Error> {
        let slot = timeout(SLOT_TIMEOUT, self.0.acquire()).await;
        slot.ok().and_then(Result::ok).ok_or_else(|| {
            let reason = "too many uploads of unknown length are running";
            S3Error::slow_down(AbortReason::Memory, reason, 1).closing()
        })
    }
}

/// Collects a stream into parts.
struct PartReader {
    stream: ByteStream,
    part: Vec<u8>,
    /// Bytes that were read but did not fit in the part.
    rest: Bytes,
}

impl PartReader {
    /// Reads until the part has `len` bytes. Returns whether more data follows. If none does, the
    /// body has been verified.
    async fn fill(&mut self, len: usize) -> Result<bool, S3Error> {
        loop {
            let taken = self
                .rest
                .split_to(self.rest.len().min(len - self.part.len()));
            self.part.extend_from_slice(&taken);
            if !self.rest.is_empty() {
                return Ok(true);
            }
            match self.stream.try_next().await? {
                Some(piece) => self.rest = piece,
                None => return Ok(false),
            }
        }
    }

    async fn fill_part(&mut self) -> Result<bool, S3Error> {
        self.part.reserve_exact(PART_LEN - self.part.len());
        self.fill(PART_LEN).await
    }

    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.part).into()
    }
}

impl Handler {
    /// Returns this write's position in the order of arrival, relative to running uploads of
    /// unknown length to the same key. Every commit that replaces or deletes a key's current
    /// version passes it to [`Arrival::commit_unstreamed`], so that such an upload can't overwrite a write
    /// that arrived after it.
    pub(crate) fn position_among_streams(&self, bucket: &str, key: &[u8]) -> Option<Arrival> {
        self.request.other_write.as_ref()?.at(bucket, key)
    }

    #[boxed]
    pub(super) async fn put_streamed(
        &self,
        arrival: &Arrival,
        input: PutObjectInput,
        body: ObjectBody,
    ) -> Result<PutObjectOutput, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let is_accepted = self.metadata.accepts_streamed_uploads(bucket.id).await;
        if !is_accepted.map_err(metadata_failure)? {
            let message = format!(
                "You must provide the Content-Length HTTP header, or run `holdfast admin bucket streamed-uploads {} on`.",
                bucket.name
            );
            return Err(S3Error::message(ErrorCode::MissingContentLength, message));
        }
        self.check_digest(
            &bucket,
            !input.lock.is_empty(),
            &input.claims,
            UploadKind::Object,
        )?;
        let mut reader = PartReader {
            stream: body.stream,
            part: Vec::new(),
            rest: Bytes::new(),
        };
        let slot = match reader.fill(SMALL_LEN).await? {
            true => Some(self.stream_slots.take().await?),
            false => None,
        };
        if slot.is_some() && reader.fill_part().await? {
            return self.put_in_parts(arrival, input, reader).await;
        }
        let bytes = reader.take();
        let collected = ObjectBody {
            len: bytes.len() as u64,
            stream: stream::iter([Ok(bytes)]).boxed(),
            digests: body.digests,
        };
        arrival
            .store_in_order(self.put_of_known_length(input, collected))
            .await
    }

    /// Writes the body as a multipart upload. `reader` already holds the first part.
    async fn put_in_parts(
        &self,
        arrival: &Arrival,
        input: PutObjectInput,
        reader: PartReader,
    ) -> Result<PutObjectOutput, S3Error> {
        let begin = CreateMultipartUploadInput {
            bucket: input.bucket,
            key: input.key,
            attributes: input.attributes,
            storage_class: input.storage_class,
            checksum: None,
            encryption: input.encryption,
            lock: input.lock,
            acl: input.acl,
        };
        let mut parts = Parts::begin(self, &self.request, begin).await?;
        let done = put_parts(&mut parts, reader, arrival, input.condition).await;
        let done = parts.abort_after_error(done).await?;
        Ok(PutObjectOutput {
            etag: done.etag,
            version_id: done.version_id,
            checksum: done.checksum,
            encryption: done.encryption,
            expiration: done.expiration,
        })
    }
}

async fn put_parts(
    parts: &mut Parts<'_>,
    mut reader: PartReader,
    arrival: &Arrival,
    condition: WriteCondition,
) -> Result<CompleteMultipartUploadOutput, S3Error> {
    let mut has_more = true;
    loop {
        let part = reader.take();
        let len = part.len();
        parts.put(vec![part], len).await?;
        if !has_more {
            return arrival.store_in_order(parts.complete(condition)).await;
        }
        has_more = reader.fill_part().await?;
    }
}
