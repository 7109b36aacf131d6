//! The wire format of blocks: an 8-byte checksum, then the block. The lengths follow from the
//! fragment's header, which both sides have.
//!
//! A write ends with [`COMMIT`]. A fragment becomes visible only on that explicit marker, not when
//! its last block arrives.

use bytes::{Buf as _, Bytes};
use holdfast_digest::Crc64;
use holdfast_types::{Buffer, FragmentHeader};
use http_body::Body;
use http_body_util::BodyExt as _;

/// The length of a checksum, in bytes.
pub(crate) const CHECKSUM_LEN: usize = 8;
/// The marker that ends a write.
pub(crate) const COMMIT: &[u8; 8] = b"HFCOMMIT";

/// Returns the checksum of block `number`: CRC-64/NVME over its number and its bytes, which detects
/// both corrupted and misplaced blocks.
pub(crate) fn checksum(number: u64, block: &Bytes) -> Bytes {
    let mut digest = Crc64::default();
    digest.update(&number.to_le_bytes());
    digest.update_shared(block);
    Bytes::copy_from_slice(&digest.finalize().to_le_bytes())
}

/// Returns the length of a write's entire body.
pub(crate) const fn write_len(header: &FragmentHeader) -> u64 {
    header.len() + header.blocks() * CHECKSUM_LEN as u64 + COMMIT.len() as u64
}

/// Why reading from a body failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the body ended early")]
    Short,
    #[error("the body was interrupted: {0}")]
    Broken(String),
    #[error("block {0} was corrupted in transit")]
    Corrupted(u64),
}

/// Reads blocks from a body.
pub(crate) struct Frames<B> {
    body: B,
    /// Bytes that were received but not yet consumed.
    buffered: Bytes,
}

impl<B> Frames<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    pub(crate) const fn new(body: B) -> Self {
        Self {
            body,
            buffered: Bytes::new(),
        }
    }

    /// Reads and verifies block `number`, which has `len` bytes.
    pub(crate) async fn block(&mut self, number: u64, len: usize) -> Result<Bytes, FrameError> {
        let expected = self.take(CHECKSUM_LEN).await?;
        let block = self.take(len).await?;
        if checksum(number, &block) != expected {
            return Err(FrameError::Corrupted(number));
        }
        Ok(block)
    }

    /// Copies the next `len` bytes into a pooled buffer. A drive can write that buffer directly,
    /// and the connection can reuse its own.
    pub(crate) async fn take(&mut self, len: usize) -> Result<Bytes, FrameError> {
        let (mut buffer, mut filled) = (Buffer::new(len), 0);
        while filled < len {
            if self.buffered.is_empty() {
                // Even an empty slice would keep the connection's buffer alive.
                self.buffered = Bytes::new();
                self.buffered = self.next_data().await?;
            }
            let part = self.buffered.len().min(len - filled);
            self.buffered.copy_to_slice(&mut buffer[filled..][..part]);
            filled += part;
        }
        Ok(buffer.freeze())
    }

    async fn next_data(&mut self) -> Result<Bytes, FrameError> {
        loop {
            match self.body.frame().await {
                None => return Err(FrameError::Short),
                Some(Err(error)) => return Err(FrameError::Broken(error.to_string())),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data()
                        && !data.is_empty()
                    {
                        return Ok(data);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use futures::stream;
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    /// A body that comes in pieces of `piece` bytes.
    fn in_pieces(bytes: &[u8], piece: usize) -> impl Body<Data = Bytes, Error = !> + Unpin {
        let pieces: Vec<_> = bytes
            .chunks(piece)
            .map(|part| Ok(Frame::data(Bytes::copy_from_slice(part))))
            .collect();
        StreamBody::new(stream::iter(pieces))
    }

    #[tokio::test]
    async fn blocks_are_reassembled_from_pieces_of_any_size() {
        let blocks = ["first", "", "the third"].map(Bytes::from);
        let mut sent = Vec::new();
        for (number, block) in (0..).zip(&blocks) {
            sent.extend_from_slice(&checksum(number, block));
            sent.extend_from_slice(block);
        }
        for piece in 1..=sent.len() {
            let mut frames = Frames::new(in_pieces(&sent, piece));
            for (number, block) in (0..).zip(&blocks) {
                assert_eq!(frames.block(number, block.len()).await.unwrap(), block);
            }
            assert_eq!(frames.take(1).await, Err(FrameError::Short));
        }
    }

    #[tokio::test]
    async fn pooled_buffers_use_the_protocol_checksum() {
        let block: Vec<u8> = (0..Buffer::CACHED_CRC_LEN)
            .map(|at| (at % 251) as u8)
            .collect();
        let numbered = [&7_u64.to_le_bytes(), &block[..]].concat();
        let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &numbered).to_le_bytes();
        let mut sent = [&sum, &block[..]].concat();
        let buffer = Frames::new(in_pieces(&sent, 50_000))
            .block(7, block.len())
            .await
            .unwrap();
        assert!(buffer == block && Buffer::is_aligned(&buffer));
        assert_eq!(checksum(7, &buffer), sum[..]);

        // Free the buffer, so that the next read reuses the same memory.
        drop(buffer);
        sent[70_000] ^= 1;
        let changed = Frames::new(in_pieces(&sent, 50_000))
            .block(7, block.len())
            .await;
        assert_eq!(changed, Err(FrameError::Corrupted(7)));
    }

    #[tokio::test]
    async fn corrupted_or_misnumbered_blocks_are_rejected() {
        let mut sent = checksum(4, &"block".into()).to_vec();
        sent.extend_from_slice(b"block");
        let moved = Frames::new(in_pieces(&sent, 64)).block(5, 5).await;
        assert_eq!(moved, Err(FrameError::Corrupted(5)));
        for at in 0..sent.len() {
            let mut changed = sent.clone();
            changed[at] ^= 1;
            let buffer = Frames::new(in_pieces(&changed, 64)).block(4, 5).await;
            assert_eq!(buffer, Err(FrameError::Corrupted(4)), "byte {at}");
        }
    }
}
