//! Copies to another region in batches, on the database that regions share.

use std::sync::Arc;

use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::model::{Detail, PolicyRegion, StoredChecksum, VersionSelector};
use holdfast_metadata::placement::reencode::{BeginOutcome, SwitchOutcome};
use holdfast_metadata::regions::copying::{CopyPageRequest, QueuedCopy};
use holdfast_metadata::regions::{BeginCopy, SettleCopy};
use holdfast_types::{DriveId, FragmentIndex, Generation, Placement, Region};

use super::hooks::Watch;
use super::world::{World, complete_of, on_postgres, policy, region};

fn west() -> Region {
    Region::parse("west").unwrap()
}

/// Adds the region `west` to the policy of bucket `b`, and returns a handle for that region.
pub(crate) async fn open_west(world: &World, watch: &Arc<Watch>) -> Metadata {
    let mut policy = policy("standard");
    policy.generation += 1;
    policy.regions.push(PolicyRegion {
        region: west(),
        layout: None,
        class: None,
    });
    world.metadata.update_policy(policy).await.unwrap();
    world.bucket("b").await;
    let (config, clock) = (world.place.config("west"), world.clock.clone());
    Metadata::open_hooked(&config, west(), clock, Some(watch.clone()))
        .await
        .unwrap()
}

pub(crate) async fn owed(world: &World, metadata: &Metadata) -> Vec<QueuedCopy> {
    world.clock.advance_ms(3000);
    let lists = metadata.copy_queues().await.unwrap().into_iter();
    let pages: Vec<_> = lists
        .map(|list| CopyPageRequest { list, after: None })
        .collect();
    metadata.owed_copies(&pages, 100).await.unwrap().concat()
}

/// Builds a request for a two-fragment copy whose first fragment has no drive.
fn begin(owed: &QueuedCopy, drive: DriveId) -> BeginCopy {
    BeginCopy {
        blob: owed.blob,
        len: owed.len,
        region: west(),
        targets: vec![(FragmentIndex(1), drive)],
    }
}

fn settle(owed: &QueuedCopy, drive: DriveId) -> SettleCopy {
    SettleCopy {
        blob: owed.blob,
        to: Placement {
            region: west(),
            generation: Generation(1),
            layout: "copies:2".parse().unwrap(),
            drives: vec![None, Some(drive)],
        },
        debts: vec![(FragmentIndex(0), None)],
    }
}

#[test]
fn a_batch_of_copies_takes_eight_round_trips() {
    on_postgres(|world| async move {
        let (watch, drive) = (Arc::default(), world.drives[0]);
        let metadata = open_west(&world, &watch).await;
        for key in 0..20 {
            world.put("b", &key.to_string(), 10, "e").await;
        }
        watch.reset();
        let all = owed(&world, &metadata).await;
        let begun = metadata.begin_copies(all.iter().map(|it| begin(it, drive)).collect());
        assert_eq!(
            begun.await.unwrap(),
            [BeginOutcome::Generation(Generation(1)); 20]
        );
        let settled = metadata.settle_copies(all.iter().map(|it| settle(it, drive)).collect());
        assert_eq!(settled.await.unwrap(), [SwitchOutcome::Applied; 20]);
        assert_eq!(watch.statements().len(), 8);
        let statements = watch.statements().join("; ").split("; ").count();
        assert!(statements < 30, "{statements} statements for 20 copies");
        assert!(metadata.copy_queues().await.unwrap().is_empty());
        assert_eq!(metadata.stray_count().await.unwrap(), 0);
        metadata.close().await;
    });
}

#[test]
fn a_copy_that_is_refused_does_not_fail_its_batch() {
    on_postgres(|world| async move {
        let metadata = open_west(&world, &Arc::default()).await;
        for key in ["removed", "doomed", "renewed", "never begun"] {
            world.put("b", key, 10, "e").await;
        }
        let all = owed(&world, &metadata).await;
        let begins = [0, 1, 2].map(|at| begin(&all[at], world.drives[at]));
        metadata.begin_copies(begins.to_vec()).await.unwrap();
        metadata
            .set_drive_duty(world.drives[0], &[DriveDuty::InUse], DriveDuty::Removed)
            .await
            .unwrap();
        world.clock.advance_ms(2 * 3_600_000);
        metadata
            .renew_copy(all[2].blob, Generation(1))
            .await
            .unwrap();
        for drive in &world.drives[1..] {
            for stray in metadata.due_strays(*drive, None, 10).await.unwrap() {
                metadata.check_stray(stray).await.unwrap();
            }
        }
        let settles = [0, 1, 3, 2, 2].map(|at| settle(&all[at], world.drives[at]));
        let mut settled = metadata.settle_copies(settles.to_vec()).await.unwrap();
        assert_eq!(settled.pop(), Some(SwitchOutcome::Applied));
        assert_eq!(settled, [SwitchOutcome::Not; 4]);
        // Repeat the command, as after a lost response.
        assert_eq!(
            metadata.settle_copies(settles.to_vec()).await.unwrap(),
            [SwitchOutcome::Not; 5]
        );
        let again = metadata.begin_copies(begins.to_vec()).await.unwrap();
        assert_eq!(
            again,
            [
                BeginOutcome::Gone,
                BeginOutcome::Generation(Generation(2)),
                BeginOutcome::Gone
            ]
        );
        assert_eq!(owed(&world, &metadata).await.len(), 3);
        metadata.close().await;
    });
}

#[test]
fn parts_come_with_their_checksums_and_an_object_is_durable_where_all_are() {
    on_postgres(|world| async move {
        let (watch, drive) = (Arc::default(), world.drives[0]);
        let metadata = open_west(&world, &watch).await;
        let (upload, mut parts) = (world.upload("b", "k").await, Vec::new());
        for number in 1..=2 {
            let mut part = world.part_of("b", &upload, number, 5 << 20);
            part.checksum = Some(StoredChecksum {
                algorithm: "CRC32".to_owned(),
                value: number.to_string(),
                composite: false,
            });
            parts.push(world.metadata.put_part(part).await.unwrap());
        }
        let complete = complete_of("b", &upload, &[&parts[0], &parts[1]]);
        world.metadata.complete_upload(complete).await.unwrap();
        let all = owed(&world, &metadata).await;
        for (part, durable_in) in [vec![region()], vec![region(), west()]].iter().enumerate() {
            let copy = &all[part];
            assert_eq!(
                (&copy.key[..], &copy.checksum),
                (&b"k"[..], &parts[part].checksum)
            );
            metadata
                .begin_copies(vec![begin(copy, drive)])
                .await
                .unwrap();
            metadata
                .settle_copies(vec![settle(copy, drive)])
                .await
                .unwrap();
            for at in [None, Some(0), Some(6 << 20)] {
                watch.reset();
                let found = metadata.find_with(
                    "b",
                    b"k",
                    &VersionSelector::Current,
                    at,
                    Detail::WithRegions,
                );
                assert_eq!(found.await.unwrap().durable_in, *durable_in);
                assert_eq!(watch.statements().len(), 1);
            }
        }
        metadata.close().await;
    });
}
