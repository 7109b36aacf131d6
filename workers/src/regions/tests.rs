//! Tests copies between two regions, with real metadata and in-memory drives.

mod demand;
mod transfers;

use std::assert_matches;
use std::sync::Arc;

use futures::TryStreamExt as _;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{CopyObject, ReportDebts};
use holdfast_metadata::model::{Attributes, BucketId, Debt, DebtKind, OpId, Policy, PolicyRegion};
use holdfast_metadata::placement::reencode::BeginOutcome;
use holdfast_metadata::regions::{BeginCopy, CopyPriority};
use holdfast_metadata::snapshots::LaterProtection;
use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::{
    BlobId, BlobLocation, Clock, DriveState, FragmentIndex, FragmentStore as _, Generation, Region,
};

use super::*;
use crate::cleanup::maintenance::MetadataMaintenance;
use crate::cleanup::sweep::Sweeper;
use crate::healing::repair::Repairer;
use crate::testing::{HOUR_MS, WEST, World, rounds};

fn west() -> Region {
    Region::parse(WEST).unwrap()
}

fn copier(world: &World) -> Copier {
    Copier::new(world.metadata.clone(), world.blobs.clone())
}

fn repairer(world: &World) -> Repairer {
    let store = Arc::new(world.store.clone());
    let clock = Arc::clone(&world.clock) as Arc<dyn Clock>;
    Repairer::new(world.metadata.clone(), world.blobs.clone(), store, clock).0
}

/// Makes the bucket's policy copy to the regions `names`, with `layout` if it is given.
async fn copy_to(world: &World, names: &[&str], layout: Option<&str>) {
    let mut policy = world.metadata.policy("default").await.unwrap().unwrap();
    policy.generation += 1;
    let named = names.iter().map(|name| PolicyRegion {
        region: Region::parse(name).unwrap(),
        layout: layout.map(|layout| layout.parse().unwrap()),
        class: None,
    });
    policy.regions = named.collect();
    world.metadata.update_policy(policy).await.unwrap();
}

async fn places(world: &World, blob: BlobId) -> Vec<BlobLocation> {
    world
        .metadata
        .placements_in_all_regions(blob)
        .await
        .unwrap()
}

async fn owed_blobs(world: &World) -> u64 {
    let lags = world.metadata.lags().await.unwrap();
    lags.owed.iter().map(|lag| lag.blobs).sum()
}

async fn assert_reads(world: &World, placed: BlobLocation) {
    let len = placed.len;
    let read = world.blobs.get(placed, 0..len);
    let read: Vec<bytes::Bytes> = read.try_collect().await.unwrap();
    assert!(read.concat() == vec![7; 100_000]);
}

/// Counts a blob's fragments on the drives of a region.
async fn fragments_in(world: &World, region: &Region, blob: BlobId) -> usize {
    let mut count = 0;
    for drive in world.store.drives() {
        if drive.region == *region {
            let ids = world.store.list(drive.id, None, 1000).await.unwrap();
            count += ids.iter().filter(|id| id.blob == blob).count();
        }
    }
    count
}

#[tokio::test]
async fn what_is_written_elsewhere_comes_here_as_the_policy_says() {
    let world = World::from_west().await;
    let before = world.put("before").await;
    copy_to(&world, &["local", WEST], Some("2+1")).await;
    let blob = world.put("film").await;
    assert_eq!(owed_blobs(&world).await, 1);
    let pending = world.metadata.pending_versions(&west(), None, 10).await;
    let pending = pending.unwrap();
    assert_eq!(pending.len(), 1);
    assert_eq!(pending[0].key, b"film");

    rounds(&mut copier(&world)).await;
    for blob in [blob, before] {
        let mut places = places(&world, blob).await;
        let here = places.pop().unwrap();
        assert_eq!(here.placement.region, west());
        assert_eq!(here.placement.layout.to_string(), "2+1");
        assert_eq!(places.pop().unwrap().placement.layout.to_string(), "4+2");
        // Reading the copy needs no other region.
        for drive in &world.store.drives()[..6] {
            world.store.set_state(drive.id, DriveState::Missing, "away");
        }
        assert_reads(&world, here).await;
        for drive in &world.store.drives()[..6] {
            world.store.set_state(drive.id, DriveState::Online, "");
        }
    }
    assert_eq!(owed_blobs(&world).await, 0);
    let lags = world.metadata.lags().await.unwrap();
    assert!(lags.unsearched.iter().all(|it| it.region != west()));
}

