//! Safe points: how they advance, what they hold, what they don't block, and the recovery from them.

mod losses;

use std::assert_matches;

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{Bucket, Detail, Quota, Versioning};
use holdfast_metadata::regions::destinations::ObjectFilter;
use holdfast_metadata::snapshots::{
    Arrival, HistorySettings, LaterProtection, Point, Recovered, Recovery, RegionAvailability,
    RestoredObject, SafePoint,
};

use super::{name, pass, settle, shown, snapshot_names, take};
use crate::destinations::{West, copy_west, west};
use crate::object_lock::sql;
use crate::world::{World, on_postgres, region};

const IN_WEST: fn() -> Point = || Point::SafeIn(west());

fn keys(objects: &[RestoredObject]) -> String {
    let keys = objects.iter().map(|it| String::from_utf8_lossy(&it.key));
    Vec::from_iter(keys).join(" ")
}

/// Bucket `b`, which is copied to the west.
struct Lab {
    world: World,
    other: West,
    bucket: Bucket,
    reach: RegionAvailability,
}

impl Lab {
    async fn new(world: World) -> Self {
        let (bucket, other) = (world.bucket("b").await, West::of(&world).await);
        copy_west(&world, Vec::new(), None).await;
        let reach = RegionAvailability {
            regions: [region(), west()].into(),
            ..RegionAvailability::default()
        };
        let lab = Self {
            world,
            other,
            bucket,
            reach,
        };
        lab.advance().await;
        lab
    }

    /// Advances the clock past the cut interval, and runs the workers.
    async fn advance(&self) {
        let metadata = &self.world.metadata;
        pass(&self.world, 6000).await;
        while !metadata.align_safe_points(&self.reach).await.unwrap() {}
        let due = metadata.due_safe_points().await.unwrap();
        metadata.begin_safe_points(due.to_cut).await.unwrap();
        for (bucket, region, _) in metadata.due_safe_points().await.unwrap().arriving {
            while metadata.check_safe_point(bucket, &region).await.unwrap() == Arrival::Unchecked {}
        }
        settle(&self.world).await;
    }

    async fn put_copied(&self, key: &str, etag: &str) {
        self.world.put("b", key, 10, etag).await;
        self.other.receive(&self.world, key).await;
    }

    async fn point(&self) -> SafePoint {
        self.world.metadata.safe_points().await.unwrap().remove(0)
    }

    /// Runs the workers. Returns the bytes of the user's history, whether it is full, and the bytes
    /// that only the point keeps.
    async fn totals(&self) -> (u64, bool, u64) {
        self.advance().await;
        let history = self.world.metadata.history(&self.bucket).await.unwrap();
        let point = self.point().await;
        (history.kept.bytes, history.is_full, point.kept.bytes)
    }

    async fn objects(&self) -> String {
        shown(&self.world.metadata, "b", Some(&IN_WEST())).await
    }

    async fn recover(&self, undeletes: bool, prefix: &str, is_dry_run: bool) -> Recovered {
        let snapshot = name(&self.other.0.loss_points().await.unwrap()[0].snapshot);
        let recovery = Recovery {
            snapshot,
            prefix: prefix.to_owned(),
            undeletes,
            is_dry_run,
            principal: None,
            protection: LaterProtection::Keep,
        };
        let bucket = self.other.0.bucket("b").await.unwrap();
        let recovered = self.other.0.recover_objects(&bucket, &recovery, None);
        recovered.await.unwrap()
    }
}

