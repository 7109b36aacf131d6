//! Snapshots in regions, and how history interacts with replication.

use std::assert_matches;

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{Bucket, Detail};
use holdfast_metadata::snapshots::{NewSnapshot, Point};

use super::{name, new_snapshot, pass, point, restore, restore_of, settle, shown, take};
use crate::destinations::{West, copy_west, west};
use crate::world::{World, on_postgres, region};

/// Copies an object of a snapshot, as the copy worker would.
async fn receive(world: &World, other: &West, bucket: &Bucket, snapshot: &str, key: &str) {
    let (point, key) = (point(snapshot), key.as_bytes());
    let found = world
        .metadata
        .find_at(bucket, Some(&point), key, Some(0), Detail::Plain)
        .await;
    let blob = found.unwrap().first.unwrap().blob;
    // The copy stays queued although no policy names the region.
    other.0.cancel_pending_copy(blob.blob).await.unwrap();
    other.receive_blob(world, blob).await;
}

async fn newest_in_west(world: &World, bucket: &Bucket) -> Option<String> {
    pass(world, 3000).await;
    let newest = world
        .metadata
        .newest_snapshot_in(bucket.id, &west())
        .await
        .unwrap();
    newest.map(|it| it.name.to_string())
}

async fn lose_first_region(other: &West) {
    let forgotten = other.0.forget_region(region(), None).await.unwrap();
    assert_eq!(forgotten.next, None);
}

#[test]
fn a_snapshot_is_complete_in_a_region_when_all_its_bytes_are_and_is_restored_from_there() {
    on_postgres(|world| async move {
        let (bucket, other) = (world.bucket("b").await, West::of(&world).await);
        let take_west = async |name| {
            let new = NewSnapshot {
                regions: vec![west()],
                ..new_snapshot(&["b"], name)
            };
            world.metadata.create_snapshot(new).await.unwrap();
        };
        for key in ["a", "b"] {
            world.put("b", key, 10, "1").await;
        }
        take_west("v1").await;
        world.put("b", "b", 10, "2").await;
        take_west("v2").await;
        world.put("b", "b", 10, "3").await;
        world.put("b", "c", 10, "3").await;
        assert_eq!(newest_in_west(&world, &bucket).await, None);
        assert!(other.0.is_destination().await.unwrap());
        receive(&world, &other, &bucket, "v1", "a").await;
        assert_eq!(newest_in_west(&world, &bucket).await, None);
        receive(&world, &other, &bucket, "v1", "b").await;
        assert_eq!(newest_in_west(&world, &bucket).await.unwrap(), "v1");

        let alone = world
            .metadata
            .versions_only_in(&region(), bucket.id, None)
            .await
            .unwrap();
        assert_eq!(
            Vec::from_iter(alone.versions.iter().map(|it| &it.version_id)),
            ["null", "in-history", "null"]
        );

        // The second snapshot is walked as a diff from the first, whose cut is kept for that.
        world
            .metadata
            .delete_snapshots("b", vec![name("v1")])
            .await
            .unwrap();
        assert_eq!(newest_in_west(&world, &bucket).await, None);
        receive(&world, &other, &bucket, "v2", "b").await;
        assert_eq!(newest_in_west(&world, &bucket).await.unwrap(), "v2");
        assert!(!other.0.is_destination().await.unwrap());

        lose_first_region(&other).await;
        let done = restore(&world, &bucket, restore_of("b", point("v2"))).await;
        assert_eq!((done.restored, done.deleted, done.skipped), (1, 1, 0));
        assert_eq!(shown(&other.0, "b", None).await, "a=1 b=2");
        assert_eq!(other.0.count_lost_versions().await.unwrap(), 0);
        let undo = Point::parse(&done.undo_snapshot).unwrap();
        let lost = other
            .0
            .find_at(&bucket, Some(&undo), b"c", Some(0), Detail::Plain)
            .await;
        assert_matches!(lost, Err(MetadataError::Lost));
    });
}

#[test]
fn a_snapshot_keeps_the_bytes_of_a_fallback_that_ends_or_comes_back() {
    on_postgres(|world| async move {
        let (bucket, other) = (world.bucket("b").await, West::of(&world).await);
        copy_west(&world, Vec::new(), None).await;
        for key in ["back", "ends"] {
            world.put("b", key, 10, "1").await;
            other.receive(&world, key).await;
        }
        take(&world.metadata, "b", "v1").await;
        for key in ["back", "ends"] {
            world.put("b", key, 10, "2").await;
        }
        world.delete("b", "ends").await;
        assert_eq!(world.metadata.review_fallbacks(10).await.unwrap(), 1);
        lose_first_region(&other).await;
        assert!(other.restores("back").await);
        world.delete("b", "back").await;
        world.metadata.review_fallbacks(10).await.unwrap();
        settle(&world).await;
        for key in ["back", "ends"] {
            let found = other
                .0
                .find_at(
                    &bucket,
                    Some(&point("v1")),
                    key.as_bytes(),
                    Some(0),
                    Detail::Plain,
                )
                .await;
            assert_eq!(found.unwrap().first.unwrap().len, 10);
        }
        assert_eq!(
            world.metadata.history(&bucket).await.unwrap().kept.versions,
            2
        );
    });
}

#[test]
fn a_snapshot_is_not_complete_while_one_of_its_objects_is_damaged_in_the_region() {
    on_postgres(|world| async move {
        let (bucket, other) = (world.bucket("b").await, West::of(&world).await);
        for name in ["empty", "damaged"] {
            let new = NewSnapshot {
                regions: vec![west()],
                ..new_snapshot(&["b"], name)
            };
            world.metadata.create_snapshot(new).await.unwrap();
            world.put("b", "a", 10, name).await;
        }
        pass(&world, 3000).await;
        receive(&world, &other, &bucket, "damaged", "a").await;
        pass(&world, 3000).await;
        let are_complete = async || {
            let all = other.0.snapshots(bucket.id, None, 10).await.unwrap();
            Vec::from_iter(all.iter().map(|it| it.copies[0].complete_ms.is_some()))
        };
        assert_eq!(are_complete().await, [true, true]);
        West::damage(&world, false).await;
        assert_eq!(are_complete().await, [false, true]);
    });
}
