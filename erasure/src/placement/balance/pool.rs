//! Rebalancing within one *pool*, the drives of one class in a region. A drive's *share* is the
//! number of bytes that it should hold. The drive is imbalanced if it deviates from its share by 10
//! % or more. The methods are documented on [`DriveUsage`](super::DriveUsage) and
//! [`BalancePlan`](super::BalancePlan).

use holdfast_types::{BlobLocation, Drive, DriveId, FragmentIndex};

use super::occupancy::{Limits, Occupancy};
use super::shares;
use super::targets::TargetIndex;
use super::tree::DriveTree;
use crate::placement::spread::{FragmentMove, Spread};

/// The bytes that placements occupy on each drive of a pool.
#[derive(Debug)]
pub(super) struct PoolUsage {
    tree: DriveTree,
    /// Bytes on each drive.
    used_bytes: Vec<u64>,
    limits: Limits,
    spread: Option<Spread>,
    waiting_bytes: u64,
}

impl PoolUsage {
    pub(super) fn of(drives: &[Drive]) -> Self {
        let tree = DriveTree::new(drives);
        Self {
            used_bytes: vec![0; tree.drives.len()],
            limits: Limits::new(&tree),
            tree,
            spread: Spread::over(drives),
            waiting_bytes: 0,
        }
    }

    pub(super) fn count_bytes(&mut self, location: &BlobLocation, bytes: u64) {
        let mut drive_numbers = self.tree.find(&location.placement.drives);
        for FragmentMove { index, to, .. } in
            misplaced(&self.tree, self.spread.as_ref(), location, &drive_numbers)
        {
            drive_numbers[usize::from(index.0)] = self.tree.by_id.get(&to).copied();
            self.waiting_bytes += bytes;
        }
        for &drive in drive_numbers.iter().flatten() {
            self.used_bytes[drive] += bytes;
        }
        self.limits
            .add(&Occupancy::of(&self.tree, &drive_numbers), bytes);
    }

    pub(super) fn plan(self, min_deviation_bytes: u64) -> PoolPlan {
        let shares = shares::shares(&self.tree, &self.used_bytes, &self.limits);
        let loads = self
            .used_bytes
            .iter()
            .zip(shares)
            .map(|(&used_bytes, share)| {
                let deviation = used_bytes.abs_diff(share);
                Load {
                    share,
                    first: used_bytes,
                    now: used_bytes,
                    is_imbalanced: permille(deviation, share) >= IMBALANCE_PERMILLE
                        && deviation >= min_deviation_bytes.max(1),
                }
            });
        PoolPlan::new(self.tree, loads.collect(), self.spread)
    }

    pub(super) const fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    pub(super) fn waits_for_spread(&self) -> bool {
        let used_bytes: u64 = self.used_bytes.iter().sum();
        self.waiting_bytes > used_bytes / 10
    }
}

/// Returns the moves that the `spread` task would make for a blob whose fragments are on the drives
/// numbered in `drive_numbers`. Empty if the blob is evenly spread over zones and nodes.
fn misplaced(
    tree: &DriveTree,
    spread: Option<&Spread>,
    location: &BlobLocation,
    drive_numbers: &[Option<usize>],
) -> Vec<FragmentMove> {
    match spread {
        Some(spread) if Occupancy::of(tree, drive_numbers).is_uneven() => spread.moves(location),
        _ => Vec::new(),
    }
}

/// Chooses the moves within one pool. It assumes that every move it returns is carried out.
#[derive(Debug)]
pub(super) struct PoolPlan {
    tree: DriveTree,
    loads: Vec<Load>,
    targets: TargetIndex,
    spread: Option<Spread>,
    /// Bytes of all placements, and of those that the second pass has visited so far.
    total_bytes: u64,
    seen_bytes: u64,
    /// Whether any drive was imbalanced. If not, the pool is left alone while other pools are
    /// rebalanced.
    needs_rebalancing: bool,
}

/// A drive's target and actual bytes during a plan.
#[derive(Debug)]
struct Load {
    share: u64,
    /// Bytes on the drive before the plan (`first`), and after the moves chosen so far (`now`).
    first: u64,
    now: u64,
    is_imbalanced: bool,
}

impl PoolPlan {
    fn new(tree: DriveTree, loads: Vec<Load>, spread: Option<Spread>) -> Self {
        let mut targets = TargetIndex::new(&tree);
        for (drive, load) in loads.iter().enumerate() {
            targets.set(&tree, drive, load.rank_as_target());
        }
        Self {
            total_bytes: loads.iter().map(|load| load.first).sum(),
            seen_bytes: 0,
            needs_rebalancing: loads.iter().any(|load| load.is_imbalanced),
            tree,
            loads,
            targets,
            spread,
        }
    }

    pub(super) fn wanted_bytes(&self) -> u64 {
        let imbalanced = self.loads.iter().filter(|load| load.is_imbalanced);
        let [deficit_bytes, surplus_bytes] =
            imbalanced.fold([0, 0], |[deficit_bytes, surplus_bytes], load| {
                [
                    deficit_bytes + load.deficit(),
                    surplus_bytes + load.surplus(),
                ]
            });
        deficit_bytes.max(surplus_bytes)
    }

    pub(super) fn worst_permille(&self) -> u64 {
        let deviation = |load: &Load| permille(load.now.abs_diff(load.share), load.share);
        self.loads.iter().map(deviation).max().unwrap_or_default()
    }

    pub(super) fn close(&mut self, drive: DriveId) {
        if let Some(&drive) = self.tree.by_id.get(&drive) {
            self.targets.set(&self.tree, drive, None);
        }
    }