#[test]
fn a_point_advances_although_each_checkpoint_is_deleted_before_it_is_copied() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, metadata) = (&lab.world, &lab.world.metadata);
        assert_eq!(lab.objects().await, "");
        world.put("b", "step-1", 10, "1").await;
        let found = metadata
            .find_at(&lab.bucket, None, b"step-1", Some(0), Detail::Plain)
            .await;
        let first = found.unwrap().first.unwrap().blob;
        lab.advance().await;
        world.put("b", "step-2", 10, "2").await;
        world.delete("b", "step-1").await;
        lab.advance().await;
        let waiting = lab.point().await;
        assert_eq!(
            (waiting.waits_for.unwrap(), waiting.kept.bytes),
            (b"step-1".to_vec(), 10)
        );
        assert_eq!(lab.objects().await, "");

        lab.other.0.cancel_pending_copy(first.blob).await.unwrap();
        lab.other.receive_blob(world, first).await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "step-1=1");
        lab.other.receive(world, "step-2").await;
        lab.advance().await;
        assert_eq!(
            (lab.objects().await.as_str(), lab.point().await.kept.bytes),
            ("step-2=2", 0)
        );
        assert_eq!(metadata.histories("", 10).await.unwrap(), []);
        assert!(snapshot_names(world, &lab.bucket).await.is_empty());
    });
}

#[test]
fn the_copier_is_told_the_pending_blobs_of_the_next_point() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let awaited = async |limit| {
            let owed = lab
                .other
                .0
                .pending_for_next_safe_point(lab.bucket.id, limit)
                .await;
            Vec::from_iter(owed.unwrap().iter().map(|it| (it.len, it.is_needed)))
        };
        for (key, len) in [("z", 1), ("a", 2), ("z", 3), ("copied", 4)] {
            lab.world.put("b", key, len, "1").await;
            pass(&lab.world, 1000).await;
        }
        lab.other.receive(&lab.world, "copied").await;
        assert_eq!(awaited(10).await, [], "no cut is on its way");
        lab.advance().await;
        lab.world.put("b", "z", 5, "2").await;
        lab.world.put("b", "later", 6, "2").await;
        lab.world.delete("b", "a").await;
        assert_eq!(awaited(10).await, [(2, true), (3, true)]);
        assert_eq!(awaited(1).await, [(2, true)]);
    });
}

#[test]
fn an_idle_bucket_gets_no_cut_and_its_point_ages_only_from_the_next_write() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let metadata = &lab.world.metadata;
        pass(&lab.world, 60_000).await;
        let due = metadata.due_safe_points().await.unwrap();
        assert!(due.to_cut.is_empty() && due.arriving.is_empty());
        let written_ms = metadata.now_ms();
        let is_just_before =
            |point: SafePoint| (written_ms - 3000..=written_ms).contains(&point.as_of_ms.unwrap());
        assert!(is_just_before(lab.point().await));
        lab.world.put("b", "a", 10, "1").await;
        pass(&lab.world, 20_000).await;
        assert!(is_just_before(lab.point().await));
        lab.advance().await;
        assert!(is_just_before(lab.point().await));
    });
}

#[test]
fn a_point_follows_the_filters_and_is_checked_again_when_they_widen() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let filter = ObjectFilter {
            prefix: "kept/".to_owned(),
            ..ObjectFilter::default()
        };
        copy_west(&lab.world, vec![filter], None).await;
        lab.world.put("b", "scratch", 10, "1").await;
        lab.put_copied("kept/a", "1").await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "kept/a=1 scratch=1");
        assert!(!lab.point().await.is_outdated);

        copy_west(&lab.world, Vec::new(), None).await;
        lab.advance().await;
        let point = lab.point().await;
        assert!(point.is_outdated && point.waits_for.unwrap() == b"scratch");
        // The check has queued the object, without a backfill.
        lab.other.receive(&lab.world, "scratch").await;
        lab.advance().await;
        assert!(!lab.point().await.is_outdated);
    });
}

