//! Tests the order of copies while a *safe point* (a snapshot of which a region must have every
//! object) waits behind a backlog.

use holdfast_metadata::model::Versioning;
use holdfast_metadata::snapshots::{Arrival, RegionAvailability};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];
/// Blob size. Two such blobs fill a new lane.
const LEN: usize = MIB + 4;

async fn write_step(world: &World) -> Vec<BlobId> {
    let mut blobs = Vec::new();
    for key in KEYS {
        world.clock.advance_ms(1000);
        let receipt = world.write_len(BlobId::generate(), LEN).await;
        blobs.push(receipt.blob);
        world.publish(receipt, key).await.unwrap();
    }
    blobs
}

/// Makes a cut, and returns its bucket.
async fn begin_point(world: &World) -> BucketId {
    world.clock.advance_ms(6000);
    let due = world.metadata.due_safe_points().await.unwrap().to_cut;
    world.metadata.begin_safe_points(due.clone()).await.unwrap();
    due[0]
}

async fn has_arrived(world: &World, bucket: BucketId) -> bool {
    let arrival = world.metadata.check_safe_point(bucket, &west()).await;
    arrival.unwrap() == Arrival::Complete
}

/// Writes five training checkpoints to a versioned bucket, with a cut after the fourth. Returns the
/// blobs of the fourth.
async fn backlog() -> (World, BucketId, Vec<BlobId>) {
    let world = world().await;
    let metadata = &world.metadata;
    metadata
        .set_versioning("films", Versioning::Enabled)
        .await
        .unwrap();
    let reach = RegionAvailability {
        regions: [region(EAST), west()].into(),
        ..RegionAvailability::default()
    };
    while !metadata.align_safe_points(&reach).await.unwrap() {}
    let bucket = begin_point(&world).await;
    assert!(has_arrived(&world, bucket).await);
    let mut step = Vec::new();
    for _ in 0..4 {
        step = write_step(&world).await;
    }
    begin_point(&world).await;
    write_step(&world).await;
    (world, bucket, step)
}

/// Runs a copier whose first two copies are stalled, until it has found the blobs of the safe
/// point.
async fn hold_until_point_is_known(copier: &mut Copier) {
    copier.transfers.batches().begins.stall();
    let work = async {
        loop {
            copier.work().await.unwrap();
            if copier.transfers.queue().backlogged_buckets().is_empty() {
                break;
            }
        }
    };
    tokio::time::timeout(DEADLINE, work).await.unwrap();
}

#[tokio::test]
async fn the_objects_of_the_next_point_overtake_older_versions() {
    let (world, bucket, _) = backlog().await;
    // Without a limit, in-memory drives would copy the entire backlog at once.
    limit(&world, EAST, MIB as u64).await;
    let mut copier = copier(&world);
    hold_until_point_is_known(&mut copier).await;
    copier.transfers.batches().begins.resume();
    work_until(&mut copier, async || has_arrived(&world, bucket).await).await;
    // Expect the two copies that had started, the point's three, and a few concurrent with its
    // last. Oldest first would copy twelve.
    let copied = 15 - owed_blobs(&world).await;
    assert!((5..=9).contains(&copied), "{copied}");
    limit(&world, EAST, 1 << 40).await;
    work_until(&mut copier, async || owed_blobs(&world).await == 0).await;
}

#[tokio::test]
async fn the_point_comes_first_and_is_offered_last() {
    let (world, bucket, point) = backlog().await;
    let (metadata, blobs) = (&world.metadata, &world.blobs);
    let mut queue = queue::Queue::default();
    queue.set_queues(metadata.copy_queues().await.unwrap());
    while queue.read(metadata, blobs, 0, |_| true).await.unwrap() {}
    assert_eq!(queue.backlogged_buckets(), [bucket].into());
    let awaited = metadata
        .pending_for_next_safe_point(bucket, 100)
        .await
        .unwrap();
    // The first blob was offered before the point was known.
    queue.prefer(awaited.clone(), blobs, |blob| blob != point[0]);
    let backlog = queue.backlog(&lane::LaneId::Large(region(EAST))).unwrap();
    let offered = backlog.take_least_urgent(|_| true).unwrap();
    assert!(!point.contains(&offered.1.blob));
    backlog.put_back(CopyPriority::Written, awaited[0].clone());
    backlog.put_back(offered.0, offered.1);
    let mut take_all = |has_spare_capacity| {
        let taken = std::iter::from_fn(|| backlog.take(|_| true, |_| has_spare_capacity));
        Vec::from_iter(taken.map(|it| it.1.blob))
    };
    assert_eq!(take_all(false), point);
    assert_eq!(take_all(true).len(), 12);
}
