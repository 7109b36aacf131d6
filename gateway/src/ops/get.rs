//! GetObject: reads a version, or a range of it.
//!
//! A version's data is a list of *slices*. Each is a range of a *blob*, an immutable byte sequence
//! that is erasure-coded or replicated over the drives that its *placement* names.
//!
//! All slices that the range needs are looked up before the response begins: the first together
//! with the version, and the rest while the first block is being read. The read keeps this list,
//! its slice map, so a concurrent overwrite or delete does not interrupt it. Reads of a large
//! version share one map (see `maps.rs`). Each read is also registered, so that garbage collection
//! does not delete its data.
//!
//! The first bytes are read before the response head is sent, so an early failure becomes an S3
//! error. A later failure closes the connection. A truncated read always ends in an error, and so
//! does a read of a whole object that has the wrong content (see `verify.rs`).

mod arrivals;
mod attributes;
mod cache;
pub(crate) mod debts;
pub(crate) mod demand;
pub(crate) mod many;
mod maps;
pub(crate) mod restore;
mod upcoming;
pub(crate) mod verify;
pub(crate) mod version;

use std::ops::Range;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use holdfast_erasure::{BlobStream, GetError, Reader};
use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{LocatedSlice, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{ByteRange, ByteStream, GetObjectInput, GetObjectOutput, Select};
use holdfast_sealing::{CustomerKey, Open, OpenError, Tampered};
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};

use self::arrivals::Arrivals;
pub(super) use self::maps::SliceMapCache;
use self::upcoming::{RemainingSlices, SliceQueue};
use super::Handler;
use super::encryption::UnwrapKeyError;
use super::error::{Target, corrupt, get_error, unavailable_in};
use demand::CountedDownload;
use verify::verify_whole_object;
use version::{MAX_LOOKUPS, ReadResponse, kept_changing};

/// Maximum length of the range whose slices one query loads. With parts of 5 MiB or more, that is
/// at most about 50 rows. The limit applies to the query before the first block, and to the queries
/// of [`Arrivals`]. A longer read uses the version's shared slice map.
const SLICE_QUERY_BYTES: u64 = 256 << 20;

impl Handler {
    pub(super) async fn get_object(
        &self,
        input: &GetObjectInput,
    ) -> Result<GetObjectOutput, S3Error> {
        for _ in 0..MAX_LOOKUPS {
            let mut start = self.start_read();
            let (mut found, view) = self.prepare_read(input, Some(input.select)).await?;
            self.check_region(&found.bucket)?;
            start.first = found.first.take();
            let bucket = self.request.bucket_named(&input.bucket);
            start.counted = bucket.and_then(|it| self.read_counter.for_bucket(it));
            let target = Target::object(&input.bucket, &input.key, input.version_id.as_ref());
            let key = input.customer_key.as_ref();
            let key = self.key_of_read(&found.version, key, &target).await?;
            let (version, key) = (&found.version, key.as_ref());
            let opened = if found.bucket.mode.is_cache() {
                let opened = self.open_cached(&input.bucket, start, version, view.bytes(), key);
                opened.boxed().await
            } else {
                self.open_located(start, version, view.bytes(), key).await
            };
            if let Some((body, region)) = opened.map_err(|failure| failure.of(&target))? {
                let body = if view.bytes() == (0..found.version.size) {
                    let (bucket, key) = (input.bucket.as_str(), input.key.as_str());
                    let version = &found.version.version_id.0;
                    let object = format!("version {version} of {bucket}/{key}");
                    verify_whole_object(&found.version, object, body).await?
                } else {
                    body
                };
                let ReadResponse { mut head, range } = view;
                head.served_from = (self.blobs.region_count() > 1 && !found.version.is_at_source())
                    .then(|| region.to_string());
                return Ok(GetObjectOutput { head, range, body });
            }
        }
        Err(kept_changing())
    }

    /// Registers a read. Must be called before the location of its data is looked up.
    pub(super) fn start_read(&self) -> ReadStart {
        ReadStart {
            reader: self.blobs.readers().begin(),
            first: None,
            counted: None,
        }
    }

