//! The production codec, which uses the fastest kernel that the machine supports and that passes a
//! self-check.

use crate::decode::interpolate;
use crate::kernel::{self, Kernel, Table};
use crate::{Code, Codec, CodecError, checked_encode, checked_reconstruct};

/// Encodes and rebuilds with vector instructions, and keeps no state.
#[derive(Debug)]
pub struct Vectorized {
    kernel: Box<dyn Kernel>,
    rejected: Vec<&'static str>,
}

impl Default for Vectorized {
    fn default() -> Self {
        Self::new()
    }
}

impl Vectorized {
    /// Chooses the kernel. Each candidate is first checked against lookup tables, in about 0.1 ms,
    /// so that a faulty processor or hypervisor does not cause wrong parity.
    pub fn new() -> Self {
        Self::choose(kernel::available())
    }

    /// Returns one codec for each kernel that this machine can run, for tests and benchmarks.
    pub fn with_each_kernel() -> Vec<Self> {
        kernel::available()
            .into_iter()
            .map(|kernel| Self {
                kernel,
                rejected: Vec::new(),
            })
            .collect()
    }

    fn choose(candidates: Vec<Box<dyn Kernel>>) -> Self {
        let mut rejected = Vec::new();
        for kernel in candidates {
            if kernel::is_correct(kernel.as_ref()) {
                return Self { kernel, rejected };
            }
            rejected.push(kernel.name());
        }
        Self {
            kernel: Box::new(Table),
            rejected,
        }
    }

    /// Returns the kernel in use: "avx512-gfni", "avx2-gfni", "avx2", "neon", "portable" or
    /// "table".
    pub fn kernel(&self) -> &'static str {
        self.kernel.name()
    }

    /// Returns the faster kernels that failed the self-check. Report them to the operator, because
    /// the processor may be faulty.
    pub fn rejected(&self) -> &[&'static str] {
        &self.rejected
    }
}

impl Codec for Vectorized {
    fn encode(
        &self,
        code: Code,
        data: &[&[u8]],
        parity: &mut [&mut [u8]],
    ) -> Result<(), CodecError> {
        checked_encode(code, data, parity)?;
        let blocks: Vec<usize> = (0..code.width()).collect();
        let (from, wanted) = blocks.split_at(code.k());
        self.kernel
            .combine(&interpolate(from, wanted), data, parity);
        Ok(())
    }

    fn reconstruct(
        &self,
        code: Code,
        sources: &[(usize, &[u8])],
        missing: &mut [(usize, &mut [u8])],
    ) -> Result<(), CodecError> {
        checked_reconstruct(code, sources, missing)?;
        let (from, inputs): (Vec<usize>, Vec<&[u8]>) = sources[..code.k()].iter().copied().unzip();
        let (wanted, mut outputs): (Vec<usize>, Vec<&mut [u8]>) = missing
            .iter_mut()
            .map(|(index, block)| (*index, &mut **block))
            .unzip();
        self.kernel
            .combine(&interpolate(&from, &wanted), &inputs, &mut outputs);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Kernel, Table, Vectorized};

    /// A kernel that matches [`Table`] except for one of the 65,536 products.
    #[derive(Debug)]
    struct Faulty;

    impl Kernel for Faulty {
        fn name(&self) -> &'static str {
            "faulty"
        }

        fn combine_chunks(&self, coefficients: &[u8], inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
            Table.combine_chunks(coefficients, inputs, outputs);
            for (output, row) in outputs.iter_mut().zip(coefficients.chunks(inputs.len())) {
                for (input, _) in inputs
                    .iter()
                    .zip(row)
                    .filter(|(_, factor)| **factor == 0x53)
                {
                    for (sum, _) in output
                        .iter_mut()
                        .zip(*input)
                        .filter(|(_, byte)| **byte == 0xCA)
                    {
                        *sum ^= 1;
                    }
                }
            }
        }
    }

    #[test]
    fn a_kernel_that_fails_the_self_check_is_skipped() {
        let codec = Vectorized::choose(vec![Box::new(Faulty), Box::new(Table)]);
        assert_eq!(
            (codec.kernel(), codec.rejected()),
            ("table", &["faulty"][..])
        );
        let codec = Vectorized::choose(vec![Box::new(Faulty)]);
        assert_eq!(
            (codec.kernel(), codec.rejected()),
            ("table", &["faulty"][..])
        );
    }

    #[test]
    fn this_machine_uses_its_fastest_kernel() {
        let codec = Vectorized::new();
        let fastest = &Vectorized::with_each_kernel()[0];
        assert_eq!(
            (codec.kernel(), codec.rejected()),
            (fastest.kernel(), &[][..])
        );
    }
}
