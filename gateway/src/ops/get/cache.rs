//! Reads an object of a *cache*, a bucket that keeps copies of some objects of another S3 service
//! (its *source*).
//!
//! If a copy can't be read, the read continues from the source at the same byte. The source is asked
//! for the same ETag, so a response never has bytes of two versions. The copy is not dropped here,
//! because its drives may only be offline. The cache's worker drops it if its debts show a loss.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_metadata::model::Version;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::ByteStream;
use holdfast_sealing::CustomerKey;
use holdfast_types::Region;

use super::version::kept_changing;
use super::{Failure, ReadStart};
use crate::ops::Handler;

/// A read in progress. It is counted when it ends.
struct CachedRead {
    handler: Handler,
    version: Version,
    body: ByteStream,
    range: Range<u64>,
    /// Object offset of the next byte.
    at: u64,
    /// Whether `body` comes from the stored copy.
    is_hit: bool,
}

impl Handler {
    /// Like `open_located`, for a version that was found in the cache `name`.
    pub(in crate::ops) async fn open_cached(
        &self,
        name: &BucketName,
        start: ReadStart,
        version: &Version,
        range: Range<u64>,
        key: Option<&CustomerKey>,
    ) -> Result<Option<(ByteStream, Region)>, Failure> {
        let mut is_hit = !version.is_at_source();
        let body = match self.open_located(start, version, range.clone(), key).await {
            Ok(opened) => opened.map(|(body, _)| body),
            Err(failure @ (Failure::Source(_) | Failure::Metadata(_))) => return Err(failure),
            Err(failure) => {
                tracing::debug!(%failure, "reading a cached object from its source");
                is_hit = false;
                let body = self.read_at_source(version, range.clone()).await;
                body.map_err(Failure::Source)?
            }
        };
        let Some(body) = body else {
            return Ok(None);
        };
        if !self.is_pinned(name, &version.key) {
            let source = self.source().map_err(Failure::Source)?;
            source.note_cache_read(version, range.end - range.start);
        }
        let read = Box::new(CachedRead {
            handler: self.clone(),
            version: version.clone(),
            body,
            at: range.start,
            range,
            is_hit,
        });
        let body = stream::try_unfold(read, |mut read| async move {
            let bytes = read.next().await?;
            Ok::<_, S3Error>(bytes.map(|bytes| (bytes, read)))
        });
        Ok(Some((body.boxed(), self.metadata.region().clone())))
    }

    /// Returns whether `key` is in a pin of the cache `name` that has been copied.
    pub(crate) fn is_pinned(&self, name: &BucketName, key: &[u8]) -> bool {
        let context = self.request.bucket_named(name);
        let cache = context.and_then(|it| it.cache.as_ref());
        let key = String::from_utf8_lossy(key);
        cache.is_some_and(|it| it.is_pinned(&key, self.metadata.now_ms()))
    }
}

impl CachedRead {
    async fn next(&mut self) -> Result<Option<Bytes>, S3Error> {
        let bytes = match self.body.try_next().await {
            Err(_) if self.is_hit => {
                self.is_hit = false;
                let rest = self.at..self.range.end;
                let body = Box::pin(self.handler.read_at_source(&self.version, rest)).await?;
                self.body = body.ok_or_else(kept_changing)?;
                self.body.try_next().await?
            }
            result => result?,
        };
        self.at += bytes.as_ref().map_or(0, |it| it.len() as u64);
        Ok(bytes)
    }
}

impl Drop for CachedRead {
    fn drop(&mut self) {
        if let Ok(source) = self.handler.source() {
            let bytes = self.at - self.range.start;
            source.count_cache_read(self.version.bucket, bytes, self.is_hit);
        }
    }
}