    /// Opens a range and reads its first bytes. Returns `None` if the version no longer exists.
    /// `key` is the SSE-C or SSE-KMS key, if the version needs one.
    pub(super) async fn open(
        &self,
        start: ReadStart,
        version: &Version,
        range: Range<u64>,
        key: Option<&CustomerKey>,
    ) -> Result<Option<ByteStream>, Failure> {
        let opened = self.open_located(start, version, range, key).await?;
        Ok(opened.map(|(body, _)| body))
    }

    /// Like `open`, but without authorization. Used to transfer objects from or to another S3
    /// service.
    pub(super) async fn read_for_transfer(
        &self,
        bucket: &BucketName,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Option<ByteStream>, S3Error> {
        let key = self
            .key_of_read(version, None, &Target::bucket(bucket))
            .await?;
        let opened = self
            .open(self.start_read(), version, range, key.as_ref())
            .boxed()
            .await;
        opened.map_err(|failure| failure.of(&Target::bucket(bucket)))
    }

    /// Like `open`, but also returns the region that the first bytes came from.
    #[tracing::instrument(name = "open", level = "debug", skip_all, fields(?range))]
    async fn open_located(
        &self,
        ReadStart {
            reader,
            first,
            counted,
        }: ReadStart,
        version: &Version,
        range: Range<u64>,
        key: Option<&CustomerKey>,
    ) -> Result<Option<(ByteStream, Region)>, Failure> {
        reader.set_version(version.uid.as_u128());
        let own_region = self.metadata.region();
        if range.is_empty() {
            return Ok(Some((stream::empty().boxed(), own_region.clone())));
        }
        if version.is_at_source() {
            let body = self.read_at_source(version, range).boxed().await;
            return Ok(body
                .map_err(Failure::Source)?
                .map(|body| (body, own_region.clone())));
        }
        let contains_start =
            |slice: &LocatedSlice| (slice.start..slice.start + slice.len).contains(&range.start);
        let slices = match first.filter(contains_start) {
            Some(first) => vec![first],
            None => {
                let queried = range.start.saturating_add(SLICE_QUERY_BYTES);
                let queried = range.start..range.end.min(queried);
                self.metadata.slices(version.uid, queried).boxed().await?
            }
        };
        let Some(mapped_end) = slices.last().map(|slice| slice.start + slice.len) else {
            return Ok(None);
        };
        let last_known = slices.last().filter(|_| mapped_end < range.end);
        let last_known = last_known.cloned().map(Box::new);
        // The stream moves its state for each block, so the state is boxed. Rare steps are boxed to
        // keep the futures small.
        let mut reading = Box::new(ReadState::new(self, version, range.clone(), slices, key));
        reading.counted = counted;
        let rest = async {
            match &last_known {
                Some(known) => {
                    self.remaining_slices(version, known, range.end)
                        .boxed()
                        .await
                }
                None => Ok(Some(RemainingSlices::Own(Vec::new()))),
            }
        };
        let (first, rest) = tokio::join!(reading.next(), rest);
        let Some(rest) = rest? else {
            return Ok(None);
        };
        reading.slices.append(rest);
        let Some(first) = first? else {
            return Err(Failure::Hole { at: range.start });
        };
        let current = reading.current.as_ref();
        let region = current
            .map_or(own_region, |it| &it.slice.blob.placement.region)
            .clone();
        let later_chunks = stream::unfold(Some(reading), |reading| async move {
            let mut reading = reading?;
            match reading.next().await {
                Ok(Some(bytes)) => Some((Ok(bytes), Some(reading))),
                Ok(None) => None,
                Err(failure) => {
                    let id = &reading.gateway.request.id;
                    tracing::warn!(%id, %failure, at = reading.at, "a read failed partway through the object");
                    Some((Err(failure.into_body_error()), None))
                }
            }
        });
        let sent = self.metrics.bytes_out.clone();
        let body = stream::once(async move { Ok(first) })
            .chain(later_chunks)
            .inspect(move |piece| {
                // Keep the read registered until the body is dropped, not just until its last
                // chunk.
                let _in_progress = &reader;
                if let Ok(bytes) = piece {
                    sent.inc_by(bytes.len() as u64);
                }
            });
        Ok(Some((body.boxed(), region)))
    }

    /// Loads the slices after `known`, up to byte `end`. Returns `None` if the version no longer
    /// exists.
    async fn remaining_slices(
        &self,
        version: &Version,
        known: &LocatedSlice,
        end: u64,
    ) -> Result<Option<RemainingSlices>, Failure> {
        let range = known.start + known.len..end;
        if range.end - range.start > SLICE_QUERY_BYTES {
            match self.maps.get(self, version, known).await {
                // The shared map covers the whole version, and fails if any slice is lost. That
                // slice may be outside the range, so query the range alone.
                Err(Failure::Metadata(MetadataError::Lost | MetadataError::Corrupt(_))) => {}
                map => return Ok(map?.map(|map| RemainingSlices::Shared(map, range))),
            }
        }
        let slices = self.metadata.slices(version.uid, range.clone()).await?;
        // A deleted version is removed in steps, so it may still have its first slices.
        let is_complete = slices
            .last()
            .is_some_and(|it| it.start + it.len >= range.end);
        Ok(is_complete.then_some(RemainingSlices::Own(slices)))
    }
}

/// Returns the offset of the first requested byte, if the request alone determines it. A negative
/// offset counts from the end.
pub(super) fn first_byte(select: Select) -> Option<i64> {
    let signed = |it| i64::try_from(it).unwrap_or(i64::MAX);
    match select {
        Select::All => Some(0),
        Select::Range(ByteRange::FromTo { first, .. } | ByteRange::From { first }) => {
            Some(signed(first))
        }
        Select::Range(ByteRange::Last { len }) => Some(-signed(len)),
        Select::Part(_) => None,
    }
}

/// A registered read. Data that is deleted from now on stays on the drives until the read ends.
pub(super) struct ReadStart {
    reader: Reader,
    /// The slice that contains the first byte, if known.
    first: Option<LocatedSlice>,
    /// Set if this download counts towards copying often-read remote data to this region.
    counted: Option<CountedDownload>,
}

/// The state of a read in progress: its upcoming slices and the blob that is being read.
struct ReadState {
    gateway: Handler,
    version: uuid::Uuid,
    customer_key: Option<CustomerKey>,
    slices: SliceQueue,
    current: Option<CurrentSlice>,
    arrivals: Arrivals,
    counted: Option<CountedDownload>,
    /// Object offset at which the read began.
    start: u64,
    /// Object offset of the next byte.
    at: u64,
    end: u64,
}

/// The slice that is being read.
struct CurrentSlice {
    bytes: BlobBytes,
    slice: LocatedSlice,
    /// Object offset at which reading this slice ends.
    end: u64,
    reloaded: PlacementReloaded,
    /// Regions in which reading this slice has failed.
    failed_regions: Vec<Region>,
}

/// A blob's byte stream, which is decrypted if the blob is encrypted.
enum BlobBytes {
    Plain(BlobStream),
    Sealed(Box<Open<BlobStream>>),
}

impl BlobBytes {
    async fn next(&mut self) -> Option<Result<Bytes, OpenError<GetError>>> {
        match self {
            Self::Plain(bytes) => Some(bytes.next().await?.map_err(OpenError::Source)),
            Self::Sealed(open) => open.next().await,
        }
    }
}

/// Whether a blob's placement has been reloaded after a failed read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlacementReloaded {
    No,
    Yes,
}

