//! Tests the deletion of *strays* (recorded fragments that no blob uses) after crashes and in the
//! presence of corrupt rows.

use holdfast_metadata::repair::{Stray, StrayDecision};

use super::*;

const LAST: u8 = 5;

/// Puts objects on six drives, and makes the repair move the last fragment of each to a seventh.
async fn moved(world: &World, objects: usize) -> (Vec<Stray>, DriveId) {
    let mut blobs = Vec::new();
    for number in 0..objects {
        blobs.push(world.put(&format!("film {number}")).await);
    }
    let (new, mut strays) = (add_drive(world), Vec::new());
    for blob in blobs {
        let drive = report(world, blob, LAST, DebtKind::Missing).await;
        world.store.set_state(drive, DriveState::Missing, "");
        rounds(&mut repairer(world).0).await;
        world.store.set_state(drive, DriveState::Online, "");
        assert_eq!(drives_of(world, blob).await[usize::from(LAST)], new);
        let fragment = fragment(world, blob, LAST);
        strays.push(Stray { drive, fragment });
    }
    (strays, new)
}

fn is_there(world: &World, stray: &Stray) -> bool {
    world.store.has(stray.drive, &stray.fragment)
}

#[tokio::test]
async fn an_interrupted_deletion_does_not_block_a_repair() {
    let world = World::new().await;
    let (strays, new) = moved(&world, 1).await;
    world.clock.advance_ms(HOUR_MS);
    let (stray, blob) = (&strays[0], strays[0].fragment.blob);
    let verdict = world.metadata.check_stray(stray.clone()).await.unwrap();
    assert_eq!(verdict, StrayDecision::Doomed);
    world.store.set_state(new, DriveState::Missing, "");
    report(&world, blob, LAST, DebtKind::Missing).await;

    let others = drives_of(&world, blob).await;
    for drive in &others[..2] {
        world.store.set_state(*drive, DriveState::Missing, "");
    }
    rounds(&mut repairer(&world).0).await;
    assert!(is_there(&world, stray), "only three others are present");

    for drive in &others[..2] {
        world.store.set_state(*drive, DriveState::Online, "");
    }
    // One round deletes, and the next repairs.
    for _ in 0..2 {
        rounds(&mut repairer(&world).0).await;
    }
    assert_eq!(debts(&world).await, 0);
    assert_whole(&world, blob).await;
}

#[tokio::test]
async fn an_old_copy_goes_early_only_from_a_drive_that_is_low_on_space() {
    let (world, grace) = (World::new().await, Duration::from_millis(HOUR_MS));
    let (strays, new) = moved(&world, 1).await;
    let stays = async || {
        let sweep_policy = SweepPolicy::new(world.blobs.clone(), grace);
        rounds(&mut repairer(&world).0.with_sweep_policy(sweep_policy)).await;
        is_there(&world, &strays[0])
    };
    world.store.set_free_bytes(strays[0].drive, 1);
    assert!(stays().await, "reads may have the old placement");
    world.clock.advance_ms(45_000);
    world.store.set_free_bytes(strays[0].drive, 1 << 50);
    assert!(stays().await, "there is space");
    world.store.set_free_bytes(strays[0].drive, 1);
    world.store.fault(new, MemoryFault::Read);
    assert!(stays().await, "the new copy can't be read");
    world.store.heal();
    let backup = world.metadata.begin_backup("file", grace).await.unwrap();
    assert!(stays().await, "a backup may need it");
    world.metadata.forget_backup(backup.id).await.unwrap();
    assert!(!stays().await);
}

#[tokio::test]
async fn damaged_rows_keep_their_own_strays_and_no_others() {
    let world = World::new().await;
    let (strays, _) = moved(&world, 12).await;
    world.clock.advance_ms(HOUR_MS);
    let damages = [
        ("strays", "fragment_index = 300"),
        ("placements", "drives = substr(drives, 1, 20)"),
        ("placements", "layout = '?'"),
    ];
    for (stray, (table, damage)) in strays.iter().zip(damages) {
        world.damage(table, stray.fragment.blob, damage).await;
    }
    rounds(&mut repairer(&world).0).await;
    for (number, stray) in strays.iter().enumerate() {
        assert_eq!(is_there(&world, stray), number < damages.len(), "{number}");
    }
}
