//! Which fragments of a placement must move so that it lies over zones and nodes as well as a new
//! write's would on the drives as they are.
//!
//! A blob that was written while a zone was away lies in the others, and the loss of one more may take
//! too much of it. Each move is from a zone to one with at least two fragments fewer, or within a zone
//! between two such nodes. So the sum of the squares of what zones have falls with each move, or it
//! stays and that of the nodes falls: moves come to an end, and no other worker takes them back as
//! long as it goes by the rule in `balance/occupancy.rs`. What `placement.rs` chooses
//! while all drives are well needs no move.
//!
//! Each drive class is spread by itself. A fragment on a drive of another class than its blob's moves first.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use holdfast_types::{
    BlobLocation, Drive, DriveId, DriveState, FailureDomain, FragmentIndex, Pool,
};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;

use crate::placement::{Group, prefer_undamaged, room_for, weighted};
use crate::pools::Pools;
use crate::quorum::domain_of;
use crate::what_if::as_if_well;

/// A fragment that would lie better on another drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BetterPlace {
    /// Which fragment of its blob.
    pub index: FragmentIndex,
    /// Where it is.
    pub from: DriveId,
    /// Where it should be.
    pub to: DriveId,
}

/// The drives that placements are spread over.
#[derive(Debug)]
pub struct Spread {
    pools: Pools<Sites>,
    /// The drives of all classes that can be read.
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
    /// Over the drives as they are; `None` if they are all on one node and of one class: no drive is better than
    /// another then.
    #[must_use]
    pub fn over(drives: &[Drive]) -> Option<Self> {
        let pools = Pools::new(drives, Sites::of);
        let has_choice = pools.all().len() > 1 || pools.all().any(|pool| pool.nodes > 1);
        let readable = drives.iter().filter(|drive| drive.state.readable());
        has_choice.then(|| Self {
            pools,
            readable: readable.map(|drive| drive.id).collect(),
        })
    }

    /// The same as if each drive that is not being emptied were well and had room: what it would move
    /// waits for drives.
    #[must_use]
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

    /// What must move, the most urgent first; nothing if no drive that can take a fragment is better.
    #[must_use]
    pub fn moves(&self, location: &BlobLocation) -> Vec<BetterPlace> {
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

    fn moves(&self, location: &BlobLocation, readable: &HashSet<DriveId>) -> Vec<BetterPlace> {
        let mut lie = Lie::of(self, location, readable);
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
        // Where a zone has few nodes, one of them may have to take more than any has now. That is
        // worth it only if then any zone can go, and still any node.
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

/// How one blob lies, with the moves that were chosen.
struct Lie<'a> {
    over: &'a Sites,
    /// In a large pool: chooses among equally good drives, so that blobs on the same drives move alike.
    group: Option<Group>,
    /// Fragments on readable drives of another class.
    foreign: Vec<(FragmentIndex, DriveId)>,
    /// Fragments that may move, with where they are.
    fragments: Vec<(FragmentIndex, usize)>,
    /// Drives that could take one.
    free: Vec<usize>,
    /// How many fragments each zone and node has.
    of_zone: Vec<usize>,
    of_node: Vec<usize>,
}

impl<'a> Lie<'a> {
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
        // What is owed and has no drive is the repair's, which takes the best.
        for _ in 0..homeless {
            let best = (0..lie.free.len()).min_by_key(|&at| lie.load(lie.free[at]));
            if let Some(best) = best {
                let at = lie.free.swap_remove(best);
                lie.count(at);
            }
        }
        // And so is what can't be read.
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

    /// Whether nothing can be better, whatever the drives are: the common case in a big cluster.
    fn is_even(&self) -> bool {
        let least = self.of_zone.iter().copied().min().unwrap_or_default();
        self.most_in_one_zone() < least + 2 && self.of_node.iter().all(|count| *count < 2)
    }

    /// Whether a fragment lies better on the second drive, which may bring its node to `node_limit`
    /// fragments whatever the first one's has.
    fn is_better(&self, from: usize, to: usize, node_limit: usize) -> bool {
        let ((zone_has, node_has), (zone_gets, node_gets)) = (self.load(from), self.load(to));
        if self.over.sites[from].zone == self.over.sites[to].zone {
            return node_gets + 1 < node_has;
        }
        zone_gets + 1 < zone_has && node_gets < node_has.max(node_limit)
    }

    /// Takes the next move from a drive of another class, to where the blob has least.
    fn next_foreign_move(&mut self, rng: &mut StdRng) -> Option<BetterPlace> {
        let (index, from) = self.foreign.pop()?;
        let least = self.free.iter().map(|&to| self.load(to)).min()?;
        let as_good: Vec<usize> = (0..self.free.len())
            .filter(|&at| self.load(self.free[at]) == least)
            .collect();
        let to = self.take(&as_good, rng);
        Some(BetterPlace { index, from, to })
    }

    /// Gives a fragment to one of the drives at the positions `among` of `free`.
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

    /// Takes the next move to be made.
    fn next_move(&mut self, node_limit: usize, rng: &mut StdRng) -> Option<BetterPlace> {
        // From where most is to where least is, so that no fragment goes twice. Of several as good any
        // goes, so that what lay evenly on drives does so afterwards.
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
        Some(BetterPlace { index, from, to })
    }
}

#[cfg(test)]
mod tests;
