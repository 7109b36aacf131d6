//! Tests that blobs follow the storage classes of their owners, and that jobs choose the same
//! layouts.

use holdfast_metadata::buckets::lifecycle::{
    LifecycleChange, LifecycleFilter, LifecycleRule, LifecycleRules, Transition, TransitionTime,
};
use holdfast_metadata::command::{CopyObject, WriteCondition};
use holdfast_metadata::model::{Attributes, LockState, OpId, Origin, Policy};
use holdfast_metadata::placement::reencode::JobKind;
use holdfast_metadata::snapshots::{NewSnapshot, SnapshotName};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{FailureDomain, FragmentStore as _, SizeRule};

use super::{assert_clean, assert_reads, job, layout_of, placed, reencoder, start};
use crate::cleanup::lifecycle::Lifecycle;
use crate::cleanup::sweep::Sweeper;
use crate::testing::{HOUR_MS, World, rounds};
use crate::worker::Worker as _;

fn policy(name: &str, layout: &str) -> Policy {
    let rule = SizeRule::new(layout.parse().unwrap());
    Policy::new(name.to_owned(), rule, FailureDomain::Drive)
}

async fn define(world: &World, name: &str, layout: &str) {
    let created = world.metadata.create_policy(policy(name, layout));
    created.await.unwrap();
}

/// Transitions all keys with this prefix to `class` through a lifecycle rule.
async fn transition(world: &World, prefix: &str, class: &str) {
    let rule = LifecycleRule {
        id: "r".to_owned(),
        filter: LifecycleFilter {
            prefix: prefix.to_owned(),
            ..LifecycleFilter::default()
        },
        expiration: None,
        noncurrent: None,
        abort_upload_days: None,
        transitions: vec![Transition {
            storage_class: class.to_owned(),
            time: TransitionTime::AtMs(0),
            at_least_bytes: 0,
        }],
    };
    let change = LifecycleChange {
        rules: LifecycleRules(vec![rule]),
        document: String::new(),
    };
    let set = world.metadata.set_lifecycle("films", Some(change));
    set.await.unwrap();
    rounds(&mut Lifecycle::new(world.metadata.clone()).0).await;
}

async fn copy(world: &World, from: &str, to: &str, class: Option<&str>) {
    let copy = CopyObject {
        op: OpId::generate(),
        source: world.version(from).await.uid,
        bucket: "films".to_owned(),
        key: to.as_bytes().to_vec(),
        attributes: Attributes {
            storage_class: class.map(str::to_owned),
            ..Attributes::default()
        },
        condition: WriteCondition::default(),
        lock: LockState::default(),
        origin: Origin::default(),
    };
    world.metadata.copy_object(copy).await.unwrap();
}

async fn moved_by_a_job(world: &World) -> u64 {
    start(world, "", JobKind::Reencode).await;
    rounds(&mut reencoder(world)).await;
    job(world).await.progress.moved.blobs
}

#[tokio::test]
async fn a_transition_moves_the_blob_to_the_policy_of_its_class() {
    let world = World::new().await;
    define(&world, "glacier", "5+1").await;
    let (cold, hot) = (world.put("old/a").await, world.put("new/a").await);
    transition(&world, "old/", "GLACIER").await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!(layout_of(&world, cold).await, "5+1");
    assert_eq!(layout_of(&world, hot).await, "4+2");
    assert_eq!(world.metadata.pending_layout_checks().await.unwrap(), 0);
    assert_eq!(moved_by_a_job(&world).await, 0);
    assert_reads(&world, cold).await;
    assert_clean(&world, &[cold, hot]).await;
}

#[tokio::test]
async fn a_blob_moves_to_another_drive_class_in_the_same_layout() {
    let mut drives = MemoryStore::with_drives(12, 1).drives();
    for drive in &mut drives[6..] {
        drive.class = "hdd".parse().unwrap();
    }
    let world = World::over(MemoryStore::new(drives.clone())).await;
    let on_disks = async |blob| {
        let on = placed(&world, blob).await.placement.drives;
        drives[6..]
            .iter()
            .filter(|it| on.contains(&Some(it.id)))
            .count()
    };
    let mut glacier = policy("glacier", "4+2");
    glacier.class = "hdd".parse().unwrap();
    world.metadata.create_policy(glacier).await.unwrap();
    let (cold, hot) = (world.put("old/a").await, world.put("new/a").await);
    transition(&world, "old/", "GLACIER").await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!((on_disks(cold).await, on_disks(hot).await), (6, 0));
    assert_eq!(moved_by_a_job(&world).await, 0);

    let mut default = world.metadata.policy("default").await.unwrap().unwrap();
    default.generation += 1;
    default.class = "hdd".parse().unwrap();
    world.metadata.update_policy(default).await.unwrap();
    assert_eq!(moved_by_a_job(&world).await, 1);
    let planned = job(&world).await.progress.planned;
    assert_eq!(Vec::from_iter(planned.keys()), ["4+2 -> 4+2 on hdd"]);
    assert_eq!(on_disks(hot).await, 6);
    assert_reads(&world, cold).await;
    assert_clean(&world, &[cold, hot]).await;
}

#[tokio::test]
async fn a_class_without_a_policy_moves_nothing_until_it_is_defined_and_re_encoded() {
    let world = World::new().await;
    let blob = world.put("a").await;
    transition(&world, "", "DEEP_ARCHIVE").await;
    assert_eq!(world.metadata.pending_layout_checks().await.unwrap(), 0);
    define(&world, "deep-archive", "5+1").await;
    assert_eq!(moved_by_a_job(&world).await, 1);
    assert_eq!(layout_of(&world, blob).await, "5+1");
}

