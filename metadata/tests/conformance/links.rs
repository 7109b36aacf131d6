//! The ordering rules of imports and links.

use std::assert_matches;
use std::time::{Duration, Instant};

use holdfast_metadata::MetadataError;
use holdfast_metadata::buckets::lifecycle::LifecycleOutcome;
use holdfast_metadata::events::LogBounds;
use holdfast_metadata::imports::{ImportJob, ImportPhase, Pass};
use holdfast_metadata::links::{
    Choice, Comparison, Destination, Difference, DifferenceKind, LinkRule, LinkSettings, Pair,
    QueuedKey, Receipt, Route, RoutePlan, Subject,
};
use holdfast_metadata::model::{Bucket, ListEntry, VersionId};
use holdfast_metadata::objects::foreign::{Arrival, Foreign, ForeignWrite, ImportPosition};
use holdfast_sealing::Keyring;
use sqlx::Connection as _;

use super::lifecycle::{DAY_MS, done, drops, set_rules};
use super::secrets::rotate;
use super::world::{DatabaseLocation, HOUR_MS, World, query, region};
use super::{invariants, postgres_server};

super::on_both! {
    imported_versions_go_beneath_a_new_write,
    a_delete_during_a_copy_wins,
    replicas_have_one_order_however_they_arrive,
    a_key_that_changes_while_it_is_sent_stays_queued,
    differences_are_rechecked_one_at_a_time,
    a_route_that_fell_behind_the_log_compares_all_keys,
    a_mirror_gets_no_change_from_before_its_import,
    a_mirror_that_fell_behind_the_log_still_gets_the_deletes,
    a_key_in_flight_is_not_read_after_the_end_of_its_route,
    lifecycle_keeps_a_version_until_it_is_sent,
    a_mirror_has_seen_only_imports_that_became_current,
    a_hot_key_is_compared_once_for_each_comparison,
    a_choice_holds_only_for_the_recorded_state,
    the_secret_of_a_link_follows_the_master_key,
}

pub(crate) async fn add_link(world: &World) -> (Keyring, String) {
    let keyring = Keyring::shared([]);
    world.metadata.use_keyring(keyring.clone());
    let master = rotate(&world.metadata, &keyring).await;
    world
        .metadata
        .put_link("old", LinkSettings::default(), "secret".to_owned())
        .await
        .unwrap();
    (keyring, master)
}

async fn start_import(world: &World, mirrors_back: bool) {
    if world.metadata.links(None).await.unwrap().is_empty() {
        add_link(world).await;
    }
    let job = ImportJob {
        phase: ImportPhase::Copying,
        region: region(),
        is_versioned: true,
        is_current_only: false,
        is_unsorted: false,
        was_copied: false,
        allows_empty: false,
        awaited_keys: Vec::new(),
        newest_listed_ms: None,
        source_began_ms: 0,
        total_versions: 0,
        total_bytes: 0,
        pass: Pass::default(),
        source: Default::default(),
    };
    world
        .metadata
        .start_import("b", "old", job, Default::default(), mirrors_back)
        .await
        .unwrap();
}

/// Inserts a foreign version whose ETag is its id.
async fn insert(
    world: &World,
    key: &str,
    id: &str,
    last_modified_ms: u64,
    arrival: Arrival,
) -> Result<(), MetadataError> {
    let foreign = Foreign {
        version_id: VersionId(id.to_owned()),
        last_modified_ms,
        etag: id.to_owned(),
        arrival,
    };
    let put = ForeignWrite::Put(Box::new(world.put_of("b", key, 1, "md5")));
    world.metadata.insert_foreign(foreign, put).await.map(drop)
}

/// Imports a version, and returns whether it was accepted.
async fn import(world: &World, key: &str, id: &str, beneath: Option<&str>) -> bool {
    let place = ImportPosition {
        beneath: beneath.map(|id| VersionId(id.to_owned())),
        ..ImportPosition::default()
    };
    match insert(world, key, id, 1000, Arrival::Import(place)).await {
        Err(MetadataError::SourceChanged) => false,
        result => result.map(|()| true).unwrap(),
    }
}

async fn etags(world: &World, bucket: &Bucket, key: &str) -> Vec<String> {
    let entries = world
        .metadata
        .list_versions(&query(bucket, 100))
        .await
        .unwrap()
        .entries;
    let etag = |entry| match entry {
        ListEntry::Version(it) if it.key == key.as_bytes() => Some(it.etag),
        _ => None,
    };
    entries.into_iter().filter_map(etag).collect()
}

