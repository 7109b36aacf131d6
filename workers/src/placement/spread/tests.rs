//! Tests spreading with real metadata and in-memory drives.

use std::collections::BTreeSet;

use holdfast_storage_node::memory::{MemoryFault, MemoryStore};
use holdfast_types::{Clock, Drive, DriveId, DriveState, ManualClock};

use super::*;
use crate::healing::census::{Census, Misplaced};
use crate::healing::repair::Repairer;
use crate::placement::rebalance::{RebalanceHandle, Rebalancer};
use crate::testing::{World, rounds};
use crate::worker::Worker;

/// A test store with the workers that count and move its blobs.
struct Field {
    world: World,
    census: Census,
    spreader: Spreader,
    handle: SpreadHandle,
    rebalancer: Rebalancer,
    rebalance: RebalanceHandle,
}

impl Field {
    /// Creates one drive per node name and size. The first letter of the node name is its zone. All
    /// drives report the same free space, so writes fill them equally and the rebalance has work to
    /// do.
    async fn new(drives: &[(&str, u64)]) -> Self {
        let template = MemoryStore::with_drives(1, 1).drives().remove(0);
        let drives = drives.iter().map(|(node, size)| Drive {
            id: DriveId::generate(),
            zone: node[..1].to_owned(),
            node: (*node).to_owned(),
            capacity_bytes: size << 40,
            ..template.clone()
        });
        let world = World::over(MemoryStore::new(drives.collect())).await;
        let (metadata, blobs) = (world.metadata.clone(), world.blobs.clone());
        let store = Arc::new(world.store.clone());
        let clock = Arc::clone(&world.clock) as Arc<dyn Clock>;
        let (_, repair) = Repairer::new(
            metadata.clone(),
            blobs.clone(),
            store.clone(),
            Arc::clone(&clock),
        );
        let (census, risk) = Census::new(metadata.clone(), store.clone(), clock);
        let (rebalancer, rebalance) = Rebalancer::new(
            metadata.clone(),
            blobs.clone(),
            store.clone(),
            repair.clone(),
            1,
        );
        let (spreader, handle) = Spreader::new(metadata, blobs, store, repair, risk);
        Self {
            world,
            census,
            spreader,
            handle,
            rebalancer,
            rebalance,
        }
    }

    fn set_zone(&self, zone: &str, state: DriveState) {
        for drive in self.world.store.drives() {
            if drive.zone == zone {
                self.world.store.set_state(drive.id, state, "");
            }
        }
    }

    async fn put(&self, name: &str, count: usize) {
        for number in 0..count {
            self.world.put(&format!("{name} {number}")).await;
        }
    }

    /// Runs a new count of the misplaced blobs.
    async fn count(&mut self) -> Misplaced {
        ManualClock::advance_ms(&self.world.clock, 1);
        rounds(&mut self.census).await;
        self.spreader
            .planner
            .risk
            .borrow()
            .as_ref()
            .unwrap()
            .misplaced
    }

    /// Counts and spreads the misplaced blobs. Returns the number of fragments moved.
    async fn spread(&mut self) -> u64 {
        let before = self.handle.status().moved_fragments;
        self.count().await;
        rounds(&mut self.spreader).await;
        self.handle.status().moved_fragments - before
    }

    /// Asserts that all fragments of each blob are intact and on distinct drives. Returns the
    /// highest number of fragments of one blob in one zone.
    async fn most_in_one_zone(&self) -> usize {
        let drives = self.world.store.drives();
        let zone_of = |id: &DriveId| &drives.iter().find(|drive| drive.id == *id).unwrap().zone;
        let zones: BTreeSet<&String> = drives.iter().map(|drive| &drive.zone).collect();
        let mut most = 0;
        for placed in self
            .world
            .metadata
            .placements_page(None, 1000)
            .await
            .unwrap()
        {
            let on: BTreeSet<DriveId> = placed.fragments().map(|(drive, _)| drive).collect();
            assert_eq!(on.len(), 6, "a drive has two fragments");
            for (drive, id) in placed.fragments() {
                assert!(self.world.store.has(drive, &id));
            }
            for zone in &zones {
                most = most.max(on.iter().filter(|drive| zone_of(drive) == *zone).count());
            }
        }
        most
    }
}

