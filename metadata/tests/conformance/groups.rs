//! Atomic groups commit all writes or none, despite concurrent writes, reads, aborts and lost
//! responses.

use std::assert_matches;
use std::sync::Arc;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use holdfast_metadata::command::{COMPLETED_UPLOAD_RETENTION, PutObject, UPLOAD_EXPIRY};
use holdfast_metadata::model::{Bucket, ListEntry, OpId, Origin, Quota, Versioning};
use holdfast_metadata::objects::groups::{CommitGroup, GroupState, GroupWrite, MAX_GROUP_WRITES};
use holdfast_metadata::regions::Replication;
use holdfast_metadata::{Metadata, MetadataError};
use uuid::Uuid;

use super::destinations::{West, copy_west};
use super::hooks::{Loss, LostCommit, Stop, Watch};
use super::invariants;
use super::world::{World, complete_of, copy_of, delete_of, if_match, on_postgres, query};

super::on_both! {
    a_commit_does_what_its_writes_would_do_singly,
    a_full_group_is_refused_whole_by_its_last_condition_and_commits_in_few_messages,
    readers_never_see_a_mix_of_groups_that_race,
    a_group_that_ends_without_a_commit_leaves_nothing,
    the_quota_and_the_version_ids_hold_at_the_commit,
    a_commit_that_waited_for_regions_publishes_no_other_write,
}

async fn commit(
    metadata: &Metadata,
    bucket: &str,
    group: Uuid,
) -> Result<Vec<GroupWrite>, MetadataError> {
    let commit = CommitGroup {
        op: OpId::generate(),
        bucket: bucket.to_owned(),
        group,
        awaited: None,
        origin: Origin::default(),
    };
    metadata.commit_group(commit).await
}

/// Opens a group in bucket `b` and stages a 10-byte PUT to each key.
async fn staged(world: &World, keys: &[&str], etag: &str) -> Uuid {
    let group = world.metadata.open_group("b").await.unwrap();
    for key in keys {
        world
            .metadata
            .stage_put(group, world.put_of("b", key, 10, etag))
            .await
            .unwrap();
    }
    group
}

/// The ETags on one page of a listing.
async fn etags(world: &World, bucket: &Bucket) -> Vec<String> {
    let page = world
        .metadata
        .list_objects(&query(bucket, 1000))
        .await
        .unwrap();
    let etag = |entry| match entry {
        ListEntry::Version(version) => Some(version.etag),
        ListEntry::CommonPrefix(_) => None,
    };
    page.entries.into_iter().filter_map(etag).collect()
}

/// All versions of a bucket, without their ids.
async fn contents(world: &World, bucket: &Bucket) -> Vec<String> {
    let mut all = Vec::new();
    for entry in world
        .metadata
        .list_versions(&query(bucket, 1000))
        .await
        .unwrap()
        .entries
    {
        let ListEntry::Version(it) = entry else {
            continue;
        };
        let slices: Vec<_> = world
            .slices(&it)
            .await
            .iter()
            .map(|it| (it.start, it.len))
            .collect();
        let parts = world.metadata.object_parts(it.uid, 0, 10).await.unwrap();
        let kind = (it.version_id.is_null(), it.is_current, it.is_delete_marker);
        all.push(format!(
            "{:?}",
            (it.key, kind, it.size, it.etag, it.parts, slices, parts)
        ));
    }
    all
}

async fn clean_up(world: &World) {
    invariants::check(world).await;
    while world.metadata.expire_uploads(2).await.unwrap() > 0 {}
    invariants::check(world).await;
}

