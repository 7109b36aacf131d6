//! Batches pieces of a request body into one socket write.
//!
//! Each write wakes the node, so a fast upload collects a few blocks first. An upload never waits
//! for batch memory: when that is exhausted, blocks are sent one by one.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use holdfast_types::memory::scaled;
use tokio::sync::{Semaphore, SemaphorePermit};

const MAX_BATCH_BYTES: usize = 512 << 10;

/// Limits how many batches of this process may hold more than one block, to at most 32 MiB in
/// total.
static MULTI_BLOCK_BATCHES: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(64)));

#[derive(Default)]
pub(super) struct Batch {
    /// The pieces to send, none of which is empty.
    pieces: VecDeque<Bytes>,
    permit: Option<SemaphorePermit<'static>>,
}

impl Batch {
    pub(super) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    /// Reserves memory for another block. Returns `false` if the batch has to be sent now.
    pub(super) fn try_grow(&mut self) -> bool {
        if self.remaining() >= MAX_BATCH_BYTES {
            return false;
        }
        if self.permit.is_none() {
            self.permit = MULTI_BLOCK_BATCHES.try_acquire().ok();
        }
        self.permit.is_some()
    }
}

impl Buf for Batch {
    fn remaining(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map(Bytes::chunk).unwrap_or_default()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
        }
        slices.len().min(self.pieces.len())
    }

    fn advance(&mut self, mut len: usize) {
        while let Some(sent) = self.pieces.pop_front_if(|piece| piece.len() <= len) {
            len -= sent.len();
        }
        if len > 0 {
            self.pieces[0].advance(len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_blocks_go_in_one_write_without_a_copy() {
        let (mut batch, block) = (Batch::default(), Bytes::from(vec![7; 128 << 10]));
        while batch.try_grow() {
            batch.push(block.clone());
        }
        let mut slices = [IoSlice::new(&[]); 8];
        assert_eq!(batch.chunks_vectored(&mut slices), 4);
        assert!(slices[..4].iter().all(|it| it.as_ptr() == block.as_ptr()));
        batch.advance(2 * block.len() + 1);
        assert_eq!(batch.chunk().as_ptr(), block[1..].as_ptr());
        assert_eq!(batch.remaining(), 2 * block.len() - 1);
    }
}
