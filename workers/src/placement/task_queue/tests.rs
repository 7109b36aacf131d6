//! Tests of a lease holder and a helper that share one database and the same drives.

use std::assert_matches;
use std::sync::Arc;

use holdfast_metadata::Metadata;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::move_tasks::CLAIM_MS;
use holdfast_types::{FragmentIndex, FragmentStore, Generation};

use super::*;
use crate::placement::moves::MOVE_LEASE;
use crate::testing::World;
use crate::worker::{Progress, Worker};

fn mover(world: &World, metadata: Metadata) -> Mover {
    Mover {
        metadata,
        blobs: world.blobs.clone(),
        store: Arc::new(world.store.clone()),
    }
}

fn helper(world: &World) -> MoveWorker {
    let store = Arc::new(world.store.clone());
    MoveWorker::new(world.metadata.clone(), world.blobs.clone(), store)
}

/// Returns a queue that has repaired four of eight damaged blobs, and posted a task with the
/// others.
async fn queue_with_a_posted_task(world: &World, damage: DebtKind) -> TaskQueue {
    let mut task_queue = TaskQueue::new(
        mover(world, world.take_lease(MOVE_LEASE).await),
        "repair",
        Kind::Repair,
    );
    task_queue.is_shared = true;
    for number in 0..8 {
        let blob = world.put(&format!("film {number}")).await;
        let location = world.metadata.placement(blob, Generation(0)).await;
        let location = location.unwrap().unwrap();
        let (drive, fragment) = (
            location.placement.drives[1].unwrap(),
            location.fragment_id(FragmentIndex(1)),
        );
        match damage {
            DebtKind::Corrupt => assert!(world.store.corrupt_block(drive, &fragment, 0)),
            _ => assert!(world.store.lose(drive, &fragment)),
        }
        let debts = vec![Debt {
            fragment,
            drive: Some(drive),
            kind: damage,
        }];
        world
            .metadata
            .report_debts(ReportDebts { debts })
            .await
            .unwrap();
        task_queue.push(Job::new(location, Vec::new()));
    }
    assert_eq!(written(&mut task_queue).await, 4);
    assert_eq!((task_queue.posted.len(), debts(world).await), (1, 4));
    task_queue
}

async fn written(task_queue: &mut TaskQueue) -> u64 {
    let outcomes = task_queue.step().await.unwrap();
    assert!(outcomes.iter().all(|it| it.blocked == 0), "{outcomes:?}");
    outcomes.iter().map(Outcome::written).sum()
}

async fn debts(world: &World) -> usize {
    world.metadata.debts(None, 100).await.unwrap().len()
}

#[tokio::test]
async fn a_helper_repairs_a_task_and_the_holder_counts_it() {
    let world = World::new().await;
    let mut task_queue = queue_with_a_posted_task(&world, DebtKind::Missing).await;
    let mut helper = helper(&world);
    assert_eq!(helper.work().await.unwrap(), Progress::Busy);
    assert_eq!(debts(&world).await, 0);
    assert_eq!(helper.work().await.unwrap(), Progress::Idle);
    assert_eq!(written(&mut task_queue).await, 4);
    assert!(task_queue.is_idle());
}

#[tokio::test]
async fn without_a_helper_the_holder_takes_the_task_back() {
    let world = World::new().await;
    let mut task_queue = queue_with_a_posted_task(&world, DebtKind::Missing).await;
    assert_eq!(written(&mut task_queue).await, 4);
    assert!(task_queue.is_idle() && world.metadata.claim_task().await.unwrap().is_none());
    assert_eq!(debts(&world).await, 0);
}

/// With six drives a corrupt fragment can only be replaced in place.
#[tokio::test]
async fn a_helper_deletes_nothing_and_leaves_such_jobs_to_the_holder() {
    let world = World::new().await;
    let mut task_queue = queue_with_a_posted_task(&world, DebtKind::Corrupt).await;
    helper(&world).work().await.unwrap();
    for debt in world.metadata.debts(None, 100).await.unwrap() {
        let stat = world.store.stat(debt.drive.unwrap(), &debt.fragment).await;
        assert!(stat.is_ok(), "the corrupt fragment is still there");
    }
    assert_eq!(debts(&world).await, 4);
    assert_eq!(written(&mut task_queue).await, 4);
    assert_eq!(debts(&world).await, 0);
}

#[tokio::test]
async fn a_frozen_helper_changes_nothing_once_its_task_is_taken_back_or_the_lease_has_moved() {
    for has_lease_moved in [false, true] {
        let world = World::new().await;
        let mut task_queue = queue_with_a_posted_task(&world, DebtKind::Missing).await;
        let claimed = world.metadata.claim_task().await.unwrap().unwrap();
        assert_eq!(
            written(&mut task_queue).await,
            0,
            "a claimed task is left alone"
        );
        if has_lease_moved {
            world.take_lease(MOVE_LEASE).await;
        } else {
            world.clock.advance_ms(CLAIM_MS + 1);
            task_queue.collect(&mut Vec::new()).await.unwrap();
            assert_eq!(task_queue.returned.len(), 4);
        }
        let frozen = mover(&world, world.metadata.under(&claimed.fence));
        let task = serde_json::from_str(&claimed.jobs).unwrap();
        let late = frozen.run(&task, Role::Helper).await;
        assert_matches!(late, Err(MetadataError::LeaseLost(_)));
        assert_eq!(debts(&world).await, 4);
    }
}
