//! Numbers the drives, nodes and zones from 0, so that rebalancing need not compare names for every
//! fragment.

use std::collections::HashMap;

use holdfast_types::{Drive, DriveId, DriveState};

/// Drives grouped by node and zone.
#[derive(Debug)]
pub(super) struct DriveTree {
    pub(super) by_id: HashMap<DriveId, usize>,
    pub(super) drives: Vec<Leaf>,
    pub(super) nodes: Vec<Node>,
    /// The nodes of each zone.
    pub(super) zones: Vec<Vec<usize>>,
}

#[derive(Debug)]
pub(super) struct Leaf {
    pub(super) id: DriveId,
    pub(super) zone: usize,
    pub(super) node: usize,
    pub(super) capacity_bytes: u64,
    /// Bytes that the drive can still accept.
    pub(super) free_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) zone: usize,
    pub(super) drives: Vec<usize>,
}

impl DriveTree {
    pub(super) fn new(drives: &[Drive]) -> Self {
        let mut tree = Self {
            by_id: HashMap::with_capacity(drives.len()),
            drives: Vec::with_capacity(drives.len()),
            nodes: Vec::new(),
            zones: Vec::new(),
        };
        let mut zones: HashMap<&str, usize> = HashMap::new();
        let mut nodes: HashMap<(usize, &str), usize> = HashMap::new();
        for (at, drive) in drives.iter().enumerate() {
            let zone = *zones.entry(&drive.zone).or_insert(tree.zones.len());
            if zone == tree.zones.len() {
                tree.zones.push(Vec::new());
            }
            let node = *nodes.entry((zone, &drive.node)).or_insert(tree.nodes.len());
            if node == tree.nodes.len() {
                let drives = Vec::new();
                tree.nodes.push(Node { zone, drives });
                tree.zones[zone].push(node);
            }
            tree.nodes[node].drives.push(at);
            tree.by_id.insert(drive.id, at);
            tree.drives.push(Leaf {
                id: drive.id,
                zone,
                node,
                capacity_bytes: drive.capacity_bytes.max(1),
                free_bytes: match drive.state {
                    DriveState::Online if !drive.is_damaged() => drive.free_bytes,
                    _ => 0,
                },
            });
        }
        tree
    }

    /// Returns the drive number of each fragment of a placement, or `None` for a fragment that is
    /// on no drive of this tree.
    pub(super) fn find(&self, drives: &[Option<DriveId>]) -> Vec<Option<usize>> {
        let find = |drive: &Option<DriveId>| self.by_id.get(&(*drive)?).copied();
        drives.iter().map(find).collect()
    }
}
