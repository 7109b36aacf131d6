//! Encrypts (*seals*) a stream of content, in chunks of 64 KiB with an authentication tag each.
//!
//! Only the current chunk is buffered. The last chunk is emitted only after the content has ended
//! without an error. Request bodies are validated at their end, so a body that fails validation
//! never becomes a complete sealed blob.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, ready};

use crate::chunk::Chunks;
use crate::key::DataKey;
use crate::span::{CHUNK_LEN, TAG_LEN, chunks_of};

/// A stream that encrypts content of a known length.
///
/// It yields `sealed_len(content_len)` bytes if the content has that length and ends without an
/// error. It yields fewer bytes if the content is too short, and more if it is too long. The
/// consumer can therefore detect a wrong length by counting the sealed bytes.
pub struct Seal<S> {
    content: S,
    chunks: Chunks,
    chunk: u64,
    last: u64,
    /// Content that was read but not yet copied into a chunk.
    piece: Bytes,
    /// The content of the current chunk, as far as it has arrived.
    chunk_buffer: BytesMut,
    is_finished: bool,
}

impl<S> Seal<S> {
    /// Encrypts `content`, which has `content_len` bytes. The length must be at least 1.
    pub fn new(content: S, key: &DataKey, content_len: u64) -> Self {
        Self {
            content,
            chunks: Chunks::new(key, content_len),
            chunk: 0,
            last: chunks_of(content_len).saturating_sub(1),
            piece: Bytes::new(),
            chunk_buffer: BytesMut::new(),
            is_finished: false,
        }
    }

    /// Copies buffered content into the current chunk. Returns whether the chunk is full.
    fn fill(&mut self) -> bool {
        let chunk_len = self.chunks.len(self.chunk);
        if self.chunk_buffer.capacity() == 0 {
            self.chunk_buffer.reserve((CHUNK_LEN + TAG_LEN) as usize);
        }
        let taken = (chunk_len - self.chunk_buffer.len()).min(self.piece.len());
        self.chunk_buffer.extend_from_slice(&self.piece[..taken]);
        self.piece.advance(taken);
        self.chunk_buffer.len() == chunk_len
    }

    /// Encrypts and returns the current chunk, and moves on to the next.
    fn seal_chunk(&mut self) -> Bytes {
        let mut chunk = std::mem::take(&mut self.chunk_buffer);
        self.chunks.seal(self.chunk, &mut chunk);
        self.chunk += 1;
        chunk.freeze()
    }
}

impl<S, E> Stream for Seal<S>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    type Item = Result<Bytes, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if this.is_finished {
                return Poll::Ready(None);
            }
            let full = this.chunk <= this.last && this.fill();
            if full && this.chunk < this.last {
                return Poll::Ready(Some(Ok(this.seal_chunk())));
            }
            if !this.piece.is_empty() {
                // The content is longer than declared. The consumer rejects the excess length.
                this.is_finished = true;
                return Poll::Ready(Some(Ok(this.overlong_last_chunk())));
            }
            match ready!(Pin::new(&mut this.content).poll_next(cx)) {
                Some(Ok(piece)) => this.piece = piece,
                Some(Err(error)) => {
                    this.is_finished = true;
                    return Poll::Ready(Some(Err(error)));
                }
                None => {
                    this.is_finished = true;
                    if full {
                        return Poll::Ready(Some(Ok(this.seal_chunk())));
                    }
                }
            }
        }
    }
}

impl<S> Seal<S> {
    /// Returns the last chunk followed by zero bytes, which signal that the content was too long.
    fn overlong_last_chunk(&mut self) -> Bytes {
        let excess_len = self.piece.len();
        let mut all = BytesMut::from(&self.seal_chunk()[..]);
        all.resize(all.len() + excess_len, 0);
        all.freeze()
    }
}

impl<S> std::fmt::Debug for Seal<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Seal")
            .field("chunk", &self.chunk)
            .finish_non_exhaustive()
    }
}