#[tokio::test]
async fn a_shared_blob_follows_its_hottest_owner() {
    let world = World::new().await;
    define(&world, "standard-ia", "3+2").await;
    define(&world, "glacier", "5+1").await;
    let blob = world.put("a-cold").await;
    copy(&world, "a-cold", "b-warm", Some("STANDARD_IA")).await;
    copy(&world, "a-cold", "c-hot", None).await;
    transition(&world, "a-", "GLACIER").await;
    let mut worker = reencoder(&world);
    let mut sweeper = Sweeper::new(
        world.metadata.clone(),
        world.blobs.clone(),
        world.region.clone(),
    );
    for (layout, deleted) in [
        ("4+2", Some("c-hot")),
        ("3+2", Some("b-warm")),
        ("5+1", None),
    ] {
        rounds(&mut worker).await;
        assert_eq!(layout_of(&world, blob).await, layout);
        assert_eq!(
            moved_by_a_job(&world).await,
            0,
            "a job agrees with {layout}"
        );
        if let Some(key) = deleted {
            world.delete(key).await;
            world.clock.advance_ms(2 * HOUR_MS);
            rounds(&mut sweeper).await;
        }
    }
    copy(&world, "a-cold", "d-restored", None).await;
    rounds(&mut worker).await;
    assert_eq!(layout_of(&world, blob).await, "4+2");
    assert_reads(&world, blob).await;
    assert_clean(&world, &[blob]).await;
}

#[tokio::test]
async fn a_hotter_copy_does_not_lower_the_redundancy_of_its_source() {
    let world = World::new().await;
    define(&world, "reduced-redundancy", "5+1").await;
    define(&world, "glacier", "3+3").await;
    let blob = world.put("a").await;
    transition(&world, "a", "GLACIER").await;
    rounds(&mut reencoder(&world)).await;
    copy(&world, "a", "b", Some("REDUCED_REDUNDANCY")).await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!(moved_by_a_job(&world).await, 0);
    assert_eq!(layout_of(&world, blob).await, "3+3");
}

#[tokio::test]
async fn in_a_bucket_with_a_snapshot_only_a_job_lowers_the_redundancy() {
    let world = World::new().await;
    define(&world, "onezone-ia", "5+1").await;
    define(&world, "glacier", "3+2").await;
    let (weaker, equal) = (world.put("a").await, world.put("b").await);
    let snapshot = NewSnapshot {
        buckets: vec!["films".to_owned()],
        name: SnapshotName::parse("v1").unwrap(),
        locked_until_ms: None,
        regions: Vec::new(),
    };
    world.metadata.create_snapshot(snapshot).await.unwrap();
    transition(&world, "a", "ONEZONE_IA").await;
    transition(&world, "b", "GLACIER").await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!(layout_of(&world, weaker).await, "4+2");
    assert_eq!(layout_of(&world, equal).await, "3+2");
    assert_eq!(moved_by_a_job(&world).await, 1);
    assert_eq!(layout_of(&world, weaker).await, "5+1");
}

#[tokio::test]
async fn a_blob_is_raised_to_the_parity_that_a_colder_owner_needs() {
    let world = World::new().await;
    define(&world, "deep-archive", "3+3").await;
    let blob = world.put("a").await;
    copy(&world, "a", "b", Some("DEEP_ARCHIVE")).await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!(layout_of(&world, blob).await, "3+3");
    assert_eq!(moved_by_a_job(&world).await, 0);
}

#[tokio::test]
async fn a_shared_blob_moves_only_where_each_owners_failure_domain_is_protected() {
    let world = World::new().await;
    let across_zones = Policy {
        protect: FailureDomain::Zone,
        ..policy("deep-archive", "4+2")
    };
    world.metadata.create_policy(across_zones).await.unwrap();
    define(&world, "glacier", "3+2").await;
    let (shared, alone) = (world.put("a1").await, world.put("a2").await);
    copy(&world, "a1", "b", Some("DEEP_ARCHIVE")).await;
    transition(&world, "a", "GLACIER").await;
    rounds(&mut reencoder(&world)).await;
    assert_eq!(layout_of(&world, shared).await, "4+2");
    assert_eq!(layout_of(&world, alone).await, "3+2");
}

#[tokio::test]
async fn a_layout_that_needs_more_drives_waits_and_holds_up_no_other() {
    let world = World::new().await;
    define(&world, "glacier", "8+3").await;
    define(&world, "standard-ia", "3+2").await;
    let (waiting, other) = (world.put("a").await, world.put("b").await);
    transition(&world, "a", "GLACIER").await;
    copy(&world, "b", "b", Some("STANDARD_IA")).await;
    let mut worker = reencoder(&world);
    rounds(&mut worker).await;
    assert_eq!(layout_of(&world, waiting).await, "4+2");
    assert_eq!(layout_of(&world, other).await, "3+2");
    let doing = worker.doing();
    assert!(
        doing.contains("1 blobs queued") && doing.contains("drives"),
        "{doing}"
    );

    let narrower = Policy {
        generation: 2,
        ..policy("glacier", "5+1")
    };
    world.metadata.update_policy(narrower).await.unwrap();
    world.clock.advance_ms(HOUR_MS);
    rounds(&mut worker).await;
    assert_eq!(layout_of(&world, waiting).await, "5+1");
    assert!(!worker.doing().contains("queued"));
}
