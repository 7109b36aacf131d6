//! The loop shared by all vector kernels. Each instruction set supplies only the multiplication of
//! a chunk.

#![expect(unsafe_code, reason = "loads and stores without a bounds check each")]

use std::fmt::Debug;
use std::ops::Range;

use reed_solomon_erasure::galois_8::mul;

use super::tile::{MAX_OUTPUTS, in_tile_order, tiles};
use super::{CHUNK_BYTES, Kernel};

/// The vector operations of one instruction set.
///
/// # Safety
/// Every bit pattern must be a valid `Vectors`. The methods must use only CPU features that
/// `is_available` checks.
pub(super) unsafe trait Simd: Debug + Sized + 'static {
    const NAME: &'static str;
    /// A chunk in registers.
    type Vectors: Copy;
    /// The precomputed data for multiplying by one coefficient.
    type Factor: Copy + Debug + Send + Sync;

    fn is_available() -> bool;

    fn factor(coefficient: u8) -> Self::Factor;

    /// `sum + factor * input`
    ///
    /// # Safety
    /// The instruction set is available.
    unsafe fn multiply_add(
        sum: Self::Vectors,
        factor: &Self::Factor,
        input: Self::Vectors,
    ) -> Self::Vectors;

    /// [`TileWork::run`], compiled for the instruction set.
    ///
    /// # Safety
    /// The instruction set is available.
    unsafe fn run<const N: usize>(work: TileWork<'_, '_, Self>);
}

/// Returns the kernel for `S`, if this processor can run it.
pub(super) fn detect<S: Simd>() -> Option<Box<dyn Kernel>> {
    let factors = S::is_available().then(|| (0..=255).map(S::factor).collect())?;
    Some(Box::new(SimdKernel::<S> { factors }))
}

/// Returns two tables: the coefficient times each low nibble (0 to 15), and times each high nibble
/// (0, 16, ..., 240).
///
/// Multiplication distributes over XOR, so a byte's product is the sum of the products of its two
/// nibbles. A shuffle instruction performs a lookup in such a 16-entry table.
pub(super) fn half_products(coefficient: u8) -> [[u8; 16]; 2] {
    [0, 4].map(|shift| std::array::from_fn(|half| mul(coefficient, (half as u8) << shift)))
}

/// The kernel for `S`. It is constructed only if `S` is available.
#[derive(Debug)]
struct SimdKernel<S: Simd> {
    factors: Vec<S::Factor>,
}

impl<S: Simd> Kernel for SimdKernel<S> {
    fn name(&self) -> &'static str {
        S::NAME
    }

    fn combine_chunks(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        let k = inputs.len();
        let factors = in_tile_order(k, coefficients, |c| self.factors[usize::from(c)]);
        for tile in tiles(k, outputs.len(), inputs[0].len()) {
            let work = TileWork {
                factors: tile.part(k, &factors),
                is_first: tile.is_first(),
                inputs: &inputs[tile.inputs],
                outputs: &mut outputs[tile.outputs],
                bytes: tile.bytes,
            };
            // SAFETY: `self` exists, so the instruction set is available.
            unsafe {
                match work.outputs.len() {
                    1 => S::run::<1>(work),
                    2 => S::run::<2>(work),
                    3 => S::run::<3>(work),
                    _ => S::run::<MAX_OUTPUTS>(work),
                }
            }
        }
    }
}

/// The blocks and factors of one tile.
pub(super) struct TileWork<'a, 'b, S: Simd> {
    factors: &'a [S::Factor],
    inputs: &'a [&'a [u8]],
    outputs: &'a mut [&'b mut [u8]],
    bytes: Range<usize>,
    /// Whether the outputs are overwritten instead of added to.
    is_first: bool,
}

impl<S: Simd> TileWork<'_, '_, S> {
    /// Computes the tile, which has `N` outputs.
    ///
    /// # Safety
    /// The instruction set is available.
    #[inline(always)]
    pub(super) unsafe fn run<const N: usize>(self) {
        const { assert!(size_of::<S::Vectors>() == CHUNK_BYTES) };
        let Self {
            factors,
            inputs,
            outputs,
            bytes,
            is_first,
        } = self;
        let (factors, _) = factors.as_chunks::<N>();
        let outputs: &mut [&mut [u8]; N] = outputs.try_into().expect("the caller counted them");
        // Check bounds once per tile. With a check per load, rebuilding one block takes 1.4 times
        // as long.
        assert!(bytes.len().is_multiple_of(CHUNK_BYTES));
        assert!(inputs.iter().all(|input| bytes.end <= input.len()));
        assert!(outputs.iter().all(|output| bytes.end <= output.len()));
        let outputs = outputs.each_mut().map(|output| output.as_mut_ptr());
        for start in bytes.step_by(CHUNK_BYTES) {
            // SAFETY: `start` is at least one chunk before `bytes.end`, and every block is at least
            // `bytes.end` long. Every bit pattern is a valid vector, and the caller has checked the
            // instruction set.
            unsafe {
                // Use indices, because with iterators the compiler keeps the sums of four outputs
                // in memory.
                let mut sums: [S::Vectors; N] = std::mem::zeroed();
                if !is_first {
                    for output in 0..N {
                        sums[output] = outputs[output]
                            .add(start)
                            .cast::<S::Vectors>()
                            .read_unaligned();
                    }
                }
                for (input, factors) in inputs.iter().zip(factors) {
                    let input = input
                        .as_ptr()
                        .add(start)
                        .cast::<S::Vectors>()
                        .read_unaligned();
                    for output in 0..N {
                        sums[output] = S::multiply_add(sums[output], &factors[output], input);
                    }
                }
                for output in 0..N {
                    outputs[output]
                        .add(start)
                        .cast::<S::Vectors>()
                        .write_unaligned(sums[output]);
                }
            }
        }
    }
}