const SIX_NODES: [(&str, u64); 12] = [
    ("a1", 1),
    ("a1", 1),
    ("a2", 1),
    ("a2", 1),
    ("b1", 1),
    ("b1", 1),
    ("b2", 1),
    ("b2", 1),
    ("c1", 1),
    ("c1", 1),
    ("c2", 1),
    ("c2", 1),
];

#[tokio::test]
async fn what_was_written_without_a_zone_is_spread_when_it_is_back() {
    let mut field = Field::new(&SIX_NODES).await;
    field.put("before", 10).await;
    assert_eq!(field.count().await, Misplaced::default());
    field.set_zone("c", DriveState::NotResponding);
    field.put("without", 10).await;
    let found = field.count().await;
    assert_eq!((found.blobs, found.movable), (10, 0));
    rounds(&mut field.spreader).await;
    assert_eq!(field.handle.status(), SpreadStats::default());
    assert_eq!(
        field.spreader.doing(),
        "0 fragments moved to other zones or nodes; 10 blobs are waiting for drives that are \
         offline or full"
    );
    assert_eq!(
        field.most_in_one_zone().await,
        3,
        "the loss of one more is too much"
    );

    field.set_zone("c", DriveState::Online);
    assert_eq!(field.spread().await, 20, "two of each, and no more");
    assert_eq!(field.most_in_one_zone().await, 2, "any zone can go");
    assert_eq!(field.count().await, Misplaced::default());
    assert_eq!(field.spread().await, 0);
}

#[tokio::test]
async fn what_can_not_move_now_is_tried_again() {
    let mut field = Field::new(&SIX_NODES).await;
    field.set_zone("c", DriveState::Missing);
    field.put("film", 3).await;
    field.set_zone("c", DriveState::Online);
    for drive in &field.world.store.drives()[8..] {
        field.world.store.fault(drive.id, MemoryFault::Commit);
    }
    assert_eq!(field.spread().await, 0);
    assert_eq!(field.spreader.planner.backoff, START_DELAY);
    assert!(!field.spreader.planner.obstacle.is_empty());
    rounds(&mut field.spreader).await;
    assert_eq!(field.handle.status().moved_fragments, 0, "one try a count");
    field.world.store.heal();
    assert_eq!(field.spread().await, 6);
    assert_eq!(field.most_in_one_zone().await, 2);
}

/// Neither worker undoes the other's moves, even with drives of very different sizes.
#[tokio::test]
async fn it_and_the_rebalance_come_to_rest() {
    let drives = [
        ("a1", 3),
        ("a1", 1),
        ("a2", 3),
        ("a2", 1),
        ("b1", 3),
        ("b1", 1),
        ("b2", 2),
        ("b2", 1),
        ("c1", 3),
        ("c1", 1),
        ("c2", 1),
        ("c2", 3),
    ];
    let mut field = Field::new(&drives).await;
    // The last drive comes online with the rest of its zone after all writes, so the rebalance has
    // to fill it.
    let late = field.world.store.drives()[11].id;
    let away = DriveState::NotResponding;
    field.world.store.set_state(late, away, "");
    for zone in ["a", "b", "c"] {
        field.set_zone(zone, DriveState::NotResponding);
        field.put(&format!("without {zone}"), 20).await;
        field.set_zone(zone, DriveState::Online);
    }
    let bytes = |field: &Field| field.rebalance.status().total_moved_bytes;
    let mut rounds_taken = 0;
    loop {
        let before = bytes(&field);
        let spread = field.spread().await;
        rounds(&mut field.rebalancer).await;
        if spread == 0 && bytes(&field) == before {
            break;
        }
        rounds_taken += 1;
        assert!(
            rounds_taken < 6,
            "they move the same fragments again and again"
        );
    }
    assert!(
        bytes(&field) > 0,
        "the rebalance had something to do: {}",
        field.rebalancer.doing()
    );
    let moved = field.handle.status().moved_fragments;
    assert_eq!(
        moved, 120,
        "two of each blob, and none because of the rebalance"
    );
    assert_eq!(field.count().await, Misplaced::default());
    assert_eq!(field.most_in_one_zone().await, 2);
}
