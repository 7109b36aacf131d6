//! Which object is restored to a key after the loss of a region, and which buckets have a safe
//! point to restore from.

use holdfast_identity::{Account, CannedAcl, ObjectAccess};
use holdfast_metadata::model::{Attributes, Encryption, PolicyRegion, VersionSelector, Versioning};
use holdfast_metadata::snapshots::LaterProtection;
use holdfast_types::{BlobLocation, Region};

use super::{Lab, keys};
use crate::destinations::west;
use crate::object_lock::sql;
use crate::snapshots::{pass, shown, take};
use crate::world::{delete_of, on_postgres, policy, region};

const DAY_MS: u64 = 24 * 3_600_000;

impl Lab {
    /// Writes a second later than the last write, and returns where the bytes are.
    async fn write(&self, key: &str, step: u32) -> BlobLocation {
        self.world.clock.advance_ms(1000);
        self.world.put("b", key, 10, &step.to_string()).await;
        let found = self
            .other
            .0
            .find("b", key.as_bytes(), &VersionSelector::Current, Some(0));
        found.await.unwrap().first.unwrap().blob
    }

    /// Takes a cut that contains the write `step`, and overwrites it so quickly that it is not kept
    /// as a fallback.
    async fn outrun(&self, key: &str, step: u32) -> BlobLocation {
        self.write(key, step - 1).await;
        let blob = self.write(key, step).await;
        self.advance().await;
        self.write(key, step + 1).await;
        self.write(key, step + 2).await;
        pass(&self.world, 6000).await;
        self.world.metadata.review_fallbacks(100).await.unwrap();
        blob
    }

    /// Forgets the first region. The safe point then advances, and its earlier cuts are pruned.
    async fn lose_first_region(&self) {
        self.other.0.save_loss_snapshots(&region()).await.unwrap();
        self.other.0.forget_region(region(), None).await.unwrap();
        for _ in 0..3 {
            self.advance().await;
        }
    }

    async fn make_policy_local(&self) {
        let mut local = self.other.0.policy("standard").await.unwrap().unwrap();
        (local.generation, local.regions) = (local.generation + 1, Vec::new());
        self.world.metadata.update_policy(local).await.unwrap();
        self.advance().await;
    }

    async fn create_class(&self, regions: &[Region]) {
        let mut both = policy("both");
        let named = |region| PolicyRegion {
            region,
            layout: None,
            class: None,
        };
        both.regions = regions.iter().cloned().map(named).collect();
        self.world.metadata.create_policy(both).await.unwrap();
    }

    async fn put_in_class(&self, key: &str) {
        let mut put = self.world.put_of("b", key, 10, "1");
        put.attributes.storage_class = Some("BOTH".to_owned());
        self.world.metadata.put_object(put).await.unwrap();
    }

    async fn points(&self) -> Vec<(String, Region)> {
        let points = self.other.0.safe_points().await.unwrap().into_iter();
        points.map(|it| (it.bucket, it.region)).collect()
    }
}

#[test]
fn a_key_gets_its_newest_survivor_by_either_route_and_as_the_dry_run_says() {
    for uses_snapshot in [false, true] {
        on_postgres(move |world| async move {
            let lab = Lab::new(world).await;
            let (world, other) = (&lab.world, &lab.other);
            lab.put_copied("at-point", "19").await;
            lab.put_copied("in-next-cut", "19").await;
            lab.put_copied("in-fallback", "19").await;
            lab.advance().await;
            let blob = lab.outrun("at-point", 26).await;
            other.receive_blob(world, blob).await;
            lab.advance().await;
            assert_eq!(
                lab.objects().await,
                "at-point=26 in-fallback=19 in-next-cut=19"
            );
            // The next point waits for `at-point`, so it never becomes the point.
            let blob = lab.outrun("in-next-cut", 31).await;
            other.receive_blob(world, blob).await;
            lab.put_copied("in-fallback", "40").await;
            lab.write("in-fallback", 41).await;
            lab.lose_first_region().await;

            let preview = lab.recover(false, "", true).await;
            let mut listed = other.0.lost_versions(None, 10).await.unwrap();
            listed.sort_by(|a, b| a.key.cmp(&b.key));
            assert_eq!(
                Vec::from_iter(listed.iter().map(|it| it.fallback_ms)),
                Vec::from_iter(preview.restored.iter().map(|it| Some(it.written_ms)))
            );
            let lost = Vec::from_iter(listed.into_iter().map(|it| it.key));
            let done = match uses_snapshot {
                true => lab.recover(false, "", false).await,
                false => other
                    .0
                    .restore_lost(lab.bucket.id, &lost, None, LaterProtection::Keep)
                    .await
                    .unwrap(),
            };
            assert_eq!(
                shown(&other.0, "b", None).await,
                "at-point=26 in-fallback=40 in-next-cut=31"
            );
            assert_eq!(done, preview);
        });
    }
}

