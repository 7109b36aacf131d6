//! Decrypts (*opens*) a range of an encrypted (*sealed*) blob, as a stream. The blob consists of 64
//! KiB chunks with a tag each, and a [`Span`] lists the chunks that the range overlaps.
//!
//! Each chunk is read completely and its tag is verified before any of its bytes are returned.
//! Ciphertext that ends early causes an error, never a short read.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, ready};

use crate::chunk::{Chunks, Tampered};
use crate::key::DataKey;
use crate::span::{Span, TAG_LEN};

/// The reason why decryption stopped. The content returned before the error is valid.
#[derive(Debug, thiserror::Error)]
pub enum OpenError<E> {
    /// The ciphertext could not be read.
    #[error(transparent)]
    Source(E),
    /// The ciphertext was altered.
    #[error(transparent)]
    Tampered(#[from] Tampered),
}

/// A stream that decrypts the chunks of a span and yields the requested range of the content.
pub struct Open<S> {
    sealed: S,
    chunks: Chunks,
    chunk: u64,
    /// The ciphertext of the current chunk, as far as it has arrived.
    chunk_buffer: BytesMut,
    /// Ciphertext that was read but not yet copied into a chunk.
    piece: Bytes,
    /// Number of content bytes in the current chunk that precede the requested range.
    skip: u64,
    /// Number of content bytes still to be returned.
    remaining_len: u64,
}

impl<S> Open<S> {
    /// Decrypts the stream `sealed`, which must yield the range `span.sealed` of a blob with
    /// `content_len` bytes of plaintext.
    pub fn new(sealed: S, key: &DataKey, content_len: u64, span: &Span) -> Self {
        Self {
            sealed,
            chunks: Chunks::new(key, content_len),
            chunk: span.first_chunk,
            chunk_buffer: BytesMut::new(),
            piece: Bytes::new(),
            skip: span.skip,
            remaining_len: span.len,
        }
    }

    /// Decrypts a range of the content. Returns `None` if the range is empty or exceeds the
    /// content.
    pub fn range(
        key: &DataKey,
        content_len: u64,
        range: &Range<u64>,
        sealed: impl FnOnce(Range<u64>) -> S,
    ) -> Option<Self> {
        let span = Span::of(content_len, range)?;
        Some(Self::new(
            sealed(span.sealed.clone()),
            key,
            content_len,
            &span,
        ))
    }

    /// Returns the requested part of the current chunk's plaintext, or `None` if the chunk is still
    /// incomplete.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, Tampered> {
        let sealed_chunk_len = self.chunks.len(self.chunk) + TAG_LEN as usize;
        if self.chunk_buffer.capacity() == 0 {
            self.chunk_buffer.reserve(sealed_chunk_len);
        }
        let taken = (sealed_chunk_len - self.chunk_buffer.len()).min(self.piece.len());
        self.chunk_buffer.extend_from_slice(&self.piece[..taken]);
        self.piece.advance(taken);
        if self.chunk_buffer.len() < sealed_chunk_len {
            return Ok(None);
        }
        let mut chunk = std::mem::take(&mut self.chunk_buffer);
        self.chunks.open(self.chunk, &mut chunk)?;
        self.chunk += 1;
        // A chunk has at most 64 KiB.
        chunk.advance(self.skip as usize);
        self.skip = 0;
        chunk.truncate(usize::try_from(self.remaining_len).unwrap_or(usize::MAX));
        self.remaining_len -= chunk.len() as u64;
        Ok(Some(chunk.freeze()))
    }
}

impl<S, E> Stream for Open<S>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    type Item = Result<Bytes, OpenError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let failed = |this: &mut Self, error| {
            this.remaining_len = 0;
            Poll::Ready(Some(Err(error)))
        };
        loop {
            if this.remaining_len == 0 {
                return Poll::Ready(None);
            }
            match this.next_chunk() {
                Ok(Some(content)) => return Poll::Ready(Some(Ok(content))),
                Ok(None) => {}
                Err(tampered) => return failed(this, tampered.into()),
            }
            match ready!(Pin::new(&mut this.sealed).poll_next(cx)) {
                Some(Ok(piece)) => this.piece = piece,
                Some(Err(error)) => return failed(this, OpenError::Source(error)),
                None => {
                    let chunk = this.chunk;
                    return failed(this, Tampered { chunk }.into());
                }
            }
        }
    }
}

impl<S> std::fmt::Debug for Open<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Open")
            .field("chunk", &self.chunk)
            .field("left", &self.remaining_len)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
