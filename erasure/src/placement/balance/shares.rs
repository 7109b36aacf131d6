//! Computes each drive's share of the bytes. All drives are filled to the same fraction of their
//! capacity, as far as the limits of zones, nodes and drives allow.
//!
//! This is a water-filling algorithm with nested limits: drives within nodes, and nodes within
//! zones. It finds one fill level for the whole pool. A zone that reaches one of its limits gets
//! its own level, and so does a node within a zone.

use super::occupancy::Limits;
use super::tree::DriveTree;

/// Returns each drive's share of the total bytes in `used_bytes`.
pub(super) fn shares(tree: &DriveTree, used_bytes: &[u64], limits: &Limits) -> Vec<u64> {
    let model = FillModel {
        tree,
        limits,
        max_bytes: (used_bytes.iter().zip(&tree.drives))
            .map(|(used_bytes, drive)| {
                used_bytes
                    .saturating_add(drive.free_bytes)
                    .min(limits.of_drive()) as f64
            })
            .collect(),
        capacity: (used_bytes.iter().zip(&tree.drives))
            .map(|(used_bytes, drive)| match drive.free_bytes {
                0 => drive.capacity_bytes as f64,
                free_bytes => drive
                    .capacity_bytes
                    .min(used_bytes.saturating_add(free_bytes))
                    as f64,
            })
            .collect(),
    };
    let mut shares = vec![0; used_bytes.len()];
    let total = used_bytes.iter().sum::<u64>() as f64;
    let level = level_of(total, |level| {
        (0..tree.zones.len())
            .map(|zone| model.zone(zone, level))
            .sum()
    });
    for (zone, nodes) in tree.zones.iter().enumerate() {
        let level = level_of(model.zone(zone, level), |level| {
            nodes.iter().map(|&node| model.node(node, level)).sum()
        });
        for &node in nodes {
            let drives = &tree.nodes[node].drives;
            let level = level_of(model.node(node, level), |level| {
                drives.iter().map(|&drive| model.drive(drive, level)).sum()
            });
            for &drive in drives {
                shares[drive] = model.drive(drive, level).round() as u64;
            }
        }
    }
    shares
}

/// Computes the bytes that drives, nodes and zones hold at a level, which is a fraction of drive
/// capacity.
struct FillModel<'a> {
    tree: &'a DriveTree,
    limits: &'a Limits,
    /// Maximum bytes that each drive can hold.
    max_bytes: Vec<f64>,
    /// Each drive's capacity, minus the space used by unrelated data and by garbage.
    capacity: Vec<f64>,
}

impl FillModel<'_> {
    fn drive(&self, drive: usize, level: f64) -> f64 {
        (self.capacity[drive] * level).min(self.max_bytes[drive])
    }

    fn node(&self, node: usize, level: f64) -> f64 {
        let drives = self.tree.nodes[node].drives.iter();
        let used_bytes = drives.map(|&drive| self.drive(drive, level)).sum();
        clamp_to_limits(used_bytes, self.limits.of_node(node))
    }

    fn zone(&self, zone: usize, level: f64) -> f64 {
        let nodes = self.tree.zones[zone].iter();
        let used_bytes = nodes.map(|&node| self.node(node, level)).sum();
        clamp_to_limits(used_bytes, self.limits.of_zone(zone))
    }
}

fn clamp_to_limits(used_bytes: f64, (min_bytes, max_bytes): (u64, u64)) -> f64 {
    used_bytes.max(min_bytes as f64).min(max_bytes as f64)
}

/// Returns the level at which `bytes_at_level` reaches `total`, or the highest level if it never does.
fn level_of(total: f64, bytes_at_level: impl Fn(f64) -> f64) -> f64 {
    let (mut low, mut high) = (0.0, 1.0);
    // Find an upper bound for the bisection. `MAX_LEVEL` is always enough: at that level, even drives
    // with a capacity of one byte would hold the total.
    while bytes_at_level(high) < total && high < MAX_LEVEL {
        high *= 16.0;
    }
    for _ in 0..BISECTION_STEPS {
        let middle = f64::midpoint(low, high);
        if bytes_at_level(middle) < total {
            low = middle;
        } else {
            high = middle;
        }
    }
    high
}

const MAX_LEVEL: f64 = 18e18;
/// Bisection steps. Enough for byte precision on a drive of exabytes.
const BISECTION_STEPS: usize = 64;
