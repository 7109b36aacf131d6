//! MD5's compression function (RFC 1321) for one stream, for two, and for up to sixteen at once.
//!
//! Each step of MD5 needs the result of the previous step, so one stream leaves most of a core
//! idle. Streams are independent of each other. Two streams share the scalar units at nearly twice
//! the throughput of one. AVX2 handles two sets of eight streams, with one stream in each 32-bit
//! lane.

/// Calls `$step!(function, index, shift)` for each of the 64 steps.
macro_rules! for_each_step {
    ($step:ident) => {
        for_each_step!($step, F, 7 12 17 22, 0 4 8 12);
        for_each_step!($step, G, 5 9 14 20, 16 20 24 28);
        for_each_step!($step, H, 4 11 16 23, 32 36 40 44);
        for_each_step!($step, I, 6 10 15 21, 48 52 56 60);
    };
    ($step:ident, $function:ident, $s0:literal $s1:literal $s2:literal $s3:literal, $($i:literal)*) => {$(
        $step!($function, $i, $s0);
        $step!($function, $i + 1, $s1);
        $step!($function, $i + 2, $s2);
        $step!($function, $i + 3, $s3);
    )*};
}

#[cfg(target_arch = "x86_64")]
mod avx2;

/// The state that MD5 carries from one block to the next.
pub(crate) type State = [u32; 4];

pub(crate) type Block = [u8; 64];

pub(crate) const INITIAL_STATE: State = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

/// Maximum number of streams in one call of [`compress`].
pub(crate) const MAX_LANES: usize = 16;

/// Returns how many streams this machine can hash in about the time of one.
pub(crate) fn lanes() -> usize {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        return MAX_LANES;
    }
    2
}

/// Feeds each stream's blocks into its state: `blocks[i]` into `states[i]`.
///
/// Shape: up to [`MAX_LANES`] streams, with equally many blocks each. Allocates nothing.
///
/// # Panics
/// If the arguments have another shape. No state has changed in that case.
pub(crate) fn compress(states: &mut [State], blocks: &[&[Block]]) {
    assert!(states.len() == blocks.len() && states.len() <= MAX_LANES);
    assert!(blocks.iter().all(|other| other.len() == blocks[0].len()));
    #[cfg(target_arch = "x86_64")]
    if states.len() >= avx2::MIN_LANES
        && let Some(kernel) = vector_kernels().next()
    {
        return kernel(states, blocks);
    }
    compress_scalar(states, blocks);
}

#[cfg(any(test, target_arch = "x86_64"))]
type Kernel = fn(&mut [State], &[&[Block]]);

/// Returns the vector kernels that this CPU can run, the fastest first.
#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "the compiler does not know the CPU")]
fn vector_kernels() -> impl Iterator<Item = Kernel> {
    // SAFETY: this kernel is returned only if the CPU has AVX2 and AVX-512VL.
    let ternary: Kernel = |states, blocks| unsafe { avx2::compress_ternary(states, blocks) };
    // SAFETY: this kernel is returned only if the CPU has AVX2.
    let plain: Kernel = |states, blocks| unsafe { avx2::compress(states, blocks) };
    let has_avx2 = is_x86_feature_detected!("avx2");
    let has_avx512 = has_avx2 && is_x86_feature_detected!("avx512vl");
    (has_avx512.then_some(ternary).into_iter()).chain(has_avx2.then_some(plain))
}

/// The portable implementation of [`compress`].
fn compress_scalar(states: &mut [State], blocks: &[&[Block]]) {
    for (states, blocks) in states.chunks_mut(2).zip(blocks.chunks(2)) {
        match (states, blocks) {
            ([first, second], [one, other]) => interleaved([first, second], [one, other]),
            ([state], [blocks]) => interleaved([state], [blocks]),
            _ => unreachable!("both are cut into pairs, and are equally long"),
        }
    }
}

/// Returns which of a block's 16 words a step adds.
const fn word_of_step(step: usize) -> usize {
    match step / 16 {
        0 => step % 16,
        1 => (5 * step + 1) % 16,
        2 => (3 * step + 5) % 16,
        _ => (7 * step) % 16,
    }
}

