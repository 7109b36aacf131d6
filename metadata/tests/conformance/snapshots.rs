//! Snapshots, windows, schedules, locks, restores, forks and change feeds.

mod deleted_files;
mod model;
mod ordering;
mod quotas;
mod regions;
mod safe_points;

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::buckets::lifecycle::{LifecycleChange, LifecycleRules};
use holdfast_metadata::model::{Bucket, Detail, ListEntry, ListQuery, Origin, Quota, Versioning};
use holdfast_metadata::snapshots::{
    HistoryError, HistorySettings, KeptVersions, NewSnapshot, Point, Restore, RestoreRequest,
    RestoreState, Schedule, SnapshotName,
};
use holdfast_metadata::{Metadata, MetadataError};

use super::hooks::Watch;
use super::invariants;
use super::object_lock::sql;
use super::world::{HOUR_MS, START_MS, World, query};

super::on_both! {
    a_window_has_each_second_until_it_has_passed,
    a_schedule_keeps_its_newest_snapshots_and_the_locked_ones,
    a_full_history_refuses_new_objects_but_no_delete_and_no_restore,
    a_restore_skips_keys_that_are_written_meanwhile_and_can_be_undone,
    a_restore_deletes_first_to_make_room_in_the_quota,
    a_bucket_stays_while_its_history_or_a_fork_needs_it,
    history_costs_a_write_no_round_trip_and_nothing_once_it_is_deleted,
    a_snapshot_of_a_bucket_that_has_grown_is_listed_from_stored_keys,
    the_folders_of_a_snapshot_take_no_statement_each,
    a_feed_has_the_changes_of_its_bucket_until_they_expire,
}

fn name(text: &str) -> SnapshotName {
    SnapshotName::parse(text).unwrap()
}

pub(crate) fn point(text: &str) -> Point {
    Point::Snapshot(name(text))
}

fn new_snapshot(buckets: &[&str], text: &str) -> NewSnapshot {
    NewSnapshot {
        buckets: buckets.iter().map(ToString::to_string).collect(),
        name: name(text),
        locked_until_ms: None,
        regions: Vec::new(),
    }
}

pub(crate) async fn take(metadata: &Metadata, bucket: &str, text: &str) {
    metadata
        .create_snapshot(new_snapshot(&[bucket], text))
        .await
        .unwrap();
}

/// Runs the workers until they are idle.
pub(crate) async fn settle(world: &World) {
    world.metadata.take_due_cuts().await.unwrap();
    while world.metadata.maintain_history(ANY_KEY).await.unwrap() > 0 {}
    while world.metadata.expire_uploads(100).await.unwrap() > 0 {}
    invariants::check(world).await;
}

/// The ETags by key.
async fn etags(
    metadata: &Metadata,
    bucket: &str,
    point: Option<&Point>,
) -> Result<BTreeMap<String, String>, MetadataError> {
    let bucket = metadata.bucket(bucket).await?;
    let (mut all, mut query) = (BTreeMap::new(), query(&bucket, 1000));
    loop {
        let page = metadata.list_at(&bucket, point, &query).await?;
        assert!(!page.truncated || !page.entries.is_empty());
        for entry in page.entries {
            let ListEntry::Version(it) = entry else {
                unreachable!()
            };
            query.after = Some(it.key.clone());
            all.insert(String::from_utf8(it.key).unwrap(), it.etag);
        }
        if !page.truncated {
            return Ok(all);
        }
    }
}

/// Such as `a=1 b=2`.
async fn shown(metadata: &Metadata, bucket: &str, point: Option<&Point>) -> String {
    let etags = etags(metadata, bucket, point).await.unwrap();
    Vec::from_iter(etags.iter().map(|(key, etag)| format!("{key}={etag}"))).join(" ")
}