async fn imported_versions_go_beneath_a_new_write(world: World) {
    let bucket = world.versioned_bucket("b").await;
    start_import(&world, false).await;
    world.put("b", "k", 1, "new").await;
    assert!(import(&world, "k", "v3", None).await);
    assert!(!import(&world, "k", "v3", None).await, "twice");
    assert!(
        !import(&world, "k", "v2", None).await,
        "by an older listing"
    );
    assert!(
        !import(&world, "k", "v1", Some("v2")).await,
        "before its successor"
    );
    assert!(import(&world, "k", "v2", Some("v3")).await);
    assert_eq!(etags(&world, &bucket, "k").await, ["new", "v3", "v2"]);
    invariants::check(&world).await;
}

async fn a_delete_during_a_copy_wins(world: World) {
    let bucket = world.bucket("b").await;
    start_import(&world, false).await;
    assert!(import(&world, "arrived", "null", None).await);
    world.put("b", "replaced", 1, "new").await;
    assert!(!import(&world, "replaced", "null", None).await);
    for key in ["arrived", "replaced", "pending"] {
        world.delete("b", key).await;
        assert!(!import(&world, key, "null", None).await, "{key}");
        assert!(etags(&world, &bucket, key).await.is_empty());
    }
}

async fn replicas_have_one_order_however_they_arrive(world: World) {
    let bucket = world.versioned_bucket("b").await;
    let now_ms = world.metadata.now_ms();
    let (behind, ahead) = (now_ms - HOUR_MS, now_ms + HOUR_MS);
    let dates = [
        ("x1", behind),
        ("x2", behind),
        ("x3", ahead),
        ("y1", behind),
        ("y2", ahead),
    ];
    for key in ["x1 x2 x3 y1 y2", "y1 y2 x1 x2 x3", "y1 x1 y2 x2 x3"] {
        world.put("b", key, 1, "concurrent").await;
        for id in key.split(' ') {
            let (_, at_ms) = dates.into_iter().find(|it| it.0 == id).unwrap();
            let send = || {
                insert(
                    &world,
                    key,
                    id,
                    at_ms,
                    Arrival::Replica {
                        origin: id[..1].to_owned(),
                    },
                )
            };
            send().await.unwrap();
            assert_matches!(send().await, Err(MetadataError::PreconditionFailed { .. }));
        }
        assert!(world.put("b", key, 1, "later").await.last_modified_ms > ahead);
        assert_eq!(
            etags(&world, &bucket, key).await,
            ["later", "y2", "x3", "concurrent", "y1", "x2", "x1"]
        );
    }
    invariants::check(&world).await;
}

pub(crate) async fn add_route(world: &World) -> Route {
    world.versioned_bucket("b").await;
    let plan = RoutePlan {
        author: None,
        author_address: None,
        destination: Destination {
            link: None,
            bucket: "copy".to_owned(),
        },
        rules: vec![LinkRule::default()],
        after_sequence: None,
    };
    world
        .metadata
        .set_replication_rules("b", Vec::new(), vec![plan], None)
        .await
        .unwrap();
    let route = world.metadata.routes(None).await.unwrap().remove(0);
    assert!(due(world, &route).await.is_empty());
    route
}

/// Returns when the log's readers can see the `count`th change.
async fn change(world: &World, count: usize) {
    world.put("b", "k", 1, "e").await;
    world.changes_after(Default::default(), count).await;
}

/// A transaction of another database that is just ending can hide, for one query, a change that was visible before.
async fn has_unread_changes(world: &World) -> bool {
    let DatabaseLocation::Postgres(database) = &world.place else {
        return false;
    };
    let url = postgres_server::server().unwrap().url(database, "unread");
    let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
    let unread = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM changes c, change_consumers r WHERE r.name = 'links/' \
         AND (c.transaction_id, c.change_number) > (r.transaction_id, r.change_number))",
    );
    unread.fetch_one(&mut connection).await.unwrap()
}

