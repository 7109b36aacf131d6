//! Concurrent writes that share a transaction on PostgreSQL: what they cost, and that each keeps its own outcome.

mod effects;
mod reads;

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_metadata::command::{PutObject, SweepOutcome};
use holdfast_metadata::model::{Quota, Versioning};
use holdfast_metadata::{CacheUse, Metadata, MetadataError, StatementHook};
use holdfast_types::caller::Caller;
use tokio_util::sync::CancellationToken;

use super::destinations::copy_west;
use super::far::reopened_far;
use super::hooks::{Gate, Loss, LostCommit, Stop, Watch};
use super::invariants;
use super::object_lock::sql;
use super::shared_locks::monitor;
use super::world::{
    HOUR_MS, World, complete_of, delete_of, if_match, if_none_match, on_postgres, query, region,
};

super::on_both! {
    a_sweep_sends_no_statement_for_each_blob,
}

/// Runs a test on one thread, where commands that are started together always form one set.
fn in_sets<H: StatementHook>(hook: Arc<H>, story: impl AsyncFnOnce(&World, &H) + Send) {
    at_distance(Distance::Near, hook, story);
}

#[derive(Clone, Copy, PartialEq)]
enum Distance {
    Near,
    Far,
}

fn at_distance<H: StatementHook>(
    distance: Distance,
    hook: Arc<H>,
    story: impl AsyncFnOnce(&World, &H) + Send,
) {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let run = || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                let world = match distance {
                    Distance::Near => world.reopened(hook.clone()).await,
                    Distance::Far => reopened_far(world, hook.clone()).await,
                };
                story(&world, &hook).await;
                invariants::check(&world).await;
            });
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    });
}

fn watched(story: impl AsyncFnOnce(&World, &Watch) + Send) {
    in_sets(Arc::new(Watch::default()), story);
}

fn near_and_far(story: impl AsyncFn(&World, &Watch, Distance) + Sync) {
    for distance in [Distance::Near, Distance::Far] {
        let watch = Arc::new(Watch::default());
        at_distance(distance, watch, async |world, watch| {
            story(world, watch, distance).await
        });
    }
}

fn sent(watch: &Watch, sql: &str) -> usize {
    watch.statements().iter().filter(|it| *it == sql).count()
}

/// `ok`, or the name of the error.
async fn outcome(metadata: &Metadata, put: PutObject) -> String {
    let result = metadata.put_object(put).await;
    let text = result.map_or_else(|error| format!("{error:?}"), |_| "ok".to_owned());
    text.split(['(', ' ']).next().unwrap().to_owned()
}

async fn put_all(world: &World, puts: impl IntoIterator<Item = PutObject>) -> Vec<String> {
    join_all(puts.into_iter().map(|put| outcome(&world.metadata, put))).await
}

fn puts<const N: usize>(world: &World, keys: [&str; N]) -> [PutObject; N] {
    keys.map(|key| world.put_of("b", key, 10, "e"))
}

async fn keys(world: &World) -> Vec<String> {
    let bucket = world.metadata.bucket("b").await.unwrap();
    world.list(query(&bucket, 1000)).await.0
}

#[test]
fn sixty_four_writes_to_many_buckets_take_three_round_trips_or_two_from_afar() {
    near_and_far(async |world, watch, distance| {
        let expected = (if distance == Distance::Far { 4 } else { 6 }, 2);
        // Nothing in a name may end a literal.
        let buckets = ["b", "NULL", "a'\"\\,{ü} $1", "d"];
        for bucket in &buckets[1..] {
            world.bucket(bucket).await;
        }
        let places = Vec::from_iter((0..128).map(|it| (buckets[it % 4], format!("'\\\0{it}"))));
        for _ in ["create", "overwrite"] {
            watch.reset();
            let puts = places.iter().map(|it| world.put_of(it.0, &it.1, 10, "e"));
            assert_eq!(put_all(world, puts).await, ["ok"; 128]);
            assert_eq!((watch.statements().len(), sent(watch, "COMMIT")), expected);
        }
        assert_eq!(keys(world).await.len(), 32);
        watch.reset();
        join_all(places.iter().map(|it| world.delete(it.0, &it.1))).await;
        assert_eq!((watch.statements().len(), sent(watch, "COMMIT")), expected);
        assert!(keys(world).await.is_empty());
    });
}