fn refusal<T: std::fmt::Debug>(result: Result<T, MetadataError>) -> HistoryError {
    match result {
        Err(MetadataError::History(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

fn conflict<T: std::fmt::Debug>(result: Result<T, MetadataError>) -> MetadataError {
    match result {
        Err(conflict @ MetadataError::Conflict(_)) => conflict,
        other => panic!("expected a conflict: {other:?}"),
    }
}

const ANY_KEY: holdfast_metadata::snapshots::RestoreCheck = |_, _, _, _, _| Ok(());

pub(crate) fn restore_of(bucket: &str, point: Point) -> RestoreRequest {
    RestoreRequest {
        bucket: bucket.to_owned(),
        point: Some(point),
        requester: None,
        prefix: String::new(),
        keep_new: false,
        old_access: false,
        origin: Origin::default(),
    }
}

async fn restore(world: &World, bucket: &Bucket, request: RestoreRequest) -> Restore {
    world.metadata.start_restore(request).await.unwrap();
    settle(world).await;
    world
        .metadata
        .newest_restore(bucket.id)
        .await
        .unwrap()
        .unwrap()
}

async fn snapshot_names(world: &World, bucket: &Bucket) -> Vec<String> {
    let snapshots = world
        .metadata
        .snapshots(bucket.id, None, 1000)
        .await
        .unwrap();
    snapshots.iter().map(|it| it.name.to_string()).collect()
}

/// Advances the clock by a step that the clock guard trusts, and runs the workers.
async fn pass(world: &World, ms: u64) {
    world.clock.advance_ms(ms);
    settle(world).await;
}

async fn a_window_has_each_second_until_it_has_passed(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    let at = |second: u64| Point::Moment(START_MS / 1000 + second);
    world.put("b", "k", 10, "0").await;
    let window = HistorySettings {
        window_seconds: Some(60),
        window_locked_until_ms: Some(START_MS + HOUR_MS),
        ..HistorySettings::default()
    };
    metadata
        .set_history("b", window.clone(), None)
        .await
        .unwrap();
    for second in 1..=3 {
        world.put("b", "k", 10, "within a second").await;
        world.put("b", "k", 10, &second.to_string()).await;
        pass(&world, 1000).await;
    }
    pass(&world, 1000).await;
    assert_eq!(
        metadata.take_due_cuts().await.unwrap(),
        Some(0),
        "no write, no cut"
    );
    assert!(
        refusal(etags(metadata, "b", Some(&at(1))).await)
            .to_string()
            .contains("10 seconds")
    );
    pass(&world, 16_000).await;
    for (second, expected) in [(0, "k=0"), (1, "k=1"), (2, "k=2"), (9, "k=3")] {
        assert_eq!(shown(metadata, "b", Some(&at(second))).await, expected);
    }
    let before = Point::Moment(START_MS / 1000 - 1);
    assert_matches!(
        refusal(etags(metadata, "b", Some(&before)).await),
        HistoryError::OutsideWindow(_)
    );
    assert_eq!(
        metadata.history(&bucket).await.unwrap().kept,
        KeptVersions {
            versions: 3,
            bytes: 30
        }
    );

    for weaker in [
        HistorySettings::default(),
        HistorySettings {
            window_seconds: Some(59),
            ..window.clone()
        },
        HistorySettings {
            window_locked_until_ms: Some(START_MS + HOUR_MS - 1),
            ..window.clone()
        },
    ] {
        assert_matches!(
            refusal(metadata.set_history("b", weaker, None).await),
            HistoryError::Locked { .. }
        );
    }
    pass(&world, 42_000).await;
    assert_eq!(shown(metadata, "b", Some(&at(2))).await, "k=2");
    assert_eq!(metadata.history(&bucket).await.unwrap().kept.versions, 1);
    // A longer window does not bring back what was pruned.
    metadata
        .set_history(
            "b",
            HistorySettings {
                window_seconds: Some(600),
                ..window
            },
            None,
        )
        .await
        .unwrap();
    assert_matches!(
        refusal(etags(metadata, "b", Some(&at(1))).await),
        HistoryError::OutsideWindow(_)
    );
    assert_eq!(
        metadata.history(&bucket).await.unwrap().window_from_ms,
        Some(START_MS + 2000)
    );
}

async fn a_schedule_keeps_its_newest_snapshots_and_the_locked_ones(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    let schedule = Schedule {
        every_seconds: 60,
        keep: 2,
        lock_seconds: None,
        regions: Vec::new(),
    };
    let settings = HistorySettings {
        schedules: vec![schedule],
        ..HistorySettings::default()
    };
    metadata.set_history("b", settings, None).await.unwrap();
    settle(&world).await;
    let first = name("1m-20270115t080000z");
    let lock = |until_ms| metadata.protect_snapshot("b", first.clone(), Some(until_ms), Vec::new());
    lock(START_MS + 200_000).await.unwrap();
    assert_matches!(
        refusal(lock(START_MS + 199_000).await),
        HistoryError::Locked { .. }
    );
    take(metadata, "b", "by-hand").await;
    let next = new_snapshot(&["b"], "1m-20270115t080300z");
    assert_matches!(
        refusal(metadata.create_snapshot(next).await),
        HistoryError::Invalid(_)
    );
    let both = vec![name("by-hand"), first.clone()];
    assert_matches!(
        refusal(metadata.delete_snapshots("b", both).await),
        HistoryError::Locked { .. }
    );
    for _ in 0..6 {
        pass(&world, 30_000).await;
    }
    let mut expected = vec![
        "1m-20270115t080300z",
        "1m-20270115t080200z",
        "by-hand",
        first.as_str(),
    ];
    assert_eq!(snapshot_names(&world, &bucket).await, expected);
    pass(&world, 30_000).await;
    expected.pop();
    assert_eq!(snapshot_names(&world, &bucket).await, expected);
}

async fn a_full_history_refuses_new_objects_but_no_delete_and_no_restore(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    for key in ["a", "b", "c"] {
        world.put("b", key, 100, "good").await;
    }
    let limit = |bytes| HistorySettings {
        max_bytes: Some(bytes),
        ..HistorySettings::default()
    };
    metadata.set_history("b", limit(200), None).await.unwrap();
    take(metadata, "b", "v1").await;
    // Versions that belong to no cut don't count.
    for _ in 0..5 {
        world.put("b", "a", 100, "flood").await;
    }
    settle(&world).await;
    world.put("b", "b", 100, "flood").await;
    settle(&world).await;
    assert_eq!(
        refusal(
            metadata
                .put_object(world.put_of("b", "c", 1, "flood"))
                .await
        ),
        HistoryError::Full
    );
    world.delete("b", "c").await;
    assert_eq!(
        restore(&world, &bucket, restore_of("b", point("v1")))
            .await
            .restored,
        3
    );
    assert_eq!(shown(metadata, "b", None).await, "a=good b=good c=good");
    metadata.set_history("b", limit(1000), None).await.unwrap();
    world.put("b", "c", 1, "new").await;
}

async fn a_restore_skips_keys_that_are_written_meanwhile_and_can_be_undone(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    for (key, len) in [
        ("a/gone", 1),
        ("a/large", 100),
        ("a/raced", 1),
        ("other", 1),
    ] {
        world.put("b", key, len, "old").await;
    }
    take(metadata, "b", "v1").await;
    for key in ["a/gone", "a/large", "a/raced", "other"] {
        world.delete("b", key).await;
    }
    world.put("b", "a/new", 1, "new").await;
    metadata
        .set_quota(
            "b",
            Quota {
                bytes: Some(50),
                objects: None,
            },
        )
        .await
        .unwrap();
    let request = RestoreRequest {
        prefix: "a/".to_owned(),
        ..restore_of("b", point("v1"))
    };
    metadata.start_restore(request.clone()).await.unwrap();
    assert_matches!(
        metadata.start_restore(request).await,
        Err(MetadataError::Conflict(_))
    );
    world.put("b", "a/raced", 1, "client").await;
    // The running restore keeps its cuts.
    metadata
        .delete_snapshots("b", vec![name("v1")])
        .await
        .unwrap();
    settle(&world).await;
    let done = metadata.newest_restore(bucket.id).await.unwrap().unwrap();
    assert_eq!(
        (done.state, done.restored, done.deleted, done.skipped),
        (RestoreState::Done, 1, 1, 2)
    );
    assert_eq!((done.changes_done, done.changes_total), (5, Some(5)));
    assert_eq!(
        Vec::from_iter(done.skipped_keys.iter().map(|it| &it.key)),
        ["a/large", "a/raced"]
    );
    assert_eq!(
        shown(metadata, "b", None).await,
        "a/gone=old a/raced=client"
    );

    let undo = restore_of("b", point(&done.undo_snapshot));
    metadata.start_restore(undo.clone()).await.unwrap();
    assert_eq!(
        metadata.cancel_restore("b", None).await.unwrap().state,
        RestoreState::Cancelled
    );
    settle(&world).await;
    assert_eq!(
        shown(metadata, "b", None).await,
        "a/gone=old a/raced=client"
    );
    restore(
        &world,
        &bucket,
        RestoreRequest {
            keep_new: true,
            ..undo.clone()
        },
    )
    .await;
    assert_eq!(
        shown(metadata, "b", None).await,
        "a/gone=old a/new=new a/raced=client"
    );
    restore(&world, &bucket, undo).await;
    assert_eq!(shown(metadata, "b", None).await, "a/new=new");
}

async fn a_restore_deletes_first_to_make_room_in_the_quota(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    let quota = Quota {
        bytes: Some(100),
        objects: None,
    };
    metadata.set_quota("b", quota).await.unwrap();
    let large_history = HistorySettings {
        max_bytes: Some(10_000),
        ..HistorySettings::default()
    };
    metadata
        .set_history("b", large_history, None)
        .await
        .unwrap();
    world.put("b", "doc", 100, "old").await;
    take(metadata, "b", "v1").await;
    world.delete("b", "doc").await;
    world.put("b", "moved/doc", 100, "new").await;
    let done = restore(&world, &bucket, restore_of("b", point("v1"))).await;
    assert_eq!((done.changes_done, done.changes_total), (2, Some(2)));
    assert_eq!(shown(metadata, "b", None).await, "doc=old");

    // An object that gets smaller also frees quota.
    for (size, etag, snapshot) in [([90, 10], "v2", true), ([10, 90], "new", false)] {
        world.put("b", "doc", size[0], etag).await;
        world.put("b", "z", size[1], etag).await;
        if snapshot {
            take(metadata, "b", "v2").await;
        }
    }
    let done = restore(&world, &bucket, restore_of("b", point("v2"))).await;
    assert_eq!((done.restored, done.skipped, done.changes_done), (2, 0, 2));
    assert_eq!(shown(metadata, "b", None).await, "doc=v2 z=v2");
}

async fn a_bucket_stays_while_its_history_or_a_fork_needs_it(world: World) {
    let (_, metadata) = (world.bucket("b").await, &world.metadata);
    let obstacle = async || conflict(metadata.delete_bucket("b").await).to_string();
    world.put("b", "k", 10, "e").await;
    take(metadata, "b", "v1").await;
    world.delete("b", "k").await;
    assert!(obstacle().await.contains("snapshots"));
    metadata
        .create_fork(
            "fork",
            "b",
            point("v1"),
            holdfast_metadata::snapshots::BaseDenies::Keep,
        )
        .await
        .unwrap();
    metadata
        .delete_snapshots("b", vec![name("v1")])
        .await
        .unwrap();
    settle(&world).await;
    assert!(obstacle().await.contains("forks"));
    let rules = LifecycleChange {
        rules: LifecycleRules(Vec::new()),
        document: String::new(),
    };
    let refused = conflict(metadata.set_lifecycle("fork", Some(rules)).await);
    assert!(refused.to_string().contains("detach"));
    assert!(
        conflict(metadata.set_versioning("fork", Versioning::Enabled).await)
            .to_string()
            .contains("detach")
    );
    assert_matches!(
        metadata.delete_bucket("fork").await,
        Err(MetadataError::BucketNotEmpty)
    );

    let fork = metadata.bucket("fork").await.unwrap();
    let found = metadata
        .find_at(&fork, None, b"k", Some(9), Detail::Plain)
        .await
        .unwrap();
    assert_eq!(found.first.unwrap().len, 10);
    metadata.inherit(&fork, &[b"k".to_vec()]).await.unwrap();
    assert_eq!(
        world.current(&fork, "k").await.unwrap().last_modified_ms,
        found.version.last_modified_ms
    );
    world.delete("fork", "k").await;
    metadata.delete_bucket("fork").await.unwrap();
    metadata.delete_bucket("b").await.unwrap();
    settle(&world).await;
    model::check_nothing_is_left(&world).await;
}

async fn history_costs_a_write_no_round_trip_and_nothing_once_it_is_deleted(world: World) {
    let watch = Arc::new(Watch::default());
    let world = world.reopened(watch.clone()).await;
    world.bucket("b").await;
    let overwrite = async || {
        watch.reset();
        world.put("b", "k", 0, "e").await;
        watch.statements()
    };
    // A connection prepares its statements when it is first used.
    let named = |statements: Vec<String>| {
        Vec::from_iter(
            statements
                .into_iter()
                .filter(|it| it.contains("INSERT INTO versions")),
        )
    };
    overwrite().await;
    let without = overwrite().await;
    assert!(
        !without
            .iter()
            .any(|it| it.contains("INTO history") || it.contains("kept_versions"))
    );
    take(&world.metadata, "b", "v1").await;
    let with = overwrite().await;
    assert!(with.len() <= without.len(), "{with:#?}");
    world
        .metadata
        .delete_snapshots("b", vec![name("v1")])
        .await
        .unwrap();
    settle(&world).await;
    assert_eq!(named(overwrite().await), named(without));
}

async fn a_snapshot_of_a_bucket_that_has_grown_is_listed_from_stored_keys(world: World) {
    let bucket = world.bucket("b").await;
    let keys = Vec::from_iter((0..20).map(|it| format!("{it:02}/old")));
    for key in &keys {
        world.put("b", key, 1, "e").await;
    }
    take(&world.metadata, "b", "v1").await;
    // The rows of 20,000 keys that were created, and deleted again.
    let key = if world.is_postgres() {
        "convert_to(key, 'UTF8')"
    } else {
        "CAST(key AS BLOB)"
    };
    let fill = format!(
        "INSERT INTO history (bucket_id, key, cut) WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 19999) \
         SELECT {}, {key}, 1 FROM (SELECT substr(CAST(100 + i % 20 AS TEXT), 2) || '/new' || CAST(i AS TEXT) AS key FROM n) AS keys",
        bucket.id.0
    );
    sql(&world, &fill).await;
    let (v1, whole) = (point("v1"), query(&bucket, 1000));
    let page = async || {
        world
            .metadata
            .list_at(&bucket, Some(&v1), &whole)
            .await
            .unwrap()
    };
    let first = page().await;
    assert!(first.truncated && (1..20).contains(&first.entries.len()));
    let listed = etags(&world.metadata, "b", Some(&v1)).await.unwrap();
    assert_eq!(Vec::from_iter(listed.into_keys()), keys);
    // The ranges are stored in the background.
    for attempt in 0.. {
        if !page().await.truncated {
            break;
        }
        assert!(attempt < 1200, "the page stays short");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let later = page().await;
    assert_eq!(later.entries.len(), 20);
    assert!(later.rows_visited < 10_000, "{}", later.rows_visited);
    let folders = ListQuery {
        delimiter: Some("/".into()),
        after: Some("04/".into()),
        ..query(&bucket, 10)
    };
    let page = world
        .metadata
        .list_at(&bucket, Some(&point("v1")), &folders)
        .await
        .unwrap();
    assert_eq!(
        super::world::shown(&page),
        (Vec::from_iter((5..15).map(|it| format!("{it:02}/*"))), true)
    );
    sql(&world, "DELETE FROM history").await;
}

async fn the_folders_of_a_snapshot_take_no_statement_each(world: World) {
    let bucket = world.bucket("b").await;
    let mut expected = Vec::from_iter((0..60).map(|it| format!("p/{it:02}::*")));
    for folder in 0..60 {
        for key in ["b", "c", "d"] {
            world
                .put("b", &format!("p/{folder:02}::{key}"), 0, "e")
                .await;
        }
    }
    world.put("b", "p/é", 0, "e").await;
    expected.push("p/é".to_owned());
    take(&world.metadata, "b", "v1").await;
    // A folder whose first key is newer, a newer folder, a newer key, and a deleted folder.
    for key in ["p/20::a", "p/30x::a", "p/40"] {
        world.put("b", key, 0, "e").await;
    }
    for key in ["b", "c", "d"] {
        world.delete("b", &format!("p/50::{key}")).await;
    }
    let watch = Arc::new(Watch::default());
    let world = world.reopened(watch.clone()).await;
    for limit in [1, 21, 60, 1000] {
        let folders = ListQuery {
            prefix: "p/".into(),
            delimiter: Some("::".into()),
            ..query(&bucket, limit)
        };
        watch.reset();
        let page = world
            .metadata
            .list_at(&bucket, Some(&point("v1")), &folders)
            .await;
        let (found, is_truncated) = super::world::shown(&page.unwrap());
        assert_eq!(found, expected[..limit.min(61)]);
        assert_eq!(is_truncated, limit < 61);
        assert!(watch.statements().len() < 40, "{:#?}", watch.statements());
    }
}

async fn a_feed_has_the_changes_of_its_bucket_until_they_expire(world: World) {
    let (bucket, other, metadata) = (
        world.bucket("b").await,
        world.bucket("other").await,
        &world.metadata,
    );
    assert_matches!(
        metadata.feed(&bucket, None, 10).await,
        Err(MetadataError::Conflict(_))
    );
    for name in ["b", "other"] {
        let settings = HistorySettings {
            feed_seconds: Some(60),
            ..HistorySettings::default()
        };
        metadata.set_history(name, settings, None).await.unwrap();
    }
    let start = metadata.feed(&bucket, None, 10).await.unwrap().next;
    for (bucket, etag) in [("b", "1"), ("other", "x"), ("b", "2"), ("b", "3")] {
        world.put(bucket, "k", 1, etag).await;
    }
    let (mut cursor, mut seen) = (start, Vec::new());
    // A transaction of another test may delay the log.
    while seen.len() < 3 {
        let page = metadata.feed(&bucket, Some(cursor), 2).await.unwrap();
        seen.extend(page.changes.into_iter().map(|it| it.etag));
        cursor = holdfast_metadata::snapshots::FeedCursor::parse(&page.next.to_string()).unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(seen, ["1", "2", "3"]);
    assert_matches!(
        refusal(metadata.feed(&other, Some(cursor), 10).await),
        HistoryError::Invalid(_)
    );
    pass(&world, 50_000).await;
    assert_eq!(
        metadata
            .feed(&bucket, Some(start), 10)
            .await
            .unwrap()
            .changes
            .len(),
        3
    );
    pass(&world, 20_000).await;
    assert_eq!(
        refusal(metadata.feed(&bucket, Some(start), 10).await),
        HistoryError::CursorTooOld
    );
    assert_eq!(
        metadata
            .feed(&bucket, Some(cursor), 10)
            .await
            .unwrap()
            .changes,
        []
    );
}
