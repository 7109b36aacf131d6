//! Tests how a lease holder whose link from another region is saturated shares its copies with
//! another process.

use std::assert_matches;

use holdfast_metadata::repair::move_tasks::CLAIM_MS;

use super::*;
use crate::runner::{Orders, Workers};

/// Blob size. Two such blobs fill a new lane.
const LEN: usize = MIB + 4;

async fn backlog(count: usize) -> (World, Vec<BlobId>, Copier, CopyHelper) {
    let (world, body, mut blobs) = (world().await, random(LEN), Vec::new());
    for _ in 0..count {
        blobs.push(put(&world, &[EAST], &body).await);
    }
    let holder = Copier::new(world.take_lease(COPY_WORKER).await, world.blobs.clone());
    holder.transfers.batches().begins.stall();
    let helper = CopyHelper::new(world.metadata.clone(), &world.blobs, &Workers::new());
    (world, blobs, holder, helper)
}

async fn has_tasks(world: &World) -> bool {
    world
        .metadata
        .pending_queues()
        .await
        .unwrap()
        .contains(&Queue::MoveTasks)
}

/// Lets the holder finish. Returns the number of the successful attempt for each blob.
async fn finish(world: &World, mut holder: Copier, blobs: &[BlobId]) -> Vec<u32> {
    holder.transfers.batches().begins.resume();
    work_until(&mut holder, async || {
        owed_blobs(world).await == 0 && !has_tasks(world).await
    })
    .await;
    rounds(&mut holder).await;
    assert_eq!(holder.stats.blobs, blobs.len() as u64);
    let (body, mut attempts) = (random(LEN), Vec::new());
    for blob in blobs {
        attempts.push(assert_copied(world, *blob, &body).await);
    }
    attempts.sort_unstable();
    attempts
}

#[tokio::test]
async fn a_helper_copies_what_the_holder_can_not_admit_and_the_holder_counts_it() {
    let (world, blobs, mut holder, mut helper) = backlog(6).await;
    work_until(&mut holder, async || {
        let as_a_move = world.metadata.claim_task().await.unwrap();
        assert!(as_a_move.is_none(), "older releases must not claim copies");
        rounds(&mut helper).await;
        owed_blobs(&world).await == 2
    })
    .await;
    assert!(helper.doing().starts_with("4 blobs"), "{}", helper.doing());
    assert_eq!(finish(&world, holder, &blobs).await, [1; 6]);
}

#[tokio::test]
async fn the_holder_takes_back_unclaimed_tasks_and_those_of_a_dead_helper() {
    let (world, blobs, mut holder, _) = backlog(4).await;
    work_until(&mut holder, async || {
        world.metadata.claim_copy_task().await.unwrap().is_some()
    })
    .await;
    world.clock.advance_ms(CLAIM_MS + 1);
    assert_eq!(finish(&world, holder, &blobs).await, [1; 4]);
}

#[tokio::test]
async fn a_pause_of_the_copier_holds_the_tasks_of_its_helpers() {
    let ((world, blobs, mut holder, _), workers) = (backlog(3).await, Workers::new());
    let mut helper = CopyHelper::new(world.metadata.clone(), &world.blobs, &workers);
    work_until(&mut holder, async || has_tasks(&world).await).await;
    helper.work().await.unwrap();
    assert!(helper.doing().contains("1 tasks"), "{}", helper.doing());
    let paused = Orders {
        pace: None,
        paused: true,
    };
    workers.table().remember(COPY_WORKER, paused);
    for _ in 0..5 {
        helper.work().await.unwrap();
    }
    assert!(served(&world, EAST) < 5 * LEN / 2, "only the holder's two");
    workers.table().remember(COPY_WORKER, Orders::default());
    rounds(&mut helper).await;
    assert_eq!(owed_blobs(&world).await, 2);
    assert_eq!(finish(&world, holder, &blobs).await, [1; 3]);
}

#[tokio::test]
async fn a_new_bandwidth_limit_returns_all_copies_to_the_holder() {
    let (world, blobs, mut holder, mut helper) = backlog(3).await;
    work_until(&mut holder, async || has_tasks(&world).await).await;
    limit(&world, EAST, 1 << 30).await;
    rounds(&mut helper).await;
    assert!(
        helper.doing().contains("bandwidth limit"),
        "{}",
        helper.doing()
    );
    assert_eq!(finish(&world, holder, &blobs).await, [1, 1, 2]);
}

#[tokio::test]
async fn nothing_is_offered_under_a_bandwidth_limit() {
    let (world, _, mut holder, _) = backlog(3).await;
    limit(&world, EAST, 1 << 30).await;
    let batches = holder.transfers.batches();
    work_until(&mut holder, async || batches.begins.is_waited_for()).await;
    assert_eq!(
        (holder.transfers.in_progress(), has_tasks(&world).await),
        (2, false)
    );
}

#[tokio::test]
async fn the_only_worker_of_a_region_offers_nothing() {
    for (other_region, in_progress) in [(EAST, 2), (WEST, 3)] {
        let (world, _, mut holder, _) = backlog(3).await;
        for region in [WEST, other_region] {
            let worker = serde_json::json!({
                "id": uuid::Uuid::now_v7(), "role": "worker", "name": "", "version": "0.23.0", "admin_address": "",
                "region": region,
            });
            let worker = serde_json::from_value(worker).unwrap();
            world.metadata.announce(worker).await.unwrap();
        }
        let batches = holder.transfers.batches();
        work_until(&mut holder, async || batches.begins.is_waited_for()).await;
        assert_eq!(holder.transfers.in_progress(), in_progress);
    }
}

#[tokio::test]
async fn a_new_term_fences_the_helpers_and_removes_the_old_tasks() {
    let (world, blobs, mut holder, _) = backlog(4).await;
    work_until(&mut holder, async || has_tasks(&world).await).await;
    let task = world.metadata.claim_copy_task().await.unwrap().unwrap();
    let next = Copier::new(world.take_lease(COPY_WORKER).await, world.blobs.clone());
    let refused = world
        .metadata
        .under(&task.term)
        .settle_copies(Vec::new())
        .await;
    assert_matches!(refused, Err(MetadataError::LeaseLost(_)));
    assert_eq!(finish(&world, next, &blobs).await, [1; 4]);
}
