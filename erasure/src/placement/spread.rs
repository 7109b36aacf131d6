//! Chooses the fragment moves that spread a blob over zones and nodes as evenly as a new write
//! would be.
//!
//! A blob written while a zone was offline is concentrated in the other zones, so losing one of
//! those may make it unreadable. Each move goes from a zone to another with at least two fewer
//! fragments, or between two such nodes within a zone.
//!
//! Each move therefore lowers the sum of the squared fragment counts of the zones, or keeps it and
//! lowers that of the nodes. This guarantees termination. No other task undoes the moves as long as
//! it follows the rule in `balance/occupancy.rs`. A placement that `placement.rs` chooses while all
//! drives are healthy needs no moves.
//!
//! Each drive class is spread separately. A fragment on a drive of a different class than its
//! blob's moves first.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use holdfast_types::{
    BlobLocation, Drive, DriveId, DriveState, FailureDomain, FragmentIndex, Pool,
};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;

use crate::forecast::what_if::as_if_healthy;
use crate::placement::pools::Pools;
use crate::placement::{Group, prefer_undamaged, space_needed, weighted};
use crate::put::quorum::domain_of;

/// A proposed move of one fragment to a better drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FragmentMove {
    /// The fragment's index in its blob.
    pub index: FragmentIndex,
    /// The fragment's current drive.
    pub from: DriveId,
    /// The target drive.
    pub to: DriveId,
}

/// The drives that placements are spread over.
#[derive(Debug)]
pub struct Spread {
    pools: Pools<Sites>,
    /// The readable drives of all classes.
    readable: HashSet<DriveId>,
}

/// The drives of one class.
#[derive(Debug)]
struct Sites {
    sites: Vec<Site>,
    by_id: HashMap<DriveId, usize>,
    zones: usize,
    nodes: usize,
}

#[derive(Debug)]
struct Site {
    drive: Drive,
    /// Zones and nodes are numbered from 0.
    zone: usize,
    node: usize,
}

impl Spread {
    /// Creates a planner for the drives in their current state. Returns `None` if all are on one
    /// node and of one class, because no drive is then better than another.
    pub fn over(drives: &[Drive]) -> Option<Self> {
        let pools = Pools::new(drives, Sites::of);
        let has_choice = pools.all().len() > 1 || pools.all().any(|pool| pool.nodes > 1);
        let readable = drives.iter().filter(|drive| drive.state.readable());
        has_choice.then(|| Self {
            pools,
            readable: readable.map(|drive| drive.id).collect(),
        })
    }

    /// Like [`Spread::over`], but assumes that every drive that is not draining is healthy and has
    /// free space. This reveals the moves that are waiting for drives to become available.
    pub fn assuming_healthy(drives: &[Drive]) -> Option<Self> {
        let drives: Vec<Drive> = drives
            .iter()
            .map(|drive| match drive.state {
                DriveState::Draining => drive.clone(),
                _ => as_if_healthy(drive),
            })
            .collect();
        Self::over(&drives)
    }

    /// Returns the moves for a blob, most urgent first. Empty if no writable drive would be an
    /// improvement.
    pub fn moves(&self, location: &BlobLocation) -> Vec<FragmentMove> {
        let pool = self.pools.of(&location.placement);
        pool.map_or_else(Vec::new, |pool| pool.moves(location, &self.readable))
    }
}

impl Sites {
    fn of(drives: &[Drive]) -> Self {
        let mut numbers = [HashMap::new(), HashMap::new()];
        let mut by_id = HashMap::with_capacity(drives.len());
        let mut sites = Vec::with_capacity(drives.len());
        for drive in drives {
            let mut number = |at: usize, kind| {
                let next = numbers[at].len();
                *numbers[at].entry(domain_of(drive, kind)).or_insert(next)
            };
            let (zone, node) = (
                number(0, FailureDomain::Zone),
                number(1, FailureDomain::Node),
            );
            by_id.insert(drive.id, sites.len());
            sites.push(Site {
                drive: drive.clone(),
                zone,
                node,
            });
        }
        let [zones, nodes] = numbers.map(|numbers| numbers.len());
        Self {
            sites,
            by_id,
            zones,
            nodes,
        }
    }