async fn a_commit_does_what_its_writes_would_do_singly(world: World) {
    let metadata = &world.metadata;
    for versioning in [
        Versioning::Unversioned,
        Versioning::Enabled,
        Versioning::Suspended,
    ] {
        let mut results = Vec::new();
        for is_grouped in [false, true] {
            let name = &format!("{versioning:?}-{is_grouped}");
            let bucket = world.bucket(name).await;
            for key in ["replaced", "deleted", "source"] {
                world.put(name, key, 7, "null").await;
            }
            if versioning != Versioning::Unversioned {
                metadata
                    .set_versioning(name, Versioning::Enabled)
                    .await
                    .unwrap();
                world.put(name, "replaced", 8, "versioned").await;
                metadata.set_versioning(name, versioning).await.unwrap();
            }
            let completion = async || {
                let upload = world.upload(name, "parts").await;
                let parts = join_all([1, 2, 3].map(|n| world.part(name, &upload, n, 20))).await;
                complete_of(name, &upload, &[&parts[0], &parts[2]])
            };
            let puts = [("replaced", 9), ("new", 10), ("empty", 0)]
                .map(|(key, len)| world.put_of(name, key, len, "e"));
            let copy = copy_of(
                &world.current(&bucket, "source").await.unwrap(),
                name,
                "copy",
            );
            let deletes = ["deleted", "source", "never"].map(|key| delete_of(name, key, None));
            if is_grouped {
                let before = contents(&world, &bucket).await;
                let group = metadata.open_group(name).await.unwrap();
                // The second call replaces the first.
                for _ in 0..2 {
                    metadata
                        .stage_complete(group, completion().await)
                        .await
                        .unwrap();
                }
                metadata.stage_copy(group, copy).await.unwrap();
                for (put, delete) in puts.into_iter().zip(deletes) {
                    metadata.stage_put(group, put).await.unwrap();
                    metadata.stage_delete(group, delete).await.unwrap();
                }
                clean_up(&world).await;
                assert_eq!(contents(&world, &bucket).await, before);
                assert_eq!(
                    metadata
                        .list_uploads(bucket.id, b"", None, None, 9)
                        .await
                        .unwrap()
                        .entries,
                    []
                );
                let writes = commit(metadata, name, group).await.unwrap();
                assert_eq!(commit(metadata, name, group).await.unwrap(), writes);
            } else {
                metadata.complete_upload(completion().await).await.unwrap();
                metadata.copy_object(copy).await.unwrap();
                for (put, delete) in puts.into_iter().zip(deletes) {
                    metadata.put_object(put).await.unwrap();
                    metadata.delete_object(delete).await.unwrap();
                }
            }
            clean_up(&world).await;
            results.push((
                contents(&world, &bucket).await,
                metadata.bucket_quota_usage(bucket.id).await.unwrap(),
            ));
        }
        assert_eq!(results[0], results[1], "{versioning:?}");
    }
}

async fn a_full_group_is_refused_whole_by_its_last_condition_and_commits_in_few_messages(
    world: World,
) {
    let bucket = world.bucket("b").await;
    let watch = Arc::new(Watch::default());
    let world = world.reopened(watch.clone()).await;
    let (metadata, group) = (&world.metadata, staged(&world, &[], "").await);
    let stage =
        |number| metadata.stage_put(group, world.put_of("b", &format!("{number:04}"), 0, "new"));
    let all = stream::iter(1..MAX_GROUP_WRITES)
        .map(stage)
        .buffer_unordered(12);
    assert!(all.all(async |staged| staged.is_ok()).await);
    let last = |etag| PutObject {
        condition: if_match(etag),
        ..world.put_of("b", "last", 1, "new")
    };
    world.put("b", "last", 1, "read").await;
    metadata.stage_put(group, last("read")).await.unwrap();
    assert_matches!(stage(0).await, Err(MetadataError::GroupFull));

    world.put("b", "last", 1, "changed").await;
    let Err(MetadataError::GroupWrite { key, cause }) = commit(metadata, "b", group).await else {
        panic!("the condition does not hold");
    };
    assert!(key == b"last" && matches!(*cause, MetadataError::PreconditionFailed { .. }));
    assert_eq!(etags(&world, &bucket).await, ["changed"]);

    metadata.stage_put(group, last("changed")).await.unwrap();
    watch.reset();
    commit(metadata, "b", group).await.unwrap();
    assert!(!world.is_postgres() || watch.statements().len() <= 24);
    assert_eq!(etags(&world, &bucket).await, ["new"; 1000]);
    assert_matches!(stage(1).await, Err(MetadataError::NoSuchGroup));
    clean_up(&world).await;
}

async fn readers_never_see_a_mix_of_groups_that_race(world: World) {
    let bucket = world.bucket("b").await;
    let write = async |writer: usize| {
        let mut keys = ["a", "b", "c", "d"];
        keys.rotate_left(writer);
        for round in 0..5 {
            let group = staged(&world, &keys, &format!("{writer}.{round}")).await;
            commit(&world.metadata, "b", group).await.unwrap();
        }
    };
    let look = async || {
        let seen = etags(&world, &bucket).await;
        assert!(seen.is_empty() || seen == [seen[0].as_str(); 4], "{seen:?}");
    };
    tokio::select! {
        _ = join_all((0..4).map(write)) => look().await,
        () = async { loop { look().await } } => {}
    }
    clean_up(&world).await;
}

async fn a_group_that_ends_without_a_commit_leaves_nothing(world: World) {
    let (metadata, bucket) = (&world.metadata, world.bucket("b").await);
    world.bucket("other").await;
    let is_gone = async |bucket, group| {
        matches!(
            commit(metadata, bucket, group).await,
            Err(MetadataError::NoSuchGroup)
        )
    };
    let aborted = staged(&world, &["a", "b", "c"], "e").await;
    let expired = staged(&world, &["a", "b", "c"], "e").await;
    assert!(is_gone("other", aborted).await);
    assert!(is_gone("b", world.upload("b", "k").await.id).await);
    metadata.abort_group(bucket.id, aborted).await.unwrap();
    assert!(is_gone("b", aborted).await);
    assert_eq!(
        metadata.bucket_quota_usage(bucket.id).await.unwrap().bytes,
        30
    );
    for time in [UPLOAD_EXPIRY, COMPLETED_UPLOAD_RETENTION] {
        world.clock.advance_ms(time.as_millis() as u64);
        clean_up(&world).await;
        assert!(is_gone("b", expired).await);
    }
    assert_eq!(
        metadata.bucket_quota_usage(bucket.id).await.unwrap().bytes,
        0
    );

    let orphaned = staged(&world, &["a"], "e").await;
    metadata.delete_bucket("b").await.unwrap();
    world.bucket("b").await;
    assert!(is_gone("b", orphaned).await);
    clean_up(&world).await;
    assert_eq!(metadata.totals().await.unwrap().garbage.versions, 7);
}

