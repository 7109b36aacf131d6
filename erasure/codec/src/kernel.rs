//! Linear combinations of blocks over GF(2^8), the only operation that encoding and rebuilding
//! need.
//!
//! A [`Kernel`] computes them with one instruction set. To add a kernel, implement `simd::Simd` and
//! list it in [`available`]. The self-check and the tests then run it on every machine that has the
//! instructions.

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod gfni;
#[cfg(target_arch = "aarch64")]
mod neon;
mod portable;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod simd;
mod table;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod tile;

use std::fmt::Debug;

pub(crate) use self::table::Table;

/// Bytes of each block that a kernel processes at a time. Also the minimum block length for a
/// kernel.
const CHUNK_BYTES: usize = 64;

type Chunk = [u8; CHUNK_BYTES];

/// An implementation of the block arithmetic for one instruction set.
pub(crate) trait Kernel: Debug + Send + Sync {
    /// Returns the name of the instruction set, for logs.
    fn name(&self) -> &'static str;

    /// `outputs[i] = sum over j of coefficients[i * inputs.len() + j] * inputs[j]`
    ///
    /// Shape: at least one input. All slices have the same length, which is at least
    /// [`CHUNK_BYTES`] but need not be a multiple of it. Outputs are only written, so the last
    /// chunk can overlap the previous one.
    fn combine_chunks(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]);

    /// As [`Kernel::combine_chunks`], for blocks of any length.
    fn combine(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        let len = inputs[0].len();
        if len >= CHUNK_BYTES {
            return self.combine_chunks(coefficients, inputs, outputs);
        }
        let padded: Vec<Chunk> = inputs.iter().map(|input| padded(input)).collect();
        let padded: Vec<&[u8]> = padded.iter().map(Chunk::as_slice).collect();
        let mut results = vec![[0; CHUNK_BYTES]; outputs.len()];
        let mut slices: Vec<&mut [u8]> = results.iter_mut().map(Chunk::as_mut_slice).collect();
        self.combine_chunks(coefficients, &padded, &mut slices);
        for (output, result) in outputs.iter_mut().zip(&results) {
            output.copy_from_slice(&result[..len]);
        }
    }
}

fn padded(input: &[u8]) -> Chunk {
    let mut chunk = [0; CHUNK_BYTES];
    chunk[..input.len()].copy_from_slice(input);
    chunk
}

/// Returns the kernels that this machine can run, fastest first.
pub(crate) fn available() -> Vec<Box<dyn Kernel>> {
    let kernels: [Option<Box<dyn Kernel>>; _] = [
        #[cfg(target_arch = "x86_64")]
        simd::detect::<gfni::Avx512Gfni>(),
        #[cfg(target_arch = "x86_64")]
        simd::detect::<gfni::Avx2Gfni>(),
        #[cfg(target_arch = "x86_64")]
        simd::detect::<avx2::Avx2>(),
        #[cfg(target_arch = "aarch64")]
        simd::detect::<neon::Neon>(),
        Some(Box::new(portable::Portable)),
    ];
    kernels.into_iter().flatten().collect()
}

/// Returns whether the kernel agrees with [`Table`] on the product of every pair of bytes. Takes
/// about 0.1 ms.
pub(crate) fn is_correct(kernel: &dyn Kernel) -> bool {
    const INPUTS: usize = 16;
    // Long enough for every byte value in every input, plus an overlapping last chunk.
    const LEN: usize = 256 + CHUNK_BYTES + 33;
    let inputs: Vec<Vec<u8>> = (0..INPUTS)
        .map(|input| (0..LEN).map(|at| (at * 7 + input * 29) as u8).collect())
        .collect();
    let inputs: Vec<&[u8]> = inputs.iter().map(Vec::as_slice).collect();
    let coefficients: Vec<u8> = (0..=255).collect();
    // Kernels may have special cases for few outputs. With 16 outputs, every coefficient is used.
    [1, 2, 3, 16].into_iter().all(|outputs| {
        let coefficients = &coefficients[256 - outputs * INPUTS..];
        let run = |kernel: &dyn Kernel| {
            let mut blocks = vec![vec![0xEE; LEN]; outputs];
            let mut slices: Vec<&mut [u8]> = blocks.iter_mut().map(Vec::as_mut_slice).collect();
            kernel.combine(coefficients, &inputs, &mut slices);
            blocks
        };
        run(kernel) == run(&Table)
    })
}
