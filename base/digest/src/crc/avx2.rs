//! CRC folding with 256-bit carry-less multiplication.
//!
//! The CRC of a message stays the same if some bits are removed, multiplied by x^n modulo the
//! polynomial, and added to the message n bits later.

#![expect(unsafe_code, reason = "the compiler does not know the processor")]

use std::arch::x86_64::{
    __m256i, _MM_HINT_T0, _mm_prefetch, _mm256_clmulepi64_epi128, _mm256_setr_epi64x,
    _mm256_xor_si256,
};
use std::mem::transmute;

use super::Polynomial;

/// Eight registers hide the latency of a multiplication.
type Vectors = [__m256i; 8];
type Chunk = [u8; size_of::<Vectors>()];

/// Minimum number of chunks. With fewer, finishing costs more than folding saves.
const MIN_CHUNKS: usize = 8;

/// Returns a folded chunk and a remainder whose CRC from state 0 equals the CRC of `bytes` from
/// `state`. Returns `None` if the processor lacks the instructions or the input is too short.
pub(super) fn fold(state: u64, bytes: &[u8]) -> Option<(Chunk, &[u8])> {
    let (chunks, rest) = bytes.as_chunks();
    let is_possible = is_x86_feature_detected!("avx2") && is_x86_feature_detected!("vpclmulqdq");
    if !is_possible || chunks.len() < MIN_CHUNKS {
        return None;
    }
    // SAFETY: the processor has both features.
    Some((unsafe { fold_chunks(state, chunks) }, rest))
}

#[target_feature(enable = "avx2,vpclmulqdq")]
fn fold_chunks(state: u64, chunks: &[Chunk]) -> Chunk {
    const BITS: u64 = 8 * size_of::<Chunk>() as u64;
    // The product of bit-reflected numbers has an extra factor x, so each exponent is reduced by
    // one.
    let (earlier, later) = const {
        (
            Polynomial::CRC64_NVME.power_of_x(BITS + 63).cast_signed(),
            Polynomial::CRC64_NVME.power_of_x(BITS - 1).cast_signed(),
        )
    };
    let factors = _mm256_setr_epi64x(earlier, later, earlier, later);
    // SAFETY: vectors are plain bytes.
    let load = |chunk: &Chunk| unsafe { transmute::<Chunk, Vectors>(*chunk) };
    let mut sums = load(&chunks[0]);
    sums[0] = _mm256_xor_si256(sums[0], _mm256_setr_epi64x(state.cast_signed(), 0, 0, 0));
    for chunk in &chunks[1..] {
        // The processor's own prefetcher stops at each page's end.
        for line in 0..4 {
            _mm_prefetch::<_MM_HINT_T0>(chunk.as_ptr().wrapping_add(2048 + 64 * line).cast());
        }
        for (sum, next) in sums.iter_mut().zip(&load(chunk)) {
            let earlier = _mm256_clmulepi64_epi128::<0x00>(*sum, factors);
            let later = _mm256_clmulepi64_epi128::<0x11>(*sum, factors);
            *sum = _mm256_xor_si256(_mm256_xor_si256(earlier, *next), later);
        }
    }
    // SAFETY: vectors are plain bytes.
    unsafe { transmute::<Vectors, Chunk>(sums) }
}
