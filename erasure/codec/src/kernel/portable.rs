//! A kernel in plain Rust that the compiler can vectorise for any target.
//!
//! It uses only doubling and addition, because a table lookup per byte can't be vectorised. A row
//! of coefficients is evaluated by Horner's rule over their bits: double the sum, then add the
//! inputs whose coefficient has the next bit set.

use super::{CHUNK_BYTES, Chunk, Kernel};

/// A kernel that needs no special instructions.
#[derive(Debug)]
pub(super) struct Portable;

impl Kernel for Portable {
    fn name(&self) -> &'static str {
        "portable"
    }

    fn combine_chunks(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        let len = inputs[0].len();
        for start in (0..len).step_by(CHUNK_BYTES) {
            let start = start.min(len - CHUNK_BYTES);
            for (output, row) in outputs.iter_mut().zip(coefficients.chunks(inputs.len())) {
                output[start..][..CHUNK_BYTES].copy_from_slice(&sum(row, inputs, start));
            }
        }
    }
}

/// Returns the linear combination of the inputs' chunks at offset `start`.
fn sum(row: &[u8], inputs: &[&[u8]], start: usize) -> Chunk {
    let mut sum = [0; CHUNK_BYTES];
    for bit in (0..8).rev() {
        double(&mut sum);
        for (input, coefficient) in inputs.iter().zip(row) {
            if coefficient >> bit & 1 == 1 {
                for (sum, byte) in sum.iter_mut().zip(&input[start..][..CHUNK_BYTES]) {
                    *sum ^= byte;
                }
            }
        }
    }
    sum
}

/// Multiplies each byte by x, modulo x^8 + x^4 + x^3 + x^2 + 1 (0x11D).
fn double(chunk: &mut Chunk) {
    for byte in chunk {
        let carry = (byte.cast_signed() >> 7).cast_unsigned();
        *byte = (*byte << 1) ^ (carry & 0x1D);
    }
}
