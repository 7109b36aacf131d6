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
        let (old, new) = replace_rank(&mut self.drives[node], drive, before, rank);
        let (old, new) = replace_rank(&mut self.nodes[zone], node, old, new);
        replace_rank(&mut self.zones, zone, old, new);
    }

    /// Returns the first drive that ranks below `limit`, is among the `allowed` moves, and
    /// satisfies `fits`.
    pub(super) fn first(
        &self,
        allowed: &AllowedMoves<'_>,
        limit: u64,
        fits: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let mut remaining = MAX_EXAMINED;
        let mut first_in_node = |node: usize| {
            let below = self.drives[node].range(..(limit, 0)).map(|entry| entry.1);
            below
                .take_while(|_| spend(&mut remaining))
                .find(|&drive| fits(drive))
        };
        if !allowed.may_leave_node {
            return first_in_node(allowed.node);
        }
        let mut first_in_zone = |zone: usize| {
            let below = self.nodes[zone].range(..(limit, 0)).map(|entry| entry.1);
            below
                .filter(|&node| allowed.may_enter_node(node))
                .find_map(&mut first_in_node)
        };
        if !allowed.may_leave_zone {
            return first_in_zone(allowed.zone);
        }
        let below = self.zones.range(..(limit, 0)).map(|entry| entry.1);
        below
            .filter(|&zone| allowed.may_enter_zone(zone))
            .find_map(first_in_zone)
    }
}

/// Replaces a member's rank. Returns the set's lowest rank before and after the change.
fn replace_rank(
    ranked: &mut BTreeSet<(u64, usize)>,
    member: usize,
    old: Option<u64>,
    new: Option<u64>,
) -> (Option<u64>, Option<u64>) {
    let first = |ranked: &BTreeSet<(u64, usize)>| ranked.first().map(|entry| entry.0);
    let before = first(ranked);
    if let Some(old) = old {
        ranked.remove(&(old, member));
    }
    if let Some(new) = new {
        ranked.insert((new, member));
    }
    (before, first(ranked))
}

fn spend(remaining: &mut usize) -> bool {
    *remaining = remaining.saturating_sub(1);
    *remaining > 0
}

/// Maximum number of drives examined for one fragment. Up to 48 may be unsuitable because they
/// already hold a fragment of the blob. The rest allows for drives whose deficit is smaller than
/// the fragment.
const MAX_EXAMINED: usize = 100;
