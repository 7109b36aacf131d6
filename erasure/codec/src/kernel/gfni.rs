//! The GFNI kernels, which compute 32 or 64 products in one instruction.
//!
//! GFNI's multiplication is modulo 0x11B, not our 0x11D. However, multiplying by a constant is
//! linear over the bits of a byte, and GFNI's affine transformation applies any 8 x 8 bit matrix.

#![expect(unsafe_code, reason = "the compiler does not know the processor")]

use std::arch::x86_64::{
    __m256i, __m512i, _mm256_gf2p8affine_epi64_epi8, _mm256_set1_epi64x, _mm256_xor_si256,
    _mm512_gf2p8affine_epi64_epi8, _mm512_set1_epi64, _mm512_xor_si512,
};

use reed_solomon_erasure::galois_8::mul;

use super::simd::{Simd, TileWork};

#[derive(Debug)]
pub(super) struct Avx512Gfni;

// SAFETY: vectors are plain bytes, and the features that are enabled are those that are detected.
unsafe impl Simd for Avx512Gfni {
    const NAME: &'static str = "avx512-gfni";
    type Vectors = __m512i;
    type Factor = i64;

    fn is_available() -> bool {
        is_x86_feature_detected!("avx512f")
            && is_x86_feature_detected!("avx512bw")
            && is_x86_feature_detected!("gfni")
    }

    fn factor(coefficient: u8) -> Self::Factor {
        matrix(coefficient)
    }

    #[inline]
    #[target_feature(enable = "avx512f,avx512bw,gfni")]
    unsafe fn multiply_add(
        sum: Self::Vectors,
        factor: &Self::Factor,
        input: Self::Vectors,
    ) -> Self::Vectors {
        _mm512_xor_si512(
            sum,
            _mm512_gf2p8affine_epi64_epi8::<0>(input, _mm512_set1_epi64(*factor)),
        )
    }

    #[target_feature(enable = "avx512f,avx512bw,gfni")]
    unsafe fn run<const N: usize>(work: TileWork<'_, '_, Self>) {
        // SAFETY: the caller has checked the instruction set.
        unsafe { work.run::<N>() }
    }
}

#[derive(Debug)]
pub(super) struct Avx2Gfni;

// SAFETY: vectors are plain bytes, and the features that are enabled are those that are detected.
unsafe impl Simd for Avx2Gfni {
    const NAME: &'static str = "avx2-gfni";
    type Vectors = [__m256i; 2];
    type Factor = i64;

    fn is_available() -> bool {
        is_x86_feature_detected!("avx2") && is_x86_feature_detected!("gfni")
    }

    fn factor(coefficient: u8) -> Self::Factor {
        matrix(coefficient)
    }

    #[inline]
    #[target_feature(enable = "avx2,gfni")]
    unsafe fn multiply_add(
        mut sum: Self::Vectors,
        factor: &Self::Factor,
        input: Self::Vectors,
    ) -> Self::Vectors {
        let matrix = _mm256_set1_epi64x(*factor);
        for lane in 0..2 {
            sum[lane] = _mm256_xor_si256(
                sum[lane],
                _mm256_gf2p8affine_epi64_epi8::<0>(input[lane], matrix),
            );
        }
        sum
    }

    #[target_feature(enable = "avx2,gfni")]
    unsafe fn run<const N: usize>(work: TileWork<'_, '_, Self>) {
        // SAFETY: the caller has checked the instruction set.
        unsafe { work.run::<N>() }
    }
}

/// Returns the bit matrix that multiplies by `coefficient`. Byte `i`, counted from the most
/// significant, selects the input bits whose parity is bit `i` of the product.
fn matrix(coefficient: u8) -> i64 {
    i64::from_be_bytes(std::array::from_fn(|output_bit| {
        let selects = |bit: u8| (mul(coefficient, 1 << bit) >> output_bit & 1) << bit;
        (0..8).map(selects).sum()
    }))
}

#[cfg(test)]
mod tests {
    use super::{matrix, mul};

    /// Emulates GF2P8AFFINEQB on one byte, as Intel's manual defines it, so that the test runs on
    /// any machine.
    fn affine(matrix: i64, byte: u8) -> u8 {
        let parity = |bit: usize| (matrix.to_le_bytes()[7 - bit] & byte).count_ones() as u8 & 1;
        (0..8).map(|bit| parity(bit) << bit).sum()
    }

    #[test]
    fn the_matrices_give_the_product_of_every_pair_of_bytes() {
        assert_eq!(matrix(1), 0x0102_0408_1020_4080);
        assert_eq!(matrix(2).cast_unsigned(), 0x8001_8284_8810_2040);
        for coefficient in 0..=255 {
            let matrix = matrix(coefficient);
            assert!((0..=255).all(|byte| affine(matrix, byte) == mul(coefficient, byte)));
        }
    }
}
