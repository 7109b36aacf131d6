//! Writes a fragment to a node as the body of one request.
//!
//! A long fragment is streamed. A short one is sent in one piece at its commit, which wakes the
//! node once instead of three times.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{DriveId, FragmentHeader, FragmentWriter, StoreError};
use http::{HeaderMap, Method};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::DriveRoute;
use super::batch::Batch;
use super::link::Link;
use super::or_store_error;
use super::request_body::OutgoingBody;
use super::zones::Zone;
use crate::frame::{COMMIT, checksum, write_len};
use crate::message::{describe, fragment_path, io_error};

/// Number of batches queued for the network, in addition to the one being sent.
const QUEUED_BATCHES: usize = 1;

/// The first blocks are sent unbatched, so that a rejection arrives while the put can still choose
/// another drive.
const UNBATCHED_BLOCKS: u64 = 4;
/// A block that follows the previous one within this time is held back and batched with the next.
const FAST_INTERVAL: Duration = Duration::from_millis(50);

/// The longest fragment that is sent in one piece.
const SHORT_BYTES: u64 = 32 << 10;

/// Starts writing a fragment. Dropping the writer aborts the request, and the node keeps nothing.
pub(super) fn create(
    route: DriveRoute,
    drive: DriveId,
    header: FragmentHeader,
    extra_headers: HeaderMap,
) -> Box<dyn FragmentWriter> {
    if header.len() > SHORT_BYTES || header.blocks() > 1 {
        return Box::new(RemoteWriter::new(route, drive, header, extra_headers));
    }
    Box::new(ShortWriter {
        route,
        drive,
        header,
        extra_headers,
        block: None,
    })
}

/// Writes a fragment of one short block.
struct ShortWriter {
    route: DriveRoute,
    drive: DriveId,
    header: FragmentHeader,
    extra_headers: HeaderMap,
    block: Option<Bytes>,
}

#[boxed]
impl FragmentWriter for ShortWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        check_block(&self.header, u64::from(self.block.is_some()), &block)?;
        self.block = Some(block);
        Ok(())
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        let block = self.block.ok_or(INCOMPLETE)?;
        let body = [&checksum(0, &block)[..], &block[..], &COMMIT[..]].concat();
        self.route.zone.count_written(block.len());
        let (link, sent) = (&self.route.link, OutgoingBody::Buffered(body.into()));
        put(link, self.drive, &self.header, self.extra_headers, sent).await
    }
}

async fn put(
    link: &Link,
    drive: DriveId,
    header: &FragmentHeader,
    extra_headers: HeaderMap,
    body: OutgoingBody,
) -> Result<(), StoreError> {
    let path = fragment_path(drive, &header.id);
    let describe = |headers: &mut HeaderMap| {
        describe(header, headers);
        headers.extend(extra_headers);
    };
    let response = link
        .send_without_timeout(Method::PUT, &path, describe, body)
        .await;
    or_store_error(response, drive, &header.id).map(drop)
}

/// Checks that the fragment has a block `number`, and that `block` has the right length for it.
fn check_block(header: &FragmentHeader, number: u64, block: &Bytes) -> Result<(), StoreError> {
    if number == header.blocks() {
        return Err(StoreError::Contract("too many blocks were written"));
    }
    if block.len() != header.block_len(number) as usize {
        return Err(StoreError::Contract(
            "a block of the wrong length was written",
        ));
    }
    Ok(())
}

const INCOMPLETE: StoreError =
    StoreError::Contract("a fragment was committed before its last block");

/// Streams a fragment.
struct RemoteWriter {
    drive: DriveId,
    header: FragmentHeader,
    /// The number of the next block.
    next: u64,
    last_written: Instant,
    batch: Batch,
    batches: mpsc::Sender<Batch>,
    zone: Arc<Zone>,
    response: JoinHandle<Result<(), StoreError>>,
}

impl RemoteWriter {
    fn new(
        DriveRoute { link, zone }: DriveRoute,
        drive: DriveId,
        header: FragmentHeader,
        extra_headers: HeaderMap,
    ) -> Self {
        let (batches, receiver) = mpsc::channel(QUEUED_BATCHES);
        let body = OutgoingBody::streamed(receiver, write_len(&header));
        let task_header = header.clone();
        let response =
            tokio::spawn(async move { put(&link, drive, &task_header, extra_headers, body).await });
        Self {
            drive,
            header,
            next: 0,
            last_written: Instant::now(),
            batch: Batch::default(),
            batches,
            zone,
            response,
        }
    }

    /// Sends the batch. If the node responds first, returns that response as an error.
    async fn send(&mut self) -> Result<(), StoreError> {
        let response = tokio::select! {
            biased;
            response = &mut self.response => response,
            body = self.batches.send(std::mem::take(&mut self.batch)) => match body {
                Ok(()) => return Ok(()),
                // The request has ended, and its result gives the reason.
                Err(_) => (&mut self.response).await,
            }
        };
        match response {
            Ok(Err(error)) => Err(error),
            Ok(Ok(())) => Err(io_error(
                self.drive,
                "the node responded before the write was complete",
            )),
            Err(error) => Err(io_error(self.drive, error)),
        }
    }
}

#[boxed]
impl FragmentWriter for RemoteWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        check_block(&self.header, self.next, &block)?;
        let (checksum, len) = (checksum(self.next, &block), block.len());
        self.next += 1;
        self.batch.push(checksum);
        self.batch.push(block);
        let is_fast = self.next > UNBATCHED_BLOCKS && self.last_written.elapsed() < FAST_INTERVAL;
        if !is_fast || self.response.is_finished() || !self.batch.try_grow() {
            self.send().await?;
        }
        self.last_written = Instant::now();
        self.zone.count_written(len);
        Ok(())
    }

    async fn commit(mut self: Box<Self>) -> Result<(), StoreError> {
        if self.next != self.header.blocks() {
            return Err(INCOMPLETE);
        }
        self.batch.push(Bytes::from_static(COMMIT));
        self.send().await?;
        let response = (&mut self.response).await;
        response.unwrap_or_else(|error| Err(io_error(self.drive, error)))
    }
}
