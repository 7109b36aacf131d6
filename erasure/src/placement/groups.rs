//! Placement groups: in a large *pool* (the drives of one class in a region), writes choose among a
//! bounded number of drive sets.
//!
//! The metadata indexes placements by their set of drives, and the census (the count of blobs at
//! risk) reads every set. With a free choice, nearly every blob of a large pool would have its own
//! set. A write therefore draws a random group, of which there are 16 to 32 per drive. The group
//! ranks the drives by weighted rendezvous hashing (Schindelhauer and Schomaker, "Weighted
//! distributed hash tables", 2005). Among the drives that the rules of [`place`](super::place)
//! allow, the best ranked is chosen.
//!
//! Every process computes the same ranks. Adding, removing or filling a drive changes only the
//! groups that contain it. Groups are not stored and reads never use them, so this function may
//! change between releases.

use holdfast_types::{Drive, DriveId};
use rand::{Rng, RngExt as _};

use super::weight;

/// Pools up to this size use no groups. They have few drive sets anyway, and would have too few
/// groups to fill evenly.
const MAX_DRIVES_WITHOUT_GROUPS: usize = 16;
/// Minimum number of groups per drive. At 4+2 each drive is then in about a hundred groups or more,
/// which keeps its part of the writes within about 10 % of the fair share.
const GROUPS_PER_DRIVE: usize = 16;

/// A ranking of all drives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Group(u64);

impl Group {
    /// Returns the number of groups for a pool of this size, or `None` if the pool uses no groups.
    pub(crate) const fn count(pool_drives: usize) -> Option<usize> {
        match pool_drives > MAX_DRIVES_WITHOUT_GROUPS {
            true => Some(GROUPS_PER_DRIVE * pool_drives.next_power_of_two()),
            false => None,
        }
    }

    pub(crate) const fn numbered(number: usize) -> Self {
        Self(mix(number as u64))
    }

    /// Draws a random group for a new write.
    pub(crate) fn draw(pool_drives: usize, rng: &mut impl Rng) -> Option<Self> {
        Self::count(pool_drives).map(|count| Self::numbered(rng.random_range(0..count)))
    }

    /// Returns the group for moving fragments of the blobs stored on `drives`, in any order. All
    /// those blobs get the same new drives, so a repair or a drain does not split their set.
    pub(crate) fn of_set(
        pool_drives: usize,
        drives: impl Iterator<Item = DriveId>,
    ) -> Option<Self> {
        Self::count(pool_drives)?;
        Some(Self(mix(drives.map(hash).fold(0, u64::wrapping_add))))
    }

    /// Returns a seed for other random choices that must be the same throughout the group.
    pub(crate) const fn seed(self) -> u64 {
        self.0
    }

    /// Returns the position in `positions` whose drive ranks first.
    pub(crate) fn choose(self, drives: &[&Drive], positions: &[usize]) -> usize {
        let rank_inputs = positions.iter().map(|&at| (at, RankInput::of(drives[at])));
        self.first(rank_inputs).map_or(positions[0], |(at, _)| at)
    }

    /// Returns the position of the best ranked drive, and its score. Scores are exponentially
    /// distributed with the weight as their rate, so the probability of having the lowest score is
    /// proportional to the weight.
    pub(super) fn first(
        self,
        rank_inputs: impl Iterator<Item = (usize, RankInput)>,
    ) -> Option<(usize, f64)> {
        let mut best: Option<(usize, f64)> = None;
        for (at, rank_input) in rank_inputs {
            let uniform = (mix(self.0 ^ rank_input.hash) >> 11) as f64 / (1_u64 << 53) as f64;
            // -ln(1 - x) is at least x, so most drives are ruled out without a logarithm.
            if best.is_some_and(|(_, best_score)| uniform * rank_input.inverse_weight >= best_score)
            {
                continue;
            }
            let score = -(1.0 - uniform).ln() * rank_input.inverse_weight;
            if best.is_none_or(|(_, best_score)| score < best_score) {
                best = Some((at, score));
            }
        }
        best
    }
}

/// The inputs to a drive's rank.
#[derive(Debug, Clone, Copy)]
pub(super) struct RankInput {
    hash: u64,
    inverse_weight: f64,
}

impl RankInput {
    /// The weight is the free space, rounded down to a power of √2, so that groups change only when
    /// a drive crosses such a step.
    pub(super) fn of(drive: &Drive) -> Self {
        let half_octaves = u128::from(weight(drive)).pow(2).ilog2();
        Self {
            hash: hash(drive.id),
            inverse_weight: (-f64::from(half_octaves) / 2.0).exp2(),
        }
    }
}

fn hash(drive: DriveId) -> u64 {
    let id = u128::from_be_bytes(*drive.as_bytes());
    mix(mix((id >> 64) as u64) ^ id as u64)
}

/// One step of SplitMix64.
const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests;
