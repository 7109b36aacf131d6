//! Decompresses an S2 stream: Snappy's framing and blocks, with longer blocks and a code that repeats the last offset.
//!
//! Written from the specifications of Snappy (`framing_format.txt`, `format_description.txt`) and of S2's extensions.

use std::io;

use crc_fast::CrcAlgorithm;

use crate::damaged;
use crate::msgpack::read_varint;
use crate::object::{Buffered, Pieces};

const MAX_BLOCK_LEN: usize = 4 << 20;
const COMPRESSED: u8 = 0x00;
const UNCOMPRESSED: u8 = 0x01;
/// Chunks of this type and above have no data. They hold the stream's identifier, padding and the
/// index.
const FIRST_SKIPPABLE: u8 = 0x80;

pub(crate) struct Decompressed {
    input: Buffered,
    /// Bytes of the output to leave out.
    skip: u64,
}

impl Decompressed {
    pub(crate) const fn new(input: Buffered, skip: u64) -> Self {
        Self { input, skip }
    }

    /// Decodes a chunk, or returns `None` if it is damaged. A chunk that is skipped entirely is not
    /// decoded, and yields no bytes.
    fn data_of(&mut self, kind: u8, chunk: &[u8]) -> Option<Vec<u8>> {
        let (checksum, mut body) = chunk.split_first_chunk::<4>()?;
        let len = match kind {
            COMPRESSED => read_varint(&mut body)?,
            UNCOMPRESSED => body.len() as u64,
            _ => return None,
        };
        if self.skip >= len {
            self.skip -= len;
            return Some(Vec::new());
        }
        let mut data = match kind {
            COMPRESSED => decode_block(body, usize::try_from(len).ok()?)?,
            _ => body.to_vec(),
        };
        (masked_checksum(&data) == u32::from_le_bytes(*checksum)).then_some(())?;
        data.drain(..std::mem::take(&mut self.skip) as usize);
        Some(data)
    }
}

impl Pieces for Decompressed {
    fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(header) = self.input.take(4)? {
            let len = little_endian(&header[1..]);
            let chunk = self.input.take(len)?.unwrap_or_default();
            if header[0] < FIRST_SKIPPABLE {
                let data = self.data_of(header[0], &chunk);
                return data.map(Some).ok_or_else(|| damaged("a compressed block"));
            }
        }
        Ok(None)
    }
}

pub(crate) fn masked_checksum(data: &[u8]) -> u32 {
    let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, data) as u32;
    crc.rotate_right(15).wrapping_add(0xA282_EAD8)
}

fn little_endian(bytes: &[u8]) -> usize {
    let high_first = bytes.iter().rev();
    high_first.fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Decodes a block. Returns `None` unless the result has exactly `len` bytes.
pub(crate) fn decode_block(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity((len <= MAX_BLOCK_LEN).then_some(len)?);
    let number = |input: &mut &[u8], bytes: usize| input.split_off(..bytes).map(little_endian);
    let mut offset = 0;
    while let Some(&tag) = input.split_off_first() {
        let high = usize::from(tag >> 2);
        let mut count = high + 1;
        match tag & 3 {
            0 => {
                if high >= 60 {
                    count = number(&mut input, high - 59)? + 1;
                }
                output.extend_from_slice(input.split_off(..count)?);
                continue;
            }
            1 => {
                count = (high & 7) + 4;
                match (high >> 3) << 8 | number(&mut input, 1)? {
                    0 if count == 9 => count = 8 + number(&mut input, 1)?,
                    0 if count == 10 => count = 260 + number(&mut input, 2)?,
                    0 if count == 11 => count = 65_540 + number(&mut input, 3)?,
                    0 => {}
                    new => offset = new,
                }
            }
            2 => offset = number(&mut input, 2)?,
            _ => offset = number(&mut input, 4)?,
        }
        let (start, end) = (output.len().checked_sub(offset)?, output.len() + count);
        (offset > 0 && end <= len).then_some(())?;
        // A copy may be longer than its offset, and then repeats its own output.
        while output.len() < end {
            let available = (output.len() - start).min(end - output.len());
            output.extend_from_within(start..start + available);
        }
    }
    (output.len() == len).then_some(output)
}
