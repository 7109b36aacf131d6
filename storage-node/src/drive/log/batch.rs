//! The records that are appended to a *segment* (a log file of small fragments) in one write.
//!
//! Short payloads are copied after their record headers and go through the page cache. The whole
//! pages of long payloads are written with direct I/O from the caller's blocks.

use std::io;

use bytes::Bytes;
use holdfast_types::FragmentHeader;

use crate::disk::{Cache, DiskFile, PAGE};
use crate::format::segment::{self, ALIGN, FileNote, RecordOrigin, Tombstone};

/// A buffer of records that starts on a page boundary.
#[derive(Default)]
pub(in crate::drive) struct Batch {
    /// The completed pieces, each a whole number of pages.
    pieces: Vec<Bytes>,
    pieces_len: usize,
    /// The bytes after the pieces.
    tail: Vec<u8>,
    /// A copy of each record's header, for the segment's summary.
    heads: Vec<u8>,
}

impl Batch {
    pub(in crate::drive) const fn len(&self) -> usize {
        self.pieces_len + self.tail.len()
    }

    pub(super) fn heads(&self) -> &[u8] {
        &self.heads
    }

    pub(in crate::drive) fn clear(&mut self) {
        self.pieces.clear();
        self.pieces_len = 0;
        self.tail.clear();
        self.heads.clear();
    }

    /// Adds a put record and returns its length. Each piece of `payload` except the last must be a
    /// whole number of pages.
    pub(in crate::drive) fn add_put(
        &mut self,
        origin: RecordOrigin,
        header: &FragmentHeader,
        table: &[u64],
        payload: &[Bytes],
    ) -> u32 {
        let start = self.len();
        self.add_head(|out| segment::encode_put_head(out, origin, header, table));
        let is_long = segment::is_long(header.len());
        if is_long {
            self.close_page();
        }
        for piece in payload {
            let shared_len = if is_long {
                piece.len() / PAGE * PAGE
            } else {
                0
            };
            if shared_len > 0 {
                assert!(self.tail.is_empty(), "only a last block ends within a page");
                self.add_piece(piece.slice(..shared_len));
            }
            self.tail.extend_from_slice(&piece[shared_len..]);
        }
        self.pad_to(ALIGN);
        (self.len() - start) as u32
    }

    pub(super) fn add_tombstone(&mut self, origin: RecordOrigin, tombstone: &Tombstone) {
        self.add_head(|out| segment::encode_tombstone(out, origin, tombstone));
    }

    pub(super) fn add_note(&mut self, origin: RecordOrigin, note: &FileNote) {
        self.add_head(|out| segment::encode_note(out, origin, note));
    }

    /// Adds raw bytes that are not a record.
    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Pads the last page and writes the batch at `offset`. `cache` applies only if there are long
    /// records.
    pub(super) fn write(
        &mut self,
        file: &dyn DiskFile,
        offset: u64,
        cache: Cache,
    ) -> io::Result<()> {
        if self.pieces.is_empty() {
            self.pad_to(PAGE);
            return file.write_at(&self.tail, offset);
        }
        self.close_page();
        // Take the pieces, so that the blocks return to their pool.
        file.write_pieces(&std::mem::take(&mut self.pieces), offset, cache)
    }

    fn add_head(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.tail.len();
        encode(&mut self.tail);
        self.heads.extend_from_slice(&self.tail[start..]);
    }

    fn pad_to(&mut self, boundary: usize) {
        self.tail
            .resize(self.tail.len().next_multiple_of(boundary), 0);
    }

    /// Pads the tail to a page boundary and moves it to the pieces.
    fn close_page(&mut self) {
        if !self.tail.is_empty() {
            self.pad_to(PAGE);
            self.add_piece(Bytes::copy_from_slice(&self.tail));
            self.tail.clear();
        }
    }

    fn add_piece(&mut self, piece: Bytes) {
        self.pieces_len += piece.len();
        self.pieces.push(piece);
    }
}
