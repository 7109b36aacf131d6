//! Arithmetic modulo a CRC's polynomial, used to advance a CRC over bytes without reading them.

/// The polynomial of a bit-reflected CRC that begins and ends by inverting all bits.
#[derive(Debug, Clone, Copy)]
pub struct Polynomial {
    /// The bit-reflected polynomial, without its highest term.
    reflected: u64,
    /// The coefficient of x^0: the CRC's highest bit.
    one: u64,
}

impl Polynomial {
    /// CRC-32/ISO-HDLC.
    pub const CRC32: Self = Self::new(32, 0xEDB8_8320);
    /// CRC-32/ISCSI.
    pub const CRC32C: Self = Self::new(32, 0x82F6_3B78);
    /// CRC-64/NVME.
    pub const CRC64_NVME: Self = Self::new(64, 0x9A6C_9329_AC4B_C9B5);

    const fn new(width: u32, reflected: u64) -> Self {
        Self {
            reflected,
            one: 1 << (width - 1),
        }
    }

    /// Returns the CRC of two concatenated byte sequences, given the CRC of each.
    ///
    /// `crc_fast::checksum_combine` squares matrices for this, which takes about 0.3 ms for each
    /// part.
    pub const fn combine(self, first: u64, second: u64, second_len_bytes: u64) -> u64 {
        self.multiply(first, self.power_of_x(8 * second_len_bytes)) ^ second
    }

    pub(super) const fn multiply(self, factor: u64, mut other: u64) -> u64 {
        let (mut product, mut term) = (0, self.one);
        while term != 0 {
            product ^= (factor & term != 0) as u64 * other;
            other = (other >> 1) ^ ((other & 1) * self.reflected);
            term >>= 1;
        }
        product
    }

    pub(super) const fn power_of_x(self, mut exponent: u64) -> u64 {
        let (mut power, mut square) = (self.one, self.one >> 1);
        while exponent > 0 {
            if exponent & 1 == 1 {
                power = self.multiply(power, square);
            }
            square = self.multiply(square, square);
            exponent >>= 1;
        }
        power
    }
}

#[cfg(test)]
mod tests {
    use crc_fast::{CrcAlgorithm, checksum_combine};
    use proptest::{prop_assert_eq, proptest};

    use super::Polynomial;

    proptest! {
        #[test]
        fn combine_matches_the_reference(first: u64, second: u64, len in 1..=5_u64 << 30) {
            for (polynomial, algorithm, unused_bits) in [
                (Polynomial::CRC32, CrcAlgorithm::Crc32IsoHdlc, 32),
                (Polynomial::CRC32C, CrcAlgorithm::Crc32Iscsi, 32),
                (Polynomial::CRC64_NVME, CrcAlgorithm::Crc64Nvme, 0),
            ] {
                let (first, second) = (first >> unused_bits, second >> unused_bits);
                prop_assert_eq!(
                    polynomial.combine(first, second, len),
                    checksum_combine(algorithm, first, second, len)
                );
            }
        }
    }
}
