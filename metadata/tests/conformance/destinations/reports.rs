//! Reports and decisions about copies in regions must match the data that the regions hold.

use std::assert_matches;

use holdfast_metadata::MetadataError;
use holdfast_metadata::buckets::lifecycle::TransitionTime;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind, Detail, VersionSelector, Versioning};
use holdfast_metadata::regions::copying::{CopyPageRequest, QueuedCopy};
use holdfast_metadata::regions::{CommitRequirement, Lag, Replication, StoredBytes};
use holdfast_metadata::repair::{RepairedFragment, SettleDebts};
use holdfast_types::{BlobLocation, DriveId, FragmentIndex, Region};

use super::{West, copy_west, west};
use crate::links::{due, start_mirror};
use crate::world::{HOUR_MS, START_MS, World, complete_of, on_postgres, policy, region};

const DAY_MS: u64 = 24 * HOUR_MS;

/// Creates bucket `b`, whose objects must reach `west` within a minute.
async fn copied_bucket(world: &World) -> West {
    world.bucket("b").await;
    copy_west(world, Vec::new(), Some(60)).await;
    West::of(world).await
}

impl West {
    pub(super) async fn lag(&self) -> Option<Lag> {
        self.0.lags().await.unwrap().owed.pop()
    }

    /// Processes the backlog like the copy worker: cancels unneeded copies and returns the rest.
    async fn wanted(&self) -> Vec<QueuedCopy> {
        let lists = self.0.copy_queues().await.unwrap().into_iter();
        let pages: Vec<_> = lists
            .map(|list| CopyPageRequest { list, after: None })
            .collect();
        let mut owed = self.0.owed_copies(&pages, 100).await.unwrap().concat();
        for copy in owed.iter().filter(|it| !it.is_needed) {
            self.0.cancel_pending_copy(copy.blob).await.unwrap();
        }
        owed.retain(|it| it.is_needed);
        owed
    }

    pub(super) async fn place_of(&self, key: &str) -> BlobLocation {
        let found = self
            .0
            .find("b", key.as_bytes(), &VersionSelector::Current, Some(0));
        found.await.unwrap().first.unwrap().blob
    }

    pub(super) async fn lose_fragments(&self, key: &str, count: usize) {
        let place = self.place_of(key).await;
        let debts = place.fragments().take(count).map(|(drive, fragment)| Debt {
            fragment,
            drive: Some(drive),
            kind: DebtKind::Missing,
        });
        let debts = debts.collect();
        self.0.report_debts(ReportDebts { debts }).await.unwrap();
    }

    pub(super) async fn durable_in(&self, key: &str) -> Vec<Region> {
        let current = VersionSelector::Current;
        let found = self
            .0
            .find_with("b", key.as_bytes(), &current, None, Detail::WithRegions);
        found.await.unwrap().durable_in
    }

    /// Returns the keys that `region plan` lists, and whether each is already lost.
    pub(super) async fn plan(&self, without: &Region) -> Vec<(String, bool)> {
        let bucket = self.0.bucket("b").await.unwrap().id;
        let found = self
            .0
            .versions_only_in(without, bucket, None)
            .await
            .unwrap();
        let versions = found.versions.into_iter();
        versions
            .map(|it| (String::from_utf8(it.key).unwrap(), it.is_lost))
            .collect()
    }

    async fn review_after(&self, world: &World, ms: u64) -> u64 {
        world.clock.advance_ms(ms);
        self.0.review_fallbacks(100).await.unwrap()
    }
}

#[test]
fn a_hot_key_is_copied_and_its_watermark_is_that_of_the_first_write_not_covered() {
    on_postgres(|world| async move {
        let west = copied_bucket(&world).await;
        let write = async |len| {
            world.put("b", "hot", len, "e").await;
            world.clock.advance_ms(1000);
        };
        for len in 1..=5 {
            write(len).await;
        }
        let lens = |wanted: &[QueuedCopy]| wanted.iter().map(|it| it.len).collect::<Vec<_>>();
        world.clock.advance_ms(2000);
        assert_eq!(lens(&west.wanted().await), [1, 5]);
        assert_eq!(west.lag().await.unwrap().blobs, 5);
        west.review_after(&world, HOUR_MS).await;
        write(6).await;
        let wanted = west.wanted().await;
        assert_eq!((wanted[0].len, &wanted[0].key[..]), (1, &b"hot"[..]));
        assert_eq!(west.lag().await.unwrap().oldest_ms, Some(START_MS));

        // The second write is the first that `west` does not cover. Its own bytes are skipped.
        west.receive_blob(&world, wanted[0].places[0].clone()).await;
        west.review_after(&world, 2 * HOUR_MS).await;
        let wanted = west.wanted().await;
        assert_eq!(lens(&wanted), [5, 6]);
        let lag = west.lag().await.unwrap();
        assert_eq!(lag.oldest_ms, Some(START_MS + 1000));
        assert_eq!(lag.overdue_since_ms, Some(START_MS + 61_000));

        west.receive_blob(&world, wanted[0].places[0].clone()).await;
        assert_eq!(
            west.lag().await.unwrap().oldest_ms,
            Some(wanted[1].since_ms)
        );
        west.0.forget_region(region(), None).await.unwrap();
        assert!(west.restores("hot").await);
        assert_eq!(west.place_of("hot").await.len, 5);
    });
}

