//! Reed-Solomon coding over GF(2^8), behind a trait. The unsafe vector kernels are confined to this
//! crate.
//!
//! A [`Codec`] does arithmetic on blocks of equal length and knows nothing about drives or blobs.
//! The code is part of the disk format: GF(2^8) with polynomial 0x11D, and the systematic
//! Vandermonde matrix that Backblaze, klauspost and `reed-solomon-erasure` use. Every
//! implementation must produce exactly the parity recorded in `golden/parity.txt`. [`Vectorized`]
//! is the fast implementation, and [`Reference`] is the test oracle.

mod decode;
mod kernel;
mod reference;
mod vectorized;

pub use reference::Reference;
pub use vectorized::Vectorized;

/// The numbers of data and parity blocks in a stripe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Code {
    k: u8,
    m: u8,
}

impl Code {
    /// Maximum number of data blocks.
    pub const MAX_K: u8 = 32;
    /// Maximum number of parity blocks.
    pub const MAX_M: u8 = 16;

    /// Creates a code with `k` data and `m` parity blocks.
    ///
    /// # Errors
    /// `Unsupported` unless `1 <= k <= 32` and `m <= 16`.
    pub const fn new(k: u8, m: u8) -> Result<Self, CodecError> {
        if k == 0 || k > Self::MAX_K || m > Self::MAX_M {
            return Err(CodecError::Unsupported { k, m });
        }
        Ok(Self { k, m })
    }

    /// Returns the number of data blocks in a stripe.
    pub const fn k(self) -> usize {
        self.k as usize
    }

    /// Returns the number of parity blocks in a stripe.
    pub const fn m(self) -> usize {
        self.m as usize
    }

    /// Returns the number of blocks in a stripe, `k + m`.
    pub const fn width(self) -> usize {
        self.k() + self.m()
    }
}

/// Invalid arguments to a codec. Nothing was computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// `k` or `m` is out of range.
    #[error(
        "unsupported erasure code with {k} data and {m} parity blocks: k must be 1 to 32 and m 0 \
         to 16"
    )]
    Unsupported {
        /// Number of data blocks.
        k: u8,
        /// Number of parity blocks.
        m: u8,
    },
    /// Too few or too many blocks were given.
    #[error("{expected} {what} blocks are needed, {found} were given")]
    BlockCount {
        /// The kind of block: "data", "parity" or "source".
        what: &'static str,
        /// The required number. For source blocks it is a minimum.
        expected: usize,
        /// The number that was given.
        found: usize,
    },
    /// Blocks of one stripe differ in length.
    #[error("all blocks of a stripe must have the same length, found {expected} and {found} bytes")]
    BlockLen {
        /// Length of the first block in bytes.
        expected: usize,
        /// Length of the differing block in bytes.
        found: usize,
    },
    /// A block index is outside the stripe or was given twice.
    #[error("block {0} is not in the stripe or was given twice")]
    BlockIndex(usize),
}

/// Computes the parity of a stripe and rebuilds missing blocks.
///
/// Blocks `0..k` are data, and blocks `k..k + m` are parity. Results never depend on earlier calls,
/// and implementations may be called from any thread.
pub trait Codec: Send + Sync + 'static {
    /// Fills `parity` from `data`.
    ///
    /// Shape: `k` data and `m` parity slices of one length `L`; `L` and `m` may be 0.
    /// Cost: `k * m * L` multiply-adds over GF(2^8). Allocates nothing that grows with `L`.
    /// Source: Plank, "A tutorial on Reed-Solomon coding" (1997) with its 2005 correction.
    ///
    /// # Errors
    /// `BlockCount` and `BlockLen`.
    fn encode(
        &self,
        code: Code,
        data: &[&[u8]],
        parity: &mut [&mut [u8]],
    ) -> Result<(), CodecError>;

    /// Rebuilds the `missing` blocks, and only those, from any `k` other blocks.
    ///
    /// Shape: at least `k` sources (only the first `k` are read) and any number of missing blocks,
    /// each with its index in the stripe, all of one length `L`. Cost: `k * missing * L`
    /// multiply-adds, and at most the inversion of a `k * k` matrix.
    ///
    /// # Errors
    /// `BlockCount`, `BlockLen` and `BlockIndex`.
    fn reconstruct(
        &self,
        code: Code,
        sources: &[(usize, &[u8])],
        missing: &mut [(usize, &mut [u8])],
    ) -> Result<(), CodecError>;
}

/// Validates the arguments of [`Codec::encode`] and returns the block length.
fn checked_encode(code: Code, data: &[&[u8]], parity: &[&mut [u8]]) -> Result<usize, CodecError> {
    check_count("data", code.k(), data.len())?;
    check_count("parity", code.m(), parity.len())?;
    let lens = data.iter().map(|block| block.len());
    common_len(lens.chain(parity.iter().map(|block| block.len())))
}

/// Validates the arguments of [`Codec::reconstruct`] and returns the block length.
fn checked_reconstruct(
    code: Code,
    sources: &[(usize, &[u8])],
    missing: &[(usize, &mut [u8])],
) -> Result<usize, CodecError> {
    if sources.len() < code.k() {
        let found = sources.len();
        return Err(CodecError::BlockCount {
            what: "source",
            expected: code.k(),
            found,
        });
    }
    check_indices(code, sources.iter().map(|source| source.0))?;
    check_indices(code, missing.iter().map(|block| block.0))?;
    let lens = sources.iter().map(|source| source.1.len());
    common_len(lens.chain(missing.iter().map(|block| block.1.len())))
}

fn check_count(what: &'static str, expected: usize, found: usize) -> Result<(), CodecError> {
    if expected == found {
        Ok(())
    } else {
        Err(CodecError::BlockCount {
            what,
            expected,
            found,
        })
    }
}

fn check_indices(code: Code, indices: impl Iterator<Item = usize>) -> Result<(), CodecError> {
    let mut seen = 0_u64;
    for index in indices {
        if index >= code.width() || seen & (1 << index) != 0 {
            return Err(CodecError::BlockIndex(index));
        }
        seen |= 1 << index;
    }
    Ok(())
}

fn common_len(mut lens: impl Iterator<Item = usize>) -> Result<usize, CodecError> {
    let expected = lens.next().unwrap_or(0);
    match lens.find(|&len| len != expected) {
        Some(found) => Err(CodecError::BlockLen { expected, found }),
        None => Ok(expected),
    }
}
