//! Simulates growing clusters. Blobs are placed as real writes place them, and moved as the plans
//! direct.
//!
//! Ids and random choices derive from a seed, so the tests are deterministic.

use std::sync::Arc;

use holdfast_types::{BlobId, FailureDomain, Generation, Placement};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::occupancy::Occupancy;
use super::tree::DriveTree;
use super::*;
use crate::placement::spread::Spread;
use crate::placement::{DriveIndexCache, PlacementRequest, place};
use crate::testing::{drive_in, pool, region};

const MIB: u64 = 1 << 20;
/// The default capacity of a drive.
const CAPACITY: u64 = 1024 * MIB;

struct Cluster {
    drives: Vec<Drive>,
    blobs: Vec<BlobLocation>,
    rng: StdRng,
    next_id: u128,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        Self {
            drives: Vec::new(),
            blobs: Vec::new(),
            rng: StdRng::seed_from_u64(seed),
            next_id: 0,
        }
    }

    /// Creates `nodes` nodes with `drives_each` drives, assigned round-robin to three zones.
    fn of_nodes(nodes: usize, drives_each: usize) -> Self {
        let mut cluster = Self::new(1);
        for node in 0..nodes {
            cluster.add(&(node % 3).to_string(), node, drives_each, CAPACITY);
        }
        cluster
    }

    fn id(&mut self) -> [u8; 16] {
        self.next_id += 1;
        self.next_id.to_be_bytes()
    }

    fn add(&mut self, zone: &str, node: usize, drives: usize, capacity_bytes: u64) {
        for _ in 0..drives {
            let id = DriveId::from_bytes(self.id());
            self.drives.push(Drive {
                id,
                capacity_bytes,
                ..drive_in(zone, &node.to_string())
            });
        }
    }

    /// Writes blobs at 4+2 until the drives are `percent` full on average, or a write fails.
    fn fill(&mut self, percent: u64, protect: FailureDomain) {
        let here = pool();
        let kept = DriveIndexCache::default();
        let capacity: u64 = self.drives.iter().map(|drive| drive.capacity_bytes).sum();
        while self.held().iter().sum::<u64>() < capacity * percent / 100 {
            self.measure();
            let drives = Arc::new(self.drives.clone());
            let index = kept.of(&drives, &here);
            for _ in 0..self.drives.len().max(40) {
                let want = PlacementRequest {
                    layout: "4+2".parse().unwrap(),
                    blob_len: [8, 8, 16, 32][self.rng.random_range(0..4)] * MIB,
                    pool: &here,
                    protect,
                    quorum: None,
                };
                let drawn = index.draw(&want, |_| false, &mut self.rng);
                let placed = || place(&drives, &want, |_| false, &mut self.rng).ok();
                let Some(plan) = drawn.or_else(placed) else {
                    return;
                };
                let chosen = plan.chosen.into_iter();
                let placement = Placement {
                    region: region(),
                    generation: Generation(0),
                    layout: want.layout,
                    drives: chosen.map(|drive| Some(drive?.id)).collect(),
                };
                let blob = BlobId::from_bytes(self.id());
                self.blobs.push(BlobLocation {
                    blob,
                    len: want.blob_len,
                    placement,
                });
            }
        }
    }

    /// Returns the bytes on each drive.
    fn held(&self) -> Vec<u64> {
        let tree = DriveTree::new(&self.drives);
        let mut held = vec![0; self.drives.len()];
        for blob in &self.blobs {
            for drive in tree.find(&blob.placement.drives).into_iter().flatten() {
                held[drive] += fragment_bytes(blob);
            }
        }
        held
    }

    /// Updates the free space that each drive reports.
    fn measure(&mut self) {
        for (held, drive) in self.held().into_iter().zip(&mut self.drives) {
            drive.free_bytes = drive.capacity_bytes.saturating_sub(held);
        }
    }

    /// Rebalances until no moves remain. Returns the number of bytes moved.
    fn rebalance(&mut self) -> u64 {
        let mut moved_bytes = 0;
        for _pass in 0..10 {
            self.measure();
            let mut usage = DriveUsage::of(&self.drives);
            self.blobs.iter().for_each(|blob| usage.count(blob));
            let mut plan = usage.plan(1);
            let before = moved_bytes;
            if plan.wanted_bytes() > 0 {
                for blob in &mut self.blobs {
                    moved_bytes += carry_out(blob, plan.moves(blob));
                }
            }
            if moved_bytes == before {
                return moved_bytes;
            }
        }
        panic!("it does not come to an end");
    }

    /// Applies the moves of the `spread` task. Returns the number of bytes moved.
    fn spread(&mut self) -> u64 {
        self.measure();
        let Some(spread) = Spread::over(&self.drives) else {
            return 0;
        };
        let blobs = self.blobs.iter_mut();
        blobs.map(|blob| carry_out(blob, spread.moves(blob))).sum()
    }

    /// Returns the bytes on each drive after greedily moving single fragments from fuller to
    /// emptier drives until no such move remains.
    fn evened_out(&self) -> Vec<u64> {
        let tree = DriveTree::new(&self.drives);
        let mut held = self.held();
        let find = |blob: &BlobLocation| (fragment_bytes(blob), tree.find(&blob.placement.drives));
        let mut blobs: Vec<_> = self.blobs.iter().map(find).collect();
        let level =
            |drive: usize, held: u64| held as f64 / self.drives[drive].capacity_bytes as f64;
        loop {
            let mut is_even = true;
            for (bytes, on) in &mut blobs {
                for which in 0..on.len() {
                    let from = on[which].expect("all were placed");
                    let occupancy = Occupancy::of(&tree, on);
                    let ways = occupancy.allowed_moves(from);
                    let after = level(from, held[from] - *bytes);
                    let to = (0..held.len())
                        .filter(|to| !on.contains(&Some(*to)))
                        .filter(|&to| ways.may_enter_zone(tree.drives[to].zone))
                        .filter(|&to| ways.may_enter_node(tree.drives[to].node))
                        .filter(|&to| level(to, held[to] + *bytes) < after)
                        .min_by(|&a, &b| level(a, held[a]).total_cmp(&level(b, held[b])));
                    if let Some(to) = to {
                        held[from] -= *bytes;
                        held[to] += *bytes;
                        on[which] = Some(to);
                        is_even = false;
                    }
                }
            }
            if is_even {
                return held;
            }
        }
    }
}

