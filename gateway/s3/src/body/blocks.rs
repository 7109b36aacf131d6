//! Copies a long body into pooled blocks as it arrives.
//!
//! The bytes must be copied once, into memory that can be written to drives directly. Copying first
//! frees the socket's read buffer while it is still in the CPU cache. Digests, parity and drive
//! writes then all share that one copy.

use bytes::{Buf as _, Bytes};
use holdfast_types::{Buffer, Layout};

/// The block length that the `erasure` crate uses without another copy.
const BLOCK_LEN: usize = Layout::DEFAULT_BLOCK_LEN as usize;

/// Assembles the pieces of a body into blocks.
pub(super) struct Blocks {
    /// Number of full blocks still to fill. The bytes after them are passed through unchanged.
    blocks_left: u64,
    /// Bytes that were pushed and not yet consumed.
    piece: Bytes,
    block: Option<Buffer>,
    filled: usize,
}

impl Blocks {
    /// Creates the assembler for a body of `len` bytes.
    pub(super) const fn new(len: u64) -> Self {
        Self {
            blocks_left: len / BLOCK_LEN as u64,
            piece: Bytes::new(),
            block: None,
            filled: 0,
        }
    }

    /// Adds the body's next bytes. Call this only after [`Blocks::pop`] has returned `None`.
    pub(super) fn push(&mut self, piece: Bytes) {
        assert!(self.piece.is_empty(), "bytes would be lost");
        self.piece = piece;
    }

    /// Returns the next block, or the next piece after the last full block. Returns `None` if more
    /// input is needed.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        // Take the piece, because even an empty remainder would prevent reuse of the read buffer.
        let mut piece = Some(std::mem::take(&mut self.piece)).filter(|it| !it.is_empty())?;
        if self.blocks_left == 0 {
            return Some(piece);
        }
        let block = self.block.get_or_insert_with(|| Buffer::new(BLOCK_LEN));
        let len = piece.len().min(BLOCK_LEN - self.filled);
        piece.copy_to_slice(&mut block[self.filled..][..len]);
        self.filled += len;
        if self.filled < BLOCK_LEN {
            return None;
        }
        (self.piece, self.filled, self.blocks_left) = (piece, 0, self.blocks_left - 1);
        self.block.take().map(Buffer::freeze)
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_LEN, Blocks, Bytes};

    #[test]
    fn blocks_reproduce_the_body_for_any_piece_length() {
        for len in [5, BLOCK_LEN - 1, BLOCK_LEN, 3 * BLOCK_LEN + 1000] {
            let body: Bytes = (0..len).map(|at| (at % 251) as u8).collect();
            for piece_len in [999, BLOCK_LEN, 2 * BLOCK_LEN + 1] {
                let (mut blocks, mut out) = (Blocks::new(len as u64), Vec::new());
                for piece in body.chunks(piece_len) {
                    blocks.push(body.slice_ref(piece));
                    out.extend(std::iter::from_fn(|| blocks.pop()));
                }
                assert!(out.concat() == body);
                assert!(
                    out[..len / BLOCK_LEN]
                        .iter()
                        .all(|it| it.len() == BLOCK_LEN)
                );
            }
        }
    }
}
