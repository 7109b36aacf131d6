//! Reads the bytes of one copy from the nearest region that stores the blob.
//!
//! A failed read resumes at its offset, either in another region or in the same region once that is
//! reachable again. The fragments being written stay open meanwhile. Every block is verified on its
//! drive and on the wire. The complete blob is compared with its upload checksum before the stream
//! ends, and thus before any fragment is committed.
//!
//! A *helper* is a worker process that copies for the holder of the lease. The *spool* is the
//! region's cache of blocks that were recently read from other regions.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::Peekable;
use futures::{Stream, StreamExt as _, stream};
use holdfast_digest::Hasher;
use holdfast_erasure::{BlobStream, Blobs};
use holdfast_metadata::regions::CopyPriority;
use holdfast_metadata::regions::copying::QueuedCopy;
use holdfast_metadata::regions::demand::DEMAND_QUEUE;
use holdfast_types::{BlobLocation, Region};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};

use super::copy_blob::BlobCopy;
use super::lane::{SMALL_BYTES, SampleStarts};
use crate::healing::verify::content::base64;
use crate::placement::moves::Role;

/// How long a partly finished copy waits for a source. It is less than the hour for which storage
/// nodes keep unfinished fragments.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// A shorter timeout for a helper, which may be the only worker that can't reach the source.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of consecutive failures after which a reachable region's fragments are considered
/// damaged.
const MAX_FAILURES: usize = 4;
/// Maximum size of a prefetched blob. Prefetched blobs don't count towards the memory budget, and a
/// lane's 4096 concurrent copies then hold at most 64 MiB.
const MAX_PREFETCH_BYTES: u64 = 16 << 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The reason why the blob can't be read, as a message for an operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SourceError(String);

/// A resumable, verified read of one blob from other regions.
pub(super) struct Source<'c> {
    copying: &'c BlobCopy,
    pending_copy: &'c QueuedCopy,
    /// Reads through the region's spool, unless this is a backfill or a retry.
    blobs: Blobs,
    places: Vec<BlobLocation>,
    may_transfer: bool,
    /// The permit that limits concurrent transfers. The first copy of each priority may transfer
    /// without one.
    permit: Option<SemaphorePermit<'c>>,
    reading: Option<(Region, Peekable<BlobStream>)>,
    start: SampleStarts,
    prefetched: Option<(Region, Bytes)>,
    has_begun: bool,
    was_suspended: bool,
    offset: u64,
    hasher: Option<Hasher>,
}

impl<'c> Source<'c> {
    pub(super) fn new(copying: &'c BlobCopy, pending_copy: &'c QueuedCopy) -> Self {
        // Bypass the spool: clients are unlikely to read a backfill's bytes soon, and a retry must
        // not get the same corrupt bytes again.
        let is_backfill =
            copying.priority == CopyPriority::Older && pending_copy.bucket > DEMAND_QUEUE;
        Self {
            copying,
            pending_copy,
            blobs: match is_backfill || copying.failures > 0 {
                true => copying.blobs.clone(),
                false => copying.blobs.through_spool(),
            },
            places: pending_copy.places.clone(),
            may_transfer: false,
            permit: None,
            reading: None,
            start: copying.slot.start_reading(),
            prefetched: None,
            has_begun: false,
            was_suspended: false,
            offset: 0,
            hasher: pending_copy
                .checksum
                .as_ref()
                .and_then(|it| Hasher::by_name(&it.algorithm)),
        }
    }

    /// Waits until the copy may transfer.
    pub(super) async fn await_permit(&mut self) {
        if !self.may_transfer {
            self.permit = self.copying.slot.permit().await;
            self.may_transfer = true;
        }
    }

    /// Starts the read-ahead of a large blob, if this is its first attempt. Can be cancelled without losing a block.
    pub(super) async fn read_ahead(&mut self) {
        let copying = self.copying;
        // Skip the read-ahead under a bandwidth limit. The limit counts only the bytes that a copy
        // consumes, so bytes that were read ahead for a blob that turns out to be deleted would
        // escape it.
        let now_ms = copying.metadata.now_ms();
        let mut sources = self.places.iter().map(|it| &it.placement.region);
        let is_limited = sources.any(|it| copying.throttles.rate(it, now_ms).is_some());
        if self.pending_copy.len <= SMALL_BYTES || copying.failures > 0 || is_limited {
            return;
        }
        self.await_permit().await;
        if !copying.pause.is_set() && copying.leased.borrow().is_some() {
            self.open(&[], 1);
        }
        if let Some((_, blocks)) = &mut self.reading {
            self.has_begun = true;
            Pin::new(blocks).peek().await;
        }
    }

    /// On the first attempt at a very small blob, reads it whole, in one batch with other such
    /// blobs.
    pub(super) async fn prefetch(&mut self) {
        let BlobCopy { blobs, slot, .. } = self.copying;
        blobs.sort_nearest_first(&mut self.places);
        if let Some(location) = self.places.first()
            && location.len <= MAX_PREFETCH_BYTES
            && Blobs::is_small(location)
            && self.copying.failures == 0
            && self.copying.leased.borrow().is_some()
        {
            self.has_begun = true;
            let bytes = slot.small_reads().read(blobs, location.clone()).await;
            self.prefetched = bytes.map(|it| (location.placement.region.clone(), it));
        }
    }

    /// Returns whether any bytes may have crossed the link.
    pub(super) const fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Returns whether the last read failed because of a long pause or a lost lease.
    pub(super) const fn was_suspended(&self) -> bool {
        self.was_suspended
    }

