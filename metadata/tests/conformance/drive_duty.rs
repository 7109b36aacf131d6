//! Drive duties and worker settings: a draining or removed drive gets no new fragments, no repair
//! settles on a drive that was removed meanwhile, and worker settings survive a restart.

use std::assert_matches;

use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::drives::{
    DriveDuty, DriveFragmentTotals, WorkerSettings, WorkerSettingsChange,
};
use holdfast_metadata::cluster::membership::Membership;
use holdfast_metadata::command::{GARBAGE_GRACE, ReportDebts};
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::{
    RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement, StrayDecision,
};
use holdfast_types::{
    BlobId, Drive, DriveClass, DriveId, DriveState, FragmentId, FragmentIndex, Generation,
};

use super::invariants;
use super::world::{World, region};

super::on_both! {
    a_drive_that_is_drained_gets_nothing_new,
    nobody_settles_on_a_drive_that_was_removed,
    what_a_write_left_elsewhere_is_a_stray,
    orders_are_remembered,
    the_membership_follows_each_change_of_a_drive,
    a_drive_keeps_its_class_whoever_reports_its_state,
}

const ALL: [DriveDuty; 2] = [DriveDuty::InUse, DriveDuty::Draining];

fn described(id: DriveId) -> Drive {
    Drive {
        id,
        region: region(),
        zone: "z".to_owned(),
        node: "n".to_owned(),
        class: DriveClass::DEFAULT,
        state: DriveState::Online,
        reason: String::new(),
        path: format!("/d/{id}"),
        capacity_bytes: 1,
        free_bytes: 1,
        reserve_bytes: 0,
    }
}

async fn reserve(world: &World, blob: BlobId, drive: DriveId) -> Reservation {
    let reserve = ReserveTargets {
        blob,
        region: region(),
        generation: Generation(0),
        targets: vec![(FragmentIndex(2), drive)],
    };
    world.metadata.reserve_targets(reserve).await.unwrap()
}

async fn settle(world: &World, blob: BlobId, from: DriveId, to: DriveId) -> Settlement {
    let settled = RepairedFragment {
        index: FragmentIndex(2),
        from: Some(from),
        to,
    };
    let settle = SettleDebts {
        blob,
        region: region(),
        generation: Generation(0),
        settled: vec![settled],
    };
    world.metadata.settle_debts(settle).await.unwrap()
}

async fn duty(world: &World, drive: DriveId) -> DriveDuty {
    let records = world.metadata.drive_records().await.unwrap();
    let found = records.into_iter().find(|record| record.id == drive);
    found.unwrap().duty
}

async fn put(world: &World, key: &str) -> BlobId {
    let put = world.put_of("b", key, 100, "e");
    let blob = put.blob.as_ref().unwrap().id;
    world.metadata.put_object(put).await.unwrap();
    blob
}

async fn a_drive_that_is_drained_gets_nothing_new(world: World) {
    world.bucket("b").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    let drives = vec![described(old), described(new)];
    world.metadata.upsert_drives(drives).await.unwrap();
    let blob = put(&world, "k").await;
    let on_old = world.metadata.placed_on(old).await.unwrap();
    assert_eq!((on_old.fragments, on_old.bytes > 0), (1, true));

    let set = |drive, from: &'static [DriveDuty], to| {
        let metadata = world.metadata.clone();
        async move { metadata.set_drive_duty(drive, from, to).await }
    };
    assert!(set(new, &ALL, DriveDuty::Draining).await.unwrap());
    assert_eq!(duty(&world, new).await, DriveDuty::Draining);
    let refused = Reservation::Applied(vec![false]);
    assert_eq!(reserve(&world, blob, new).await, refused);
    assert!(set(new, &ALL, DriveDuty::InUse).await.unwrap());
    assert_eq!(
        reserve(&world, blob, new).await,
        Reservation::Applied(vec![true])
    );

    // The old drive's fragment moves without ever having a debt.
    assert!(set(old, &ALL, DriveDuty::Draining).await.unwrap());
    let moved = settle(&world, blob, old, new).await;
    assert_eq!(moved, Settlement::Applied(vec![true]));
    assert_eq!(
        world.metadata.placed_on(old).await.unwrap(),
        DriveFragmentTotals::default()
    );
    assert_eq!(world.metadata.placed_on(new).await.unwrap(), on_old);

    assert!(
        set(old, &[DriveDuty::Draining], DriveDuty::Removed)
            .await
            .unwrap()
    );
    assert!(
        !set(old, &ALL, DriveDuty::InUse).await.unwrap(),
        "it is for good"
    );
    let known = world.metadata.drives().await.unwrap();
    assert!(known.iter().all(|drive| drive.id != old));
    assert_eq!(
        world.metadata.stray_count().await.unwrap(),
        0,
        "nobody can delete there"
    );
    let nobody = set(DriveId::generate(), &ALL, DriveDuty::Draining).await;
    assert_matches!(nobody, Err(MetadataError::NotFound(_)));
    invariants::check(&world).await;
}

