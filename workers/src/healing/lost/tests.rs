//! Tests in which a drive is removed while an operation that chose it is in flight. Even if the
//! operation finishes after the removal and after the scan of the drive's blobs, every missing
//! fragment must get a *debt*, the row that queues its repair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::{FragmentCheck, Receipt};
use holdfast_metadata::command::{CompleteUpload, CreateUpload, NewBlob, PutPart, WriteCondition};
use holdfast_metadata::model::{Attributes, LockState, OpId, Origin, Part};
use holdfast_metadata::repair::{
    RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement,
};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{BlobId, BlobLocation, Clock, Drive, DriveState, Generation};

use super::*;
use crate::healing::repair::Repairer;
use crate::placement::moves::{Job, Kind, Mover, Role, Task, TaskOptions};
use crate::testing::{HOUR_MS, World, rounds};

fn lost_drives(world: &World) -> LostDrives {
    let store = Arc::new(world.store.clone());
    // With this delay, only removed drives count as lost.
    LostDrives::new(world.metadata.clone(), store, Duration::MAX)
}

async fn repair(world: &World) {
    let (mut repairer, _) = Repairer::new(
        world.metadata.clone(),
        world.blobs.clone(),
        Arc::new(world.store.clone()),
        Arc::clone(&world.clock) as Arc<dyn Clock>,
    );
    rounds(&mut repairer).await;
}

/// Creates a world with one drive more than a blob has fragments, so that one can be removed.
async fn world_of_seven() -> World {
    let world = World::new().await;
    let seventh = Drive {
        id: DriveId::generate(),
        ..world.store.drives().remove(0)
    };
    world.store.add_drive(seventh);
    let drives = world.store.drives();
    world.metadata.upsert_drives(drives).await.unwrap();
    world
}

/// Removes a drive as the last step of `admin drive remove` does. It gets no more requests.
async fn remove(world: &World, drive: DriveId) {
    let from = [DriveDuty::InUse, DriveDuty::Draining];
    let duty = world
        .metadata
        .set_drive_duty(drive, &from, DriveDuty::Removed);
    assert!(duty.await.unwrap());
    world.store.wipe(drive);
    world.store.set_state(drive, DriveState::Missing, "removed");
}

/// Completes the walk for the removed drive, and advances the clock beyond any timeout.
async fn search(world: &World) {
    rounds(&mut lost_drives(world)).await;
    world.clock.advance_ms(1000 * HOUR_MS);
}

async fn debts(world: &World) -> u64 {
    world.metadata.totals().await.unwrap().debts
}

/// Runs the repair, and asserts that every blob is intact without the removed drive.
async fn assert_made_whole(world: &World, removed: DriveId) {
    repair(world).await;
    assert_eq!(debts(world).await, 0);
    for placed in world.metadata.placements_page(None, 1000).await.unwrap() {
        let location = placed.clone();
        let drives: BTreeSet<DriveId> = location.fragments().map(|one| one.0).collect();
        assert_eq!(drives.len(), 6);
        assert!(!drives.contains(&removed), "{}", placed.blob);
        for (drive, id) in location.fragments() {
            let check = world.blobs.check_fragment(&location, id.index, drive).await;
            assert_eq!(check, FragmentCheck::Valid, "{id}");
        }
    }
}

fn first_drive(receipt: &Receipt) -> DriveId {
    receipt.placement.drives[0].unwrap()
}

#[tokio::test]
async fn a_put_that_had_chosen_a_removed_drive_owes_its_fragment() {
    let world = world_of_seven().await;
    let receipt = world.write(BlobId::generate()).await;
    let drive = first_drive(&receipt);
    remove(&world, drive).await;
    search(&world).await;
    world.publish(receipt, "late").await.unwrap();
    assert_eq!(debts(&world).await, 1);
    assert_made_whole(&world, drive).await;
}

