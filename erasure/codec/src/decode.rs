//! Computes the coefficients that express a missing block as a linear combination of `k` source
//! blocks.
//!
//! Let `G` be the `(k + m) * k` generator matrix, whose first `k` rows are the identity. Let `S` be
//! the rows of `G` for the `k` sources. The data is `S^-1 * sources`, so block `i` is
//! `G[i] * S^-1 * sources`. Any `k` rows of `G` are independent, so `S` always has an inverse. The
//! coefficients do not depend on the kernel that applies them.

use reed_solomon_erasure::galois_8::{div, mul};

/// The parity rows of the generator, row by row, `k` coefficients each.
#[derive(Debug, Clone)]
pub(crate) struct Generator {
    k: usize,
    parity: Vec<u8>,
}

impl Generator {
    /// `parity` has `m` rows of `k` coefficients.
    pub(crate) fn new(k: usize, parity: Vec<u8>) -> Self {
        debug_assert_eq!(parity.len() % k, 0);
        Self { k, parity }
    }

    /// Returns the generator's row for block `index`: the coefficients that compute it from the
    /// data blocks.
    fn row(&self, index: usize) -> Vec<u8> {
        match index.checked_sub(self.k) {
            None => (0..self.k)
                .map(|column| u8::from(column == index))
                .collect(),
            Some(parity) => self.parity[parity * self.k..][..self.k].to_vec(),
        }
    }

    /// Returns, for each block in `missing`, the coefficients that compute it from `sources`. There
    /// must be exactly `k` distinct sources.
    pub(crate) fn coefficients(&self, sources: &[usize], missing: &[usize]) -> Vec<Vec<u8>> {
        assert_eq!(sources.len(), self.k, "a decode takes exactly k sources");
        let inverse = invert(sources.iter().map(|&index| self.row(index)).collect());
        missing
            .iter()
            .map(|&index| multiply(&self.row(index), &inverse))
            .collect()
    }
}

/// Computes the same rows as [`Generator::coefficients`], concatenated, in `O(k * k)` and without
/// inverting a matrix. The inversion is worth avoiding: at 17+3 it would add a fifth to the time
/// that AVX2 needs to rebuild a block of 64 KiB.
///
/// The code evaluates a polynomial `P` of degree below `k`: block `i` of the stripe is `P(i)`, for
/// data and parity alike. Any `k` blocks determine `P`, and Lagrange's formula gives its value at
/// any other point.
pub(crate) fn interpolate(sources: &[usize], wanted: &[usize]) -> Vec<u8> {
    // A stripe has at most 48 blocks, so indices are elements of the field.
    let difference = |a: usize, b: usize| (a ^ b) as u8;
    let mut weights = vec![1; sources.len()];
    for &other in sources {
        // The inner loop's products are independent of each other, which makes this three times as
        // fast.
        for (weight, &source) in weights.iter_mut().zip(sources) {
            if source != other {
                *weight = mul(*weight, difference(source, other));
            }
        }
    }
    let mut rows = Vec::with_capacity(wanted.len() * sources.len());
    for &block in wanted {
        // The product is 0 if `block` is itself a source. Only its own coefficient is then nonzero.
        let full_product = sources.iter().fold(1, |product, &source| {
            mul(product, difference(block, source))
        });
        rows.extend(sources.iter().zip(&weights).map(|(&source, &weight)| {
            match difference(block, source) {
                0 => 1,
                difference => div(full_product, mul(weight, difference)),
            }
        }));
    }
    rows
}

/// Multiplies a row vector by a square matrix.
fn multiply(row: &[u8], matrix: &[Vec<u8>]) -> Vec<u8> {
    (0..row.len())
        .map(|column| {
            row.iter()
                .zip(matrix)
                .fold(0, |sum, (&factor, line)| sum ^ mul(factor, line[column]))
        })
        .collect()
}

/// Inverts a matrix by Gauss-Jordan elimination: `O(k^3)`, at most 32 thousand products.
fn invert(mut left: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let size = left.len();
    let mut right: Vec<Vec<u8>> = (0..size)
        .map(|row| (0..size).map(|column| u8::from(row == column)).collect())
        .collect();
    for pivot in 0..size {
        let found = (pivot..size)
            .find(|&row| left[row][pivot] != 0)
            .expect("any k distinct rows of the generator are independent");
        left.swap(pivot, found);
        right.swap(pivot, found);
        let factor = left[pivot][pivot];
        for value in left[pivot].iter_mut().chain(&mut right[pivot]) {
            *value = div(*value, factor);
        }
        for row in (0..size).filter(|&row| row != pivot) {
            let factor = left[row][pivot];
            if factor != 0 {
                subtract(&mut left, row, pivot, factor);
                subtract(&mut right, row, pivot, factor);
            }
        }
    }
    right
}

/// `matrix[row] -= factor * matrix[pivot]`
fn subtract(matrix: &mut [Vec<u8>], row: usize, pivot: usize, factor: u8) {
    let subtrahend = matrix[pivot].clone();
    for (value, from) in matrix[row].iter_mut().zip(subtrahend) {
        *value ^= mul(factor, from);
    }
}
