//! The queues while another session keeps PostgreSQL from removing deleted rows.

use std::time::Duration;

use holdfast_metadata::notification::LogBounds;
use holdfast_metadata::queues::Queue;
use sqlx::{Connection as _, PgConnection};

use super::row_journal::{Chain, run};
use super::world::{HOUR_MS, World, on_own_postgres};

/// One round of the workers that empty the queues.
async fn work(world: &World, chain: &mut Chain) {
    let (metadata, bounds) = (
        &world.metadata,
        LogBounds {
            age_ms: HOUR_MS,
            rows: 1000,
        },
    );
    metadata.pending_queues().await.unwrap();
    metadata.fold_usage(1000).await.unwrap();
    metadata.update_placement_index().await.unwrap();
    metadata.trim_changes(bounds, 1000).await.unwrap();
    chain.step(0).await;
}

/// Sessions report their statistics when they end.
async fn entries_read(world: &World, sql: &mut PgConnection) -> i64 {
    run(sql, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'story'").await;
    let count = "SELECT CAST(SUM(pg_stat_get_tuples_returned(oid)) AS BIGINT) FROM pg_class \
                 WHERE relname ~ '^(changes|changed_blobs|usage_deltas|journal_queue)'";
    let count = sqlx::query_scalar(count).fetch_one(sql).await.unwrap();
    let reconnected = async {
        while world.metadata.put_setting("connected", "").await.is_err()
            || world.metadata.policies().await.is_err()
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), reconnected)
        .await
        .unwrap();
    count
}

#[test]
fn the_queues_do_not_read_dead_rows_again_and_miss_no_late_commit() {
    const PUTS: i64 = 400;
    on_own_postgres(|world, url| async move {
        world.bucket("b").await;
        let mut chain = Chain::begin(&world.metadata, "west").await;
        let mut dump = PgConnection::connect(&url).await.unwrap();
        let mut sql = PgConnection::connect(&url).await.unwrap();
        run(&mut dump, "SET application_name = pg_dump").await;
        run(&mut dump, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        for key in 0..PUTS {
            world.put("b", &key.to_string(), 10, "e").await;
        }
        for _ in 0..4 {
            work(&world, &mut chain).await;
        }
        let oldest = world.metadata.oldest_transaction().await.unwrap().unwrap();
        assert_eq!(oldest.application, "pg_dump");
        assert!(oldest.age_ms.is_some() && oldest.later_transactions >= PUTS as u64);
        let before = entries_read(&world, &mut sql).await;
        world.put("b", "last", 10, "e").await;
        work(&world, &mut chain).await;
        let read = entries_read(&world, &mut sql).await - before;
        assert!((1..PUTS / 2).contains(&read), "{read} entries");

        run(&mut sql, "BEGIN; INSERT INTO usage_deltas (bucket_id, versions, bytes, part_bytes) VALUES (1, 0, 0, 0)").await;
        for _ in 0..4 {
            world.put("b", "last", 10, "e").await;
            world.delete("b", "last").await;
            work(&world, &mut chain).await;
        }
        run(&mut sql, "COMMIT").await;
        assert!(
            world
                .metadata
                .pending_queues()
                .await
                .unwrap()
                .contains(&Queue::UsageDeltas)
        );
        work(&world, &mut chain).await;
        let left = "SELECT (SELECT COUNT(*) FROM changes), (SELECT COUNT(*) FROM changed_blobs), \
                    (SELECT COUNT(*) FROM usage_deltas), (SELECT COUNT(*) FROM journal_queue)";
        let left: (i64, i64, i64, i64) = sqlx::query_as(left).fetch_one(&mut sql).await.unwrap();
        assert_eq!(left, (0, 0, 0, 0));

        // A restore brings back a row below the floor.
        run(&mut sql, "TRUNCATE changed_blobs; INSERT INTO changed_blobs OVERRIDING SYSTEM VALUE VALUES (1, '')").await;
        work(&world, &mut chain).await;
        let left = sqlx::query("SELECT FROM changed_blobs")
            .fetch_all(&mut sql)
            .await
            .unwrap();
        assert!(left.is_empty());
    });
}