#[test]
fn a_key_appears_once_in_a_set() {
    watched(async |world, watch| {
        watch.reset();
        let written = join_all(["k", "k", "other"].map(|key| world.put("b", key, 10, "e"))).await;
        assert_eq!(written[0].sequence.abs_diff(written[1].sequence), 1);
        assert_eq!(sent(watch, "COMMIT"), 2);
    });
}

#[test]
fn a_refused_member_fails_alone_and_leaves_no_trace() {
    near_and_far(async |world, watch, distance| {
        let metadata = &world.metadata;
        let upload = world.upload("b", "if").await;
        let part = world.part("b", &upload, 1, 10).await;
        world.clock.advance_ms(1000);
        metadata.request_context(None, Some("b")).await.unwrap();
        let stale = metadata.with_cached_contexts(CacheUse::Any).unwrap();
        stale.request_context(None, Some("b")).await.unwrap();
        let pinned = metadata.for_bucket(world.bucket("other").await.id);
        let mut all = puts(world, ["a", "if", "stale", "pinned", "fenced", "z"]);
        all[1].condition = if_match("e");
        metadata.resolve(all[4].op).await.unwrap();

        watch.reset();
        let handles = [metadata, metadata, &stale, &pinned, metadata, metadata];
        let outcomes = join_all(handles.into_iter().zip(all).map(|it| outcome(it.0, it.1))).await;
        assert_eq!(
            outcomes,
            [
                "ok",
                "NoSuchKey",
                "StaleContext",
                "NoSuchBucket",
                "Fenced",
                "ok"
            ]
        );
        // For a far gateway, the server aborts the message with the fenced write before its COMMIT.
        assert_eq!(
            sent(watch, "COMMIT"),
            1 + usize::from(distance == Distance::Far)
        );
        assert_eq!(keys(world).await, ["a", "z"]);
        let surplus = ("heads of refused writes", "SELECT COUNT(*) - 2 FROM heads");
        invariants::check_none(world, &[surplus]).await;
        let mut complete = complete_of("b", &upload, &[&part]);
        complete.condition = if_none_match("*");
        metadata.complete_upload(complete).await.unwrap();
    });
}

#[test]
fn an_error_of_a_shared_statement_fails_only_its_cause() {
    near_and_far(async |world, _, _| {
        let mut all = puts(world, ["a", "bad", "c"]);
        all[1].etag = "\0".to_owned();
        assert_eq!(put_all(world, all).await, ["ok", "Database", "ok"]);

        let [first] = puts(world, ["first"]);
        let mut again = first.clone();
        again.key = b"again".to_vec();
        let mut outcomes = put_all(world, [first, again]).await;
        outcomes.sort();
        assert_eq!(outcomes, ["Fenced", "ok"]);
    });
}

#[test]
fn removed_drives_count_against_their_own_blob() {
    near_and_far(async |world, _, _| {
        let mut all = puts(world, ["lost", "safe", "degraded"]);
        sql(world, "UPDATE drives SET duty = 'removed'").await;
        let fresh = World::around(world.metadata.clone()).await.drives;
        for (put, removed) in all.iter_mut().zip([2, 0, 1]) {
            let drives = world.drives[..removed].iter().chain(&fresh[removed..]);
            put.blob.as_mut().unwrap().placement.drives = drives.copied().map(Some).collect();
        }
        assert_eq!(put_all(world, all).await, ["DrivesRemoved", "ok", "ok"]);
        invariants::check_none(world, &[("one debt", "SELECT COUNT(*) - 1 FROM debts")]).await;
    });
}