impl ReadState {
    fn new(
        gateway: &Handler,
        version: &Version,
        range: Range<u64>,
        slices: Vec<LocatedSlice>,
        key: Option<&CustomerKey>,
    ) -> Self {
        let gateway = gateway.for_download();
        Self {
            gateway,
            version: version.uid,
            customer_key: key.cloned(),
            slices: SliceQueue::new(slices),
            current: None,
            arrivals: Arrivals::after(range.start),
            counted: None,
            start: range.start,
            at: range.start,
            end: range.end,
        }
    }

    /// Returns the next chunk, or `None` at the end of the range.
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.at < self.end {
            self.switch_to_local_copies();
            let Some(current) = &mut self.current else {
                let slice = self.slices.next(&self.gateway).await;
                let slice = slice.ok_or(Failure::Hole { at: self.at })?;
                if let Some(counted) = &self.counted {
                    let end = self.end.min(slice.start + slice.len);
                    counted.count(&slice, end.saturating_sub(self.at));
                }
                match self.begin(slice, PlacementReloaded::No) {
                    Err(Failure::Key(UnwrapKeyError::MasterKey(_))) => {
                        self.reload_and_open_slice().boxed().await?
                    }
                    result => result?,
                }
                continue;
            };
            if self.slices.needs_announcing(&self.gateway, self.at) {
                let announce = self.slices.announce(&self.gateway, self.at, self.end);
                announce.boxed().await;
            }
            match current.bytes.next().await {
                Some(Ok(bytes)) => {
                    self.at += bytes.len() as u64;
                    // Allow another reload, because a blob may move several times during a slow
                    // download.
                    current.reloaded = PlacementReloaded::No;
                    return Ok(Some(bytes));
                }
                Some(Err(OpenError::Source(error))) => self.fail_over(error).boxed().await?,
                Some(Err(OpenError::Tampered(tampered))) => return Err(tampered.into()),
                None if self.at == current.end => self.current = None,
                None => return Err(Failure::Hole { at: self.at }),
            }
        }
        Ok(None)
    }

    /// If the read uses blobs in another region, switches to any copies of them that have since
    /// been replicated to this region.
    fn switch_to_local_copies(&mut self) {
        let metadata = &self.gateway.metadata;
        let own_region = metadata.region();
        // A local copy that could not be read is not tried again.
        let is_remote = |it: &CurrentSlice| {
            self.at < it.end
                && it.slice.blob.placement.region != *own_region
                && !it.failed_regions.contains(own_region)
        };
        for slice in self.arrivals.take(metadata, self.at) {
            let is_current = |it: &mut CurrentSlice| it.slice.start == slice.start && is_remote(it);
            match self.current.take_if(is_current) {
                Some(_) => self.slices.resume(slice),
                None => self.slices.replace(&self.gateway, slice),
            }
        }
        if self.arrivals.is_due(self.at) {
            let first_remote = match self.current.as_ref().is_some_and(is_remote) {
                true => Some(self.at),
                false => self.slices.first_outside(own_region),
            };
            let rest = first_remote.map(|start| start..self.end);
            self.arrivals.look_up(metadata, self.version, rest);
        }
    }

    fn begin(&mut self, slice: LocatedSlice, reloaded: PlacementReloaded) -> Result<(), Failure> {
        let slice_end = slice.start + slice.len;
        if !(slice.start..slice_end).contains(&self.at) {
            return Err(Failure::Hole { at: self.at });
        }
        let end = slice_end.min(self.end);
        let in_blob = |at: u64| slice.blob_offset + (at - slice.start);
        let range = in_blob(self.at)..in_blob(end);
        let location = slice.blob.clone();
        let blobs = &self.gateway.blobs;
        let has_begun = self.at > self.start;
        let get = |location, range| {
            if has_begun {
                blobs.get_continued(location, range)
            } else {
                blobs.get(location, range)
            }
        };
        let bytes = match &slice.seal {
            None => BlobBytes::Plain(get(location, range)),
            // A deliberate bug that tests can switch on, to prove that they catch it: the range is
            // taken from the ciphertext without decryption.
            Some(seal) if mutant::active(Mutant::SkipDecrypt) && range != (0..seal.content_len) => {
                BlobBytes::Plain(get(location, range))
            }
            Some(seal) => {
                let (blob, customer) = (location.blob, self.customer_key.as_ref());
                let key = self.gateway.unseal(blob, seal, customer)?;
                let open = Open::range(&key, seal.content_len, &range, |sealed| {
                    get(location, sealed)
                });
                BlobBytes::Sealed(Box::new(open.ok_or(Failure::Hole { at: self.at })?))
            }
        };
        self.current = Some(CurrentSlice {
            bytes,
            slice,
            end,
            reloaded,
            failed_regions: Vec::new(),
        });
        Ok(())
    }

    /// Reloads the current slice and opens it. This handles a data key that was rewrapped, and
    /// whose old master key was removed, after the slice was loaded.
    async fn reload_and_open_slice(&mut self) -> Result<(), Failure> {
        let slices = self
            .gateway
            .metadata
            .slices(self.version, self.at..self.at + 1)
            .await?;
        let slice = slices.into_iter().next();
        self.begin(
            slice.ok_or(Failure::Hole { at: self.at })?,
            PlacementReloaded::No,
        )
    }

    /// Reloads the placement after a read error. If the blob has moved, the read continues at the
    /// new location. Otherwise it continues in the nearest other region that has the blob.
    async fn fail_over(&mut self, error: GetError) -> Result<(), Failure> {
        let Some(current) = self.current.take() else {
            return Err(error.into());
        };
        if matches!(error, GetError::Busy(_)) {
            return Err(error.into());
        }
        let metadata = &self.gateway.metadata;
        let slices = metadata.slices(self.version, self.at..self.at + 1).await?;
        let failed_location = current.slice.blob.clone();
        // A replaced version has no slices, but its blobs stay until this read ends.
        let slice = slices.into_iter().next().unwrap_or(current.slice);
        let mut locations = metadata.placements_in_all_regions(slice.blob.blob).await?;
        let region = &failed_location.placement.region;
        let in_region = locations.iter().find(|it| it.placement.region == *region);
        if current.reloaded == PlacementReloaded::No
            && let Some(blob) = in_region.filter(|it| **it != failed_location).cloned()
        {
            return self.begin(LocatedSlice { blob, ..slice }, PlacementReloaded::Yes);
        }
        let mut failed_regions = current.failed_regions;
        failed_regions.push(failed_location.placement.region);
        locations.retain(|it| !failed_regions.contains(&it.placement.region));
        self.gateway.blobs.sort_nearest_first(&mut locations);
        let Some(blob) = locations.into_iter().next() else {
            let has_regions = self.gateway.blobs.region_count() > 1;
            return Err(match error {
                GetError::Unavailable { .. } if has_regions => {
                    Failure::Regions(failed_regions, error)
                }
                _ => error.into(),
            });
        };
        tracing::debug!(region = %blob.placement.region, "continuing a read from another region: {error}");
        self.begin(LocatedSlice { blob, ..slice }, PlacementReloaded::Yes)?;
        if let Some(current) = &mut self.current {
            current.failed_regions = failed_regions;
        }
        Ok(())
    }
}