#[tokio::test]
async fn a_copy_of_an_object_is_owed_where_its_source_was_not() {
    let world = World::from_west().await;
    let blob = world.put("film").await;
    copy_to(&world, &[WEST], None).await;
    world.copy("film", "again").await;
    assert_eq!(owed_blobs(&world).await, 1);
    rounds(&mut copier(&world)).await;
    assert_eq!(places(&world, blob).await.len(), 2);
    // The blob is already there, so another CopyObject queues nothing.
    world.copy("film", "and again").await;
    assert_eq!(owed_blobs(&world).await, 0);
}

#[tokio::test]
async fn a_copy_that_is_made_meanwhile_neither_weakens_nor_holds_up_its_source() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let default = world.metadata.policy("default").await.unwrap().unwrap();
    // The second policy does not name this region, and needs more drives than the region has.
    for (name, layout, regions) in [("weak", "5+1", 1), ("wide", "8+3", 0)] {
        let mut policy = default.clone();
        (policy.name, policy.rule.layout) = (name.to_owned(), layout.parse().unwrap());
        policy.regions.truncate(regions);
        world.metadata.create_policy(policy).await.unwrap();
        world
            .metadata
            .create_bucket(name, name, None)
            .await
            .unwrap();
    }
    let mut blobs = Vec::new();
    for (bucket, class) in [("weak", None), ("films", Some("WEAK")), ("wide", None)] {
        blobs.push(world.put(bucket).await);
        let copy = CopyObject {
            op: OpId::generate(),
            source: world.version(bucket).await.uid,
            bucket: bucket.to_owned(),
            key: b"copy".to_vec(),
            attributes: Attributes {
                storage_class: class.map(str::to_owned),
                ..Attributes::default()
            },
            condition: Default::default(),
            lock: Default::default(),
            origin: Default::default(),
        };
        world.metadata.copy_object(copy).await.unwrap();
    }
    rounds(&mut copier(&world)).await;
    for blob in blobs {
        let here = places(&world, blob).await.pop().unwrap().placement;
        assert_eq!((here.region, here.layout), (west(), default.rule.layout));
    }
}

#[tokio::test]
async fn a_region_that_can_not_be_read_holds_up_nothing_else() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    for drive in &world.store.drives()[..6] {
        world.store.set_state(drive.id, DriveState::Missing, "away");
    }
    let mut copier = copier(&world);
    rounds(&mut copier).await;
    assert_eq!(owed_blobs(&world).await, 1);
    assert!(
        copier.doing().contains("1 attempts failed"),
        "{}",
        copier.doing()
    );
    assert_eq!(fragments_in(&world, &west(), blob).await, 0);
    for drive in &world.store.drives()[..6] {
        world.store.set_state(drive.id, DriveState::Online, "");
    }
    copier.transfers = Transfers::default();
    rounds(&mut copier).await;
    assert_eq!(owed_blobs(&world).await, 0);
}

