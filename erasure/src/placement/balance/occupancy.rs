//! The distribution of one blob's fragments over zones and nodes, and the moves that it allows.
//!
//! A fragment may change zones only from a zone with the most fragments of the blob to a zone with
//! the fewest, and the counts must differ. The same rule applies to nodes. For an evenly spread
//! blob, such a move just swaps two counts. The blob stays as evenly spread as before, so the
//! `spread` task has nothing to undo: see [`spread`](crate::placement::spread).
//!
//! A zone can therefore gain or lose at most one fragment of each blob. Summing over all blobs
//! gives the minimum and maximum bytes that the zone can hold.
//!
//! Rebalancing (`balance.rs`) uses this to keep its moves from concentrating a blob in one zone or
//! node.

use super::tree::DriveTree;

/// The number of one blob's fragments in each zone and node.
#[derive(Debug)]
pub(super) struct Occupancy<'a> {
    tree: &'a DriveTree,
    /// The zones that hold a fragment.
    zones: Vec<ZoneLoad>,
    /// The nodes that hold a fragment, each with its number of fragments.
    nodes: Vec<(usize, usize)>,
    /// `max` is the highest fragment count of any zone. `min` is the lowest among zones with an
    /// unused drive.
    max: usize,
    min: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
struct ZoneLoad {
    zone: usize,
    fragments: usize,
    /// `max` is the highest fragment count of the zone's nodes. `min` is the lowest among nodes
    /// with an unused drive.
    max: usize,
    min: Option<usize>,
}

/// The zones and nodes to which one fragment may move.
#[derive(Debug)]
pub(super) struct AllowedMoves<'a> {
    occupancy: &'a Occupancy<'a>,
    pub(super) zone: usize,
    pub(super) node: usize,
    /// Whether the fragment may move to another zone.
    pub(super) may_leave_zone: bool,
    /// Whether the fragment may move to another node.
    pub(super) may_leave_node: bool,
    /// Number of the blob's fragments on this fragment's node.
    fragments: usize,
}

impl<'a> Occupancy<'a> {
    pub(super) fn of(tree: &'a DriveTree, drives: &[Option<usize>]) -> Self {
        let mut nodes: Vec<(usize, usize)> = Vec::with_capacity(drives.len());
        for &drive in drives.iter().flatten() {
            let node = tree.drives[drive].node;
            match nodes.iter_mut().find(|entry| entry.0 == node) {
                Some((_, fragments)) => *fragments += 1,
                None => nodes.push((node, 1)),
            }
        }
        let mut zones: Vec<ZoneLoad> = Vec::new();
        for &(node, _) in &nodes {
            let zone = tree.nodes[node].zone;
            if zones.iter().all(|load| load.zone != zone) {
                zones.push(ZoneLoad::of(tree, zone, &nodes));
            }
        }
        let min_load = if zones.len() < tree.zones.len() {
            Some(0)
        } else {
            let with_unused_drive = zones.iter().filter(|load| load.min.is_some());
            with_unused_drive.map(|load| load.fragments).min()
        };
        Self {
            tree,
            max: zones.iter().map(|load| load.fragments).max().unwrap_or(0),
            min: min_load,
            zones,
            nodes,
        }
    }

    /// Returns whether a zone has at least two fragments more than another zone with an unused
    /// drive, or the same is true of two nodes in a zone.
    pub(super) fn is_uneven(&self) -> bool {
        let differ = |max_load: usize, min_load: Option<usize>| {
            min_load.is_some_and(|min_load| max_load > min_load + 1)
        };
        let mut zones = self.zones.iter();
        differ(self.max, self.min) || zones.any(|zone| differ(zone.max, zone.min))
    }

    fn zone(&self, zone: usize) -> ZoneLoad {
        let found = self.zones.iter().find(|load| load.zone == zone);
        found.copied().unwrap_or(ZoneLoad {
            zone,
            fragments: 0,
            max: 0,
            min: Some(0),
        })
    }

    fn on_node(&self, node: usize) -> usize {
        let found = self.nodes.iter().find(|entry| entry.0 == node);
        found.map_or(0, |entry| entry.1)
    }

    /// Returns the allowed destinations of the fragment on `drive`.
    pub(super) fn allowed_moves(&self, drive: usize) -> AllowedMoves<'_> {
        let leaf = &self.tree.drives[drive];
        let zone = self.zone(leaf.zone);
        let fragments = self.on_node(leaf.node);
        let may_leave_node = fragments == zone.max;
        AllowedMoves {
            occupancy: self,
            zone: leaf.zone,
            node: leaf.node,
            may_leave_zone: may_leave_node && self.can_give(&zone),
            may_leave_node,
            fragments,
        }
    }

    /// Returns whether a zone can give one fragment to another zone.
    fn can_give(&self, zone: &ZoneLoad) -> bool {
        let other_zone_can_take = |min_node_load| {
            self.min
                .is_some_and(|zones| zones < zone.fragments && min_node_load < zone.max)
        };
        zone.fragments == self.max
            && self
                .min_node_load_in_emptiest_zones()
                .is_some_and(other_zone_can_take)
    }

    /// Returns whether a zone can take one more fragment.
    fn can_take(&self, zone: &ZoneLoad) -> bool {
        let fullest_zones = self.zones.iter().filter(|load| load.fragments == self.max);
        let max_node_load = fullest_zones.map(|load| load.max).max().unwrap_or(0);
        Some(zone.fragments) == self.min
            && zone.fragments < self.max
            && zone
                .min
                .is_some_and(|min_node_load| min_node_load < max_node_load)
    }

    /// Returns the lowest fragment count of a node in the zones with the fewest fragments.
    fn min_node_load_in_emptiest_zones(&self) -> Option<usize> {
        if self.zones.len() < self.tree.zones.len() {
            return Some(0);
        }
        let emptiest_zones = self
            .zones
            .iter()
            .filter(|load| Some(load.fragments) == self.min);
        emptiest_zones.filter_map(|load| load.min).min()
    }
}

