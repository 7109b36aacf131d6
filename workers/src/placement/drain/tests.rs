//! Tests of draining with real metadata and in-memory drives.

use std::collections::BTreeSet;

use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_types::{DriveState, Generation};

use super::*;
use crate::healing::lost::LostDrives;
use crate::healing::repair::{RepairHandle, Repairer};
use crate::testing::{HOUR_MS, World, rounds};
use crate::worker::Worker;

fn drainer(world: &World) -> (Drainer, DrainHandle) {
    Drainer::new(
        world.metadata.clone(),
        world.blobs.clone(),
        Arc::new(world.store.clone()),
        Arc::clone(&world.clock) as Arc<dyn Clock>,
    )
}

fn repairer(world: &World) -> (Repairer, RepairHandle) {
    Repairer::new(
        world.metadata.clone(),
        world.blobs.clone(),
        Arc::new(world.store.clone()),
        Arc::clone(&world.clock) as Arc<dyn Clock>,
    )
}

fn add_drive(world: &World) -> DriveId {
    let drive = Drive {
        id: DriveId::generate(),
        ..world.store.drives().remove(0)
    };
    let id = drive.id;
    world.store.add_drive(drive);
    id
}

async fn set_duty(world: &World, drive: DriveId, to: DriveDuty) {
    let from = [DriveDuty::InUse, DriveDuty::Draining];
    world
        .metadata
        .upsert_drives(world.store.drives())
        .await
        .unwrap();
    assert!(
        world
            .metadata
            .set_drive_duty(drive, &from, to)
            .await
            .unwrap()
    );
    let state = match to {
        DriveDuty::Draining => DriveState::Draining,
        _ => DriveState::Online,
    };
    world.store.set_state(drive, state, "");
}

async fn on(world: &World, drive: DriveId) -> u64 {
    world.metadata.placed_on(drive).await.unwrap().fragments
}

/// Asserts that every fragment of every blob is intact at its placement, each on its own drive.
async fn assert_whole(world: &World) {
    for placed in world.metadata.placements_page(None, 1000).await.unwrap() {
        let location = placed.clone();
        let drives: BTreeSet<DriveId> = location.fragments().map(|one| one.0).collect();
        assert_eq!(drives.len(), 6);
        for (drive, id) in location.fragments() {
            let check = world.blobs.check_fragment(&location, id.index, drive).await;
            assert_eq!(check, holdfast_erasure::FragmentCheck::Valid, "{id}");
        }
    }
}

#[tokio::test]
async fn a_drive_is_emptied_by_copies_and_gets_nothing_new() {
    let world = World::new().await;
    let spare = add_drive(&world);
    let old = world.drive(0);
    let old = if old == spare { world.drive(1) } else { old };
    let mut blobs = Vec::new();
    for number in 0..12 {
        blobs.push(world.put(&format!("film {number}")).await);
    }
    let before = on(&world, old).await;
    assert!(before > 0);
    set_duty(&world, old, DriveDuty::Draining).await;
    let (mut drain, handle) = drainer(&world);
    rounds(&mut drain).await;
    let status = handle.status().remove(&old).unwrap();
    assert!(status.is_drained(), "{status:?}");
    let told = saved_drain_progress(&world.metadata).await.unwrap();
    assert_eq!(told, handle.status(), "what other processes show");
    assert_eq!((status.first.fragments, status.left.fragments), (before, 0));
    assert_eq!(drain.advance().map(|a| a.done), Some(before * 25_000));
    assert_eq!(on(&world, old).await, 0);
    assert_whole(&world).await;
    let owed = world.metadata.totals().await.unwrap().debts;
    assert_eq!(owed, 0, "nothing was at risk meanwhile");

    // A write that chose the drive earlier commits late. The next count finds it.
    world.store.set_state(old, DriveState::Online, "");
    let mut late = 0;
    while on(&world, old).await == 0 {
        world.put(&format!("late {late}")).await;
        late += 1;
    }
    world.store.set_state(old, DriveState::Draining, "");
    rounds(&mut drain).await;
    assert_eq!(on(&world, old).await, 0);
    for number in 0..6 {
        world.put(&format!("new {number}")).await;
    }
    assert_eq!(on(&world, old).await, 0);
    assert_whole(&world).await;

    // After the grace period, the old copies are deleted from the drive.
    world.clock.advance_ms(2 * HOUR_MS);
    rounds(&mut repairer(&world).0).await;
    let left = world.store.list(old, None, 1000).await.unwrap();
    assert!(left.is_empty(), "{left:?}");
    assert_whole(&world).await;
}