#[tokio::test]
async fn what_an_attempt_leaves_that_dies_is_removed_and_the_next_one_is_whole() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    let drives = world.store.drives();
    // A worker begins a copy, writes one fragment and then dies.
    let target = (FragmentIndex(0), drives[6].id);
    let begin = || BeginCopy {
        blob,
        len: 100_000,
        region: west(),
        targets: vec![target],
    };
    let first = world.metadata.begin_copies(vec![begin()]).await.unwrap()[0];
    assert_eq!(first, BeginOutcome::Generation(Generation(1)));
    let second = world.metadata.begin_copies(vec![begin()]).await.unwrap()[0];
    assert_eq!(second, BeginOutcome::Generation(Generation(2)));

    rounds(&mut copier(&world)).await;
    let here = places(&world, blob).await.pop().unwrap();
    assert_eq!(here.placement.generation, Generation(3));
    // A later attempt is told that no copy is needed.
    assert_eq!(
        world.metadata.begin_copies(vec![begin()]).await.unwrap()[0],
        BeginOutcome::Gone
    );
    world.clock.advance_ms(3 * HOUR_MS);
    rounds(&mut repairer(&world)).await;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
    assert_eq!(fragments_in(&world, &west(), blob).await, 6);
    assert_reads(&world, here).await;
}

#[tokio::test]
async fn a_drive_that_fails_owes_a_fragment_and_the_copy_counts() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    let bad = world.store.drives()[8].id;
    world.store.fault(bad, MemoryFault::Commit);
    rounds(&mut copier(&world)).await;
    assert_eq!(places(&world, blob).await.len(), 2);
    assert_eq!(fragments_in(&world, &west(), blob).await, 5);
}

#[tokio::test]
async fn what_was_deleted_is_not_copied_and_is_swept_in_each_region() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let (copied, deleted) = (world.put("copied").await, world.put("deleted").await);
    world.delete("deleted").await;
    rounds(&mut copier(&world)).await;
    assert_eq!(fragments_in(&world, &west(), deleted).await, 0);
    assert_eq!(fragments_in(&world, &west(), copied).await, 6);
    world.delete("copied").await;
    world.clock.advance_ms(3 * HOUR_MS);
    let sweeper = |region| Sweeper::new(world.metadata.clone(), world.blobs.clone(), region);
    rounds(&mut sweeper(west())).await;
    assert_eq!(fragments_in(&world, &west(), copied).await, 0);
    assert_eq!(fragments_in(&world, &world.region, copied).await, 6);
    // The handle covers one region, so a blob stored only in the other region is not its garbage.
    let due = world.metadata.due_garbage(None, 10).await.unwrap();
    assert!(due.is_empty(), "{due:?}");
}

#[tokio::test]
async fn what_a_policy_wants_no_more_is_not_copied() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    copy_to(&world, &[], None).await;
    rounds(&mut copier(&world)).await;
    assert_eq!(places(&world, blob).await.len(), 1);
    assert_eq!(owed_blobs(&world).await, 0);
}

/// Two more fragments are lost than the layout tolerates, so this region can't rebuild them on its
/// own.
#[tokio::test]
async fn what_too_few_fragments_are_left_of_is_made_anew_from_the_other_region() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    rounds(&mut copier(&world)).await;
    let here = places(&world, blob).await.pop().unwrap();
    let lost: Vec<_> = here.fragments().take(4).collect();
    let debts = lost.iter().map(|(drive, fragment)| Debt {
        fragment: fragment.clone(),
        drive: Some(*drive),
        kind: DebtKind::Missing,
    });
    for (drive, fragment) in &lost {
        world.store.lose(*drive, fragment);
    }
    let debts = debts.collect();
    let report = world.metadata.report_debts(ReportDebts { debts });
    report.await.unwrap();
    rounds(&mut repairer(&world)).await;
    assert_eq!(fragments_in(&world, &west(), blob).await, 6);
    for drive in &world.store.drives()[..6] {
        world.store.set_state(drive.id, DriveState::Missing, "away");
    }
    assert_reads(&world, here).await;
}

#[tokio::test]
async fn what_is_still_to_come_is_not_forgotten_by_who_read_an_older_policy() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    let (metadata, region) = (&world.metadata, west());
    metadata.cancel_pending_copy(blob).await.unwrap();
    let forget = || metadata.cancel_unwanted_copies("default", &region);
    forget().await.unwrap();
    assert_eq!(owed_blobs(&world).await, 1);
    copy_to(&world, &[], None).await;
    forget().await.unwrap();
    assert_eq!(owed_blobs(&world).await, 0);
}