/// Why a read could not begin or continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The data can't be read from the drives.
    #[error(transparent)]
    Bytes(#[from] GetError),
    /// None of the regions that store the data can serve it. The error is from the last region
    /// tried.
    #[error("{1}")]
    Regions(Vec<Region>, GetError),
    /// The location of the data can't be looked up.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// A blob's data key can't be unwrapped.
    #[error(transparent)]
    Key(#[from] UnwrapKeyError),
    /// A blob fails authentication on decryption, although its fragments are intact.
    #[error(transparent)]
    Tampered(#[from] Tampered),
    /// The S3 service from which the bucket is being imported failed to serve the data.
    #[error(transparent)]
    Source(S3Error),
    /// The slices of a version have a gap.
    #[error("no slice holds byte {at} of the version")]
    Hole {
        /// Offset of the missing byte.
        at: u64,
    },
}

impl Failure {
    /// Converts the failure to an error response.
    pub(super) fn of(self, target: &Target<'_>) -> S3Error {
        match self {
            Self::Bytes(error) => get_error(error),
            Self::Regions(regions, error) => unavailable_in(&regions).because(error),
            Self::Metadata(error) => target.error(error),
            Self::Source(error) => error,
            bug @ (Self::Key(_) | Self::Tampered(_) | Self::Hole { .. }) => corrupt(bug),
        }
    }

    /// Converts the failure to an error in the body stream. The client sees only a closed
    /// connection.
    fn into_body_error(self) -> S3Error {
        match self {
            Self::Bytes(error) => get_error(error),
            Self::Regions(regions, error) => unavailable_in(&regions).because(error),
            other => S3Error::internal(other),
        }
    }
}
