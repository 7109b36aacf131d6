//! The loop that all vector kernels share. An instruction set adds only how a chunk is multiplied.

#![expect(unsafe_code, reason = "loads and stores without a bounds check each")]

use std::fmt::Debug;
use std::ops::Range;

use reed_solomon_erasure::galois_8::mul;

use super::tile::{MAX_OUTPUTS, in_tile_order, tiles};
use super::{CHUNK_BYTES, Kernel};

/// One instruction set.
///
/// # Safety
/// Any bytes are a valid `Vectors`, and the methods need no more than `is_available` checks.
pub(super) unsafe trait Simd: Debug + Sized + 'static {
    const NAME: &'static str;
    /// A chunk in registers.
    type Vectors: Copy;
    /// What multiplying by one coefficient takes.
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

/// The kernel for `S`, if this processor can run it.
pub(super) fn detect<S: Simd>() -> Option<Box<dyn Kernel>> {
    let factors = S::is_available().then(|| (0..=255).map(S::factor).collect())?;
    Some(Box::new(SimdKernel::<S> { factors }))
}

/// A coefficient times 0 to 15, and times 0, 16 to 240.
///
/// Multiplication distributes over XOR, so a byte's product is the sum of those of its low and its high half, and a
/// shuffle is a lookup among 16.
pub(super) fn half_products(coefficient: u8) -> [[u8; 16]; 2] {
    [0, 4].map(|shift| std::array::from_fn(|half| mul(coefficient, (half as u8) << shift)))
}

/// Exists only where `S` is available.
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
    /// Whether the outputs are set, rather than added to.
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
        // Once for the tile: with a check for each load, rebuilding one block took 1.4 times as long.
        assert!(bytes.len().is_multiple_of(CHUNK_BYTES));
        assert!(inputs.iter().all(|input| bytes.end <= input.len()));
        assert!(outputs.iter().all(|output| bytes.end <= output.len()));
        let outputs = outputs.each_mut().map(|output| output.as_mut_ptr());
        for start in bytes.step_by(CHUNK_BYTES) {
            // SAFETY: `start` is a chunk or more before `bytes.end`, which no block ends before. Any bytes are valid
            // vectors, and the caller has checked the instruction set.
            unsafe {
                // Indexed by `output`: with iterators the compiler keeps the sums of four in memory.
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