    fn moves(&self, location: &BlobLocation, readable: &HashSet<DriveId>) -> Vec<FragmentMove> {
        let mut distribution = BlobDistribution::of(self, location, readable);
        if distribution.wrong_class.is_empty() && (self.nodes < 2 || distribution.is_even()) {
            return Vec::new();
        }
        let layout = location.placement.layout;
        let id = location.blob.as_bytes();
        let seed = id[8..]
            .iter()
            .fold(0, |seed, byte| (seed << 8) | u64::from(*byte));
        let seed = distribution.group.map_or(seed, Group::seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut moves = Vec::new();
        while let Some(next_move) = distribution.next_wrong_class_move(&mut rng) {
            moves.push(next_move);
        }
        while let Some(next_move) = distribution.next_move(0, &mut rng) {
            moves.push(next_move);
        }
        // Evening out the zones further may need a move into a zone with few nodes, so that one
        // node there gets more fragments than any node has now. Allow up to `m` fragments on a
        // node, because the blob then still survives that node's loss. Keep these moves only if the
        // blob then survives the loss of any zone.
        let parity_count = usize::from(layout.width() - layout.k());
        let safe_moves = moves.len();
        while let Some(next_move) = distribution.next_move(parity_count, &mut rng) {
            moves.push(next_move);
        }
        if distribution.most_in_one_zone() > parity_count {
            moves.truncate(safe_moves);
        }
        moves
    }
}

/// The distribution of one blob, including the moves chosen so far.
struct BlobDistribution<'a> {
    sites_of_class: &'a Sites,
    /// In a large pool, chooses among equally good drives, so that blobs on the same drives get the
    /// same moves.
    group: Option<Group>,
    /// Fragments on readable drives of another class.
    wrong_class: Vec<(FragmentIndex, DriveId)>,
    /// The fragments that may move, each with its current drive.
    fragments: Vec<(FragmentIndex, usize)>,
    /// The drives that could take a fragment.
    free: Vec<usize>,
    /// The number of fragments in each zone and on each node.
    zone_counts: Vec<usize>,
    node_counts: Vec<usize>,
}

impl<'a> BlobDistribution<'a> {
    fn of(pool_sites: &'a Sites, location: &BlobLocation, readable: &HashSet<DriveId>) -> Self {
        let placement = &location.placement;
        let needed_bytes = space_needed(placement.layout.fragment_len(location.len));
        let mut distribution = Self {
            sites_of_class: pool_sites,
            group: Group::of_set(
                pool_sites.sites.len(),
                placement.drives.iter().flatten().copied(),
            ),
            wrong_class: Vec::new(),
            fragments: Vec::with_capacity(placement.drives.len()),
            free: Vec::new(),
            zone_counts: vec![0; pool_sites.zones],
            node_counts: vec![0; pool_sites.nodes],
        };
        let mut unplaced = 0;
        for (index, drive) in (0..).map(FragmentIndex).zip(&placement.drives) {
            match drive.and_then(|drive| pool_sites.by_id.get(&drive)) {
                Some(&at) => {
                    distribution.count(at);
                    distribution.fragments.push((index, at));
                }
                None => match drive.filter(|drive| readable.contains(drive)) {
                    Some(drive) => distribution.wrong_class.push((index, drive)),
                    None => unplaced += 1,
                },
            }
        }
        if distribution.wrong_class.is_empty()
            && (pool_sites.nodes < 2 || unplaced == 0 && distribution.is_even())
        {
            return distribution;
        }
        // The moves must not depend on the order of the fragments.
        distribution
            .fragments
            .sort_unstable_by_key(|fragment| fragment.1);
        distribution
            .wrong_class
            .sort_unstable_by_key(|fragment| fragment.1);
        let pool = Pool {
            region: placement.region.clone(),
            class: pool_sites.sites[0].drive.class.clone(),
        };
        let has_space = |site: &Site| pool.can_write(&site.drive, needed_bytes);
        let is_taken = |at: usize| {
            distribution
                .fragments
                .iter()
                .any(|fragment| fragment.1 == at)
        };
        distribution.free = (0..pool_sites.sites.len())
            .filter(|&at| has_space(&pool_sites.sites[at]) && !is_taken(at))
            .collect();
        // Repair will put fragments that have no drive on the best drives, so reserve those drives.
        for _ in 0..unplaced {
            let best = (0..distribution.free.len())
                .min_by_key(|&at| distribution.load(distribution.free[at]));
            if let Some(best) = best {
                let at = distribution.free.swap_remove(best);
                distribution.count(at);
            }
        }
        // Unreadable fragments are also left to repair.
        distribution
            .fragments
            .retain(|fragment| pool_sites.sites[fragment.1].drive.state.readable());
        distribution
    }