#[tokio::test]
async fn a_part_that_had_chosen_a_removed_drive_owes_its_fragment_and_is_completed() {
    let world = world_of_seven().await;
    let upload = world
        .metadata
        .create_upload(CreateUpload {
            bucket: "films".to_owned(),
            key: b"parts".to_vec(),
            attributes: Attributes::default(),
            checksum: None,
            lock: LockState::default(),
        })
        .await
        .unwrap();
    let receipt = world.write(BlobId::generate()).await;
    let drive = first_drive(&receipt);
    remove(&world, drive).await;
    search(&world).await;
    let part: Part = world
        .metadata
        .put_part(PutPart {
            op: OpId::from(receipt.blob),
            upload: upload.id,
            bucket: "films".to_owned(),
            key: b"parts".to_vec(),
            part_number: 1,
            blob: Some(NewBlob {
                id: receipt.blob,
                len: receipt.len,
                seal: None,
                placement: receipt.placement,
                debts: Vec::new(),
                strays: Vec::new(),
                copies: Vec::new(),
            }),
            etag: "e".to_owned(),
            checksum: None,
            default_checksum: None,
        })
        .await
        .unwrap();
    let complete = CompleteUpload {
        op: OpId::generate(),
        upload: upload.id,
        bucket: "films".to_owned(),
        key: b"parts".to_vec(),
        parts: vec![(1, part.uid)],
        etag: "e-1".to_owned(),
        checksum: None,
        condition: WriteCondition::default(),
        origin: Origin::default(),
    };
    world.metadata.complete_upload(complete).await.unwrap();
    assert_eq!(debts(&world).await, 1);
    assert_made_whole(&world, drive).await;
}

/// Creates an intact blob. Returns its location, the drive of its first fragment, and an unused
/// drive.
async fn placed(world: &World) -> (BlobLocation, DriveId, DriveId) {
    let blob = world.put("film").await;
    let placed = world.metadata.placement(blob, Generation(0)).await.unwrap();
    let location = placed.unwrap();
    let (from, _) = location.fragments().next().unwrap();
    let used: BTreeSet<DriveId> = location.fragments().map(|one| one.0).collect();
    let drives = world.store.drives();
    let free = drives.iter().find(|drive| !used.contains(&drive.id));
    (location, from, free.unwrap().id)
}

#[tokio::test]
async fn a_repair_never_settles_on_a_drive_that_was_removed() {
    let world = world_of_seven().await;
    let (location, from, to) = placed(&world).await;
    let (blob, index) = (location.blob, FragmentIndex(0));
    let settle = |from: DriveId, to: DriveId| {
        world.metadata.settle_debts(SettleDebts {
            blob,
            region: world.region.clone(),
            generation: Generation(0),
            settled: vec![RepairedFragment {
                index,
                from: Some(from),
                to,
            }],
        })
    };
    // The fragment's new drive is removed after the write and before the placement is updated.
    let reserve = ReserveTargets {
        blob,
        region: world.region.clone(),
        generation: Generation(0),
        targets: vec![(index, to)],
    };
    let reserved = world.metadata.reserve_targets(reserve).await.unwrap();
    assert_eq!(reserved, Reservation::Applied(vec![true]));
    let targets = [(index, to)];
    let rebuilt = world.blobs.rebuild(location.clone(), &targets).await;
    rebuilt.unwrap();
    remove(&world, to).await;
    search(&world).await;
    let refused = Settlement::Applied(vec![false]);
    assert_eq!(settle(from, to).await.unwrap(), refused);

    // The fragment is found intact on its old drive, which is then removed. The debt must stay.
    let drive = Drive {
        id: DriveId::generate(),
        ..world.store.drives().remove(0)
    };
    world.store.add_drive(Drive {
        state: DriveState::Online,
        ..drive
    });
    remove(&world, from).await;
    search(&world).await;
    assert_eq!(debts(&world).await, 1);
    assert_eq!(settle(from, from).await.unwrap(), refused);
    assert_eq!(debts(&world).await, 1);
    assert_made_whole(&world, from).await;
}

#[tokio::test]
async fn a_move_to_a_drive_that_was_removed_changes_nothing() {
    let world = world_of_seven().await;
    let (location, _, to) = placed(&world).await;
    remove(&world, to).await;
    search(&world).await;
    let mover = Mover {
        metadata: world.metadata.clone(),
        blobs: world.blobs.clone(),
        store: Arc::new(world.store.clone()),
    };
    let task = Task {
        style: TaskOptions {
            kind: Kind::Move,
            pace_percent: 100,
            rest_factor: 0,
        },
        jobs: vec![Job::new(location, vec![(FragmentIndex(0), to)])],
    };
    let moved = mover.run(&task, Role::Holder).await.unwrap().remove(0);
    assert_eq!((moved.written(), moved.refused), (0, vec![to]));
    assert_eq!(debts(&world).await, 0);
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
    assert_made_whole(&world, to).await;
}

