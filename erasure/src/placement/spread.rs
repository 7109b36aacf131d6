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

use crate::forecast::what_if::as_if_well;
use crate::placement::pools::Pools;
use crate::placement::{Group, prefer_undamaged, room_for, weighted};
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

    /// Like `over`, but assumes that every drive that is not draining is healthy and has free
    /// space. This reveals the moves that are waiting for drives to become available.
    pub fn if_all_were_well(drives: &[Drive]) -> Option<Self> {
        let drives: Vec<Drive> = drives
            .iter()
            .map(|drive| match drive.state {
                DriveState::Draining => drive.clone(),
                _ => as_if_well(drive),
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
        let mut lie = BlobDistribution::of(self, location, readable);
        if lie.foreign.is_empty() && (self.nodes < 2 || lie.is_even()) {
            return Vec::new();
        }
        let layout = location.placement.layout;
        let id = location.blob.as_bytes();
        let seed = id[8..]
            .iter()
            .fold(0, |seed, byte| (seed << 8) | u64::from(*byte));
        let seed = lie.group.map_or(seed, Group::seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut moves = Vec::new();
        while let Some(one) = lie.next_foreign_move(&mut rng) {
            moves.push(one);
        }
        while let Some(one) = lie.next_move(0, &mut rng) {
            moves.push(one);
        }
        // In a zone with few nodes, one node may have to take more fragments than any node has now.
        // That is worthwhile only if the blob then survives the loss of any zone, and still of any
        // node.
        let spares = usize::from(layout.width() - layout.k());
        let sure = moves.len();
        while let Some(one) = lie.next_move(spares, &mut rng) {
            moves.push(one);
        }
        if lie.most_in_one_zone() > spares {
            moves.truncate(sure);
        }
        moves
    }
}

/// The distribution of one blob, including the moves chosen so far.
struct BlobDistribution<'a> {
    over: &'a Sites,
    /// In a large pool, chooses among equally good drives, so that blobs on the same drives get the
    /// same moves.
    group: Option<Group>,
    /// Fragments on readable drives of another class.
    foreign: Vec<(FragmentIndex, DriveId)>,
    /// The fragments that may move, each with its current drive.
    fragments: Vec<(FragmentIndex, usize)>,
    /// The drives that could take a fragment.
    free: Vec<usize>,
    /// The number of fragments in each zone and on each node.
    of_zone: Vec<usize>,
    of_node: Vec<usize>,
}

impl<'a> BlobDistribution<'a> {
    fn of(over: &'a Sites, location: &BlobLocation, readable: &HashSet<DriveId>) -> Self {
        let placement = &location.placement;
        let room = room_for(placement.layout.fragment_len(location.len));
        let mut lie = Self {
            over,
            group: Group::of_set(over.sites.len(), placement.drives.iter().flatten().copied()),
            foreign: Vec::new(),
            fragments: Vec::with_capacity(placement.drives.len()),
            free: Vec::new(),
            of_zone: vec![0; over.zones],
            of_node: vec![0; over.nodes],
        };
        let mut homeless = 0;
        for (index, drive) in (0..).map(FragmentIndex).zip(&placement.drives) {
            match drive.and_then(|drive| over.by_id.get(&drive)) {
                Some(&at) => {
                    lie.count(at);
                    lie.fragments.push((index, at));
                }
                None => match drive.filter(|drive| readable.contains(drive)) {
                    Some(drive) => lie.foreign.push((index, drive)),
                    None => homeless += 1,
                },
            }
        }
        if lie.foreign.is_empty() && (over.nodes < 2 || homeless == 0 && lie.is_even()) {
            return lie;
        }
        // The moves must not depend on the order of the fragments.
        lie.fragments.sort_unstable_by_key(|fragment| fragment.1);
        lie.foreign.sort_unstable_by_key(|fragment| fragment.1);
        let pool = Pool {
            region: placement.region.clone(),
            class: over.sites[0].drive.class.clone(),
        };
        let takes = |site: &Site| pool.can_write(&site.drive, room);
        let is_taken = |at: usize| lie.fragments.iter().any(|fragment| fragment.1 == at);
        lie.free = (0..over.sites.len())
            .filter(|&at| takes(&over.sites[at]) && !is_taken(at))
            .collect();
        // Repair will put fragments that have no drive on the best drives, so reserve those drives.
        for _ in 0..homeless {
            let best = (0..lie.free.len()).min_by_key(|&at| lie.load(lie.free[at]));
            if let Some(best) = best {
                let at = lie.free.swap_remove(best);
                lie.count(at);
            }
        }
        // Unreadable fragments are also left to repair.
        lie.fragments
            .retain(|fragment| over.sites[fragment.1].drive.state.readable());
        lie
    }

    fn count(&mut self, at: usize) {
        let site = &self.over.sites[at];
        self.of_zone[site.zone] += 1;
        self.of_node[site.node] += 1;
    }

    fn load(&self, at: usize) -> (usize, usize) {
        let site = &self.over.sites[at];
        (self.of_zone[site.zone], self.of_node[site.node])
    }

    fn most_in_one_zone(&self) -> usize {
        self.of_zone.iter().copied().max().unwrap_or_default()
    }

    /// Returns whether the blob is spread optimally, whichever drives are available. This is the
    /// common case in a large cluster.
    fn is_even(&self) -> bool {
        let least = self.of_zone.iter().copied().min().unwrap_or_default();
        self.most_in_one_zone() < least + 2 && self.of_node.iter().all(|count| *count < 2)
    }

    /// Returns whether moving a fragment from `from` to `to` improves the spread. A move between
    /// zones may bring the target node up to `node_limit` fragments, even if the source node has
    /// fewer.
    fn is_better(&self, from: usize, to: usize, node_limit: usize) -> bool {
        let ((zone_has, node_has), (zone_gets, node_gets)) = (self.load(from), self.load(to));
        if self.over.sites[from].zone == self.over.sites[to].zone {
            return node_gets + 1 < node_has;
        }
        zone_gets + 1 < zone_has && node_gets < node_has.max(node_limit)
    }

    /// Chooses the next move off a drive of another class. The target is in the zone and node with
    /// the fewest fragments.
    fn next_foreign_move(&mut self, rng: &mut StdRng) -> Option<FragmentMove> {
        let (index, from) = self.foreign.pop()?;
        let least = self.free.iter().map(|&to| self.load(to)).min()?;
        let as_good: Vec<usize> = (0..self.free.len())
            .filter(|&at| self.load(self.free[at]) == least)
            .collect();
        let to = self.take(&as_good, rng);
        Some(FragmentMove { index, from, to })
    }

    /// Assigns a fragment to one of the drives at the positions `among` in `free`.
    fn take(&mut self, among: &[usize], rng: &mut StdRng) -> DriveId {
        let sites = &self.over.sites;
        let drives: Vec<&Drive> = self.free.iter().map(|&at| &sites[at].drive).collect();
        let among = &prefer_undamaged(&drives, among.to_vec());
        let chosen = match self.group {
            Some(group) => group.choose(&drives, among),
            None => weighted(&drives, among, rng),
        };
        let to = self.free.swap_remove(chosen);
        self.count(to);
        sites[to].drive.id
    }

    /// Chooses the next move.
    fn next_move(&mut self, node_limit: usize, rng: &mut StdRng) -> Option<FragmentMove> {
        // Move from the most loaded location to the least loaded, so that no fragment moves twice.
        // Break ties randomly, so that evenly filled drives stay even.
        let places: Vec<(usize, _, _)> = (0..self.fragments.len())
            .filter_map(|which| {
                let from = self.fragments[which].1;
                let better = self
                    .free
                    .iter()
                    .filter(|&&to| self.is_better(from, to, node_limit));
                let least = better.map(|&to| self.load(to)).min()?;
                Some((which, self.load(from), least))
            })
            .collect();
        let rank = |place: &(usize, _, _)| (place.1, Reverse(place.2));
        let first = places.iter().map(rank).max()?;
        let (which, _, best) = *places
            .iter()
            .filter(|place| rank(place) == first)
            .choose(rng)?;
        let (index, from) = self.fragments[which];
        let as_good: Vec<usize> = (0..self.free.len())
            .filter(|&at| {
                let to = self.free[at];
                self.load(to) == best && self.is_better(from, to, node_limit)
            })
            .collect();
        let to = self.take(&as_good, rng);
        self.fragments.swap_remove(which);
        let site = &self.over.sites[from];
        self.of_zone[site.zone] -= 1;
        self.of_node[site.node] -= 1;
        let from = site.drive.id;
        Some(FragmentMove { index, from, to })
    }
}

#[cfg(test)]
mod tests;
