//! Tests the *sweep*, which deletes the data of deleted objects, with real metadata and in-memory
//! drives: what is deleted, what is kept, and the state after a crash.

use holdfast_metadata::cluster::{ClusterProcess, ProcessRole, ReadsReport};
use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::DriveState;
use uuid::Uuid;

use super::*;
use crate::testing::{HOUR_MS, World};

/// Runs the sweeper until the round is finished.
async fn round(sweeper: &mut Sweeper) {
    while sweeper.work().await.unwrap() == Progress::Busy {}
}

fn sweeper(world: &World) -> Sweeper {
    Sweeper::new(
        world.metadata.clone(),
        world.blobs.clone(),
        world.region.clone(),
    )
}

async fn garbage(world: &World) -> u64 {
    world.metadata.totals().await.unwrap().garbage.versions
}

#[tokio::test]
async fn removed_bytes_stay_for_the_grace_and_then_go() {
    let world = World::new().await;
    let mut sweeper = sweeper(&world);
    let removed = world.put("removed").await;
    let kept = world.put("kept").await;
    world.delete("removed").await;

    world.clock.advance_ms(HOUR_MS - 1);
    round(&mut sweeper).await;
    assert_eq!(
        world.fragments(removed).await,
        6,
        "a slow reader may still need them"
    );

    world.clock.advance_ms(1);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(removed).await, 0);
    assert_eq!(world.fragments(kept).await, 6);
    assert_eq!(garbage(&world).await, 0);
    assert_eq!(
        sweeper.doing(),
        "1 blobs removed, 0 waiting for a drive to come back"
    );
}

/// Data that a running read or a backup may need is kept even while space is low.
#[tokio::test]
async fn while_room_is_short_removed_bytes_go_before_their_grace_is_over() {
    let world = World::new().await;
    let grace = Duration::from_millis(HOUR_MS);
    let mut sweeper =
        sweeper(&world).with_sweep_policy(SweepPolicy::new(world.blobs.clone(), grace));
    let blob = world.put("removed").await;
    let reader = world.blobs.readers().begin();
    reader.set_version(world.version("removed").await.uid.as_u128());
    world.delete("removed").await;
    world.clock.advance_ms(45_000);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 6, "there is room");

    world.store.set_free_bytes(world.drive(1), 1);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 6, "an older read needs them");
    drop(reader);
    let pin = world.metadata.begin_backup("file", grace * 24).await;
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 6, "a backup knows them");
    world.metadata.forget_backup(pin.unwrap().id).await.unwrap();
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 0);
    assert_eq!(garbage(&world).await, 0);
}

#[tokio::test]
async fn early_sweeping_continues_for_some_minutes_after_space_was_short() {
    let world = World::new().await;
    let grace = Duration::from_millis(HOUR_MS);
    let mut sweeper =
        sweeper(&world).with_sweep_policy(SweepPolicy::new(world.blobs.clone(), grace));
    let free_bytes = world.blobs.drives()[1].free_bytes;
    world.store.set_free_bytes(world.drive(1), 1);
    round(&mut sweeper).await;
    world.store.set_free_bytes(world.drive(1), free_bytes);

    for (key, minutes, fragments) in [("soon", 1, 0), ("late", 10, 6)] {
        let blob = world.put(key).await;
        world.delete(key).await;
        world.clock.advance_ms(minutes * 60_000);
        round(&mut sweeper).await;
        assert_eq!(world.fragments(blob).await, fragments, "{key}");
    }
}

/// A download may take longer than the grace period.
#[tokio::test]
async fn what_an_older_read_needs_stays_after_its_grace() {
    let world = World::new().await;
    // Reads are timed by the real clock, which a test can't advance by an hour.
    let grace = Duration::from_millis(10);
    let mut sweeper =
        sweeper(&world).with_sweep_policy(SweepPolicy::new(world.blobs.clone(), grace));
    let blob = world.put("removed").await;
    let reader = world.blobs.readers().begin();
    tokio::time::sleep(grace * 5).await;
    world.delete("removed").await;
    world.clock.advance_ms(HOUR_MS + 1);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 6);
    drop(reader);
    // The real time that a step takes counts too.
    world.clock.advance_ms(60_000);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 0);
}

fn hasty_sweeper(world: &World) -> Sweeper {
    let sweep_policy = SweepPolicy::new(world.blobs.clone(), Duration::from_millis(HOUR_MS));
    sweeper(world).with_sweep_policy(sweep_policy)
}

