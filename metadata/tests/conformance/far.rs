//! A process in a different region from the leader, which sends client writes together with their
//! COMMIT.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_metadata::command::ClientToken;
use holdfast_metadata::model::{Encryption, OpId};
use holdfast_metadata::{DatabaseServer, Metadata, MetadataError, StatementHook};
use holdfast_types::Region;

use super::hooks::{Loss, LostCommit, Watch};
use super::object_lock::sql;
use super::rename::rename_of;
use super::shared_locks::monitor;
use super::world::{DatabaseLocation, World, complete_of, on_postgres, query, region};
use super::{invariants, seals, snapshots};

/// Reopens the database as if its server were in another region. It simulates a takeover, so that
/// no standby is needed.
async fn open_far(mut world: World, hook: Arc<dyn StatementHook>) -> World {
    let DatabaseLocation::Postgres(database) = &world.place else {
        panic!("only PostgreSQL can be far");
    };
    let takeover = format!("ALTER DATABASE {database} SET holdfast.single_site = 'leader'");
    let takeover = sqlx::raw_sql(sqlx::AssertSqlSafe(takeover));
    takeover.execute(&mut monitor(&world).await).await.unwrap();
    let mut config = world.place.config("far");
    let socket = config
        .url
        .split(['?', '&'])
        .find_map(|it| it.strip_prefix("host="));
    let server = |name: &str, region, host: Option<&str>| DatabaseServer {
        name: name.to_owned(),
        region,
        host: host.map(str::to_owned),
    };
    config.servers = vec![
        server("leader", Region::parse("far").unwrap(), socket),
        server("standby", region(), Some("/absent")),
    ];
    config.local_reads = false;
    world.metadata.clone().close().await;
    let opened = Metadata::open_hooked(&config, region(), world.clock.clone(), Some(hook));
    world.metadata = opened.await.unwrap().for_clients();
    world
}

pub(crate) async fn until_far(metadata: &Metadata) {
    let began = Instant::now();
    while !metadata.should_skip_early_condition_check() {
        assert!(began.elapsed().as_secs() < 60, "no write is buffered");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) async fn reopened_far(world: World, hook: Arc<dyn StatementHook>) -> World {
    let world = open_far(world, hook).await;
    until_far(&world.metadata).await;
    world
}

async fn messages<T>(watch: &Watch, operation: impl Future<Output = T>) -> usize {
    watch.reset();
    operation.await;
    watch.statements().len()
}

#[test]
fn writes_take_two_round_trips() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        world.versioned_bucket("versioned").await;
        let watch = Arc::new(Watch::default());
        let world = reopened_far(world, watch.clone()).await;
        world.put("b", "k", 10, "e").await;
        for has_history in [false, true] {
            if has_history {
                snapshots::take(&world.metadata, "b", "first").await;
            }
            let mut counts = Vec::new();
            for name in ["b", "b", "versioned", "versioned"] {
                counts.push(messages(&watch, world.put(name, "k", 10, "e")).await);
            }
            let source = world.current(&bucket, "k").await.unwrap();
            counts.push(messages(&watch, world.copy(&source, "b", "copy")).await);
            let mut rename = rename_of(&source, "renamed");
            let [token, request] = [OpId::generate(), OpId::generate()];
            rename.token = Some(ClientToken { token, request });
            counts.push(messages(&watch, world.metadata.rename_object(rename)).await);
            let upload = world.upload("b", "parts").await;
            watch.reset();
            let part = world.part("b", &upload, 1, 10).await;
            counts.push(watch.statements().len());
            let complete = complete_of("b", &upload, &[&part]);
            counts.push(messages(&watch, world.metadata.complete_upload(complete)).await);
            let listed = world.list(query(&bucket, 10)).await.0;
            assert_eq!(listed, ["copy", "parts", "renamed"]);
            for (name, key) in [("b", "copy"), ("b", "absent"), ("versioned", "k")] {
                counts.push(messages(&watch, world.delete(name, key)).await);
            }
            assert_eq!(counts, [2; 11], "with history: {has_history}");
        }
        invariants::check(&world).await;
    });
}

#[test]
fn key_material_is_never_in_a_message_that_postgres_may_log() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let watch = Arc::new(Watch::default());
        let world = reopened_far(world, watch.clone()).await;
        world.put("b", "first", 10, "e").await;
        let mut described = world.put_of("b", "described", 10, "e");
        described.attributes.encryption = Some(Encryption::CustomerKey {
            salt: "c2FsdA==".to_owned(),
            code: "Y29kZQ==".to_owned(),
        });
        let sealed = seals::sealed_put(&world, "sealed", seals::seal(None, 10));
        let plain = world.put_of("b", "plain", 10, "e");
        for (put, expected) in [(plain, 2), (described, 3), (sealed, 3)] {
            let putting = async { world.metadata.put_object(put).await.unwrap() };
            assert_eq!(messages(&watch, putting).await, expected);
        }
    });
}

#[test]
fn a_write_with_other_counts_than_expected_runs_again() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        let world = reopened_far(world, Arc::new(Watch::default())).await;
        let metadata = &world.metadata;
        let fenced = world.put_of("b", "fenced", 10, "e");
        metadata.resolve(fenced.op).await.unwrap();
        let result = metadata.put_object(fenced).await;
        let is_fenced = matches!(result, Err(MetadataError::Fenced));
        assert!(is_fenced, "a fenced write: {result:?}");

        // A part is replaced, and then an object with more slices than one transaction drops.
        let upload = world.upload("b", "k").await;
        world.part("b", &upload, 1, 7).await;
        let mut parts = Vec::new();
        for number in 1..=251 {
            parts.push(world.part("b", &upload, number, 10).await);
        }
        let complete = complete_of("b", &upload, &Vec::from_iter(&parts));
        metadata.complete_upload(complete).await.unwrap();
        assert_eq!(world.current(&bucket, "k").await.unwrap().size, 2510);
        world.put("b", "k", 5, "e").await;
        invariants::check(&world).await;

        // The retry finds no source, but only because it assumed that its token is new.
        let mut rename = rename_of(&world.current(&bucket, "k").await.unwrap(), "renamed");
        let [token, request] = [OpId::generate(), OpId::generate()];
        rename.token = Some(ClientToken { token, request });
        for _ in 0..2 {
            rename.op = OpId::generate();
            metadata.rename_object(rename.clone()).await.unwrap();
        }

        sql(&world, "UPDATE drives SET duty = 'removed'").await;
        let result = metadata
            .put_object(world.put_of("b", "lost", 10, "e"))
            .await;
        assert_matches!(result, Err(MetadataError::DrivesRemoved));
        assert_eq!(world.list(query(&bucket, 10)).await.0, ["renamed"]);
    });
}

#[test]
fn a_lost_reply_is_resolved_and_the_write_is_not_repeated() {
    on_postgres(|world| async move {
        let bucket = world.versioned_bucket("b").await;
        let hook = Arc::new(LostCommit::default());
        let world = reopened_far(world, hook.clone()).await;
        hook.lose(Loss::Reply);
        world.put("b", "k", 10, "e").await;
        assert_eq!(world.list_versions(query(&bucket, 10)).await.0, ["k"]);
        invariants::check(&world).await;
    });
}