    fn count(&mut self, at: usize) {
        let site = &self.sites_of_class.sites[at];
        self.zone_counts[site.zone] += 1;
        self.node_counts[site.node] += 1;
    }

    fn load(&self, at: usize) -> (usize, usize) {
        let site = &self.sites_of_class.sites[at];
        (self.zone_counts[site.zone], self.node_counts[site.node])
    }

    fn most_in_one_zone(&self) -> usize {
        self.zone_counts.iter().copied().max().unwrap_or_default()
    }

    /// Returns whether the blob is spread optimally, whichever drives are available. This is the
    /// common case in a large cluster.
    fn is_even(&self) -> bool {
        let min_in_one_zone = self.zone_counts.iter().copied().min().unwrap_or_default();
        self.most_in_one_zone() < min_in_one_zone + 2
            && self.node_counts.iter().all(|count| *count < 2)
    }

    /// Returns whether moving a fragment from `from` to `to` improves the spread. A move between
    /// zones may bring the target node up to `node_limit` fragments, even if the source node has
    /// fewer.
    fn is_better(&self, from: usize, to: usize, node_limit: usize) -> bool {
        let ((source_zone_load, source_node_load), (target_zone_load, target_node_load)) =
            (self.load(from), self.load(to));
        if self.sites_of_class.sites[from].zone == self.sites_of_class.sites[to].zone {
            return target_node_load + 1 < source_node_load;
        }
        target_zone_load + 1 < source_zone_load
            && target_node_load < source_node_load.max(node_limit)
    }

    /// Chooses the next move off a drive of another class. The target is in the zone and node with
    /// the fewest fragments.
    fn next_wrong_class_move(&mut self, rng: &mut StdRng) -> Option<FragmentMove> {
        let (index, from) = self.wrong_class.pop()?;
        let min_load = self.free.iter().map(|&to| self.load(to)).min()?;
        let best_targets: Vec<usize> = (0..self.free.len())
            .filter(|&at| self.load(self.free[at]) == min_load)
            .collect();
        let to = self.take(&best_targets, rng);
        Some(FragmentMove { index, from, to })
    }

    /// Assigns a fragment to one drive of `free`, chosen from the positions in `positions`.
    fn take(&mut self, positions: &[usize], rng: &mut StdRng) -> DriveId {
        let sites = &self.sites_of_class.sites;
        let drives: Vec<&Drive> = self.free.iter().map(|&at| &sites[at].drive).collect();
        let positions = &prefer_undamaged(&drives, positions.to_vec());
        let chosen = match self.group {
            Some(group) => group.choose(&drives, positions),
            None => weighted(&drives, positions, rng),
        };
        let to = self.free.swap_remove(chosen);
        self.count(to);
        sites[to].drive.id
    }

    /// Chooses the next move.
    fn next_move(&mut self, node_limit: usize, rng: &mut StdRng) -> Option<FragmentMove> {
        // Move from the most loaded location to the least loaded, so that no fragment moves twice.
        // Break ties randomly, so that evenly filled drives stay even.
        let candidates: Vec<(usize, _, _)> = (0..self.fragments.len())
            .filter_map(|fragment_position| {
                let from = self.fragments[fragment_position].1;
                let better = self
                    .free
                    .iter()
                    .filter(|&&to| self.is_better(from, to, node_limit));
                let min_target_load = better.map(|&to| self.load(to)).min()?;
                Some((fragment_position, self.load(from), min_target_load))
            })
            .collect();
        let rank = |candidate: &(usize, _, _)| (candidate.1, Reverse(candidate.2));
        let first = candidates.iter().map(rank).max()?;
        let (fragment_position, _, best) = *candidates
            .iter()
            .filter(|candidate| rank(candidate) == first)
            .choose(rng)?;
        let (index, from) = self.fragments[fragment_position];
        let best_targets: Vec<usize> = (0..self.free.len())
            .filter(|&at| {
                let to = self.free[at];
                self.load(to) == best && self.is_better(from, to, node_limit)
            })
            .collect();
        let to = self.take(&best_targets, rng);
        self.fragments.swap_remove(fragment_position);
        let site = &self.sites_of_class.sites[from];
        self.zone_counts[site.zone] -= 1;
        self.node_counts[site.node] -= 1;
        let from = site.drive.id;
        Some(FragmentMove { index, from, to })
    }
}

#[cfg(test)]
mod tests;
