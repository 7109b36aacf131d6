//! Hashes up to sixteen streams in the 32-bit lanes of AVX2 registers, using AVX-512 instructions
//! on those registers if available.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_andnot_si256, _mm256_extract_epi32,
    _mm256_or_si256, _mm256_permute2x128_si256, _mm256_set1_epi32, _mm256_setr_epi32,
    _mm256_setr_epi64x, _mm256_setzero_si256, _mm256_slli_epi32, _mm256_srli_epi32,
    _mm256_ternarylogic_epi32, _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32,
    _mm256_unpacklo_epi64, _mm256_xor_si256,
};

use super::{Block, SINES, State, word_of_step};

/// Minimum number of streams for the vector kernel. Eight lanes take as long as one, which is a
/// little longer than two streams take in the scalar units.
pub(super) const MIN_LANES: usize = 3;

/// Number of lanes in one register.
const WIDTH: usize = 8;

/// Splits a step's sum into two terms: `sum` plus the part of the function that does not need `b`,
/// and the rest. `b` is computed last.
macro_rules! terms {
    (F, $sum:ident, $b:ident, $c:ident, $d:ident) => {{
        let differences = ordered(_mm256_xor_si256($c, $d));
        (
            $sum,
            _mm256_xor_si256($d, _mm256_and_si256($b, differences)),
        )
    }};
    (G, $sum:ident, $b:ident, $c:ident, $d:ident) => {
        (
            _mm256_add_epi32($sum, _mm256_andnot_si256($d, $c)),
            _mm256_and_si256($b, $d),
        )
    };
    (H, $sum:ident, $b:ident, $c:ident, $d:ident) => {
        (
            $sum,
            _mm256_xor_si256($b, ordered(_mm256_xor_si256($c, $d))),
        )
    };
    (I, $sum:ident, $b:ident, $c:ident, $d:ident) => {{
        let not_d = ordered(_mm256_xor_si256($d, _mm256_set1_epi32(-1)));
        ($sum, _mm256_xor_si256($c, _mm256_or_si256($b, not_d)))
    }};
}

/// Like `terms`, but with one AVX-512 instruction that takes the function's truth table.
macro_rules! terms_ternary {
    (F, $($words:ident),*) => { terms_ternary!(0xca, $($words),*) };
    (G, $($words:ident),*) => { terms_ternary!(0xe4, $($words),*) };
    (H, $($words:ident),*) => { terms_ternary!(0x96, $($words),*) };
    (I, $($words:ident),*) => { terms_ternary!(0x39, $($words),*) };
    ($table:literal, $sum:ident, $b:ident, $c:ident, $d:ident) => {
        ($sum, _mm256_ternarylogic_epi32::<$table>($b, $c, $d))
    };
}

/// Computes `b + (early + late).rotate_left(shift)`. Without a rotate instruction, the result
/// depends on `late` through a chain of four instructions.
macro_rules! rotate_and_add {
    ($early:ident, $late:ident, $shift:literal, $b:ident) => {{
        let sum = _mm256_add_epi32($early, $late);
        let rotated = _mm256_or_si256(
            _mm256_slli_epi32::<$shift>(sum),
            _mm256_srli_epi32::<{ 32 - $shift }>(sum),
        );
        _mm256_add_epi32(rotated, $b)
    }};
}

/// Like `rotate_and_add`, but shortens the chain from `late` to three instructions, at the cost of
/// two more in total. This works because a left shift distributes over the sum.
macro_rules! rotate_and_add_sooner {
    ($early:ident, $late:ident, $shift:literal, $b:ident) => {{
        let right = _mm256_srli_epi32::<{ 32 - $shift }>(_mm256_add_epi32($early, $late));
        let left = ordered(_mm256_add_epi32(_mm256_slli_epi32::<$shift>($early), $b));
        let left = ordered(_mm256_add_epi32(left, _mm256_slli_epi32::<$shift>($late)));
        _mm256_add_epi32(left, right)
    }};
}

/// Defines [`super::compress`] with one stream in each lane. Unused lanes repeat the first stream.
///
/// A single set of lanes is limited by latency, and ends its steps with `$end_of_one`. Two sets
/// keep the core busy, so they use the variant with the fewest instructions.
macro_rules! kernel {
    ($name:ident, $features:literal, $terms:ident, $end_of_one:ident) => {
        #[target_feature(enable = $features)]
        pub(super) fn $name(states: &mut [State], blocks: &[&[Block]]) {
            /// Hashes `N` sets of lanes, one step of each in turn. The second set runs while the
            /// first waits for its last result.
            #[target_feature(enable = $features)]
            fn interleaved<const N: usize>(states: &mut [State], blocks: &[&[Block]]) {
                let blocks: [[&[Block]; WIDTH]; N] = std::array::from_fn(|set| {
                    std::array::from_fn(|lane| *blocks.get(set * WIDTH + lane).unwrap_or(&blocks[0]))
                });
                let mut state: [_; N] = std::array::from_fn(|set| load_states(&states[set * WIDTH..]));
                let mut words = [[_mm256_setzero_si256(); 16]; N];
                for i in 0..blocks[0][0].len() {
                    for set in 0..N {
                        let mut next = [&blocks[set][0][i]; WIDTH];
                        for (next, blocks) in next.iter_mut().zip(&blocks[set]) {
                            *next = &blocks[i];
                        }
                        words[set] = load_words(next);
                    }
                    let mut sets = state;
                    macro_rules! step {
                        ($function:ident, $i:expr, $shift:literal) => {
                            for set in 0..N {
                                let [a, b, c, d] = sets[set];
                                let sum = _mm256_add_epi32(a, _mm256_set1_epi32(SINES[$i].cast_signed()));
                                let sum = _mm256_add_epi32(sum, words[set][const { word_of_step($i) }]);
                                let (early, late) = $terms!($function, sum, b, c, d);
                                let early = ordered(early);
                                let next = match N {
                                    1 => $end_of_one!(early, late, $shift, b),
                                    _ => rotate_and_add!(early, late, $shift, b),
                                };
                                sets[set] = [d, next, b, c];
                            }
                        };
                    }
                    for_each_step!(step);
                    for (word, added) in state.as_flattened_mut().iter_mut().zip(sets.as_flattened()) {
                        *word = _mm256_add_epi32(*word, *added);
                    }
                }
                for (state, states) in state.into_iter().zip(states.chunks_mut(WIDTH)) {
                    store_states(state, states);
                }
            }

            if states.len() <= WIDTH {
                interleaved::<1>(states, blocks);
            } else {
                interleaved::<2>(states, blocks);
            }
        }
    };
}