#[test]
fn members_count_each_other_against_quotas() {
    watched(async |world, _| {
        let quota = |bytes| Quota {
            bytes: Some(bytes),
            objects: None,
        };
        world.metadata.set_quota("b", quota(25)).await.unwrap();
        let outcomes = put_all(world, puts(world, ["1", "2", "3", "4"])).await;
        assert_eq!(outcomes, ["ok", "ok", "OverQuota", "OverQuota"]);

        world.bucket("c").await;
        let owner = world.bucket("d").await.owner;
        world
            .metadata
            .set_account_quota(owner, quota(35))
            .await
            .unwrap();
        let puts = ["c", "d"].map(|bucket| world.put_of(bucket, "k", 10, "e"));
        assert_eq!(put_all(world, puts).await, ["ok", "OverQuota"]);
        // A refused write takes no space from the next.
        let puts = [("large", 100), ("small", 5)].map(|it| world.put_of("c", it.0, it.1, "e"));
        assert_eq!(put_all(world, puts).await, ["OverQuota", "ok"]);
    });
}

#[test]
fn a_locked_key_holds_up_no_other_member() {
    watched(async |world, _| {
        let gate = Arc::new(Gate::closed());
        gate.set(true);
        let frozen = world.handle("frozen", Some(gate.clone())).await;
        gate.reached.forget_permits(usize::MAX);
        gate.set(false);
        let [holder, mut waiter, free] = puts(world, ["k", "k", "free"]);
        waiter.condition = if_none_match("*");
        let others = async {
            gate.reached.acquire().await.unwrap().forget();
            let free = async {
                assert_eq!(outcome(&world.metadata, free).await, "ok");
                gate.set(true);
            };
            tokio::join!(outcome(&world.metadata, waiter), free).0
        };
        let (held, waited) = tokio::join!(outcome(&frozen, holder), others);
        assert_eq!([held, waited], ["ok", "PreconditionFailed"]);
    });
}

#[test]
fn sets_of_two_processes_see_the_writes_that_they_waited_for() {
    watched(async |world, _| {
        let other = world.handle("other", None).await;
        for round in 0..5 {
            let mut writes = Vec::new();
            for number in 0..8 {
                for (metadata, number) in [(&world.metadata, number), (&other, 7 - number)] {
                    let mut put = world.put_of("b", &format!("{round}/{number}"), 10, "e");
                    put.condition = if_none_match("*");
                    writes.push(outcome(metadata, put));
                }
            }
            let mut outcomes = join_all(writes).await;
            outcomes.sort();
            assert_eq!(outcomes, [["PreconditionFailed"; 8], ["ok"; 8]].concat());
        }
    });
}

#[test]
fn a_member_whose_client_has_left_is_dropped() {
    in_sets(Stop::before("INSERT INTO versions"), async |world, stop| {
        let (clients, left) = (world.metadata.for_clients(), CancellationToken::new());
        let request = clients.for_request(Caller::UNNAMED, left.clone(), None);
        let [gone, stays] = puts(world, ["gone", "stays"]);
        let leave = async {
            stop.reached.acquire().await.unwrap().forget();
            left.cancel();
            stop.go.add_permits(1);
        };
        let (gone, stays, ()) =
            tokio::join!(outcome(&request, gone), outcome(&clients, stays), leave);
        assert_eq!([gone, stays], ["Abandoned", "ok"]);
        assert_eq!(keys(world).await, ["stays"]);
    });
}

#[test]
fn an_unknown_commit_is_resolved_for_each_member() {
    in_sets(Arc::new(LostCommit::default()), async |world, hook| {
        world.put("b", "old", 10, "e").await;
        for (loss, expected, stored) in [
            (Loss::Request, "Unavailable", &["old"][..]),
            (Loss::Reply, "ok", &["empty", "full"]),
        ] {
            let all = [("empty", 0), ("full", 10)].map(|it| world.put_of("b", it.0, it.1, "e"));
            let delete = delete_of("b", "old", None);
            hook.lose(loss);
            let (outcomes, deleted) = tokio::join!(
                put_all(world, all.clone()),
                world.metadata.delete_object(delete.clone())
            );
            assert_eq!(outcomes, [expected; 2]);
            assert_eq!(deleted.is_ok(), expected == "ok");
            assert_eq!(put_all(world, all).await, ["Fenced"; 2]);
            let again = world.metadata.delete_object(delete).await;
            assert_matches!(again, Err(MetadataError::Fenced));
            assert_eq!(keys(world).await, stored);
        }
    });
}

