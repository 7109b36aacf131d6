//! The heads of deleted keys are reclaimed, and a key's sequence and dates never go back.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::events::LogBounds;
use holdfast_metadata::model::{OpId, Origin};
use holdfast_metadata::objects::groups::CommitGroup;
use sqlx::Connection as _;

use super::hooks::Gate;
use super::object_lock::sql;
use super::world::{
    DatabaseLocation, HOUR_MS, World, complete_of, delete_of, if_none_match, on_postgres,
};
use super::{invariants, postgres_server};

super::on_both! {
    a_reclaimed_key_continues_above_its_last_sequence,
    a_head_stays_while_an_upload_or_the_log_needs_it,
    keys_that_an_older_release_deleted_are_found,
}

/// Runs the reclaiming task until it is idle, and returns the number of heads reclaimed.
async fn work(world: &World) -> u64 {
    let mut heads = 0;
    loop {
        let step = world.metadata.reclaim_heads(2).await.unwrap();
        heads += step.heads;
        if step.examined == 0 {
            return heads;
        }
    }
}

/// Raises the floor, and waits until heads may be deleted.
async fn begin_round(world: &World) {
    world.clock.advance_ms(1);
    assert_eq!(work(world).await, 0, "the floor was only just raised");
    world.clock.advance_ms(HOUR_MS);
}

async fn trim_log(world: &World) {
    if world.is_postgres() {
        // Clear the ids, so that transactions of other tests on the server delay nothing.
        sql(
            world,
            "UPDATE heads SET last_transaction = 0; UPDATE changes SET transaction_id = 0",
        )
        .await;
    }
    world.clock.advance_ms(1);
    let bounds = LogBounds { age_ms: 0, rows: 0 };
    world.metadata.trim_changes(bounds, 1000).await.unwrap();
}

async fn round(world: &World) -> u64 {
    trim_log(world).await;
    begin_round(world).await;
    work(world).await
}

async fn put_and_delete(world: &World, key: &str) -> u64 {
    let sequence = world.put("b", key, 1, "e").await.sequence;
    world.delete("b", key).await;
    sequence + 1
}

async fn a_reclaimed_key_continues_above_its_last_sequence(world: World) {
    let bucket = world.bucket("b").await;
    world.versioned_bucket("v").await;
    assert_eq!(work(&world).await, 0, "the backfill ends at once");
    let deleted_at = put_and_delete(&world, "gone").await;
    put_and_delete(&world, "back").await;
    world.put("b", "back", 1, "again").await;
    let group = world.metadata.open_group("b").await.unwrap();
    let unknown = delete_of("b", "never written", None);
    world.metadata.stage_delete(group, unknown).await.unwrap();
    let commit = CommitGroup {
        op: OpId::generate(),
        bucket: "b".to_owned(),
        group,
        awaited: None,
        origin: Origin::default(),
    };
    world.metadata.commit_group(commit).await.unwrap();
    for key in ["emptied", "marked"] {
        let version = world.put("v", key, 1, "e").await.version_id.unwrap();
        if key == "marked" {
            world.delete("v", key).await;
        }
        world.delete_version("v", key, &version).await;
    }

    assert_eq!(round(&world).await, 3, "gone, never written and emptied");
    assert_eq!(world.current(&bucket, "back").await.unwrap().etag, "again");
    invariants::check(&world).await;
    let deleted_again_at = put_and_delete(&world, "gone").await;
    assert!(deleted_again_at > deleted_at + 2);
    assert_eq!(round(&world).await, 1);
    assert!(put_and_delete(&world, "gone").await > deleted_again_at + 2);

    // A key with more changes than the floor rises in a round needs another round.
    sql(
        &world,
        "UPDATE heads SET last_sequence = last_sequence + 20000000",
    )
    .await;
    assert_eq!((round(&world).await, round(&world).await), (0, 1));
}

async fn a_head_stays_while_an_upload_or_the_log_needs_it(world: World) {
    world.bucket("b").await;
    let upload = world.upload("b", "k").await;
    let part = world.part("b", &upload, 1, 10).await;
    world.clock.advance_ms(1000);
    put_and_delete(&world, "k").await;
    put_and_delete(&world, "logged").await;
    begin_round(&world).await;
    assert_eq!(work(&world).await, 0, "both are in the log");
    assert_eq!(round(&world).await, 1);

    let mut complete = complete_of("b", &upload, &[&part]);
    complete.condition = if_none_match("*");
    let refused = world.metadata.complete_upload(complete).await;
    assert_matches!(refused, Err(MetadataError::ChangedDuringUpload));
    sql(&world, "UPDATE uploads SET state = 'aborted', since_ms = 0").await;
    sql(&world, "UPDATE heads SET last_transaction = 1000000000000").await;
    begin_round(&world).await;
    assert_eq!(
        work(&world).await,
        0,
        "a writer may have a lower transaction id"
    );
    sql(&world, "UPDATE heads SET last_transaction = 0").await;
    assert_eq!(round(&world).await, 1);
}

async fn keys_that_an_older_release_deleted_are_found(world: World) {
    world.bucket("b").await;
    world.put("b", "stays", 1, "e").await;
    for key in ["a", "b", "c", "x", "y"] {
        put_and_delete(&world, key).await;
    }
    sql(&world, "DELETE FROM deleted_keys").await;
    put_and_delete(&world, "z").await;
    trim_log(&world).await;
    assert_eq!(round(&world).await, 6);
    invariants::check(&world).await;
}

#[test]
fn a_writer_that_waits_for_a_head_that_is_deleted_begins_above_it() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let deleted_at = put_and_delete(&world, "k").await;
        trim_log(&world).await;
        begin_round(&world).await;
        let gate = Arc::new(Gate::closed());
        gate.set(true);
        let reclaimer = world.handle("reclaimer", Some(gate.clone())).await;
        gate.reached
            .forget_permits(gate.reached.available_permits());
        gate.set(false);
        let write = async {
            gate.reached.acquire().await.unwrap().forget();
            let release = async {
                until_a_lock_is_awaited(&world).await;
                gate.set(true);
            };
            tokio::join!(world.put("b", "k", 1, "new"), release).0
        };
        let (reclaimed, written) = tokio::join!(reclaimer.reclaim_heads(10), write);
        assert_eq!(reclaimed.unwrap().heads, 1);
        assert!(written.sequence > deleted_at + 1, "{written:?}");
        invariants::check(&world).await;
    });
}

async fn until_a_lock_is_awaited(world: &World) {
    let DatabaseLocation::Postgres(database) = &world.place else {
        unreachable!()
    };
    let url = postgres_server::server().unwrap().url(database, "watcher");
    let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
    let sql = "SELECT EXISTS (SELECT 1 FROM pg_stat_activity WHERE datname = current_database() \
               AND wait_event = 'transactionid')";
    for _ in 0..2000 {
        if sqlx::query_scalar::<_, bool>(sql)
            .fetch_one(&mut connection)
            .await
            .unwrap()
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the writer does not wait");
}