#[test]
fn what_a_point_holds_counts_towards_no_limit_until_it_is_named() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, metadata) = (&lab.world, &lab.world.metadata);
        let limited = HistorySettings {
            max_bytes: Some(10),
            ..HistorySettings::default()
        };
        metadata.set_history("b", limited, None).await.unwrap();
        lab.put_copied("old", "1").await;
        take(metadata, "b", "before").await;
        lab.advance().await;
        world.put("b", "uncopied", 10, "2").await;
        world.delete("b", "old").await;
        assert_eq!(lab.totals().await, (10, true, 0));
        let freed = metadata
            .freed_by_deleting(&lab.bucket, vec![name("before")])
            .await;
        assert_eq!(freed.unwrap().bytes, 10);
        metadata
            .delete_snapshots("b", vec![name("before")])
            .await
            .unwrap();
        assert_eq!(lab.totals().await, (0, false, 10));
        metadata
            .name_safe_point("b", west(), name("kept"))
            .await
            .unwrap();
        assert_eq!(lab.totals().await, (10, true, 0));
        metadata
            .delete_snapshots("b", vec![name("kept")])
            .await
            .unwrap();
        assert_eq!(lab.totals().await, (0, false, 10));
        metadata.set_safe_points("b", false).await.unwrap();
        lab.advance().await;
        assert_eq!(metadata.safe_points().await.unwrap(), []);
        assert_eq!(metadata.history(&lab.bucket).await.unwrap().kept.bytes, 0);
    });
}

/// Deletes an object that a safe point has, under a quota that is smaller than the object. The
/// point can't advance afterwards.
async fn exceed_quota_behind_a_stuck_point(lab: &Lab) {
    lab.advance().await;
    pass(&lab.world, 30_000).await;
    lab.world.put("b", "uncopied", 10, "2").await;
    lab.world.delete("b", "old").await;
    let quota = Quota {
        bytes: Some(9),
        objects: None,
    };
    lab.world.metadata.set_quota("b", quota).await.unwrap();
    assert_eq!(lab.totals().await, (10, true, 0));
}

#[test]
fn a_quota_stops_counting_what_a_point_holds_when_it_leaves_the_window() {
    for later_window_seconds in [Some(60), None] {
        on_postgres(|world| async move {
            let lab = Lab::new(world).await;
            let set_window = async |window_seconds| {
                let settings = HistorySettings {
                    window_seconds,
                    ..HistorySettings::default()
                };
                let set = lab.world.metadata.set_history("b", settings, None);
                set.await.unwrap();
            };
            set_window(Some(60)).await;
            lab.put_copied("old", "1").await;
            exceed_quota_behind_a_stuck_point(&lab).await;
            set_window(later_window_seconds).await;
            // The window's start first rests on the point's cut, and then passes it.
            for _ in 0..3 {
                pass(&lab.world, 30_000).await;
            }
            assert_eq!(lab.totals().await, (0, false, 10));
            assert_eq!(lab.objects().await, "old=1");
        });
    }
}

#[test]
fn a_quota_stops_counting_what_a_point_holds_when_an_older_snapshot_is_deleted() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let metadata = &lab.world.metadata;
        lab.put_copied("old", "1").await;
        take(metadata, "b", "before").await;
        exceed_quota_behind_a_stuck_point(&lab).await;
        let deleted = metadata.delete_snapshots("b", vec![name("before")]);
        deleted.await.unwrap();
        assert_eq!(lab.totals().await, (0, false, 10));
    });
}

#[test]
fn a_point_blocks_no_import_confinement_or_deletion() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, metadata) = (&lab.world, &lab.world.metadata);
        lab.put_copied("a", "1").await;
        lab.advance().await;
        world.delete("b", "a").await;
        let bucket = metadata.bucket("b").await.unwrap();
        assert!(bucket.mode.has_history());
        metadata.check_importable(&bucket, false).await.unwrap();
        metadata
            .confine_bucket("b", vec![region(), west()])
            .await
            .unwrap();
        lab.advance().await;
        assert_eq!(lab.objects().await, "");
        metadata.delete_bucket("b").await.unwrap();
        lab.advance().await;
        assert_eq!(metadata.safe_points().await.unwrap(), []);
    });
}

