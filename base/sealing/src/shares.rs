//! Shamir's secret sharing over GF(2⁸), polynomial 0x11D, one byte at a time.
//!
//! Any `threshold` shares rebuild the secret, and fewer reveal only its length. Shares of two splits don't combine.
//! Source: Shamir, "How to Share a Secret" (1979).

use reed_solomon_erasure::galois_8::{div, mul};
use zeroize::Zeroizing;

use crate::key;

/// Splits `secret` into `count` shares of its length. The share at index `i` has the number `i + 1`.
///
/// # Panics
/// Unless `threshold` is from 1 to `count`.
pub fn split(secret: &[u8], threshold: usize, count: u8) -> Vec<Zeroizing<Vec<u8>>> {
    assert!((1..=count.into()).contains(&threshold));
    let mut random = Zeroizing::new(vec![0; secret.len() * (threshold - 1)]);
    key::fill(&mut random);
    let share = |x: u8| {
        let byte = |(at, constant): (usize, &u8)| {
            let coefficients = &random[at * (threshold - 1)..][..threshold - 1];
            coefficients.iter().fold(0, |sum, it| mul(sum ^ it, x)) ^ constant
        };
        Zeroizing::new(secret.iter().enumerate().map(byte).collect())
    };
    (1..=count).map(share).collect()
}

/// Rebuilds a secret from shares with different numbers. Too few or altered shares give wrong bytes, so the caller must
/// verify the result.
pub fn combine(shares: &[(u8, &[u8])]) -> Zeroizing<Vec<u8>> {
    let mut secret = Zeroizing::new(vec![0; shares.first().map_or(0, |it| it.1.len())]);
    for (x, share) in shares {
        let others = shares.iter().map(|it| it.0).filter(|other| other != x);
        let weight = others.fold(1, |product, other| mul(product, div(other, other ^ x)));
        for (sum, byte) in secret.iter_mut().zip(*share) {
            *sum ^= mul(weight, *byte);
        }
    }
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"thirty-two bytes of a master key";

    #[test]
    fn exactly_the_subsets_that_reach_the_threshold_rebuild_the_secret() {
        for (count, threshold) in (1..=7).flat_map(|n| (1..=n).map(move |t| (n, t))) {
            let shares = split(SECRET, threshold.into(), count);
            for subset in 1..1u32 << count {
                let numbered = (1..).zip(shares.iter().map(|it| &it[..]));
                let chosen = Vec::from_iter(numbered.filter(|it| (subset >> (it.0 - 1)) & 1 == 1));
                let is_enough = chosen.len() >= threshold.into();
                assert_eq!(*combine(&chosen) == SECRET, is_enough, "{subset:b}");
            }
        }
    }

    #[test]
    fn shares_of_two_splits_do_not_combine() {
        let (old, new) = (split(SECRET, 2, 255), split(SECRET, 2, 255));
        assert_eq!(*combine(&[(1, &old[0]), (255, &old[254])]), SECRET);
        assert_ne!(*combine(&[(1, &old[0]), (255, &new[254])]), SECRET);
    }

    /// A coefficient that is never zero would exclude one value of each byte.
    #[test]
    fn a_byte_of_a_share_takes_every_value() {
        let share = split(&[7; 20_000], 2, 2).remove(0);
        assert!((0..=255).all(|value| share.contains(&value)));
    }
}
