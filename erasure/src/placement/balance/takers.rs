//! An ordered index of the drives that can receive fragments. It finds a target without scanning
//! all drives.

use std::collections::BTreeSet;

use super::occupancy::AllowedMoves;
use super::tree::DriveTree;

/// Target drives ordered by rank, lowest first. A node or zone has the lowest rank among its
/// drives.
#[derive(Debug)]
pub(super) struct TargetIndex {
    ranks: Vec<Option<u64>>,
    zones: BTreeSet<(u64, usize)>,
    /// The ranked nodes of each zone.
    nodes: Vec<BTreeSet<(u64, usize)>>,
    /// The ranked drives of each node.
    drives: Vec<BTreeSet<(u64, usize)>>,
}

impl TargetIndex {
    pub(super) fn new(tree: &DriveTree) -> Self {
        Self {
            ranks: vec![None; tree.drives.len()],
            zones: BTreeSet::new(),
            nodes: vec![BTreeSet::new(); tree.zones.len()],
            drives: vec![BTreeSet::new(); tree.nodes.len()],
        }
    }

    pub(super) fn has(&self, drive: usize) -> bool {
        self.ranks[drive].is_some()
    }

    /// Sets a drive's rank. `None` removes the drive from the index.
    pub(super) fn set(&mut self, tree: &DriveTree, drive: usize, rank: Option<u64>) {
        let (zone, node) = (tree.drives[drive].zone, tree.drives[drive].node);
        let before = std::mem::replace(&mut self.ranks[drive], rank);
        let (old, new) = exchange(&mut self.drives[node], drive, before, rank);
        let (old, new) = exchange(&mut self.nodes[zone], node, old, new);
        exchange(&mut self.zones, zone, old, new);
    }

    /// Returns the first drive that ranks below `limit`, is among the `allowed` moves, and
    /// satisfies `fits`.
    pub(super) fn first(
        &self,
        ways: &AllowedMoves<'_>,
        limit: u64,
        fits: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let mut looks = MOST_LOOKS;
        let mut of_node = |node: usize| {
            let below = self.drives[node].range(..(limit, 0)).map(|one| one.1);
            below
                .take_while(|_| spend(&mut looks))
                .find(|&drive| fits(drive))
        };
        if !ways.leaves_node {
            return of_node(ways.node);
        }
        let mut of_zone = |zone: usize| {
            let below = self.nodes[zone].range(..(limit, 0)).map(|one| one.1);
            below
                .filter(|&node| ways.enters_node(node))
                .find_map(&mut of_node)
        };
        if !ways.leaves_zone {
            return of_zone(ways.zone);
        }
        let below = self.zones.range(..(limit, 0)).map(|one| one.1);
        below
            .filter(|&zone| ways.enters_zone(zone))
            .find_map(of_zone)
    }
}

/// Replaces a member's rank. Returns the set's lowest rank before and after the change.
fn exchange(
    of: &mut BTreeSet<(u64, usize)>,
    member: usize,
    old: Option<u64>,
    new: Option<u64>,
) -> (Option<u64>, Option<u64>) {
    let first = |of: &BTreeSet<(u64, usize)>| of.first().map(|one| one.0);
    let before = first(of);
    if let Some(old) = old {
        of.remove(&(old, member));
    }
    if let Some(new) = new {
        of.insert((new, member));
    }
    (before, first(of))
}

fn spend(looks: &mut usize) -> bool {
    *looks = looks.saturating_sub(1);
    *looks > 0
}

/// Maximum number of drives examined for one fragment. Up to 48 may be unsuitable because they
/// already hold a fragment of the blob. The rest allows for drives whose deficit is smaller than
/// the fragment.
const MOST_LOOKS: usize = 100;