#[test]
fn a_point_outlives_its_rules_while_a_region_is_offline() {
    on_postgres(|world| async move {
        let mut lab = Lab::new(world).await;
        lab.put_copied("a", "1").await;
        lab.advance().await;
        lab.world.put("b", "b", 10, "1").await;
        let mut policy = lab
            .world
            .metadata
            .policy("standard")
            .await
            .unwrap()
            .unwrap();
        (policy.generation, policy.regions) = (policy.generation + 1, Vec::new());
        lab.world.metadata.update_policy(policy).await.unwrap();
        lab.reach.offline.insert(region());
        lab.advance().await;
        assert_eq!(lab.objects().await, "a=1");
        lab.reach.offline.clear();
        lab.advance().await;
        assert_eq!(lab.world.metadata.safe_points().await.unwrap(), []);
        let refused = lab
            .world
            .metadata
            .name_safe_point("b", west(), name("x"))
            .await;
        assert_matches!(refused, Err(MetadataError::Conflict(_)));
        assert!(
            !lab.world
                .metadata
                .bucket("b")
                .await
                .unwrap()
                .mode
                .has_history()
        );
    });
}

#[test]
fn a_recovery_replaces_only_lost_objects_and_revives_keys_only_on_request() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, survivor) = (&lab.world, &lab.other.0);
        world.bucket("untouched").await;
        for key in ["later", "recreated", "run/step-1", "tmp"] {
            lab.put_copied(key, "1").await;
        }
        lab.advance().await;
        for key in ["recreated", "run/step-1", "tmp"] {
            world.delete("b", key).await;
        }
        lab.put_copied("later", "2").await;
        for key in ["recreated", "run/step-2"] {
            world.put("b", key, 10, "2").await;
        }
        lab.advance().await;
        let alone = world
            .metadata
            .versions_only_in(&region(), lab.bucket.id, None)
            .await
            .unwrap();
        assert_eq!(alone.versions.len(), 2);

        // In the second round, an operator repeats the command after the point has advanced.
        for _ in 0..2 {
            survivor.save_loss_snapshots(&region()).await.unwrap();
            survivor.forget_region(region(), None).await.unwrap();
            lab.advance().await;
        }
        assert_eq!(lab.point().await.lost, 2);
        let refused = survivor
            .name_safe_point("b", west(), name("x"))
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("use the snapshot loss-"),
            "{refused}"
        );
        let kept = survivor.loss_points().await.unwrap().remove(0);
        assert_eq!(
            (
                kept.lost,
                survivor.history(&lab.bucket).await.unwrap().kept.bytes
            ),
            (0, 0)
        );
        assert!(kept.kept_bytes >= 20);
        let imitation = super::new_snapshot(&["b"], "loss-20990101t000000z");
        survivor.create_snapshot(imitation).await.unwrap_err();
        assert_eq!(survivor.loss_points().await.unwrap().len(), 1);

        let preview = lab.recover(true, "", true).await;
        assert_eq!((preview.restored.len(), preview.undeleted.len()), (1, 2));
        let done = lab.recover(false, "", false).await;
        assert_eq!(
            (keys(&done.restored).as_str(), done.left_deleted),
            ("recreated", 2)
        );
        assert_eq!(
            shown(survivor, "b", None).await,
            "later=2 recreated=1 run/step-2=2"
        );
        assert_eq!(
            keys(&lab.recover(true, "run/", false).await.undeleted),
            "run/step-1"
        );
        assert_eq!(
            shown(survivor, "b", None).await,
            "later=2 recreated=1 run/step-1=1 run/step-2=2"
        );

        for key in ["later", "recreated", "run/step-1", "run/step-2"] {
            world.delete("b", key).await;
        }
        survivor.delete_bucket("b").await.unwrap();
        lab.advance().await;
    });
}