    pub(super) fn moves_of_bytes(
        &mut self,
        location: &BlobLocation,
        bytes: u64,
    ) -> Vec<FragmentMove> {
        let before = self.tree.find(&location.placement.drives);
        self.seen_bytes += bytes * before.iter().flatten().count() as u64;
        let is_misplaced =
            !misplaced(&self.tree, self.spread.as_ref(), location, &before).is_empty();
        if is_misplaced || bytes == 0 || !self.needs_rebalancing {
            return Vec::new();
        }
        let mut blob = BlobMoves {
            after: before.clone(),
            before,
            bytes,
        };
        let mut moves = Vec::new();
        while let Some((fragment, from, to)) = self.next_move(&blob) {
            self.loads[from].now -= bytes;
            self.loads[to].now += bytes;
            for drive in [from, to] {
                if self.targets.has(drive) {
                    let rank = self.loads[drive].rank_as_target();
                    self.targets.set(&self.tree, drive, rank);
                }
            }
            blob.after[fragment] = Some(to);
            let index = u8::try_from(fragment).expect("a blob has at most 48 fragments");
            moves.push(FragmentMove {
                index: FragmentIndex(index),
                from: self.tree.drives[from].id,
                to: self.tree.drives[to].id,
            });
        }
        moves
    }

    /// Returns the next move as (fragment, source, target). Prefers the source that is fullest
    /// relative to its share.
    fn next_move(&self, blob: &BlobMoves) -> Option<(usize, usize, usize)> {
        // Blobs written since the first pass can push `seen_bytes` beyond the total.
        let progress = rank(self.seen_bytes, self.total_bytes).min(FIXED_POINT_ONE);
        let fragment_drives = blob.after.iter().zip(&blob.before).enumerate();
        let mut sources: Vec<(usize, usize)> = fragment_drives
            .filter(|(_, (now, before))| now == before)
            .filter_map(|(fragment, (now, _))| Some((fragment, (*now)?)))
            .filter(|&(_, drive)| self.loads[drive].can_give(blob.bytes))
            .collect();
        if sources.is_empty() {
            return None;
        }
        sources.sort_by_key(|&(_, drive)| {
            let load = &self.loads[drive];
            std::cmp::Reverse(rank(load.now, load.share))
        });
        let occupancy = Occupancy::of(&self.tree, &blob.after);
        sources.into_iter().find_map(|(fragment, from)| {
            let limit = if self.loads[from].is_behind(progress) {
                u64::MAX
            } else {
                progress
            };
            let fits = |drive: usize| {
                self.loads[drive].deficit() >= blob.bytes
                    && !blob.after.contains(&Some(drive))
                    && !blob.before.contains(&Some(drive))
            };
            let to = self
                .targets
                .first(&occupancy.allowed_moves(from), limit, fits)?;
            Some((fragment, from, to))
        })
    }
}

/// A blob whose moves are being chosen.
struct BlobMoves {
    /// The drive of each fragment, before and after the moves chosen so far.
    before: Vec<Option<usize>>,
    after: Vec<Option<usize>>,
    /// Length of one fragment.
    bytes: u64,
}

impl Load {
    const fn deficit(&self) -> u64 {
        self.share.saturating_sub(self.now)
    }

    const fn surplus(&self) -> u64 {
        self.now.saturating_sub(self.share)
    }

    /// Returns whether the drive can give up a fragment. It may drop slightly below its share,
    /// because the exact surpluses of other drives would not suffice to fill a drive that is far
    /// below its share.
    const fn can_give(&self, bytes: u64) -> bool {
        self.now >= bytes.saturating_add(self.share - self.share / UNDERSHOOT_DIVISOR)
    }

    /// Returns whether the drive is imbalanced, is above its share, and has shed a smaller fraction
    /// of its surplus than `progress`, the completed fraction of the pass.
    fn is_behind(&self, progress: u64) -> bool {
        let shed_bytes = self.first.saturating_sub(self.now);
        let initial_surplus = self.first.saturating_sub(self.share);
        self.is_imbalanced && self.now > self.share && rank(shed_bytes, initial_surplus) < progress
    }

    /// Returns the drive's rank as a target, lowest first. Imbalanced drives below their share come
    /// first, ordered by the fraction of their deficit that was filled. The other drives follow,
    /// emptiest first.
    fn rank_as_target(&self) -> Option<u64> {
        if self.deficit() == 0 {
            None
        } else if self.is_imbalanced && self.first < self.share {
            Some(rank(
                self.now.saturating_sub(self.first),
                self.share - self.first,
            ))
        } else {
            Some(FIXED_POINT_ONE + rank(self.now, self.share))
        }
    }
}

/// Returns `part / whole` as a fixed-point number in which [`FIXED_POINT_ONE`] is 1.
fn rank(part: u64, whole: u64) -> u64 {
    let rank = u128::from(part) * u128::from(FIXED_POINT_ONE) / u128::from(whole.max(1));
    u64::try_from(rank).unwrap_or(u64::MAX)
}

fn permille(part: u64, whole: u64) -> u64 {
    part.saturating_mul(1000) / whole.max(1)
}

/// The value 1 in the fixed-point numbers of [`rank`].
const FIXED_POINT_ONE: u64 = 1 << 32;
/// The deviation from its share, in thousandths, at which a drive is corrected. New writes even out
/// smaller deviations, because they prefer drives with free space.
const IMBALANCE_PERMILLE: u64 = 100;
/// A drive gives up fragments until it is 1/50 below its share.
const UNDERSHOOT_DIVISOR: u64 = 50;