#[test]
fn a_replaced_version_without_a_source_does_not_hold_up_its_key() {
    on_postgres(|world| async move {
        let west = copied_bucket(&world).await;
        for len in 1..=3 {
            world.put("b", "hot", len, "e").await;
            if len == 1 {
                west.lose_fragments("hot", 3).await;
            }
            world.clock.advance_ms(1000);
        }
        world.clock.advance_ms(2000);
        for _before_and_after_the_review in 0..2 {
            let lens: Vec<_> = west.wanted().await.iter().map(|it| it.len).collect();
            assert_eq!(lens, [2, 3]);
            assert_eq!(west.lag().await.unwrap().oldest_ms, Some(START_MS));
            west.review_after(&world, HOUR_MS).await;
        }
    });
}

#[test]
fn deleting_old_versions_of_a_hot_key_does_not_move_the_watermark() {
    on_postgres(|world| async move {
        let west = copied_bucket(&world).await;
        let enabling = world.metadata.set_versioning("b", Versioning::Enabled);
        enabling.await.unwrap();
        let mut previous = world.put("b", "hot", 1, "e").await.version_id.unwrap();
        for len in 2..=4 {
            world.clock.advance_ms(3000);
            let next = world.put("b", "hot", len, "e").await.version_id.unwrap();
            world.delete_version("b", "hot", &previous).await;
            previous = next;
            let lens: Vec<_> = west.wanted().await.iter().map(|it| it.len).collect();
            assert_eq!(lens, [len]);
            let lag = west.lag().await.unwrap();
            assert_eq!(lag.oldest_ms, Some(START_MS));
        }
        west.receive(&world, "hot").await;
        assert_eq!(west.lag().await, None);
    });
}

#[test]
fn a_plan_does_not_count_on_a_region_that_is_down() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        world.put("b", "k", 100, "e").await;
        copies.receive(&world, "k").await;
        assert_eq!(copies.plan(&region()).await, []);
        world.metadata.region_down(&west()).await.unwrap();
        assert_eq!(copies.plan(&region()).await, [("k".to_owned(), false)]);
        assert_eq!(copies.plan(&west()).await, []);
    });
}

#[test]
fn a_replaced_version_is_not_copied_once_its_key_is_deleted_or_has_arrived() {
    on_postgres(|world| async move {
        let west = copied_bucket(&world).await;
        for key in ["deleted", "deleted", "arrived", "arrived"] {
            world.put("b", key, 1, "e").await;
        }
        world.delete("b", "deleted").await;
        west.receive(&world, "arrived").await;
        world.clock.advance_ms(3000);
        assert_eq!(west.wanted().await, []);
        assert_eq!(west.lag().await, None);
    });
}

