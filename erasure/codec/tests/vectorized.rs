//! Tests that every available kernel matches the reference and writes nothing outside its outputs.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use holdfast_codec::{Code, Codec, Reference, Vectorized};
use proptest::prelude::{Just, Strategy, prop_oneof, proptest};

/// Guard bytes around each output, which must remain unchanged.
const MARGIN: usize = 64;

/// A test case on blocks of `len` bytes, each with a different alignment.
#[derive(Debug, Clone)]
struct Case {
    code: Code,
    len: usize,
    offset: usize,
    /// The first `k` blocks are sources. The other blocks are rebuilt, along with one of the
    /// sources.
    order: Vec<usize>,
}

impl Case {
    fn check(&self) {
        let inputs = self.inputs();
        let expected = self.run(&Reference::new(), &inputs);
        for codec in Vectorized::with_each_kernel() {
            // Not `assert_eq`, which would print all bytes.
            assert!(
                self.run(&codec, &inputs) == expected,
                "{} differs: {self:?}",
                codec.kernel()
            );
        }
    }

    fn inputs(&self) -> Vec<Vec<u8>> {
        let mut state = 0x9E37_79B9_7F4A_7C15_u64 ^ self.len as u64;
        let mut byte = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        };
        (0..self.code.k())
            .map(|input| (0..self.start(input) + self.len).map(|_| byte()).collect())
            .collect()
    }

    fn start(&self, block: usize) -> usize {
        (self.offset + block * 5) % MARGIN
    }

    /// Returns the buffers of the parity blocks and then of the rebuilt blocks, including their
    /// guard bytes.
    fn run(&self, codec: &dyn Codec, inputs: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let k = self.code.k();
        let inputs = (0..k).map(|input| &inputs[input][self.start(input)..]);
        let count = self.code.m() + self.code.m() + 1;
        let mut buffers = vec![vec![0xEE; self.len + 2 * MARGIN]; count];
        let mut outputs: Vec<&mut [u8]> = buffers
            .iter_mut()
            .enumerate()
            .map(|(output, buffer)| &mut buffer[self.start(output)..][..self.len])
            .collect();
        let (parity, rebuilt) = outputs.split_at_mut(self.code.m());
        let data: Vec<&[u8]> = inputs.clone().collect();
        codec.encode(self.code, &data, parity).unwrap();

        let sources: Vec<(usize, &[u8])> = self.order.iter().copied().zip(inputs).collect();
        let wanted = self.order[k - 1..].iter().copied();
        let mut missing: Vec<(usize, &mut [u8])> = wanted
            .zip(rebuilt.iter_mut().map(|block| &mut **block))
            .collect();
        codec
            .reconstruct(self.code, &sources, &mut missing)
            .unwrap();
        buffers
    }
}

fn cases() -> impl Strategy<Value = Case> {
    // Lengths around the chunk size of 64 bytes, and beyond the tile size of 8 KiB.
    let lens = prop_oneof![0..300_usize, 8_000..25_000_usize];
    (1..=Code::MAX_K, 0..=Code::MAX_M, lens, 0..MARGIN).prop_flat_map(|(k, m, len, offset)| {
        let code = Code::new(k, m).unwrap();
        let order = Just((0..code.width()).collect::<Vec<_>>()).prop_shuffle();
        order.prop_map(move |order| Case {
            code,
            len,
            offset,
            order,
        })
    })
}

proptest! {
    #[test]
    fn kernels_match_the_reference(case in cases()) {
        case.check();
    }
}

#[test]
fn kernels_match_the_reference_for_every_code() {
    for k in 1..=Code::MAX_K {
        for m in 0..=Code::MAX_M {
            let code = Code::new(k, m).unwrap();
            Case {
                code,
                len: 65 + usize::from(m),
                offset: usize::from(k),
                // The first blocks are lost.
                order: (0..code.width()).rev().collect(),
            }
            .check();
        }
    }
}

#[test]
fn kernels_match_the_reference_for_every_short_length() {
    for len in 0..=260 {
        Case {
            code: Code::new(9, 5).unwrap(),
            len,
            offset: len % 7,
            order: (0..14).rev().collect(),
        }
        .check();
    }
}
