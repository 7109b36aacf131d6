//! Splits a body into stripes of `k` data blocks of equal length. The last stripe is padded with
//! zeros.
//!
//! A chunk of the body that is exactly one block in page-aligned memory is used directly. All other
//! chunks are copied.
//!
//! The body must have exactly the declared length. [`StripeReader::finish`] checks its end before
//! anything becomes visible, because a body's stream may report a wrong checksum or signature only
//! at its end.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use holdfast_types::{Buffer, Layout};

/// An error in the body.
#[derive(Debug)]
pub(crate) enum BodyError<E> {
    /// The stream's own error.
    Body(E),
    /// The body is too short or too long. If it is too long, `found` counts only the bytes read so
    /// far.
    Length { found: u64 },
}

/// Reads a body one stripe at a time.
pub(crate) struct StripeReader<S> {
    body: S,
    layout: Layout,
    len: u64,
    consumed_bytes: u64,
    stripe: u64,
    chunk: Bytes,
}

impl<S, E> StripeReader<S>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    pub(crate) fn new(body: S, layout: Layout, len: u64) -> Self {
        Self {
            body,
            layout,
            len,
            consumed_bytes: 0,
            stripe: 0,
            chunk: Bytes::new(),
        }
    }

    /// Returns the data blocks of the next stripe, or `None` after `len` bytes.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Bytes>>, BodyError<E>> {
        let block_len = self.layout.block_len_at(self.stripe, self.len) as usize;
        if block_len == 0 {
            return Ok(None);
        }
        let mut blocks = Vec::with_capacity(usize::from(self.layout.k()));
        for _ in 0..self.layout.k() {
            blocks.push(self.block(block_len).await?);
        }
        self.stripe += 1;
        Ok(Some(blocks))
    }

    /// Verifies that the body ends here without an error.
    pub(crate) async fn finish(&mut self) -> Result<(), BodyError<E>> {
        if self.fill().await? {
            return Err(BodyError::Length {
                found: self.consumed_bytes + self.chunk.len() as u64,
            });
        }
        Ok(())
    }

    async fn block(&mut self, block_len: usize) -> Result<Bytes, BodyError<E>> {
        let left = self.len - self.consumed_bytes;
        let data_len = usize::try_from(left).map_or(block_len, |left| left.min(block_len));
        if data_len > 0 && !self.fill().await? {
            return Err(BodyError::Length {
                found: self.consumed_bytes,
            });
        }
        if data_len == block_len && self.chunk.len() == block_len && Buffer::is_aligned(&self.chunk)
        {
            self.consumed_bytes += block_len as u64;
            return Ok(std::mem::take(&mut self.chunk));
        }
        let (mut block, mut filled) = (Buffer::new(block_len), 0);
        while filled < data_len {
            if !self.fill().await? {
                return Err(BodyError::Length {
                    found: self.consumed_bytes,
                });
            }
            let part = self.chunk.split_to(self.chunk.len().min(data_len - filled));
            self.consumed_bytes += part.len() as u64;
            block[filled..][..part.len()].copy_from_slice(&part);
            filled += part.len();
        }
        block[filled..].fill(0);
        Ok(block.freeze())
    }

    /// Ensures that the current chunk is not empty. Returns `false` at the end of the body.
    async fn fill(&mut self) -> Result<bool, BodyError<E>> {
        while self.chunk.is_empty() {
            match self.body.next().await {
                Some(chunk) => self.chunk = chunk.map_err(BodyError::Body)?,
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::pin::pin;

    use futures::stream::unfold;

    use super::{BodyError, Buffer, StripeReader};

    #[tokio::test]
    async fn whole_blocks_are_not_copied_and_a_body_that_ends_after_one_is_short() {
        let block = Buffer::aligned(4096).freeze();
        // This stream panics if it is polled after its end.
        let body = pin!(unfold(Some(block.clone()), async |block| {
            Some((Ok::<_, !>(block?), None))
        }));
        let mut stripes = StripeReader::new(body, "1+1/4096".parse().unwrap(), 8192);
        let first = stripes.next().await.unwrap().unwrap();
        assert_eq!(first[0].as_ptr(), block.as_ptr());
        let second = stripes.next().await;
        assert_matches!(second, Err(BodyError::Length { found: 4096 }));
    }
}