#[test]
fn a_copy_with_fewer_than_k_fragments_counts_nowhere() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        let mut small = world.put_of("b", "small", 1, "e");
        let placement = &mut small.blob.as_mut().unwrap().placement;
        placement.layout = "copies:6".parse().unwrap();
        world.metadata.put_object(small).await.unwrap();
        world.put("b", "k", 100, "e").await;
        for (key, parity) in [("small", 5), ("k", 2)] {
            copies.receive(&world, key).await;
            copies.lose_fragments(key, parity).await;
            assert_eq!(copies.durable_in(key).await, [region(), west()]);
        }
        let bucket = world.metadata.bucket("b").await.unwrap();
        let promise = CommitRequirement {
            bytes: StoredBytes::Version(world.current(&bucket, "k").await.unwrap().uid),
            regions: vec![west()],
            least: 1,
            unlisted_parts: Vec::new(),
            policy: bucket.policy,
            destinations: Vec::new(),
        };
        let unkept = async || {
            copies
                .0
                .unmet_requirements(vec![promise.clone()])
                .await
                .unwrap()
                .len()
        };
        assert_eq!((unkept().await, copies.lag().await), (0, None));
        assert_eq!(copies.plan(&region()).await, []);
        assert!(copies.pending().await.is_empty());

        copies.lose_fragments("k", 3).await;
        assert_eq!(copies.durable_in("k").await, [region()]);
        assert_eq!(copies.status("k").await, Some(Replication::Pending));
        assert_eq!(copies.plan(&region()).await, [("k".to_owned(), false)]);
        assert_eq!(unkept().await, 1);
        assert_eq!(copies.pending().await, ["k"]);
        assert_eq!(copies.lag().await.unwrap().oldest_ms, Some(START_MS));

        let place = copies.place_of("k").await;
        assert_eq!(
            copies.0.forget_region(region(), None).await.unwrap().lost,
            1
        );
        let read = copies.0.find("b", b"k", &VersionSelector::Current, Some(0));
        assert_matches!(read.await, Err(MetadataError::Lost));
        let awaited = copies.0.unmet_requirements(vec![promise.clone()]).await;
        assert_matches!(awaited, Err(MetadataError::Lost));

        // One of the fragments is found again.
        let found = SettleDebts {
            blob: place.blob,
            region: west(),
            generation: place.placement.generation,
            settled: vec![RepairedFragment {
                index: FragmentIndex(0),
                from: Some(world.drives[0]),
                to: world.drives[0],
            }],
        };
        copies.0.settle_debts(found).await.unwrap();
        assert_eq!(copies.0.lost_versions(None, 10).await.unwrap(), []);
        assert_eq!(copies.place_of("k").await, place);
    });
}

#[test]
fn a_storage_class_takes_no_region_of_the_bucket_away() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        world.metadata.create_policy(policy("cold")).await.unwrap();
        let mut put = world.put_of("b", "k", 1, "e");
        put.attributes.storage_class = Some("COLD".to_owned());
        world.metadata.put_object(put).await.unwrap();
        assert_eq!(copies.status("k").await, Some(Replication::Pending));
        copies
            .0
            .cancel_unwanted_copies("cold", &west())
            .await
            .unwrap();
        world.clock.advance_ms(61_000);
        let wanted = copies.wanted().await;
        assert!(wanted[0].is_named_by_bucket && wanted[0].policy == "cold");
        assert!(copies.lag().await.unwrap().overdue_since_ms.is_some());
    });
}

#[test]
fn a_write_is_refused_if_removed_drives_leave_it_below_its_quorum() {
    on_postgres(|world| async move {
        // This handle has never seen the drive.
        let other = copied_bucket(&world).await;
        let late = DriveId::generate();
        let put = |key, etag| {
            let mut put = world.put_of("b", key, 1, etag);
            put.blob.as_mut().unwrap().placement.drives[5] = Some(late);
            world.metadata.put_object(put)
        };
        let remove = async |drive| {
            let removed = other
                .0
                .set_drive_duty(drive, &[DriveDuty::InUse], DriveDuty::Removed);
            assert!(removed.await.unwrap());
        };
        put("k", "first").await.unwrap();
        remove(late).await;
        put("k", "safe").await.unwrap();
        remove(world.drives[0]).await;
        assert_matches!(put("k", "unsafe").await, Err(MetadataError::DrivesRemoved));
        let bucket = world.metadata.bucket("b").await.unwrap();
        assert_eq!(world.current(&bucket, "k").await.unwrap().etag, "safe");

        remove(world.drives[1]).await;
        let upload = world.upload("b", "parts").await;
        let part = world.metadata.put_part(world.part_of("b", &upload, 1, 1));
        assert_matches!(part.await, Err(MetadataError::DrivesRemoved));
    });
}

#[test]
fn a_version_of_many_parts_is_listed_once_and_counts_as_lost_everywhere() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        let upload = world.upload("b", "k").await;
        let parts = [
            &world.part("b", &upload, 1, 60).await,
            &world.part("b", &upload, 2, 60).await,
        ];
        let complete = complete_of("b", &upload, &parts);
        world.metadata.complete_upload(complete).await.unwrap();
        let (metadata, blob) = (&copies.0, copies.place_of("k").await.blob);
        assert_eq!(
            metadata
                .pending_versions(&west(), None, 10)
                .await
                .unwrap()
                .len(),
            1
        );

        for lost in [2, 0] {
            assert_eq!(
                metadata.forget_region(region(), None).await.unwrap().lost,
                lost
            );
        }
        let lost = metadata.lost_versions(None, 1).await.unwrap();
        assert_eq!(
            metadata
                .lost_versions(Some(&lost[0].place), 1)
                .await
                .unwrap(),
            []
        );
        assert_eq!(metadata.lags().await.unwrap().lost_versions, 1);
        assert_eq!(copies.plan(&west()).await, [("k".to_owned(), true)]);
        assert!(metadata.audit_blob(blob).await.unwrap().unwrap().is_lost);
        world.delete("b", "k").await;
        assert!(!metadata.audit_blob(blob).await.unwrap().unwrap().is_lost);
    });
}