#[tokio::test]
async fn what_a_bucket_took_while_its_policy_was_another_one_comes_too() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    world.put("before").await;
    rounds(&mut copier(&world)).await;
    let default = world.metadata.policy("default").await.unwrap().unwrap();
    let alone = Policy {
        name: "alone".to_owned(),
        regions: Vec::new(),
        ..default
    };
    let metadata = &world.metadata;
    metadata.create_policy(alone).await.unwrap();
    metadata.set_bucket_policy("films", "alone").await.unwrap();
    let blob = world.put("meanwhile").await;
    metadata
        .set_bucket_policy("films", "default")
        .await
        .unwrap();
    assert_eq!(metadata.lags().await.unwrap().unsearched.len(), 1);
    rounds(&mut copier(&world)).await;
    assert_eq!(places(&world, blob).await.len(), 2);
}

#[tokio::test]
async fn a_copy_may_take_hours() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let blob = world.put("film").await;
    let begin = BeginCopy {
        blob,
        len: 5 << 30,
        region: west(),
        targets: vec![(FragmentIndex(0), world.store.drives()[6].id)],
    };
    world.metadata.begin_copies(vec![begin]).await.unwrap();
    world.clock.advance_ms(12 * HOUR_MS);
    rounds(&mut repairer(&world)).await;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 1);
    world.clock.advance_ms(5 * HOUR_MS);
    rounds(&mut repairer(&world)).await;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
}

/// The test only takes blobs from the queue and never copies them.
#[tokio::test]
async fn each_is_tried_before_any_is_tried_again() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let mut wanted = Vec::new();
    for number in 0..50 {
        wanted.push(world.put(&format!("film {number}")).await);
    }
    // Additional empty lists make the pages short.
    let mut queues = world.metadata.copy_queues().await.unwrap();
    queues.extend((100..200).map(|bucket| (BucketId(bucket), CopyPriority::Older)));
    let (mut queue, mut taken) = (queue::Queue::default(), Vec::new());
    for passes in 1..=2 {
        queue.set_queues(queues.clone());
        while queue
            .read(&world.metadata, &world.blobs, 0, |_| true)
            .await
            .unwrap()
        {
            for (_, backlog) in queue.lanes() {
                taken.extend(
                    std::iter::from_fn(|| backlog.take(|_| true, |_| true)).map(|(_, it)| it.blob),
                );
            }
        }
        assert_eq!(taken, wanted.repeat(passes));
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(6)).await;
        tokio::time::resume();
    }
}

/// Overwrites an object. Returns the old blob, which was copied to the other region, and the new
/// blob, which was not.
async fn overwritten(world: &World) -> (BlobId, BlobId) {
    copy_to(world, &[WEST], None).await;
    let old = world.put("film").await;
    rounds(&mut copier(world)).await;
    (old, world.put("film").await)
}

/// Advances the clock by some hours and removes all data that is no longer needed.
async fn clean_up(world: &World) {
    world.clock.advance_ms(HOUR_MS);
    rounds(&mut MetadataMaintenance::review_fallbacks(
        world.metadata.clone(),
    ))
    .await;
    rounds(&mut MetadataMaintenance::expire_uploads(
        world.metadata.clone(),
    ))
    .await;
    world.clock.advance_ms(3 * HOUR_MS);
    let (metadata, blobs) = (world.metadata.clone(), world.blobs.clone());
    rounds(&mut Sweeper::new(metadata, blobs, west())).await;
}

#[tokio::test]
async fn a_replaced_version_stays_until_the_new_one_is_there() {
    let world = World::from_west().await;
    let (old, replaced) = overwritten(&world).await;
    let new = world.put("film").await;
    clean_up(&world).await;
    assert_eq!(fragments_in(&world, &west(), old).await, 6);
    rounds(&mut copier(&world)).await;
    clean_up(&world).await;
    assert_eq!(fragments_in(&world, &west(), old).await, 0);
    assert_eq!(fragments_in(&world, &west(), replaced).await, 0);
    assert_eq!(fragments_in(&world, &west(), new).await, 6);
}

