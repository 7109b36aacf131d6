//! The kernel that all others must match. It uses the lookup tables of `reed-solomon-erasure`.

use reed_solomon_erasure::galois_8::{mul_slice, mul_slice_xor};

use super::Kernel;

/// Looks up each product of two bytes.
#[derive(Debug)]
pub(crate) struct Table;

impl Kernel for Table {
    fn name(&self) -> &'static str {
        "table"
    }

    fn combine_chunks(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        for (output, row) in outputs.iter_mut().zip(coefficients.chunks(inputs.len())) {
            mul_slice(row[0], inputs[0], output);
            for (input, &coefficient) in inputs.iter().zip(row).skip(1) {
                mul_slice_xor(coefficient, input, output);
            }
        }
    }
}