#[test]
fn a_fallback_is_never_restored_over_a_newer_version() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        for (len, versioning) in [
            (1, None),
            (2, None),
            (3, Some(Versioning::Enabled)),
            (4, Some(Versioning::Suspended)),
        ] {
            if let Some(versioning) = versioning {
                world
                    .metadata
                    .set_versioning("b", versioning)
                    .await
                    .unwrap();
            }
            world.put("b", "k", len, "e").await;
            if versioning != Some(Versioning::Suspended) {
                copies.receive(&world, "k").await;
            }
        }
        copies.0.forget_region(region(), None).await.unwrap();
        let lost = copies.0.lost_versions(None, 10).await.unwrap();
        assert!(lost.len() == 1 && lost[0].fallback_ms.is_some());
        assert!(copies.restores("k").await);
        assert_eq!(copies.place_of("k").await.len, 3);
    });
}

#[test]
fn a_restored_fallback_is_marked_as_not_to_be_mirrored() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        let mirror = start_mirror(&world).await;
        world.put("b", "k", 1, "old").await;
        copies.receive(&world, "k").await;
        world.put("b", "k", 1, "new").await;
        world.changes_after(Default::default(), 2).await;
        let queued = due(&world, &mirror).await.remove(0);
        copies.0.forget_region(region(), None).await.unwrap();
        assert!(copies.restores("k").await);
        let state = copies.0.queued_key_state(mirror.bucket, &queued);
        let (versions, receipts) = state.await.unwrap();
        assert_eq!(versions[0].etag, "old");
        assert!(receipts[&versions[0].uid].is_skipped);
    });
}

#[test]
fn a_fallback_stays_for_a_week_from_when_no_copy_is_wanted() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        world.put("b", "k", 1, "e").await;
        copies.receive(&world, "k").await;
        world.put("b", "k", 2, "e").await;
        copies.review_after(&world, 10 * DAY_MS).await;
        let mut alone = policy("standard");
        alone.generation = 3;
        world.metadata.update_policy(alone).await.unwrap();
        copies
            .0
            .cancel_unwanted_copies("standard", &west())
            .await
            .unwrap();
        // The last of these reviews removes the fallback.
        for days in [1, 6, 2] {
            assert_eq!(copies.review_after(&world, days * DAY_MS).await, 1);
        }
        assert_eq!(copies.review_after(&world, DAY_MS).await, 0);
    });
}

#[test]
fn a_transition_adds_the_regions_of_its_class_and_takes_none_away() {
    on_postgres(|world| async move {
        let copies = copied_bucket(&world).await;
        let metadata = &world.metadata;
        metadata.create_policy(policy("glacier")).await.unwrap();
        let mut far = metadata.policy("standard").await.unwrap().unwrap();
        far.name = "far".to_owned();
        metadata.create_policy(far).await.unwrap();
        for bucket in ["open", "confined"] {
            let created = metadata.create_bucket(bucket, "glacier", None);
            created.await.unwrap();
        }
        metadata
            .confine_bucket("confined", vec![region()])
            .await
            .unwrap();
        for (bucket, class) in [("b", "GLACIER"), ("open", "FAR"), ("confined", "FAR")] {
            world.put(bucket, "k", 10, "e").await;
            let rule = crate::transitions::moves(&[(class, TransitionTime::AtMs(0))]);
            crate::lifecycle::set_rules(metadata, bucket, vec![rule]).await;
        }
        crate::lifecycle::turn(metadata).await;
        copies
            .0
            .cancel_unwanted_copies("glacier", &west())
            .await
            .unwrap();
        let owed = metadata.lags().await.unwrap().owed;
        let owed: Vec<_> = owed
            .iter()
            .map(|it| (it.bucket.as_str(), it.older))
            .collect();
        assert_eq!(owed, [("b", 0), ("open", 1)]);
        assert_eq!(copies.status("k").await, Some(Replication::Pending));

        // The copy that was queued before the transition is checked when it has arrived.
        let check = async || copies.0.due_layout_checks(10).await.unwrap().remove(0);
        assert!(check().await.has_pending_copies && check().await.placed.is_none());
        copies.receive(&world, "k").await;
        assert_eq!(check().await.placed.unwrap().placement.region, west());
    });
}