async fn nobody_settles_on_a_drive_that_was_removed(world: World) {
    world.bucket("b").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    let blob = put(&world, "k").await;
    let debt = Debt {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(0),
            index: FragmentIndex(2),
        },
        drive: Some(old),
        kind: DebtKind::Missing,
    };
    let report = ReportDebts { debts: vec![debt] };
    world.metadata.report_debts(report).await.unwrap();
    assert_eq!(
        reserve(&world, blob, new).await,
        Reservation::Applied(vec![true])
    );
    let gone = world.metadata.set_drive_duty(new, &ALL, DriveDuty::Removed);
    assert!(gone.await.unwrap());
    let refused = Settlement::Applied(vec![false]);
    assert_eq!(settle(&world, blob, old, new).await, refused);
    assert_eq!(
        world.metadata.totals().await.unwrap().debts,
        1,
        "it is owed still"
    );

    // A repair that moves a fragment off a removed drive leaves no stray there.
    let gone = world.metadata.set_drive_duty(old, &ALL, DriveDuty::Removed);
    assert!(gone.await.unwrap());
    let third = DriveId::generate();
    assert_eq!(
        reserve(&world, blob, third).await,
        Reservation::Applied(vec![true])
    );
    let moved = settle(&world, blob, old, third).await;
    assert_eq!(moved, Settlement::Applied(vec![true]));
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
    let placed = world.metadata.placement(blob, Generation(0)).await.unwrap();
    assert_eq!(placed.unwrap().placement.drives[2], Some(third));
    let past = world.metadata.placement(blob, Generation(1)).await.unwrap();
    assert!(past.is_none());
    invariants::check(&world).await;
}

async fn what_a_write_left_elsewhere_is_a_stray(world: World) {
    world.bucket("b").await;
    let late = DriveId::generate();
    let mut one = world.put_of("b", "k", 100, "e");
    let blob = one.blob.as_mut().unwrap();
    blob.strays = vec![(FragmentIndex(3), late)];
    world.metadata.put_object(one).await.unwrap();
    assert_eq!(world.metadata.stray_count().await.unwrap(), 1);
    let due = world.metadata.due_strays(late, None, 10).await.unwrap();
    assert!(due.is_empty(), "its writer may still be at it");
    world.clock.advance_ms(GARBAGE_GRACE.as_millis() as u64);
    let due = world.metadata.due_strays(late, None, 10).await.unwrap();
    assert_eq!(due.len(), 1);
    let verdict = world.metadata.check_stray(due[0].clone()).await.unwrap();
    assert_eq!(verdict, StrayDecision::Doomed);
    invariants::check(&world).await;
}

async fn orders_are_remembered(world: World) {
    assert!(world.metadata.worker_orders().await.unwrap().is_empty());
    let orders = |name: &str, pace_percent, paused| WorkerSettings {
        name: name.to_owned(),
        pace_percent,
        paused,
    };
    for (name, pace_percent, paused) in [
        ("copy", Some(5), Some(true)),
        ("copy", None, Some(false)),
        ("repair", Some(9), Some(true)),
        ("repair", Some(0), None),
        ("scrub", Some(5), Some(true)),
        ("scrub", Some(7), None),
    ] {
        let change = WorkerSettingsChange {
            name: name.to_owned(),
            pace_percent,
            paused,
        };
        world.metadata.put_worker_settings(change).await.unwrap();
    }
    assert_eq!(
        world.metadata.worker_orders().await.unwrap(),
        [
            orders("copy", Some(5), false),
            orders("repair", None, true),
            orders("scrub", Some(7), true)
        ]
    );
}

async fn a_drive_keeps_its_class_whoever_reports_its_state(world: World) {
    let (metadata, id) = (&world.metadata, DriveId::generate());
    let nvme: DriveClass = "nvme".parse().unwrap();
    let fast = Drive {
        class: nvme,
        ..described(id)
    };
    let recorded = async || {
        let mut records = metadata.drive_records().await.unwrap().into_iter();
        let drive = records.find(|it| it.id == id).unwrap().drive.unwrap();
        assert!(metadata.drives().await.unwrap().contains(&drive));
        drive
    };

    metadata.upsert_drives(vec![fast.clone()]).await.unwrap();
    metadata.upsert_drives(vec![described(id)]).await.unwrap();
    assert_eq!(recorded().await, fast);
    metadata
        .set_drive_class(id, DriveClass::DEFAULT)
        .await
        .unwrap();
    metadata.upsert_drives(vec![fast]).await.unwrap();
    assert_eq!(recorded().await, described(id));
}

async fn assert_refreshed(world: &World, known: &mut Membership) {
    let mut records = world.metadata.drive_records().await.unwrap();
    records.sort_by_key(|record| record.id);
    // The second time the digest is unchanged.
    for _ in 0..2 {
        world.metadata.refresh_membership(known).await.unwrap();
        assert_eq!(known.drives, records);
    }
}

async fn the_membership_follows_each_change_of_a_drive(world: World) {
    let (metadata, id) = (&world.metadata, DriveId::generate());
    let mut known = Membership::default();
    assert_refreshed(&world, &mut known).await;
    for free_bytes in [1, 0] {
        let drive = Drive {
            free_bytes,
            ..described(id)
        };
        metadata.upsert_drives(vec![drive]).await.unwrap();
        assert_refreshed(&world, &mut known).await;
    }
    let nvme: DriveClass = "nvme".parse().unwrap();
    metadata.set_drive_class(id, nvme).await.unwrap();
    assert_refreshed(&world, &mut known).await;
    metadata
        .set_drive_duty(id, &ALL, DriveDuty::Draining)
        .await
        .unwrap();
    assert_refreshed(&world, &mut known).await;
}