async fn the_quota_and_the_version_ids_hold_at_the_commit(world: World) {
    let (metadata, bucket) = (&world.metadata, world.bucket("b").await);
    metadata
        .set_quota(
            "b",
            Quota {
                bytes: Some(25),
                objects: Some(1),
            },
        )
        .await
        .unwrap();
    let group = staged(&world, &["a", "b"], "e").await;
    let third = metadata
        .stage_put(group, world.put_of("b", "c", 10, "e"))
        .await;
    assert_matches!(third, Err(MetadataError::OverQuota(_)));
    assert_matches!(
        commit(metadata, "b", group).await,
        Err(MetadataError::OverQuota(_))
    );
    metadata.set_quota("b", Quota::default()).await.unwrap();
    metadata
        .set_versioning("b", Versioning::Enabled)
        .await
        .unwrap();
    assert_matches!(
        commit(metadata, "b", group).await,
        Err(MetadataError::GroupWrite { .. })
    );
    assert!(etags(&world, &bucket).await.is_empty());
}

async fn a_commit_that_waited_for_regions_publishes_no_other_write(world: World) {
    let (metadata, bucket) = (&world.metadata, world.bucket("b").await);
    let group = staged(&world, &["a"], "awaited").await;
    let as_it_is = async || CommitGroup {
        op: OpId::generate(),
        bucket: "b".to_owned(),
        group,
        awaited: Some(vec![
            metadata.group("b", group).await.unwrap().writes[0].uid,
        ]),
        origin: Origin::default(),
    };
    let overtaken = as_it_is().await;
    metadata
        .stage_put(group, world.put_of("b", "a", 1, "late"))
        .await
        .unwrap();
    assert_matches!(
        metadata.commit_group(overtaken).await,
        Err(MetadataError::SourceChanged)
    );
    metadata.commit_group(as_it_is().await).await.unwrap();
    assert_eq!(etags(&world, &bucket).await, ["late"]);
}

#[test]
fn a_commit_whose_reply_is_lost_is_resolved() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        let group = staged(&world, &["a", "b"], "e").await;
        let hook = Arc::new(LostCommit::default());
        let losing = world.handle("losing", Some(hook.clone())).await;
        hook.lose(Loss::Request);
        commit(&losing, "b", group).await.unwrap_err();
        assert_eq!(
            losing.group_state("b", group).await.unwrap(),
            GroupState::Open
        );
        assert!(etags(&world, &bucket).await.is_empty());
        hook.lose(Loss::Reply);
        assert_eq!(commit(&losing, "b", group).await.unwrap().len(), 2);
        assert_eq!(etags(&world, &bucket).await, ["e", "e"]);
    });
}

#[test]
fn a_commit_waits_for_a_write_that_found_the_group_open() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        let group = staged(&world, &["a"], "e").await;
        let stop = Stop::before("INSERT INTO group_writes");
        let slow = world.handle("slow", Some(stop.clone())).await;
        let committing = async {
            stop.reached.acquire().await.unwrap().forget();
            let release = async {
                tokio::time::sleep(std::time::Duration::from_millis(300)).await;
                stop.go.add_permits(1);
            };
            tokio::join!(commit(&world.metadata, "b", group), release)
                .0
                .unwrap()
        };
        tokio::join!(
            slow.stage_put(group, world.put_of("b", "late", 1, "e")),
            committing
        )
        .0
        .unwrap();
        assert_eq!(etags(&world, &bucket).await, ["e", "e"]);
    });
}

#[test]
fn a_group_has_arrived_in_a_region_when_all_its_bytes_have() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let west = West::of(&world).await;
        copy_west(&world, Vec::new(), None).await;
        world.put("b", "video", 5, "old").await;
        let group = staged(&world, &["manifest", "video"], "e").await;
        commit(&world.metadata, "b", group).await.unwrap();
        for (key, status, regions) in [
            ("manifest", Replication::Pending, 1),
            ("video", Replication::Completed, 2),
        ] {
            west.receive(&world, key).await;
            assert_eq!(west.status("manifest").await, Some(status));
            assert_eq!(
                world
                    .metadata
                    .group("b", group)
                    .await
                    .unwrap()
                    .durable_in
                    .len(),
                regions
            );
        }
        clean_up(&world).await;
    });
}