    pub(super) fn stream(&mut self) -> impl Stream<Item = Result<Bytes, SourceError>> + Send {
        stream::try_unfold(self, |source| async move {
            Ok(source.next().await?.map(|bytes| (bytes, source)))
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        if self.offset >= self.pending_copy.len {
            if self.reading.take().is_some()
                && let Some(source) = self.places.first()
            {
                self.blobs.release_spooled(source);
            }
            return self.verify().map(|()| None);
        }
        let (region, bytes) = match self.prefetched.take() {
            Some(block) => block,
            None => self.read().await?,
        };
        let len = bytes.len() as u64;
        let link_bytes = self.blobs.without_spool_hits(len);
        self.offset += len;
        self.copying
            .slot
            .record(&mut self.start, len, len - link_bytes);
        if let Some(sum) = &mut self.hasher {
            sum.update(&bytes);
        }
        let BlobCopy {
            throttles,
            metadata,
            ..
        } = self.copying;
        if self.copying.role == Role::Helper && throttles.rate(&region, metadata.now_ms()).is_some()
        {
            return Err(SourceError(format!(
                "copies from {region} have a bandwidth limit, so one worker makes them"
            )));
        }
        throttles
            .acquire(&region, link_bytes, || metadata.now_ms())
            .await;
        Ok(Some(bytes))
    }

    /// Returns the next block and the region that it came from.
    async fn read(&mut self) -> Result<(Region, Bytes), SourceError> {
        if !self.copying.pause.wait_for_resume().await {
            self.was_suspended = true;
            return Err(SourceError("the worker is paused".to_owned()));
        }
        // Wait for the source to return only if much has been copied already. Otherwise starting
        // over is cheap, and failing now lets another copy run.
        let may_wait = self.offset >= SMALL_BYTES;
        let timeout = match self.copying.role {
            Role::Holder => SOURCE_TIMEOUT,
            Role::Helper => HELPER_TIMEOUT,
        };
        let max_failures = if may_wait { MAX_FAILURES } else { 1 };
        let (began, mut failed, mut reason) = (Instant::now(), Vec::new(), None);
        loop {
            if self.reading.is_none() {
                self.open(&failed, max_failures);
            }
            self.was_suspended = self.copying.leased.borrow().is_none();
            if !self.was_suspended
                && let Some((region, blocks)) = &mut self.reading
            {
                self.has_begun = true;
                let error = match blocks.next().await {
                    Some(Ok(bytes)) => return Ok((region.clone(), bytes)),
                    Some(Err(error)) => error.to_string(),
                    None => "the blob ended early".to_owned(),
                };
                tracing::debug!(blob = %self.pending_copy.blob, %region, offset = self.offset, "a copy was interrupted: {error}");
                reason = Some(format!("reading from {region}: {error}"));
                failed.push(region.clone());
                self.reading = None;
                if !may_wait {
                    continue;
                }
            }
            let may_return = self
                .places
                .iter()
                .any(|it| failures(&failed, it) < max_failures);
            if !may_wait || !may_return || began.elapsed() >= timeout {
                return Err(SourceError(
                    reason.unwrap_or_else(|| unreachable_message(self.pending_copy)),
                ));
            }
            sleep(RETRY_PAUSE).await;
            // The blob may have been moved, deleted, or copied to a third region. Ignore errors,
            // because the broken link may also cut off the database.
            if let Ok(places) = self
                .copying
                .metadata
                .placements_in_all_regions(self.pending_copy.blob)
                .await
            {
                let own = self.copying.metadata.region();
                if places.iter().any(|it| it.placement.region == *own) {
                    return Err(SourceError("another worker has copied it".to_owned()));
                }
                self.places = places;
            }
        }
    }

    /// Starts reading at the offset, from the nearest of the reachable regions with the fewest
    /// failures.
    fn open(&mut self, failed: &[Region], max_failures: usize) {
        let blobs = &self.blobs;
        blobs.sort_nearest_first(&mut self.places);
        // After a discarded attempt, try another region first, because the nearest may have corrupt
        // bytes.
        let skipped = self.copying.failures as usize % self.places.len().max(1);
        self.places.rotate_left(skipped);
        let usable = self
            .places
            .iter()
            .filter(|it| failures(failed, it) < max_failures && blobs.is_reachable(it));
        self.reading = usable
            .min_by_key(|it| failures(failed, it))
            .map(|location| {
                let rest = self.offset..self.pending_copy.len;
                let blocks = match self.offset {
                    0 => blobs.get(location.clone(), rest),
                    _ => blobs.get_continued(location.clone(), rest),
                };
                (location.placement.region.clone(), blocks.peekable())
            });
    }

    fn verify(&mut self) -> Result<(), SourceError> {
        let (Some(sum), Some(stored)) = (self.hasher.take(), &self.pending_copy.checksum) else {
            return Ok(());
        };
        let found = base64(&sum.finish());
        if found == stored.value {
            return Ok(());
        }
        let reason = format!(
            "the data of `{}` has the {} {found}, but was uploaded with {}: run `holdfast admin \
             verify --deep` in the regions that hold it",
            String::from_utf8_lossy(&self.pending_copy.key).escape_debug(),
            stored.algorithm,
            stored.value
        );
        tracing::error!(blob = %self.pending_copy.blob, "a copy was discarded: {reason}");
        Err(SourceError(reason))
    }
}

fn failures(failed: &[Region], location: &BlobLocation) -> usize {
    failed
        .iter()
        .filter(|it| **it == location.placement.region)
        .count()
}

/// Returns the error message for a blob whose source regions are all unreachable.
pub(super) fn unreachable_message(pending_copy: &QueuedCopy) -> String {
    let regions: Vec<&str> = pending_copy
        .places
        .iter()
        .map(|it| it.placement.region.as_str())
        .collect();
    format!("too few drives of {} are reachable", regions.join(", "))
}