/// Announces the only gateway.
pub(crate) async fn announce(world: &World, reads: Option<ReadsReport>) {
    let gateway = ClusterProcess {
        id: Uuid::from_u128(1),
        role: ProcessRole::Gateway,
        name: "gateway".to_owned(),
        version: "0.5.0".to_owned(),
        admin_address: String::new(),
        accepts_peer_tls: false,
        region: None,
        reaches: Vec::new(),
        storage: Default::default(),
        audit_failure: None,
        kms_failure: None,
        provider_failures: Vec::new(),
        slow_database: None,
        service: Default::default(),
        https: None,
        master_keys: None,
    };
    let id = gateway.id;
    world.metadata.announce(gateway).await.unwrap();
    if let Some(reads) = reads {
        world.metadata.report_reads(id, reads).await.unwrap();
    }
}

fn reading(world: &World, versions: &[Uuid]) -> ReadsReport {
    ReadsReport {
        is_idle: false,
        versions: versions.to_vec(),
        others_since_ms: world.metadata.now_ms(),
        grace_ms: HOUR_MS,
    }
}

#[tokio::test]
async fn a_download_holds_back_only_its_own_version_even_where_a_copy_shared_the_bytes() {
    let world = World::new().await;
    let mut sweeper = hasty_sweeper(&world);
    let (read, other) = (world.put("read").await, world.put("other").await);
    world.copy("read", "copy").await;
    let reader = world.blobs.readers().begin();
    reader.set_version(world.version("read").await.uid.as_u128());
    for key in ["read", "other", "copy"] {
        world.delete(key).await;
        world.clock.advance_ms(2 * HOUR_MS);
        round(&mut sweeper).await;
    }
    assert_eq!(world.fragments(read).await, 6);
    assert_eq!(world.fragments(other).await, 0);
    drop(reader);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(read).await, 0);
}

#[tokio::test]
async fn a_silent_gateway_holds_back_its_versions_for_the_grace_and_other_garbage_for_seconds() {
    let world = World::new().await;
    let mut sweeper = hasty_sweeper(&world);
    let (read, other) = (world.put("read").await, world.put("other").await);
    world.store.set_free_bytes(world.drive(1), 1);
    let version = world.version("read").await.uid;
    announce(&world, Some(reading(&world, &[version]))).await;
    world.delete("read").await;
    world.delete("other").await;
    world.clock.advance_ms(29_000);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(other).await, 6, "a later read may need it");
    world.clock.advance_ms(16_000);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(other).await, 0);
    assert_eq!(world.fragments(read).await, 6);
    world.clock.advance_ms(HOUR_MS);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(read).await, 0);
}

#[tokio::test]
async fn a_full_store_waits_for_older_gateways_and_for_stale_standbys() {
    let world = World::new().await;
    let mut sweeper = hasty_sweeper(&world);
    let blob = world.put("removed").await;
    world.store.set_free_bytes(world.drive(1), 1);
    let stale = reading(&world, &[]);
    world.delete("removed").await;
    world.clock.advance_ms(59_000);
    for report in [None, Some(stale)] {
        announce(&world, report).await;
        round(&mut sweeper).await;
        assert_eq!(world.fragments(blob).await, 6);
    }
    announce(&world, Some(reading(&world, &[]))).await;
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 0);
}

#[tokio::test]
async fn bytes_that_a_copy_shares_stay_until_the_copy_goes_too() {
    let world = World::new().await;
    let mut sweeper = sweeper(&world);
    let blob = world.put("original").await;
    world.copy("original", "copy").await;
    world.delete("original").await;
    world.clock.advance_ms(2 * HOUR_MS);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 6, "the copy refers to them");
    assert_eq!(garbage(&world).await, 0, "and the row is dropped");

    world.delete("copy").await;
    world.clock.advance_ms(2 * HOUR_MS);
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 0);
}

#[tokio::test]
async fn a_blob_whose_drive_is_away_is_kept_until_the_drive_is_back() {
    let world = World::new().await;
    let mut sweeper = sweeper(&world);
    let blob = world.put("key").await;
    world.delete("key").await;
    world.clock.advance_ms(2 * HOUR_MS);
    let away = world.drive(2);
    world.store.set_state(away, DriveState::Missing, "pulled");
    round(&mut sweeper).await;
    assert_eq!(garbage(&world).await, 1, "the row is not forgotten");
    assert_eq!(
        sweeper.doing(),
        "0 blobs removed, 1 waiting for a drive to come back"
    );

    world.store.set_state(away, DriveState::Online, "");
    assert_eq!(world.fragments(blob).await, 1, "the others are gone");
    round(&mut sweeper).await;
    assert_eq!(world.fragments(blob).await, 0);
    assert_eq!(garbage(&world).await, 0);
}