#[tokio::test]
async fn without_a_place_to_go_it_says_so_and_goes_on_when_there_is_one() {
    let world = World::new().await;
    world.put("film").await;
    let old = world.drive(2);
    set_duty(&world, old, DriveDuty::Draining).await;
    let (mut drain, handle) = drainer(&world);
    rounds(&mut drain).await;
    let status = handle.status().remove(&old).unwrap();
    assert!(!status.is_drained());
    assert!(status.obstacle.contains("no drive can take"), "{status:?}");
    assert_whole(&world).await;
    add_drive(&world);
    rounds(&mut drain).await;
    assert!(handle.status().remove(&old).unwrap().is_drained());
    assert_whole(&world).await;

    set_duty(&world, old, DriveDuty::InUse).await;
    rounds(&mut drain).await;
    assert!(
        saved_drain_progress(&world.metadata)
            .await
            .unwrap()
            .is_empty()
    );
    assert!(handle.status().is_empty());
}

#[tokio::test]
async fn a_drive_that_can_not_be_read_is_emptied_from_the_others() {
    let world = World::new().await;
    add_drive(&world);
    for number in 0..5 {
        world.put(&format!("film {number}")).await;
    }
    let old = world.drive(3);
    set_duty(&world, old, DriveDuty::Draining).await;
    world.store.set_state(old, DriveState::Missing, "pulled");
    let (lost, repaired) = (on(&world, old).await, RepairHandle::default());
    let (drain, handle) = drainer(&world);
    rounds(&mut drain.with_repair_totals(repaired.clone())).await;
    let totals = repaired.status();
    assert_eq!(
        (totals.repaired_fragments, totals.repaired_bytes),
        (lost, lost * 25_000)
    );
    assert!(handle.status().remove(&old).unwrap().is_drained());
    assert_whole(&world).await;
}

#[tokio::test]
async fn drain_and_repair_rebuild_each_fragment_of_a_lost_drive_once() {
    // After two steps, the drain has jobs queued before the debts are reported.
    for early_steps in [0, 2] {
        let world = World::new().await;
        for number in 0..12 {
            world.put(&format!("film {number}")).await;
        }
        let old = world.drive(3);
        add_drive(&world);
        set_duty(&world, old, DriveDuty::Draining).await;
        world.store.set_state(old, DriveState::Missing, "pulled");
        let (mut drain, handle) = drainer(&world);
        for _ in 0..early_steps {
            drain.work().await.unwrap();
        }
        let left = on(&world, old).await;
        assert!(left > 0);
        let store = Arc::new(world.store.clone());
        rounds(&mut LostDrives::new(
            world.metadata.clone(),
            store,
            IDLE_PAUSE,
        ))
        .await;
        world.store.take_reads();
        rounds(&mut drain).await;
        assert!(world.store.take_reads().is_empty());
        assert!(!handle.status()[&old].is_drained());
        assert_eq!(handle.status()[&old].obstacle, "");

        for (paused, obstacle) in [(true, REPAIR_PAUSED), (false, "")] {
            let orders = holdfast_metadata::cluster::drives::WorkerSettingsChange {
                name: "repair".to_owned(),
                pace_percent: None,
                paused: Some(paused),
            };
            world.metadata.put_worker_settings(orders).await.unwrap();
            rounds(&mut drain).await;
            assert_eq!(handle.status()[&old].obstacle, obstacle);
        }

        world.clock.advance_ms(HOUR_MS);
        rounds(&mut drain).await;
        assert_eq!(handle.status()[&old].obstacle, REPAIR_STALLED);

        let (mut repair, repaired) = repairer(&world);
        rounds(&mut repair).await;
        assert_eq!(repaired.status().repaired_fragments, left);
        rounds(&mut drain).await;
        assert!(handle.status()[&old].is_drained());
        assert_whole(&world).await;
    }
}