#[test]
fn an_object_of_many_parts_leaves_its_set_and_keeps_no_reference() {
    watched(async |world, _| {
        for (key, count) in [("few", 3), ("many", 260)] {
            let (upload, mut parts) = (world.upload("b", key).await, Vec::new());
            for number in 1..=count {
                parts.push(world.part("b", &upload, number, 5 << 20).await);
            }
            let complete = complete_of("b", &upload, &Vec::from_iter(&parts));
            world.metadata.complete_upload(complete).await.unwrap();
        }
        join_all(["few", "many", "none"].map(|key| world.delete("b", key))).await;
        let counts = [
            ("dropped at once", "SELECT COUNT(*) - 253 FROM garbage"),
            ("parts left", "SELECT COUNT(*) - 10 FROM object_parts"),
            (
                "queued",
                "SELECT COUNT(*) - 10 FROM slices JOIN parts ON parts.uid = slices.owner",
            ),
        ];
        invariants::check_none(world, &counts).await;
    });
}

#[test]
fn a_plan_from_before_a_backlog_does_not_scan_it() {
    const REFUSE_SCANS: &str = "CREATE FUNCTION refuse_scans() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         ASSERT pg_stat_get_xact_tuples_returned('owed_copies_by_turn'::regclass) < 1000; RETURN NULL; END $$; \
         CREATE TRIGGER refuse_scans AFTER DELETE ON versions EXECUTE FUNCTION refuse_scans(); ANALYZE owed_copies";
    watched(async |world, watch| {
        let mut monitor = monitor(world).await;
        sqlx::raw_sql(REFUSE_SCANS)
            .execute(&mut monitor)
            .await
            .unwrap();
        world
            .metadata
            .set_versioning("b", Versioning::Enabled)
            .await
            .unwrap();
        let keys = Vec::from_iter((0..64).map(|it| it.to_string()));
        for has_backlog in [false, true] {
            if has_backlog {
                copy_west(world, Vec::new(), None).await;
            }
            let write = || join_all(keys.iter().map(|key| world.put("b", key, 10, "e")));
            let old = Vec::from_iter(write().await.into_iter().map(|it| it.version_id.unwrap()));
            write().await;
            watch.reset();
            join_all(
                keys.iter()
                    .zip(&old)
                    .map(|(key, id)| world.delete_version("b", key, id)),
            )
            .await;
            assert_eq!((sent(watch, "COMMIT"), sent(watch, "ROLLBACK")), (1, 0));
        }
    });
}

async fn a_sweep_sends_no_statement_for_each_blob(world: World) {
    world.bucket("b").await;
    let watch = Arc::new(Watch::default());
    let (world, mut counts) = (world.reopened(watch.clone()).await, Vec::new());
    for count in [2, 20] {
        let all = Vec::from_iter((0..count).flat_map(|_| puts(&world, ["k"])));
        let blobs = BTreeSet::from_iter(all.iter().map(|it| it.blob.as_ref().unwrap().id));
        for put in all {
            world.metadata.put_object(put).await.unwrap();
        }
        world.delete("b", "k").await;
        world.clock.advance_ms(2 * HOUR_MS);
        watch.reset();
        let begun = world
            .metadata
            .begin_sweeps(blobs.clone(), &region(), 0, Arc::default())
            .await
            .unwrap();
        assert!(
            begun
                .values()
                .all(|it| matches!(it, SweepOutcome::Dead(at) if at.len() == 1))
        );
        world.metadata.finish_sweeps(blobs).await.unwrap();
        // There are at most sixteen locks.
        let sent = watch.statements().join("; ");
        counts.push(
            sent.split("; ")
                .filter(|it| !it.contains("advisory"))
                .count(),
        );
        invariants::check_none(&world, &[("garbage", "SELECT COUNT(*) FROM garbage")]).await;
    }
    assert_eq!(counts[0], counts[1]);
}
