//! The queues while another session keeps PostgreSQL from removing deleted rows.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::events::LogBounds;
use sqlx::{Connection as _, PgConnection};

use super::copying::{open_west, owed};
use super::row_journal::{Chain, connect, run};
use super::world::{HOUR_MS, World, on_own_postgres, on_postgres_unjournalled};

const PUTS: i64 = 400;

/// Runs one round of the workers that empty the queues.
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

/// Returns the number of entries read from `tables`. Ends the sessions first, because they report
/// their statistics when they end.
async fn entries_read(metadata: &Metadata, sql: &mut PgConnection, tables: &str) -> i64 {
    run(sql, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name IN ('story', 'west') \
        AND datname = current_database()").await;
    let count = "SELECT CAST(SUM(pg_stat_get_tuples_returned(oid)) AS BIGINT) FROM pg_class WHERE relname ~ $1";
    let count = sqlx::query_scalar(count).bind(format!("^({tables})"));
    let count = count.fetch_one(sql).await.unwrap();
    let reconnected = async {
        while metadata.put_setting("connected", "").await.is_err()
            || metadata.policies().await.is_err()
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
    const QUEUES: &str = "changes|changed_blobs|usage_deltas|journal_queue";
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
        let before = entries_read(&world.metadata, &mut sql, QUEUES).await;
        world.put("b", "last", 10, "e").await;
        work(&world, &mut chain).await;
        let read = entries_read(&world.metadata, &mut sql, QUEUES).await - before;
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

/// Scans each time-ordered queue once, and returns the number of due rows.
async fn scan_by_time(world: &World, west: &Metadata) -> usize {
    west.pending_queues().await.unwrap();
    west.review_fallbacks(100).await.unwrap();
    let garbage = west.due_garbage_sooner(None, 100, 0).await.unwrap();
    west.due_samples(100).await.unwrap();
    garbage.len() + owed(world, west).await.len()
}

#[test]
fn the_queues_by_time_do_not_read_dead_rows_again_and_find_a_backdated_row_in_a_minute() {
    const QUEUES: &str = "garbage|samples|fallbacks|owed_copies|strays";
    on_postgres_unjournalled(|world| async move {
        let west = open_west(&world, &Arc::default()).await;
        west.add_region(west.region().clone()).await.unwrap();
        let (mut dump, mut sql) = (connect(&world).await, connect(&world).await);
        run(&mut dump, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        for _ in 0..PUTS {
            world.put("b", "key", 10, "e").await;
        }
        let finish = "INSERT INTO samples SELECT since_ms, blob_id, 0, 0 FROM owed_copies ON CONFLICT DO NOTHING; \
            INSERT INTO garbage SELECT since_ms, blob_id, blob_id FROM owed_copies; \
            INSERT INTO strays SELECT 1, blob_id, region, 1, 0, 0, 0 FROM owed_copies; DELETE FROM strays; \
            DELETE FROM garbage; DELETE FROM samples; DELETE FROM fallbacks; DELETE FROM owed_copies; \
            SELECT pg_stat_force_next_flush()";
        run(&mut sql, finish).await;
        world.clock.advance_ms(2 * HOUR_MS);
        for _ in 0..4 {
            assert_eq!(scan_by_time(&world, &west).await, 0);
        }
        world.put("b", "new", 10, "e").await;
        let before = entries_read(&west, &mut sql, QUEUES).await;
        assert_eq!(scan_by_time(&world, &west).await, 1);
        let read = entries_read(&west, &mut sql, QUEUES).await - before;
        assert!((1..PUTS / 4).contains(&read), "{read} entries");

        let backdate = "UPDATE owed_copies SET since_ms = 1; INSERT INTO garbage SELECT 1, blob_id, blob_id FROM owed_copies";
        run(&mut sql, backdate).await;
        world.clock.advance_ms(60_000);
        assert_eq!(scan_by_time(&world, &west).await, 2);
        west.close().await;
    });
}
