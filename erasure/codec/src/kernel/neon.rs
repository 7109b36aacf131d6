//! The NEON kernel, which computes 16 products at a time with table lookups.

#![expect(unsafe_code, reason = "the compiler does not know the processor")]

use std::arch::aarch64::{
    uint8x16_t, vandq_u8, vdupq_n_u8, veorq_u8, vld1q_u8, vqtbl1q_u8, vshrq_n_u8,
};

use super::simd::{Simd, TileWork, half_products};

#[derive(Debug)]
pub(super) struct Neon;

// SAFETY: vectors are plain bytes, and the features that are enabled are those that are detected.
unsafe impl Simd for Neon {
    const NAME: &'static str = "neon";
    type Vectors = [uint8x16_t; 4];
    type Factor = [[u8; 16]; 2];

    fn is_available() -> bool {
        std::arch::is_aarch64_feature_detected!("neon")
    }

    fn factor(coefficient: u8) -> Self::Factor {
        half_products(coefficient)
    }

    #[inline]
    #[target_feature(enable = "neon")]
    unsafe fn multiply_add(
        mut sum: Self::Vectors,
        factor: &Self::Factor,
        input: Self::Vectors,
    ) -> Self::Vectors {
        // SAFETY: each table is 16 bytes, and the load takes any alignment.
        let [low_nibble_products, high_nibble_products] =
            unsafe { [vld1q_u8(factor[0].as_ptr()), vld1q_u8(factor[1].as_ptr())] };
        for lane in 0..4 {
            let low = vqtbl1q_u8(low_nibble_products, vandq_u8(input[lane], vdupq_n_u8(0x0F)));
            let high = vqtbl1q_u8(high_nibble_products, vshrq_n_u8::<4>(input[lane]));
            sum[lane] = veorq_u8(sum[lane], veorq_u8(low, high));
        }
        sum
    }

    #[target_feature(enable = "neon")]
    unsafe fn run<const N: usize>(work: TileWork<'_, '_, Self>) {
        // SAFETY: the caller has checked the instruction set.
        unsafe { work.run::<N>() }
    }
}
