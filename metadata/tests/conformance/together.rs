//! Concurrent use of a PostgreSQL database: either one server exclusively, or the processes of a
//! cluster.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::{Metadata, OpenError};
use holdfast_types::{Clock, SystemClock};
use sqlx::Connection as _;

use super::postgres_server;
use super::world::{DatabaseLocation, HOUR_MS, World, on_postgres_unjournalled, region};

#[test]
fn a_cluster_shares_its_metadata_with_itself_alone() {
    on_postgres_unjournalled(|world: World| async move {
        let open = async || -> Metadata { world.handle("one of them", None).await };
        let (gateway, worker, serve) = (open().await, open().await, open().await);
        let first = gateway.serve_shared().await.unwrap().unwrap();
        let second = worker.serve_shared().await.unwrap().unwrap();
        let refused = serve.serve_exclusively().await.unwrap_err();
        assert!(matches!(refused, OpenError::InUseByCluster(_)), "{refused}");
        let said = refused.to_string();
        assert!(said.contains("cluster processes are using"), "{said}");
        assert_eq!(said.matches("PostgreSQL backend").count(), 2, "{said}");
        assert!(!first.lost().is_cancelled() && !second.lost().is_cancelled());

        drop((first, second));
        let alone = serve.serve_exclusively().await.unwrap().unwrap();
        let refused = gateway.serve_shared().await.unwrap_err();
        assert!(matches!(refused, OpenError::InUse(_)), "{refused}");
        assert!(!alone.lost().is_cancelled());
    });
}