fn fragment_bytes(blob: &BlobLocation) -> u64 {
    blob.placement.layout.fragment_len(blob.len)
}

/// Applies moves to a blob and returns the number of bytes moved.
fn carry_out(blob: &mut BlobLocation, moves: Vec<FragmentMove>) -> u64 {
    let bytes = fragment_bytes(blob) * moves.len() as u64;
    for one in moves {
        let drives = &mut blob.placement.drives;
        assert!(!drives.contains(&Some(one.to)), "never two on a drive");
        let place = &mut drives[usize::from(one.index.0)];
        assert_eq!(*place, Some(one.from));
        *place = Some(one.to);
    }
    bytes
}

/// Asserts that each new drive reaches its zone's average to within 5 %. At most 1.1 times the new
/// drives' share may move, nothing may move in other zones, and a further rebalance must move
/// nothing.
fn assert_grows_well(mut cluster: Cluster, join: impl FnOnce(&mut Cluster)) {
    cluster.fill(90, FailureDomain::Drive);
    cluster.rebalance();
    let (before, old) = (cluster.held(), cluster.drives.len());
    join(&mut cluster);
    let moved_bytes = cluster.rebalance();
    let held = cluster.held();
    let mut due_bytes = 0;
    for (at, drive) in cluster.drives.iter().enumerate() {
        let in_zone = |at: &usize| cluster.drives[*at].zone == drive.zone;
        let zone: Vec<usize> = (0..held.len()).filter(in_zone).collect();
        let share = zone.iter().map(|&at| held[at]).sum::<u64>() / zone.len() as u64;
        let permille = held[at] * 1000 / share;
        if at >= old {
            due_bytes += share;
            assert!((950..=1010).contains(&permille), "a new drive: {permille}");
        } else if zone.iter().all(|at| *at < old) {
            assert_eq!(held[at], before[at], "nothing has joined its zone");
        } else {
            assert!((880..=1120).contains(&permille), "an old drive: {permille}");
        }
    }
    assert!(
        moved_bytes * 10 <= due_bytes * 11,
        "{moved_bytes} of {due_bytes}"
    );
    assert_eq!(cluster.spread(), 0, "it lies as well as before");
    assert_eq!(cluster.rebalance(), 0, "it rests");
}

#[test]
fn a_node_that_joins_gets_its_share() {
    for (nodes, drives_each) in [(6, 1), (6, 4), (24, 4), (1000, 1)] {
        let cluster = Cluster::of_nodes(nodes, drives_each);
        assert_grows_well(cluster, |cluster| {
            cluster.add("1", nodes, drives_each, CAPACITY);
        });
    }
}

#[test]
fn a_whole_set_of_drives_gets_its_share() {
    // Double the number of nodes, across all zones.
    for nodes in [6, 24] {
        assert_grows_well(Cluster::of_nodes(nodes, 2), |cluster| {
            for node in nodes..2 * nodes {
                cluster.add(&(node % 3).to_string(), node, 2, CAPACITY);
            }
        });
    }
    // Double the drives of a single server.
    let mut alone = Cluster::new(1);
    alone.add("", 0, 8, CAPACITY);
    assert_grows_well(alone, |cluster| cluster.add("", 0, 8, CAPACITY));
}

/// Uses random sizes of zones, nodes and drives. Some nodes join later, and `spread` runs too.
#[test]
fn whatever_the_topology_drives_become_as_full_as_they_can_be() {
    let mut tried = 0;
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed);
        let zones = cluster.rng.random_range(1..6);
        let mut node = 0;
        let mut join = |cluster: &mut Cluster, zone: usize| {
            node += 1;
            let drives = cluster.rng.random_range(1..5);
            let capacity = CAPACITY * cluster.rng.random_range(2..6);
            cluster.add(&zone.to_string(), node, drives, capacity);
        };
        for zone in 0..zones {
            for _ in 0..cluster.rng.random_range(1..5) {
                join(&mut cluster, zone);
            }
        }
        let domains = [
            FailureDomain::Drive,
            FailureDomain::Node,
            FailureDomain::Zone,
        ];
        let protect = domains[cluster.rng.random_range(0..3)];
        cluster.fill(25, protect);
        if cluster.blobs.is_empty() {
            // Too few drives for the protected failure domain.
            continue;
        }
        tried += 1;
        for _ in 0..cluster.rng.random_range(0..3) {
            let zone = cluster.rng.random_range(0..=zones);
            join(&mut cluster, zone);
        }
        let mut turns = 0;
        while cluster.rebalance() + cluster.spread() > 0 {
            turns += 1;
            assert!(turns < 5, "seed {seed}: they take back what the other did");
        }
        let drives = cluster.held().into_iter().zip(cluster.evened_out());
        for ((held, best), drive) in drives.zip(&cluster.drives) {
            let percent = held * 100 / best;
            let name = (&drive.zone, &drive.node);
            assert!(
                (80..=120).contains(&percent),
                "seed {seed}, {name:?}: {percent} %"
            );
        }
    }
    assert!(tried > 20, "{tried}");
}
