//! Reads blocks from a node into pooled buffers, and verifies each one.
//!
//! A node may send stored blocks that it has not verified. If one does not match, the read is repeated and the node
//! verifies it. That distinguishes damage on the drive from damage in transit, and counts it against the right drive.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use holdfast_net::client::DirectBody;
use holdfast_storage_node::BlockChecksum;
use holdfast_types::{Buffer, DriveId, FragmentHeader, StoreError};
use http::{HeaderMap, Method, Response};
use hyper::body::Incoming;

use super::link::Link;
use super::or_store_error;
use super::request_body::OutgoingBody;
use crate::frame::{CHECKSUM_LEN, FrameError, Frames, checksum};
use crate::message::{BAD_BLOCKS, STORED, describe, fragment_path, io_error};

/// A read of a fragment of at least this length opens spare connections to a distant node, for the
/// reads that will follow. For a shorter fragment they are not worth the handshakes.
const LONG_FRAGMENT_BYTES: u64 = 1 << 20;

/// The blocks of a read, with `None` for each damaged block.
type Blocks = Vec<Option<Bytes>>;

pub(super) async fn read(
    link: &Link,
    drive: DriveId,
    header: &FragmentHeader,
    first: u64,
    count: u64,
) -> Result<Blocks, StoreError> {
    let path = format!(
        "{}?first={first}&count={count}",
        fragment_path(drive, &header.id)
    );
    let numbers = first..first + count;
    if header.len() >= LONG_FRAGMENT_BYTES {
        link.expect_more_reads();
    }
    let request = link.get_direct(&path, |headers| {
        describe(header, headers);
        headers.insert(STORED, 1.into());
    });
    if let Some(response) = or_store_error(request.await, drive, &header.id)? {
        let blocks = match response.headers().contains_key(STORED) {
            true => read_stored(response.into_body(), header, numbers.clone()).await,
            false => read_verified(response, header, numbers.clone())
                .await
                .map(Some),
        };
        if let Some(blocks) = blocks.map_err(|error| io_error(drive, error))? {
            return Ok(blocks);
        }
    }
    let request = link.send(
        Method::GET,
        &path,
        |it| describe(header, it),
        OutgoingBody::empty(),
    );
    let response = or_store_error(request.await, drive, &header.id)?;
    let lens = numbers.map(|number| header.block_len(number));
    read_blocks(response, first, lens.collect(), drive).await
}

/// Reads the stored checksums followed by their blocks. Returns `None` if any block does not match.
async fn read_stored(
    mut body: DirectBody,
    header: &FragmentHeader,
    numbers: Range<u64>,
) -> io::Result<Option<Blocks>> {
    let mut checksums = vec![[0; CHECKSUM_LEN]; (numbers.end - numbers.start) as usize];
    body.read_exact(checksums.as_flattened_mut()).await?;
    let block_checksum = BlockChecksum::new(&header.id);
    let mut blocks = Vec::with_capacity(checksums.len());
    for (number, expected) in numbers.zip(checksums) {
        let block = read_block(&mut body, header.block_len(number)).await?;
        if !block_checksum.holds(number, &block, u64::from_le_bytes(expected)) {
            return Ok(None);
        }
        blocks.push(Some(block));
    }
    Ok(Some(blocks))
}

/// Reads blocks that the node has verified, each preceded by its wire checksum.
async fn read_verified(
    response: Response<DirectBody>,
    header: &FragmentHeader,
    numbers: Range<u64>,
) -> io::Result<Blocks> {
    let bad = bad_positions(response.headers());
    let (mut body, mut blocks) = (response.into_body(), Vec::new());
    for (position, number) in (0..).zip(numbers) {
        if bad.contains(&position) {
            blocks.push(None);
            continue;
        }
        let mut expected = [0; CHECKSUM_LEN];
        body.read_exact(&mut expected).await?;
        let block = read_block(&mut body, header.block_len(number)).await?;
        if checksum(number, &block) != expected[..] {
            return Err(io::Error::other(FrameError::Corrupted(number)));
        }
        blocks.push(Some(block));
    }
    Ok(blocks)
}

async fn read_block(body: &mut DirectBody, len: u32) -> io::Result<Bytes> {
    let mut block = Buffer::new(len as usize);
    body.read_exact(&mut block).await?;
    Ok(block.freeze())
}

/// Like [`read_verified`] for a hyper response, with blocks of these lengths numbered from `first`.
pub(super) async fn read_blocks(
    response: Response<Incoming>,
    first: u64,
    lens: Vec<u32>,
    drive: DriveId,
) -> Result<Blocks, StoreError> {
    let bad = bad_positions(response.headers());
    let mut frames = Frames::new(response.into_body());
    let mut blocks = Vec::with_capacity(lens.len());
    for (position, len) in (0..).zip(lens) {
        if bad.contains(&position) {
            blocks.push(None);
            continue;
        }
        let block = frames.block(first + position, len as usize).await;
        blocks.push(Some(block.map_err(|error| io_error(drive, error))?));
    }
    Ok(blocks)
}

fn bad_positions(headers: &HeaderMap) -> Vec<u64> {
    let listed = headers.get(BAD_BLOCKS).and_then(|it| it.to_str().ok());
    listed
        .unwrap_or_default()
        .split(',')
        .filter_map(|position| position.parse().ok())
        .collect()
}
