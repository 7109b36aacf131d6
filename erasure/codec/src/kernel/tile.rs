//! Divides the blocks into tiles, for kernels that keep their sums in registers.
//!
//! A [`Tile`] is small enough that its inputs are still cached for the next group of outputs. It
//! also reads few enough inputs at once for the processor's prefetcher to follow them all. With 17
//! inputs at once, uncached blocks take 1.8 times as long.

use std::ops::Range;

use super::CHUNK_BYTES;

/// Bytes of each block that one tile covers.
const TILE_BYTES: usize = 8 << 10;
const MAX_INPUTS: usize = 8;
/// Number of outputs whose sums fit in 16 registers, at two registers per sum, with little
/// spilling.
pub(super) const MAX_OUTPUTS: usize = 4;

/// The contribution of a group of inputs to a group of outputs, over a range of bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tile {
    pub(super) inputs: Range<usize>,
    pub(super) outputs: Range<usize>,
    /// A whole number of chunks.
    pub(super) bytes: Range<usize>,
}

impl Tile {
    /// Returns whether this is the first tile for its outputs, so that they hold no partial sums
    /// yet.
    pub(super) fn is_first(&self) -> bool {
        self.inputs.start == 0
    }

    /// Returns this tile's slice of the tables that [`in_tile_order`] built for `k` inputs.
    pub(super) fn part<'a, T>(&self, k: usize, tables: &'a [T]) -> &'a [T] {
        let start = self.outputs.start * k + self.inputs.start * self.outputs.len();
        &tables[start..][..self.inputs.len() * self.outputs.len()]
    }
}

/// Returns the tiles for `k` inputs and `m` outputs of `len` bytes, in processing order.
pub(super) fn tiles(k: usize, m: usize, len: usize) -> impl Iterator<Item = Tile> {
    let whole_chunks_len = len - len % CHUNK_BYTES;
    let inputs_per_tile = k.div_ceil(k.div_ceil(MAX_INPUTS));
    let body = pieces(whole_chunks_len, TILE_BYTES)
        .flat_map(move |bytes| tile_row(k, inputs_per_tile, m, bytes));
    // The last chunk overlaps the previous one, so its outputs must be written once, not added to.
    let rest = (whole_chunks_len < len).then(|| tile_row(k, k, m, len - CHUNK_BYTES..len));
    body.chain(rest.into_iter().flatten())
}

fn tile_row(
    k: usize,
    inputs_per_tile: usize,
    m: usize,
    bytes: Range<usize>,
) -> impl Iterator<Item = Tile> {
    pieces(m, MAX_OUTPUTS).flat_map(move |outputs| {
        let bytes = bytes.clone();
        pieces(k, inputs_per_tile).map(move |inputs| Tile {
            inputs,
            outputs: outputs.clone(),
            bytes: bytes.clone(),
        })
    })
}

fn pieces(len: usize, size: usize) -> impl Iterator<Item = Range<usize>> {
    (0..len)
        .step_by(size)
        .map(move |start| start..len.min(start + size))
}

/// Converts each coefficient with `table`, and orders the results so that a tile reads them
/// sequentially: by group of outputs, then by input, then by output within the group.
pub(super) fn in_tile_order<T>(k: usize, coefficients: &[u8], table: impl Fn(u8) -> T) -> Vec<T> {
    let mut tables = Vec::with_capacity(coefficients.len());
    for rows in coefficients.chunks(MAX_OUTPUTS * k) {
        for input in 0..k {
            tables.extend(rows.iter().skip(input).step_by(k).map(|&c| table(c)));
        }
    }
    tables
}