#[test]
fn a_survivor_keeps_the_protection_of_the_lost_object() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, other, owner) = (&lab.world, &lab.other, Account::first());
        let grant = r#"{"Statement": {"Effect": "Allow", "Condition": {"StringEquals": {"s3:ExistingObjectTag/public": "yes"}}}}"#;
        let settings = format!(
            "INSERT INTO bucket_settings VALUES ({0}, 'bucket_policy', '{grant}'), \
             ({0}, 'ownership_controls', 'null'), ({0}, 'public_access_block', 'null')",
            lab.bucket.id.0
        );
        sql(world, &settings).await;
        let tags = |names: &[&str]| {
            names
                .iter()
                .map(|it| ((*it).to_owned(), "yes".to_owned()))
                .collect()
        };
        let shared = Attributes {
            tags: tags(&["public", "untested"]),
            access: Some(ObjectAccess {
                acl: CannedAcl::PublicRead.acl(&owner, &owner),
                owner,
            }),
            ..Attributes::default()
        };
        for key in ["encrypted", "private"] {
            lab.put_copied(key, "old").await;
        }
        // A row without a checksum is accepted.
        let attributes = serde_json::to_string(&shared).unwrap();
        sql(
            world,
            &format!("UPDATE versions SET attributes = '{attributes}'"),
        )
        .await;
        lab.advance().await;
        for key in ["encrypted", "private"] {
            lab.write(key, 2).await;
        }
        let encrypted = Attributes {
            encryption: Some(Encryption::ServerKey),
            ..Attributes::default()
        };
        let attributes = serde_json::to_string(&encrypted).unwrap();
        sql(
            world,
            &format!("UPDATE versions SET attributes = '{attributes}' WHERE key = 'encrypted'"),
        )
        .await;
        lab.lose_first_region().await;

        let done = lab.recover(false, "", false).await;
        assert_eq!(keys(&done.restored), "private");
        assert_eq!(
            Vec::from_iter(done.failed.iter().map(|it| &it.key)),
            ["encrypted"]
        );
        let restored = world
            .current(&lab.bucket, "private")
            .await
            .unwrap()
            .attributes;
        assert_eq!(
            (restored.tags, restored.access),
            (tags(&["untested"]), None)
        );
        let lost = [b"encrypted".to_vec()];
        let done = other
            .0
            .restore_lost(lab.bucket.id, &lost, None, LaterProtection::Drop);
        assert_eq!(keys(&done.await.unwrap().restored), "encrypted");
        let restored = world.current(&lab.bucket, "encrypted").await.unwrap();
        assert_eq!(restored.attributes.tags, shared.tags);
    });
}

#[test]
fn nothing_comes_back_that_was_deleted_before_the_point_or_is_older_than_it() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, other) = (&lab.world, &lab.other);
        lab.put_copied("recreated", "1").await;
        take(&world.metadata, "b", "last-month").await;
        world.delete("b", "recreated").await;
        other
            .0
            .set_versioning("b", Versioning::Enabled)
            .await
            .unwrap();
        lab.put_copied("purged", "1").await;
        let at_point = world.put("b", "purged", 10, "2").await.version_id;
        other.receive(world, "purged").await;
        lab.advance().await;
        lab.write("recreated", 3).await;
        lab.write("purged", 3).await;
        let purge = delete_of("b", "purged", at_point.as_ref());
        world.metadata.delete_object(purge).await.unwrap();
        lab.lose_first_region().await;

        assert!(!other.restores("recreated").await && !other.restores("purged").await);
        assert_eq!(lab.recover(false, "", false).await.left_deleted, 1);
        assert_eq!(
            keys(&lab.recover(true, "", false).await.undeleted),
            "purged"
        );
        assert_eq!(shown(&other.0, "b", None).await, "purged=2 recreated=3");
    });
}