impl ZoneLoad {
    fn of(tree: &DriveTree, zone: usize, nodes: &[(usize, usize)]) -> Self {
        let nodes_in_zone = || {
            nodes
                .iter()
                .filter(|entry| tree.nodes[entry.0].zone == zone)
        };
        let min_load = if nodes_in_zone().count() < tree.zones[zone].len() {
            Some(0)
        } else {
            let with_unused_drive =
                nodes_in_zone().filter(|entry| entry.1 < tree.nodes[entry.0].drives.len());
            with_unused_drive.map(|entry| entry.1).min()
        };
        Self {
            zone,
            fragments: nodes_in_zone().map(|entry| entry.1).sum(),
            max: nodes_in_zone().map(|entry| entry.1).max().unwrap_or(0),
            min: min_load,
        }
    }
}

impl AllowedMoves<'_> {
    /// Returns whether the fragment may move to some node of `zone`.
    pub(super) fn may_enter_zone(&self, zone: usize) -> bool {
        let occupancy = self.occupancy;
        zone == self.zone
            || self.may_leave_zone && Some(occupancy.zone(zone).fragments) == occupancy.min
    }

    /// Returns whether the fragment may move to `node`, given that it may enter the node's zone.
    pub(super) fn may_enter_node(&self, node: usize) -> bool {
        let fragments = self.occupancy.on_node(node);
        let zone = self.occupancy.zone(self.occupancy.tree.nodes[node].zone);
        node == self.node
            || self.may_leave_node && Some(fragments) == zone.min && fragments < self.fragments
    }
}

/// The minimum and maximum bytes that each zone and node can hold.
#[derive(Debug)]
pub(super) struct Limits {
    zones: Vec<ByteTotals>,
    nodes: Vec<ByteTotals>,
    /// The sum of the fragment lengths of all blobs, counting one fragment for each blob.
    one_fragment_bytes: u64,
}

/// Byte totals over the blobs that have a fragment in one zone or node.
#[derive(Debug, Clone, Copy, Default)]
struct ByteTotals {
    min: u64,
    max: u64,
    one_fragment_bytes: u64,
}

impl Limits {
    pub(super) fn new(tree: &DriveTree) -> Self {
        Self {
            zones: vec![ByteTotals::default(); tree.zones.len()],
            nodes: vec![ByteTotals::default(); tree.nodes.len()],
            one_fragment_bytes: 0,
        }
    }

    /// Adds a blob whose fragments are `bytes` long each.
    pub(super) fn add(&mut self, blob: &Occupancy<'_>, bytes: u64) {
        if blob.zones.is_empty() {
            return;
        }
        self.one_fragment_bytes += bytes;
        for zone in &blob.zones {
            let (gives, takes) = (blob.can_give(zone), blob.can_take(zone));
            self.zones[zone.zone].add(bytes, zone.fragments, gives, takes);
            let is_uneven = zone
                .min
                .is_some_and(|min_node_load| min_node_load < zone.max);
            let blob_nodes = blob.nodes.iter();
            for &(node, fragments) in
                blob_nodes.filter(|entry| blob.tree.nodes[entry.0].zone == zone.zone)
            {
                let gives = fragments == zone.max && (is_uneven || gives);
                let has_unused_drive = fragments < blob.tree.nodes[node].drives.len();
                let takes = has_unused_drive && Some(fragments) == zone.min && (is_uneven || takes);
                self.nodes[node].add(bytes, fragments, gives, takes);
            }
        }
    }

    /// Returns the maximum bytes that a drive can hold, which is one fragment of every blob.
    pub(super) const fn of_drive(&self) -> u64 {
        self.one_fragment_bytes
    }

    pub(super) fn of_zone(&self, zone: usize) -> (u64, u64) {
        self.zones[zone].range(self.one_fragment_bytes)
    }

    pub(super) fn of_node(&self, node: usize) -> (u64, u64) {
        self.nodes[node].range(self.one_fragment_bytes)
    }
}

impl ByteTotals {
    fn add(&mut self, bytes: u64, fragments: usize, gives: bool, takes: bool) {
        self.min += bytes * (fragments - usize::from(gives)) as u64;
        self.max += bytes * (fragments + usize::from(takes)) as u64;
        self.one_fragment_bytes += bytes;
    }

    /// Returns the minimum and maximum bytes. The maximum includes one fragment of each blob that
    /// has none here yet. `all_blobs_bytes` is the `one_fragment_bytes` of all blobs.
    const fn range(self, all_blobs_bytes: u64) -> (u64, u64) {
        (
            self.min,
            self.max + (all_blobs_bytes - self.one_fragment_bytes),
        )
    }
}