#[tokio::test]
async fn what_was_kept_of_a_key_goes_when_it_is_deleted() {
    let world = World::from_west().await;
    let (old, _) = overwritten(&world).await;
    world.delete("film").await;
    // The new object is unrelated to the versions before the deletion.
    world.put("film").await;
    clean_up(&world).await;
    assert_eq!(fragments_in(&world, &west(), old).await, 0);
}

#[tokio::test]
async fn a_lost_object_can_have_the_version_before_again() {
    let world = World::from_west().await;
    let (old, _) = overwritten(&world).await;
    let metadata = &world.metadata;
    // The state before a region is forgotten: no policy names it, and no copies are pending.
    copy_to(&world, &[], None).await;
    metadata
        .cancel_unwanted_copies("default", &west())
        .await
        .unwrap();
    assert_eq!(owed_blobs(&world).await, 0);
    clean_up(&world).await;
    let (bucket, keys) = (
        metadata.bucket("films").await.unwrap().id,
        [b"film".to_vec()],
    );
    let restores = async || {
        let done = metadata
            .restore_lost(bucket, &keys, None, LaterProtection::Keep)
            .await
            .unwrap();
        !done.restored.is_empty()
    };
    assert!(!restores().await);
    let forgotten = metadata.forget_region(world.region.clone(), None).await;
    assert_eq!(forgotten.unwrap().lost, 1);
    clean_up(&world).await;
    let lost = metadata.lost_versions(None, 10).await.unwrap();
    assert_eq!(lost.len(), 1);
    assert!(lost[0].fallback_ms.is_some());
    assert!(restores().await);
    assert!(!restores().await);
    assert!(metadata.lost_versions(None, 10).await.unwrap().is_empty());
    clean_up(&world).await;
    assert_eq!(fragments_in(&world, &west(), old).await, 6);
    assert_eq!(world.version("film").await.size, 100_000);
    assert_reads(&world, places(&world, old).await.pop().unwrap()).await;
}

#[tokio::test]
async fn a_bucket_s_bytes_stay_in_its_regions() {
    let world = World::from_west().await;
    copy_to(&world, &["local", WEST], None).await;
    let metadata = &world.metadata;
    let confine = |region: &Region| metadata.confine_bucket("films", vec![region.clone()]);
    confine(&world.region).await.unwrap();
    world.put("film").await;
    rounds(&mut copier(&world)).await;
    assert_eq!(owed_blobs(&world).await, 0);
    let refused = confine(&west()).await.unwrap_err();
    assert_matches!(refused, MetadataError::BucketNotEmpty);
    let both = vec![west(), world.region.clone()];
    metadata.confine_bucket("films", both).await.unwrap();
    rounds(&mut copier(&world)).await;
    let blob = world.put("another").await;
    assert_eq!(owed_blobs(&world).await, 1);
    rounds(&mut copier(&world)).await;
    assert_eq!(places(&world, blob).await.len(), 2);

    for key in ["film", "another"] {
        world.delete(key).await;
    }
    confine(&west()).await.unwrap();
    let receipt = world.write(BlobId::generate()).await;
    let refused = world.publish(receipt, "elsewhere").await.unwrap_err();
    assert_matches!(refused, MetadataError::Confined);
}

/// A key is overwritten repeatedly, each time before the previous version has reached the other
/// region.
#[tokio::test]
async fn of_many_replaced_versions_the_last_whole_one_stays() {
    let world = World::from_west().await;
    copy_to(&world, &[WEST], None).await;
    let mut replaced = Vec::new();
    for _ in 0..4 {
        replaced.push(world.put("film").await);
        rounds(&mut copier(&world)).await;
    }
    world.put("film").await;
    clean_up(&world).await;
    let mut kept = Vec::new();
    for blob in replaced {
        kept.push(fragments_in(&world, &west(), blob).await);
    }
    assert_eq!(kept, [0, 0, 0, 6]);
}