#[test]
fn a_version_stays_deleted_when_its_marker_is_gone() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, other) = (&lab.world, &lab.other);
        let versioning = |state| other.0.set_versioning("b", state);
        versioning(Versioning::Enabled).await.unwrap();
        lab.put_copied("deleted", "1").await;
        versioning(Versioning::Suspended).await.unwrap();
        world.delete("b", "deleted").await;
        lab.advance().await;
        lab.write("deleted", 2).await;
        versioning(Versioning::Enabled).await.unwrap();
        lab.put_copied("new", "1").await;
        lab.write("new", 2).await;
        lab.lose_first_region().await;
        assert!(!other.restores("deleted").await);
        assert!(other.restores("new").await);
    });
}

#[test]
fn a_second_loss_of_the_first_region_names_a_snapshot_and_ignores_the_earlier_one() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, other) = (&lab.world, &lab.other);
        lab.put_copied("lock", "1").await;
        lab.advance().await;
        for step in [2, 3] {
            lab.write("lost", step).await;
            if step == 3 {
                lab.write("lock", step).await;
            }
            other.0.mark_forgotten(&region()).await.unwrap();
            other.0.save_loss_snapshots(&region()).await.unwrap();
            other.0.forget_region(region(), None).await.unwrap();
            world.clock.advance_ms(2 * DAY_MS);
            if step == 2 {
                world.delete("b", "lock").await;
                for _ in 0..3 {
                    lab.advance().await;
                }
            }
        }
        let points = other.0.loss_points().await.unwrap();
        assert_eq!(
            Vec::from_iter(points.iter().map(|it| it.is_used)),
            [false, true]
        );
        assert!(!other.restores("lock").await);
    });
}

#[test]
fn a_snapshot_is_used_until_another_region_is_lost() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let survivor = &lab.other.0;
        lab.write("lost", 1).await;
        lab.lose_first_region().await;
        let is_used = async || survivor.loss_points().await.unwrap()[0].is_used;
        lab.world.clock.advance_ms(2 * DAY_MS);
        survivor.save_loss_snapshots(&region()).await.unwrap();
        assert!(is_used().await, "a repetition is no new loss");

        // This loss creates no loss snapshot.
        let south = Region::parse("south").unwrap();
        lab.put_copied("elsewhere", "1").await;
        sql(
            &lab.world,
            "UPDATE placements SET region = 'south' WHERE region <> 'west'",
        )
        .await;
        survivor.save_loss_snapshots(&south).await.unwrap();
        assert_eq!(survivor.loss_points().await.unwrap().len(), 1);
        assert!(!is_used().await);
    });
}

#[test]
fn a_storage_class_gives_its_bucket_a_point() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        lab.make_policy_local().await;
        lab.create_class(&[region(), west()]).await;
        lab.world.bucket("local").await;
        lab.world.put("local", "log", 10, "1").await;
        lab.world.put("b", "log", 10, "1").await;
        lab.advance().await;
        assert_eq!(lab.points().await, []);

        lab.put_in_class("step-1").await;
        lab.other.receive(&lab.world, "step-1").await;
        lab.advance().await;
        assert_eq!(
            lab.points().await,
            [region(), west()].map(|it| ("b".to_owned(), it))
        );
        lab.put_in_class("step-2").await;
        lab.world.delete("b", "step-1").await;
        lab.lose_first_region().await;
        assert_eq!(
            keys(&lab.recover(true, "", false).await.undeleted),
            "step-1"
        );
    });
}

#[test]
fn a_backfill_finds_the_classes_of_older_objects_also_after_an_upgrade() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        lab.make_policy_local().await;
        lab.put_in_class("step-1").await;
        lab.create_class(&[west()]).await;
        lab.other.search().await;
        lab.other.receive(&lab.world, "step-1").await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "step-1=1");

        // Simulate the state that release 0.22.0 leaves.
        sql(
            &lab.world,
            "DELETE FROM bucket_settings WHERE name = 'copied_class:both'",
        )
        .await;
        sql(
            &lab.world,
            "DELETE FROM settings WHERE name = 'searched_for_copied_classes'",
        )
        .await;
        lab.advance().await;
        assert_eq!(lab.points().await, []);
        lab.other.search().await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "step-1=1");
    });
}