/// Hashes `N` streams in the scalar units, one step of each in turn.
#[inline(always)]
fn interleaved<const N: usize>(states: [&mut State; N], blocks: [&[Block]; N]) {
    for i in 0..blocks[0].len() {
        let block = blocks.map(|blocks| &blocks[i]);
        let [mut a, mut b, mut c, mut d] =
            [0, 1, 2, 3].map(|word| std::array::from_fn::<u32, N, _>(|lane| states[lane][word]));
        macro_rules! mix {
            (F, $lane:ident, $sum:ident) => {
                ordered($sum).wrapping_add(d[$lane] ^ (b[$lane] & (c[$lane] ^ d[$lane])))
            };
            // The two halves have no bit in common, so they can be added separately. The half
            // without `b` goes first, because `b` is computed last.
            (G, $lane:ident, $sum:ident) => {
                ordered($sum.wrapping_add(c[$lane] & !d[$lane])).wrapping_add(b[$lane] & d[$lane])
            };
            (H, $lane:ident, $sum:ident) => {
                ordered($sum).wrapping_add(b[$lane] ^ ordered(c[$lane] ^ d[$lane]))
            };
            (I, $lane:ident, $sum:ident) => {
                ordered($sum).wrapping_add(c[$lane] ^ (b[$lane] | !d[$lane]))
            };
        }
        macro_rules! step {
            ($function:ident, $i:expr, $shift:literal) => {
                let next = std::array::from_fn(|lane| {
                    let sum = a[lane]
                        .wrapping_add(SINES[$i])
                        .wrapping_add(word(block[lane], const { word_of_step($i) }));
                    mix!($function, lane, sum)
                        .rotate_left($shift)
                        .wrapping_add(b[lane])
                });
                (a, d, c, b) = (d, c, b, next);
            };
        }
        for_each_step!(step);
        for lane in 0..N {
            for (word, added) in states[lane].iter_mut().zip([a, b, c, d]) {
                *word = word.wrapping_add(added[lane]);
            }
        }
    }
}

fn word(block: &Block, index: usize) -> u32 {
    u32::from_le_bytes(block.as_chunks().0[index])
}

/// Returns `value`, and forces the compiler to compute it before anything is added to it.
///
/// The compiler may regroup sums, and would move additions that could be done early behind the one
/// operand that the step has to wait for. Without this barrier, one stream is 20 % slower.
#[inline(always)]
#[cfg(target_arch = "x86_64")]
fn ordered(mut value: u32) -> u32 {
    #[expect(unsafe_code, reason = "hides from the compiler how `value` came about")]
    // SAFETY: the assembly is only a comment, without any instruction.
    unsafe {
        std::arch::asm!("/* {0:e} */", inout(reg) value, options(pure, nomem, nostack, preserves_flags));
    }
    value
}

#[inline(always)]
#[cfg(not(target_arch = "x86_64"))]
fn ordered(value: u32) -> u32 {
    value
}

/// `floor(2^32 * abs(sin(i + 1)))`, as RFC 1321 defines them.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

#[cfg(test)]
mod tests {
    use md5::block_api::compress as reference;
    use proptest::prelude::{any, prop};
    use proptest::{prop_assert_eq, proptest};

    use super::{Block, Kernel, MAX_LANES, State, compress, compress_scalar};

    fn kernels() -> Vec<Kernel> {
        let kernels = [compress, compress_scalar].into_iter();
        #[cfg(target_arch = "x86_64")]
        let kernels = kernels.chain(super::vector_kernels());
        kernels.collect()
    }

    fn streams(seed: u64, lanes: usize, len: usize) -> Vec<(State, Vec<Block>)> {
        let mut random = seed | 1;
        let mut next = || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random
        };
        let mut block = || std::array::from_fn(|_| next().to_le_bytes()[3]);
        (0..lanes)
            .map(|lane| {
                let state = [lane as u32, seed as u32, 0x8000_0000, u32::MAX];
                (state, (0..len).map(|_| block()).collect())
            })
            .collect()
    }

    proptest! {
        #[test]
        fn every_lane_matches_the_reference(
            seed in any::<u64>(),
            lanes in 1..=MAX_LANES,
            len in 0..20_usize,
            kernel in prop::sample::select(kernels()),
        ) {
            let streams = streams(seed, lanes, len);
            let mut states: Vec<State> = streams.iter().map(|(state, _)| *state).collect();
            let blocks: Vec<&[Block]> = streams.iter().map(|(_, blocks)| &blocks[..]).collect();
            kernel(&mut states, &blocks);
            for ((mut state, blocks), computed) in streams.into_iter().zip(states) {
                reference(&mut state, &blocks);
                prop_assert_eq!(state, computed);
            }
        }
    }
}