#[tokio::test]
async fn a_drive_that_fails_keeps_the_row() {
    let world = World::new().await;
    let mut sweeper = sweeper(&world);
    let blob = world.put("key").await;
    world.delete("key").await;
    world.clock.advance_ms(2 * HOUR_MS);
    let bad = world.drive(0);
    world.store.fault(bad, MemoryFault::Delete);
    world
        .store
        .set_state(bad, DriveState::ReadOnly, "a sync failed");
    round(&mut sweeper).await;
    assert_eq!(garbage(&world).await, 1);
    assert_eq!(world.fragments(blob).await, 1);
}

#[tokio::test]
async fn a_sweep_that_was_cut_is_finished_by_the_next_process() {
    let world = World::new().await;
    let blob = world.put("key").await;
    world.delete("key").await;
    world.clock.advance_ms(2 * HOUR_MS);
    // Simulate a crash after the blob was declared dead and some fragments were deleted.
    let outcome = world
        .metadata
        .begin_sweep(blob, &world.region)
        .await
        .unwrap();
    let SweepOutcome::Dead(placements) = outcome else {
        panic!("nothing refers to it: {outcome:?}");
    };
    let some = fragments_of(blob, &placements[0]).take(3);
    assert!(world.blobs.delete(some).await.unreached.is_empty());
    assert_eq!(world.fragments(blob).await, 3);

    round(&mut sweeper(&world)).await;
    assert_eq!(world.fragments(blob).await, 0);
    assert_eq!(garbage(&world).await, 0);
}

#[tokio::test]
async fn a_sweep_that_was_cut_before_the_row_was_removed_is_finished() {
    let world = World::new().await;
    let blob = world.put("key").await;
    world.delete("key").await;
    world.clock.advance_ms(2 * HOUR_MS);
    let mut first = sweeper(&world);
    let rows = world.metadata.due_garbage(None, 10).await.unwrap();
    let SweepOutcome::Dead(placements) = world
        .metadata
        .begin_sweep(blob, &world.region)
        .await
        .unwrap()
    else {
        panic!("nothing refers to it");
    };
    assert!(first.delete_fragments(blob, &placements).await);
    assert_eq!(world.metadata.due_garbage(None, 10).await.unwrap(), rows);

    round(&mut first).await;
    assert!(
        world
            .metadata
            .due_garbage(None, 10)
            .await
            .unwrap()
            .is_empty()
    );
    let placements = world.metadata.placements_page(None, 10).await.unwrap();
    assert!(
        placements.is_empty(),
        "where it was is forgotten: {placements:?}"
    );
}

#[tokio::test]
async fn many_are_swept_in_one_round() {
    let world = World::new().await;
    let world = Arc::new(world);
    let count = BATCH + 3;
    for number in 0..count {
        let key = format!("key-{number}");
        world.put(&key).await;
        world.delete(&key).await;
    }
    world.clock.advance_ms(2 * HOUR_MS);
    let mut sweeper = sweeper(&world);
    round(&mut sweeper).await;
    assert_eq!(sweeper.swept_blobs, count as u64);
    assert_eq!(garbage(&world).await, 0);
}

#[tokio::test]
async fn each_blob_of_a_batch_has_its_own_outcome() {
    let world = World::new().await;
    let mut blobs = Vec::new();
    for key in ["plain", "damaged", "shared", "last"] {
        blobs.push(world.put(key).await);
        if key == "shared" {
            world.copy(key, "copy").await;
        }
        world.delete(key).await;
    }
    world.set_layout(blobs[1], "?").await;
    world.clock.advance_ms(2 * HOUR_MS);
    let mut sweeper = sweeper(&world);
    let error = sweeper.work().await.unwrap_err();
    assert!(error.to_string().contains("layout `?`"), "{error}");
    for (blob, fragments) in blobs.iter().zip([0, 6, 6, 0]) {
        assert_eq!(world.fragments(*blob).await, fragments);
    }
    assert_eq!((sweeper.swept_blobs, garbage(&world).await), (2, 1));
}

#[tokio::test]
async fn several_damaged_rows_do_not_hold_up_the_blobs_behind_them() {
    let world = World::new().await;
    let mut blobs = Vec::new();
    for number in 0..=MAX_REJECTIONS {
        let key = format!("film {number}");
        blobs.push(world.put(&key).await);
        world.delete(&key).await;
    }
    blobs.sort_unstable();
    let intact = blobs.pop().unwrap();
    for blob in blobs {
        world.set_layout(blob, "?").await;
    }
    world.clock.advance_ms(2 * HOUR_MS);
    sweeper(&world).work().await.unwrap_err();
    assert_eq!(world.fragments(intact).await, 0);
}