#[tokio::test]
async fn what_was_on_a_removed_drive_is_found_by_whoever_starts_next_however_late() {
    let world = world_of_seven().await;
    let blobs = [world.put("a").await, world.put("b").await];
    let all = world.metadata.placements_page(None, 10).await.unwrap();
    let shared = all[0].placement.drives.iter().flatten().find(|drive| {
        let named = all[1].placement.drives.iter().flatten();
        named.clone().any(|other| other == *drive)
    });
    let drive = *shared.unwrap();
    remove(&world, drive).await;
    // The process dies at once, and the machine is off for weeks.
    world.clock.advance_ms(1000 * HOUR_MS);
    let mut lost = lost_drives(&world);
    rounds(&mut lost).await;
    assert_eq!(debts(&world).await, blobs.len() as u64);
    assert_eq!(lost.doing(), "no drive is lost", "it looks for it once");
    assert_made_whole(&world, drive).await;
}

#[tokio::test]
async fn a_drive_that_is_to_be_emptied_and_is_away_is_owed_at_once_and_counts_if_it_returns() {
    let world = world_of_seven().await;
    let (location, drive, _) = placed(&world).await;
    world
        .store
        .set_state(drive, DriveState::Missing, "unplugged");
    search(&world).await;
    assert_eq!(debts(&world).await, 0, "it may come back");
    let from = [DriveDuty::InUse];
    let drain = world
        .metadata
        .set_drive_duty(drive, &from, DriveDuty::Draining);
    assert!(drain.await.unwrap());
    search(&world).await;
    assert_eq!(debts(&world).await, 1);
    world.store.set_state(drive, DriveState::Online, "");
    let (_, id) = location.fragments().next().unwrap();
    let check = world.blobs.check_fragment(&location, id.index, drive);
    assert_eq!(check.await, FragmentCheck::Valid);
    repair(&world).await;
    assert_eq!(debts(&world).await, 0);
}

#[tokio::test]
async fn a_zone_is_waited_for_longer_than_a_drive() {
    let world = World::new().await;
    // Pause time only now, because opening the database needs real waits.
    tokio::time::pause();
    let mut drives = world.store.drives();
    for (drive, zone) in drives.iter_mut().zip(["a", "a", "b", "b", "c", "c"]) {
        drive.zone = zone.to_owned();
    }
    let ids: Vec<DriveId> = drives.iter().map(|drive| drive.id).collect();
    let store = MemoryStore::new(drives);
    let (minutes, day) = (Duration::from_secs(600), Duration::from_secs(24 * 3600));
    let mut lost =
        LostDrives::new(world.metadata.clone(), Arc::new(store.clone()), minutes).with_zones(day);
    let away = |id, state| store.set_state(id, state, "the plug is out");
    // All of zone a, and one drive of zone b.
    for id in &ids[..3] {
        away(*id, DriveState::NotResponding);
    }
    assert_eq!(lost.unreadable_too_long(), BTreeSet::new());
    tokio::time::advance(minutes).await;
    assert_eq!(lost.unreadable_too_long(), BTreeSet::from([ids[2]]));
    // With one drive of the zone back, the other counts as an ordinary offline drive.
    away(ids[0], DriveState::Online);
    assert_eq!(lost.unreadable_too_long(), BTreeSet::from([ids[1], ids[2]]));
    away(ids[0], DriveState::NotResponding);
    assert_eq!(lost.unreadable_too_long(), BTreeSet::from([ids[2]]));
    // A node that reports a dead disk shows that its zone is not cut off.
    away(ids[0], DriveState::Faulty);
    tokio::time::advance(minutes).await;
    assert_eq!(
        lost.unreadable_too_long(),
        BTreeSet::from([ids[0], ids[1], ids[2]])
    );
    away(ids[0], DriveState::NotResponding);
    assert_eq!(lost.unreadable_too_long(), BTreeSet::from([ids[2]]));
    tokio::time::advance(day).await;
    assert_eq!(
        lost.unreadable_too_long(),
        BTreeSet::from([ids[0], ids[1], ids[2]])
    );
}
