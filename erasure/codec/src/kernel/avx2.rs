//! The AVX2 kernel, which computes 32 products at a time with byte shuffles.

#![expect(unsafe_code, reason = "the compiler does not know the processor")]

use std::arch::x86_64::{
    __m256i, _mm_loadu_si128, _mm256_and_si256, _mm256_broadcastsi128_si256, _mm256_set1_epi8,
    _mm256_shuffle_epi8, _mm256_srli_epi16, _mm256_xor_si256,
};

use super::simd::{Simd, TileWork, half_products};

#[derive(Debug)]
pub(super) struct Avx2;

// SAFETY: vectors are plain bytes, and the features that are enabled are those that are detected.
unsafe impl Simd for Avx2 {
    const NAME: &'static str = "avx2";
    type Vectors = [__m256i; 2];
    type Factor = [[u8; 16]; 2];

    fn is_available() -> bool {
        is_x86_feature_detected!("avx2")
    }

    fn factor(coefficient: u8) -> Self::Factor {
        half_products(coefficient)
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    unsafe fn multiply_add(
        mut sum: Self::Vectors,
        factor: &Self::Factor,
        input: Self::Vectors,
    ) -> Self::Vectors {
        let [low_nibble_products, high_nibble_products] =
            [broadcast(&factor[0]), broadcast(&factor[1])];
        let nibble_mask = _mm256_set1_epi8(0x0F);
        for lane in 0..2 {
            let low = _mm256_and_si256(input[lane], nibble_mask);
            let high = _mm256_and_si256(_mm256_srli_epi16::<4>(input[lane]), nibble_mask);
            let product = _mm256_xor_si256(
                _mm256_shuffle_epi8(low_nibble_products, low),
                _mm256_shuffle_epi8(high_nibble_products, high),
            );
            sum[lane] = _mm256_xor_si256(sum[lane], product);
        }
        sum
    }

    #[target_feature(enable = "avx2")]
    unsafe fn run<const N: usize>(work: TileWork<'_, '_, Self>) {
        // SAFETY: the caller has checked the instruction set.
        unsafe { work.run::<N>() }
    }
}

/// Copies the table into both halves of a register, because a shuffle treats each half separately.
#[inline]
#[target_feature(enable = "avx2")]
fn broadcast(table: &[u8; 16]) -> __m256i {
    // SAFETY: the table is 16 bytes, and the load takes any alignment.
    _mm256_broadcastsi128_si256(unsafe { _mm_loadu_si128(table.as_ptr().cast()) })
}