kernel!(compress, "avx2", terms, rotate_and_add_sooner);
// Here the compiler also turns each rotation into one instruction. 512-bit registers would be
// slower for up to eight streams.
kernel!(
    compress_ternary,
    "avx2,avx512vl",
    terms_ternary,
    rotate_and_add
);

/// An optimization barrier that fixes the order of additions. See [`super::ordered`].
#[inline]
#[target_feature(enable = "avx2")]
fn ordered(mut value: __m256i) -> __m256i {
    #[expect(unsafe_code, reason = "hides from the compiler how `value` came about")]
    // SAFETY: the assembly is only a comment, without any instruction.
    unsafe {
        std::arch::asm!("/* {0} */", inout(ymm_reg) value, options(nomem, nostack, preserves_flags));
    }
    value
}

/// Loads the states so that vector `i` holds word `i` of every lane's state.
#[target_feature(enable = "avx2")]
fn load_states(states: &[State]) -> [__m256i; 4] {
    std::array::from_fn(|word| {
        let of = |lane: usize| {
            states
                .get(lane)
                .map_or(0, |state| state[word].cast_signed())
        };
        _mm256_setr_epi32(of(0), of(1), of(2), of(3), of(4), of(5), of(6), of(7))
    })
}

#[target_feature(enable = "avx2")]
fn store_states(vectors: [__m256i; 4], states: &mut [State]) {
    for (word, vector) in vectors.into_iter().enumerate() {
        let lanes = [
            _mm256_extract_epi32::<0>(vector),
            _mm256_extract_epi32::<1>(vector),
            _mm256_extract_epi32::<2>(vector),
            _mm256_extract_epi32::<3>(vector),
            _mm256_extract_epi32::<4>(vector),
            _mm256_extract_epi32::<5>(vector),
            _mm256_extract_epi32::<6>(vector),
            _mm256_extract_epi32::<7>(vector),
        ];
        for (state, lane) in states.iter_mut().zip(lanes) {
            state[word] = lane.cast_unsigned();
        }
    }
}

/// Loads the blocks so that vector `i` holds word `i` of every lane's block.
///
/// This uses loops rather than closures. The standard library is compiled without AVX2, so a
/// closure that it calls is not inlined, which halves the speed.
#[inline]
#[target_feature(enable = "avx2")]
fn load_words(blocks: [&Block; WIDTH]) -> [__m256i; 16] {
    let mut words = [_mm256_setzero_si256(); 16];
    for (half, words) in words.as_chunks_mut::<8>().0.iter_mut().enumerate() {
        for (row, block) in words.iter_mut().zip(blocks) {
            let quarters = block.as_chunks::<8>().0.as_chunks::<4>().0[half];
            let [a, b, c, d] = quarters;
            *row = _mm256_setr_epi64x(
                i64::from_le_bytes(a),
                i64::from_le_bytes(b),
                i64::from_le_bytes(c),
                i64::from_le_bytes(d),
            );
        }
        *words = transpose(*words);
    }
    words
}

/// Turns eight rows of eight words into eight columns.
#[target_feature(enable = "avx2")]
fn transpose(rows: [__m256i; 8]) -> [__m256i; 8] {
    let [a, b, c, d, e, f, g, h] = rows;
    let (first, second) = (
        transpose_halves([a, b, c, d]),
        transpose_halves([e, f, g, h]),
    );
    let mut columns = rows;
    for i in 0..4 {
        columns[i] = _mm256_permute2x128_si256::<0x20>(first[i], second[i]);
        columns[i + 4] = _mm256_permute2x128_si256::<0x31>(first[i], second[i]);
    }
    columns
}

/// Turns four rows into columns 0 to 3 in the lower halves, and 4 to 7 in the upper ones.
#[target_feature(enable = "avx2")]
fn transpose_halves([a, b, c, d]: [__m256i; 4]) -> [__m256i; 4] {
    let (ab_low, ab_high) = (_mm256_unpacklo_epi32(a, b), _mm256_unpackhi_epi32(a, b));
    let (cd_low, cd_high) = (_mm256_unpacklo_epi32(c, d), _mm256_unpackhi_epi32(c, d));
    [
        _mm256_unpacklo_epi64(ab_low, cd_low),
        _mm256_unpackhi_epi64(ab_low, cd_low),
        _mm256_unpacklo_epi64(ab_high, cd_high),
        _mm256_unpackhi_epi64(ab_high, cd_high),
    ]
}