#[test]
fn who_was_overtaken_is_told_and_does_nothing_more() {
    on_postgres_unjournalled(|world: World| async move {
        let DatabaseLocation::Postgres(database) = &world.place else {
            return;
        };
        let url = postgres_server::server().unwrap().url(database, "other");
        let server = world.metadata.serve_exclusively().await.unwrap().unwrap();
        let (mut cutter, mut other) = (
            sqlx::PgConnection::connect(&url).await.unwrap(),
            sqlx::PgConnection::connect(&url).await.unwrap(),
        );
        // This session queues for the lock, so it gets the lock before the holder can take it
        // again.
        let waits = tokio::spawn(async move {
            let wait = sqlx::raw_sql("SELECT pg_advisory_lock(7525352680829580148)");
            wait.execute(&mut other).await.unwrap();
            other
        });
        while !waits.is_finished() {
            let cut = "SELECT pg_terminate_backend(h.pid) FROM pg_locks h JOIN pg_locks w \
                 USING (locktype, database, classid, objid, objsubid) \
                 WHERE h.locktype = 'advisory' AND h.granted AND NOT w.granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
            sqlx::raw_sql(cut).execute(&mut cutter).await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        server.lost().cancelled().await;
        while world.metadata.writable().is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        drop(waits.await.unwrap());
    });
}

const BACK_TO_SCHEMA_11: &str = "\
    DROP TABLE usage_traffic, usage_space, usage_folders, usage_sources, account_grants; \
    DROP TABLE caches, cache_reports, cached_objects, evicted_blobs; \
    DROP FUNCTION holdfast_refuse_older, holdfast_journal_row CASCADE; DROP TABLE journal_queue, journal_regions; \
    ALTER TABLE heads DROP COLUMN last_arrived_ms; ALTER TABLE parts DROP COLUMN arrived_ms; \
    DELETE FROM settings WHERE name = 'protection-scan'; \
    DROP TABLE safe_points, pins, pinned_blobs; ALTER TABLE parts DROP COLUMN default_checksum; \
    ALTER TABLE object_parts DROP COLUMN default_checksum, DROP COLUMN etag; \
    ALTER TABLE strays DROP COLUMN old_copy_bytes; \
    DROP TABLE histories, cuts, snapshots, history, kept_versions, dropped_cuts, cut_ranges, restores, forks, \
    fork_keys, snapshot_copies; ALTER TABLE buckets DROP COLUMN history_flags; \
    DROP TABLE console_records, iam_sessions; \
    DROP TABLE links, link_routes, link_queue, link_receipts, link_conflicts, link_differences, imports, import_overrides, import_seen, import_settings, import_locks; \
    DROP TABLE demand_copies, demand_totals, read_reports, deleted_keys, head_floor, head_backfill; \
    DROP TABLE placement_sets, set_members, changed_blobs, placement_index, move_tasks; \
    DROP FUNCTION holdfast_note_changed_blob CASCADE; \
    ALTER TABLE drives DROP COLUMN class; \
    DROP TABLE layout_checks; ALTER TABLE changes DROP COLUMN storage_class; \
    DROP TABLE accounts, iam_entities, iam_policy_versions, iam_members, iam_inline_policies, \
    iam_attachments, key_uses; DROP FUNCTION holdfast_replace_generation CASCADE; \
    ALTER TABLE buckets DROP COLUMN owner_id; \
    ALTER TABLE access_keys DROP COLUMN status, DROP COLUMN account_id, DROP COLUMN user_id, \
    DROP COLUMN expires_ms, DROP COLUMN key_limit, DROP COLUMN sealed_secret, \
    DROP COLUMN root_fingerprint; \
    UPDATE meta SET value = '11' WHERE name = 'schema_version'";

/// Downgrades from schema 11 to the last schema before the locks changed.
const BACK_TO_SCHEMA_3: &str = "DROP TABLE regions, owed_copies, region_searches, lost_blobs, \
    fallbacks, regions_down, missed_objectives, group_writes; \
    ALTER TABLE buckets DROP COLUMN regions, DROP COLUMN replication; \
    DROP TABLE bandwidth_limits, reencode_regions; \
    ALTER TABLE reencode_jobs DROP COLUMN first_region_done; \
    DROP TABLE drive_marks; ALTER TABLE processes DROP COLUMN reads; \
    UPDATE meta SET value = '3' WHERE name = 'schema_version'";

/// Returns SQL that waits until another session waits for a lock on this table.
fn until_awaited(table: &str) -> String {
    format!(
        "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted \
         AND relation = '{table}'::regclass \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())) \
         LOOP PERFORM pg_sleep(0.01); END LOOP; END $$"
    )
}

/// Migrates from schema 11 while other transactions are open. Each runs its first statements before
/// the migration, and the rest during it.
async fn migrate_beside(world: World, transactions: Vec<(&str, String)>) {
    let DatabaseLocation::Postgres(database) = &world.place else {
        return;
    };
    let url = postgres_server::server().unwrap().url(database, "older");
    let run = async |mut connection: sqlx::PgConnection, sql: String| {
        let done = sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(&mut connection);
        done.await.unwrap();
        connection
    };
    let connect = async || sqlx::PgConnection::connect(&url).await.unwrap();
    run(connect().await, BACK_TO_SCHEMA_11.to_owned()).await;
    let mut others = Vec::new();
    for (before, meanwhile) in transactions {
        let connection = run(connect().await, format!("BEGIN; {before}")).await;
        others.push(run(connection, format!("{meanwhile}; COMMIT")));
    }
    let config = world.place.config("newer");
    let open = Metadata::open(&config, region(), world.clock.clone());
    let migrate = async { open.await.unwrap() };
    tokio::join!(migrate, futures::future::join_all(others));
}

#[test]
fn a_migration_lets_a_running_write_finish() {
    let write = "LOCK TABLE changes IN ROW EXCLUSIVE MODE NOWAIT";
    let write = format!("{}; {write}", until_awaited("buckets"));
    on_postgres_unjournalled(|world| {
        migrate_beside(world, vec![("SELECT FROM buckets", write.clone())])
    });
}

#[test]
fn a_migration_starts_again_after_a_deadlock() {
    on_postgres_unjournalled(|world| {
        // This reader leaves deadlock detection to the migration.
        let reader = (
            "SET deadlock_timeout = '1h'; SELECT FROM access_keys",
            format!("{}; SELECT FROM buckets", until_awaited("changes")),
        );
        // This transaction blocks the migration between the reader's two tables, until the reader
        // waits.
        let brake = (
            "SELECT FROM changes",
            format!("{}; {}", until_awaited("changes"), until_awaited("buckets")),
        );
        migrate_beside(world, vec![reader, brake])
    });
}

#[test]
fn a_schema_is_not_made_newer_below_those_who_would_not_survive_it() {
    on_postgres_unjournalled(|world: World| async move {
        let DatabaseLocation::Postgres(database) = &world.place else {
            return;
        };
        let url = postgres_server::server().unwrap().url(database, "older");
        let running = world.metadata.serve_shared().await.unwrap();
        let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
        for step in [BACK_TO_SCHEMA_11, BACK_TO_SCHEMA_3] {
            sqlx::raw_sql(step).execute(&mut connection).await.unwrap();
        }

        let config = world.place.config("newer");
        let open = async || Metadata::open(&config, region(), world.clock.clone()).await;
        let refused = open().await.unwrap_err();
        assert!(matches!(refused, OpenError::OlderProcesses(_)), "{refused}");
        assert!(refused.to_string().contains("PostgreSQL backend"));

        drop(running);
        open().await.unwrap();
    });
}

/// A machine whose clock is an hour ahead.
struct Ahead;

impl Clock for Ahead {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms() + HOUR_MS
    }
}

#[test]
fn what_time_it_is_the_database_says() {
    on_postgres_unjournalled(|world: World| async move {
        world.bucket("b").await;
        let config = world.place.config("ahead");
        let ahead = Metadata::open(&config, region(), Arc::new(Ahead)).await;
        let ahead = ahead.unwrap();
        let put = ahead.put_object(world.put_of("b", "k", 10, "e")).await;
        for shown_ms in [ahead.now_ms(), put.unwrap().last_modified_ms] {
            let off_ms = shown_ms.abs_diff(SystemClock.now_ms());
            assert!(off_ms < HOUR_MS / 2, "{off_ms} ms from the database's time");
        }
    });
}