pub(crate) async fn due(world: &World, route: &Route) -> Vec<QueuedKey> {
    let deadline = Instant::now() + Duration::from_secs(300);
    while world.metadata.enqueue_route_changes().await.unwrap() || has_unread_changes(world).await {
        assert!(Instant::now() < deadline, "the change log is not read");
    }
    while world.metadata.queue_compared_keys(route.id).await.unwrap() {}
    world.metadata.due_keys(route, 10).await.unwrap()
}

async fn a_key_that_changes_while_it_is_sent_stays_queued(world: World) {
    let route = add_route(&world).await;
    let pending = async || world.metadata.route_statuses(None).await.unwrap()[0].pending;
    change(&world, 1).await;
    assert_eq!(pending().await, 1, "it is still in the log");
    let first = due(&world, &route).await.remove(0);
    change(&world, 2).await;
    let second = due(&world, &route).await.remove(0);
    for (visited, left) in [(first, 1), (second, 0)] {
        world.metadata.finish_key(&visited, 0).await.unwrap();
        assert_eq!(pending().await, left);
    }
}

async fn differences_are_rechecked_one_at_a_time(world: World) {
    let route = add_route(&world).await;
    for key in ["a", "b", "c"] {
        world.put("b", key, 1, "e").await;
    }
    world.changes_after(Default::default(), 3).await;
    for queued in due(&world, &route).await {
        let set_aside = world.metadata.set_key_aside(&queued, "differs".to_owned());
        set_aside.await.unwrap();
    }
    for (step_ms, count) in [(0, 0), (HOUR_MS, 1), (HOUR_MS, 3)] {
        world.clock.advance_ms(step_ms);
        assert_eq!(due(&world, &route).await.len(), count);
    }
}

async fn a_route_that_fell_behind_the_log_compares_all_keys(world: World) {
    let route = add_route(&world).await;
    change(&world, 1).await;
    world.clock.advance_ms(1);
    let trimmed = world
        .metadata
        .trim_changes(LogBounds { age_ms: 0, rows: 0 }, 100)
        .await
        .unwrap();
    assert_eq!(trimmed.forced, 1);
    assert!(
        world.metadata.route_statuses(None).await.unwrap()[0]
            .route
            .is_comparing
    );
    let queued: Vec<_> = due(&world, &route)
        .await
        .into_iter()
        .map(|it| (it.key, it.is_compared))
        .collect();
    assert_eq!(queued, [(b"k".to_vec(), true)]);
}

pub(crate) async fn start_mirror(world: &World) -> Route {
    start_import(world, true).await;
    world.metadata.routes(None).await.unwrap().remove(0)
}

pub(crate) async fn stop_import(world: &World) {
    let metadata = &world.metadata;
    let mut import = metadata.imports(None).await.unwrap().remove(0);
    import.job.phase = ImportPhase::Stopping;
    metadata.begin_import_phase(&import).await.unwrap();
    while let Some(stopping) = metadata.imports(None).await.unwrap().pop() {
        metadata.clean_up_import(&stopping).await.unwrap();
    }
}

async fn changed_keys(world: &World, route: &Route) -> Vec<String> {
    let changed = due(world, route)
        .await
        .into_iter()
        .filter(|it| it.is_changed());
    let mut keys: Vec<_> = changed
        .map(|it| String::from_utf8(it.key).unwrap())
        .collect();
    keys.sort();
    keys
}

async fn a_mirror_gets_no_change_from_before_its_import(world: World) {
    world.bucket("b").await;
    start_mirror(&world).await;
    for key in ["before", "before", "both"] {
        world.delete("b", key).await;
    }
    stop_import(&world).await;

    let mirror = start_mirror(&world).await;
    for key in ["after", "both"] {
        world.delete("b", key).await;
    }
    world.changes_after(Default::default(), 5).await;
    assert_eq!(changed_keys(&world, &mirror).await, ["after", "both"]);
}

async fn a_mirror_that_fell_behind_the_log_still_gets_the_deletes(world: World) {
    world.bucket("b").await;
    let mirror = start_mirror(&world).await;
    for key in ["x", "y", "z"] {
        world.delete("b", key).await;
    }
    world.changes_after(Default::default(), 3).await;
    world.clock.advance_ms(1);
    for forced in [2, 1] {
        let trim = world
            .metadata
            .trim_changes(LogBounds { age_ms: 0, rows: 0 }, 2);
        assert_eq!(trim.await.unwrap().forced, forced);
    }
    assert_eq!(changed_keys(&world, &mirror).await, ["x", "y", "z"]);
}