#[tokio::test]
async fn what_is_rotten_on_it_is_made_anew_elsewhere() {
    let world = World::new().await;
    add_drive(&world);
    let blob = world.put("film").await;
    let placed = world.metadata.placement(blob, Generation(0)).await.unwrap();
    let location = placed.unwrap();
    let (old, id) = location.fragments().nth(4).unwrap();
    assert!(world.store.corrupt_block(old, &id, 0));
    set_duty(&world, old, DriveDuty::Draining).await;
    let (mut drain, handle) = drainer(&world);
    rounds(&mut drain).await;
    assert_eq!(
        world.metadata.totals().await.unwrap().debts,
        1,
        "it is owed now"
    );
    rounds(&mut repairer(&world).0).await;
    rounds(&mut drain).await;
    assert!(handle.status().remove(&old).unwrap().is_drained());
    assert_whole(&world).await;
}

#[tokio::test]
async fn a_drive_is_not_drained_onto_one_that_damages_its_writes() {
    let world = World::new().await;
    let blob = world.put("film").await;
    let (old, new) = (world.drive(3), add_drive(&world));
    let rot = holdfast_storage_node::memory::MemoryFault::Rot;
    world.store.fault(new, rot);
    set_duty(&world, old, DriveDuty::Draining).await;
    let (mut drain, handle) = drainer(&world);
    rounds(&mut drain).await;
    let obstacle = handle.status().remove(&old).unwrap().obstacle;
    assert!(obstacle.contains(&format!("{new} failed")), "{obstacle}");
    assert_eq!((on(&world, old).await, world.fragments(blob).await), (1, 6));
    world.store.heal();
    rounds(&mut drain).await;
    assert!(handle.status().remove(&old).unwrap().is_drained());
}

#[tokio::test]
async fn old_copies_repair_more_damaged_fragments_than_the_parity_can() {
    let world = World::new().await;
    let blob = world.put("film").await;
    let old = [0, 1, 2].map(|number| world.drive(number));
    let new = old.map(|_| add_drive(&world));
    for drive in old {
        set_duty(&world, drive, DriveDuty::Draining).await;
    }
    rounds(&mut drainer(&world).0).await;
    for drive in new {
        let ids = world.store.list(drive, None, 1).await.unwrap();
        assert!(world.store.corrupt_block(drive, &ids[0], 0));
    }
    world.clock.advance_ms(HOUR_MS);
    // One round finds the damage, and the next repairs it.
    for fragments in [9, 6] {
        rounds(&mut repairer(&world).0).await;
        assert_eq!(world.fragments(blob).await, fragments);
    }
    assert_whole(&world).await;
}

/// An unreadable placement may name the drive. The other fragments are moved, but the drive is not
/// reported as drained.
#[tokio::test]
async fn a_drive_is_not_drained_while_a_placement_cannot_be_read() {
    let world = World::new().await;
    let spare = add_drive(&world);
    for number in 0..12 {
        world.put(&format!("film {number}")).await;
    }
    let placed = world.metadata.placements_page(None, 1).await.unwrap();
    let hidden = placed[0].blob;
    let mut named = placed[0].placement.drives.iter().flatten();
    let old = *named.find(|drive| **drive != spare).unwrap();
    world.set_layout(hidden, "?").await;
    set_duty(&world, old, DriveDuty::Draining).await;
    let (mut drain, handle) = drainer(&world);
    rounds(&mut drain).await;
    let status = handle.status().remove(&old).unwrap();
    assert_eq!((status.left.fragments, status.unreadable), (0, 1));
    assert!(status.first.fragments > 0 && !status.is_drained());
    assert!(status.obstacle.contains("are unreadable"), "{status:?}");

    world.set_layout(hidden, "4+2").await;
    assert_eq!(on(&world, old).await, 1);
    rounds(&mut drain).await;
    assert!(handle.status().remove(&old).unwrap().is_drained());
    assert_eq!(on(&world, old).await, 0);
    assert_whole(&world).await;
}