#[test]
fn a_recovery_prefers_a_newer_version_and_revives_no_deleted_one_unasked() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let (world, survivor) = (&lab.world, &lab.other.0);
        survivor
            .set_versioning("b", Versioning::Enabled)
            .await
            .unwrap();
        for key in ["marked", "newer"] {
            lab.put_copied(key, "1").await;
        }
        lab.advance().await;
        for key in ["marked", "newer"] {
            lab.put_copied(key, "2").await;
        }
        world.delete("b", "marked").await;
        for key in ["marked", "newer"] {
            world.put("b", key, 10, "3").await;
        }
        survivor.mark_forgotten(&region()).await.unwrap();
        survivor.save_loss_snapshots(&region()).await.unwrap();
        assert!(survivor.is_partly_forgotten(&region()).await.unwrap());
        survivor.forget_region(region(), None).await.unwrap();
        assert!(!survivor.is_partly_forgotten(&region()).await.unwrap());
        assert_eq!(lab.recover(false, "", false).await.left_deleted, 1);
        assert_eq!(shown(survivor, "b", None).await, "marked=3 newer=2");
        lab.recover(true, "", false).await;
        assert_eq!(shown(survivor, "b", None).await, "marked=2 newer=2");
        let refused = survivor
            .check_importable(&lab.bucket, false)
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("snapshot delete b loss-"),
            "{refused}"
        );
    });
}

#[test]
fn damage_to_an_object_that_only_the_point_holds_is_reported() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        lab.put_copied("step-1", "1").await;
        lab.advance().await;
        lab.world.delete("b", "step-1").await;
        West::damage(&lab.world, false).await;
        let lags = lab.other.0.lags().await.unwrap();
        assert_eq!(
            (lags.damaged, lags.owed),
            ([(west(), "b".to_owned())].into(), Vec::new())
        );
    });
}

#[test]
fn a_loss_keeps_a_point_although_another_region_has_a_newer_one() {
    on_postgres(|world| async move {
        let mut lab = Lab::new(world).await;
        let south = holdfast_types::Region::parse("south").unwrap();
        lab.reach.regions.insert(south);
        let rule = r#"{"rules": [{"region": "south", "filter": {"prefix": "logs/"}}]}"#;
        sql(
            &lab.world,
            &format!("UPDATE buckets SET replication = '{rule}'"),
        )
        .await;
        lab.put_copied("step-1", "1").await;
        lab.advance().await;
        lab.world.put("b", "step-2", 10, "2").await;
        lab.world.delete("b", "step-1").await;
        lab.advance().await;
        assert_eq!(
            lab.point().await.changes,
            0,
            "the south's point has moved on"
        );
        lab.other.0.save_loss_snapshots(&region()).await.unwrap();
        lab.other.0.forget_region(region(), None).await.unwrap();
        assert_eq!(
            keys(&lab.recover(true, "", false).await.undeleted),
            "step-1"
        );
    });
}

#[test]
fn an_unreadable_object_holds_a_point_up_only_until_it_is_deleted() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        lab.world.put("b", "bad", 10, "1").await;
        West::damage(&lab.world, true).await;
        lab.put_copied("good", "1").await;
        lab.advance().await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "");
        lab.world.delete("b", "bad").await;
        lab.advance().await;
        lab.advance().await;
        assert_eq!(lab.objects().await, "good=1");
    });
}

#[test]
fn no_busy_bucket_is_left_out() {
    on_postgres(|world| async move {
        let lab = Lab::new(world).await;
        let names = Vec::from_iter((0..45).map(|it| format!("busy-{it}")));
        for bucket in &names {
            lab.world.bucket(bucket).await;
        }
        for round in 0..6 {
            for bucket in &names {
                lab.world.put(bucket, "empty", 0, &round.to_string()).await;
            }
            lab.advance().await;
        }
        for bucket in &names {
            let objects = shown(&lab.world.metadata, bucket, Some(&IN_WEST())).await;
            assert!(objects.as_str() >= "empty=3", "{bucket}: {objects}");
        }
    });
}