async fn a_key_in_flight_is_not_read_after_the_end_of_its_route(world: World) {
    world.bucket("b").await;
    let mirror = start_mirror(&world).await;
    change(&world, 1).await;
    let queued = due(&world, &mirror).await.remove(0);
    stop_import(&world).await;
    let state = world.metadata.queued_key_state(mirror.bucket, &queued);
    assert_matches!(state.await, Err(MetadataError::SourceChanged));
}

async fn lifecycle_keeps_a_version_until_it_is_sent(world: World) {
    let route = add_route(&world).await;
    set_rules(&world.metadata, "b", vec![drops(1, 0)]).await;
    change(&world, 1).await;
    change(&world, 2).await;
    let queued = due(&world, &route).await.remove(0);
    let (versions, _) = world
        .metadata
        .queued_key_state(route.bucket, &queued)
        .await
        .unwrap();
    assert!(versions[0].last_modified_ms < versions[1].last_modified_ms);
    world.clock.advance_ms(2 * DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::Locked]);
    world
        .metadata
        .set_receipts(&queued, vec![(versions[0].uid, Some(Receipt::default()))])
        .await
        .unwrap();
    world.clock.advance_ms(DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::NoncurrentRemoved]);
}

async fn a_mirror_has_seen_only_imports_that_became_current(world: World) {
    world.versioned_bucket("b").await;
    let route = start_mirror(&world).await;
    assert!(import(&world, "k", "v2", None).await);
    assert!(import(&world, "k", "v1", Some("v2")).await);
    change(&world, 1).await;
    let queued = due(&world, &route).await.remove(0);
    let (_, receipts) = world
        .metadata
        .queued_key_state(route.bucket, &queued)
        .await
        .unwrap();
    assert_eq!(receipts[&Receipt::SEEN].etag, "v2");
}

async fn a_hot_key_is_compared_once_for_each_comparison(world: World) {
    let (route, metadata) = (add_route(&world).await, &world.metadata);
    change(&world, 1).await;
    for (count, compares) in [(2, true), (3, true), (4, false)] {
        let visited = due(&world, &route).await.remove(0);
        change(&world, count).await;
        if compares {
            metadata
                .compare_route(route.id, Comparison::Own)
                .await
                .unwrap();
        }
        due(&world, &route).await;
        metadata.finish_key(&visited, 0).await.unwrap();
        assert_eq!(due(&world, &route).await[0].is_compared, compares);
    }
}

async fn a_choice_holds_only_for_the_recorded_state(world: World) {
    let (route, metadata) = (add_route(&world).await, &world.metadata);
    let pair = route.pair();
    let found = |fingerprint: &str| Difference {
        subject: Subject::Key("k".to_owned()),
        kind: DifferenceKind::Conflict,
        reason: "both changed".to_owned(),
        fingerprint: fingerprint.to_owned(),
    };
    let record = async |state| {
        metadata
            .record_difference(pair, found(state))
            .await
            .unwrap()
    };
    let accept = async |state| {
        metadata
            .choose(pair, vec![found(state)], Choice::Both)
            .await
            .unwrap()
    };
    let open = async |pair| metadata.open_differences(pair).await.unwrap();
    assert_eq!((record("1").await, open(pair).await), (None, 1));
    assert_eq!(open(Pair::import(route.bucket)).await, 0);
    assert_eq!((accept("0").await, accept("1").await), (0, 1));
    assert_eq!(
        (record("1").await, open(pair).await),
        (Some(Choice::Both), 0)
    );
    assert_eq!((record("2").await, open(pair).await), (None, 1));

    metadata
        .set_replication_rules("b", Vec::new(), Vec::new(), None)
        .await
        .unwrap();
    while metadata.prune_routes().await.unwrap() {}
    assert_eq!((record("3").await, open(pair).await), (None, 0));
}

async fn the_secret_of_a_link_follows_the_master_key(world: World) {
    let (keyring, old) = add_link(&world).await;
    rotate(&world.metadata, &keyring).await;
    assert_eq!(world.metadata.reseal_secrets().await.unwrap(), 1);
    assert!(keyring.remove(&old.parse().unwrap()));
    let link = world.metadata.links(None).await.unwrap().remove(0);
    assert_eq!(world.metadata.link_secret(&link).as_deref(), Some("secret"));
}
