//! Runs the PostgreSQL server and measures the load on its database.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::model::Policy;
use holdfast_metadata::{Metadata, MetadataConfig, StatementHook};
use holdfast_test_support::postgres::{Server, new_folder};
use holdfast_test_support::postgres_server;
use holdfast_types::{Clock, Drive, FailureDomain, ManualClock, Region, SizeRule};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

use crate::load;

const NAME: &str = "scale";
/// The benchmark's server is larger than that of the tests, stores its data on disk, and runs
/// autovacuum like a production server.
const BENCHMARK: &str = "-c shared_buffers=2GB -c max_wal_size=8GB -c autovacuum=on -c deadlock_timeout=1s \
     -c shared_preload_libraries=pg_stat_statements";

/// An empty store on a dedicated server. On a shared server, another test's open transactions would
/// make scans reread deleted rows.
pub(crate) struct Database {
    server: Server,
    folder: PathBuf,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) sent: Arc<Sent>,
}

/// Counts the traffic that all handles have sent to the database.
#[derive(Default)]
pub(crate) struct Sent {
    round_trips: AtomicU64,
    statements: AtomicU64,
}

impl Sent {
    pub(crate) fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::Relaxed)
    }

    /// Includes `BEGIN` and `COMMIT`, and counts each statement of a multi-statement message.
    pub(crate) fn statements(&self) -> u64 {
        self.statements.load(Ordering::Relaxed)
    }
}

#[boxed]
impl StatementHook for Sent {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        self.round_trips.fetch_add(1, Ordering::Relaxed);
        self.statements
            .fetch_add(sql.split("; ").count() as u64, Ordering::Relaxed);
        Ok(())
    }
}

fn start_server() -> Option<(Server, PathBuf)> {
    let (folder, arguments) = if crate::is_benchmark() {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let name = format!("holdfast-scale-{}-{number}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir(&folder).unwrap();
        (folder, BENCHMARK)
    } else {
        (new_folder("pg"), "")
    };
    let server = Server::start_with(folder.clone(), &[], 5432, arguments);
    if server.is_none() {
        postgres_server::skipped();
    }
    Some((server?, folder))
}

impl Database {
    /// Creates a store with these drives and one bucket, `b`. Returns `None` if PostgreSQL is not
    /// installed.
    pub(crate) async fn new(drives: Vec<Drive>, protect: FailureDomain) -> Option<Self> {
        let (server, folder) = start_server()?;
        let database = Self {
            server,
            folder,
            clock: Arc::new(ManualClock::new(load::NOW_MS)),
            sent: Arc::default(),
        };
        database
            .execute_in("postgres", format!("CREATE DATABASE {NAME}"))
            .await;
        if crate::is_benchmark() {
            let extension = "CREATE EXTENSION IF NOT EXISTS pg_stat_statements".to_owned();
            database.execute_in("postgres", extension).await;
        }
        let metadata = database.open(load::region()).await;
        metadata.upsert_drives(drives).await.unwrap();
        let policy = Policy::new("default".to_owned(), SizeRule::new(load::layout()), protect);
        metadata.put_policy(policy).await.unwrap();
        metadata.create_bucket("b", "default", None).await.unwrap();
        metadata.close().await;
        Some(database)
    }

    pub(crate) async fn open(&self, region: Region) -> Metadata {
        let config = MetadataConfig {
            postgres_connections: 8,
            in_regions: true,
            ..MetadataConfig::new(self.server.url(NAME, "worker"))
        };
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let hook = Arc::clone(&self.sent) as Arc<dyn StatementHook>;
        Metadata::open_hooked(&config, region, clock, Some(hook))
            .await
            .unwrap()
    }

    pub(crate) async fn connect(&self) -> PgConnection {
        self.connect_to(NAME).await
    }

    async fn connect_to(&self, database: &str) -> PgConnection {
        PgConnection::connect(&self.server.url(database, "meter"))
            .await
            .unwrap()
    }

    async fn execute_in(&self, database: &str, sql: String) {
        let mut connection = self.connect_to(database).await;
        sqlx::raw_sql(AssertSqlSafe(sql))
            .execute(&mut connection)
            .await
            .unwrap();
        connection.close().await.unwrap();
    }

    /// Vacuums these tables, or all if none is named, as autovacuum would have done by now.
    pub(crate) async fn vacuum(&self, tables: &str) {
        self.execute_in(NAME, format!("VACUUM ANALYZE {tables}"))
            .await;
    }

    /// Returns the rows and index entries that the server has read, including those that it
    /// filtered out: for all tables, and for `placement_sets` alone. Waits for all other
    /// connections to close, because they report their counts only then.
    pub(crate) async fn rows_read(&self, meter: &mut PgConnection) -> (u64, u64) {
        const OTHERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
        const ROWS: &str = "SELECT CAST(sum(rows) AS BIGINT), \
             CAST(sum(rows) FILTER (WHERE relname = 'placement_sets') AS BIGINT) FROM \
             (SELECT relname, seq_tup_read AS rows FROM pg_stat_user_tables \
             UNION ALL SELECT relname, idx_tup_read FROM pg_stat_user_indexes) AS counts";
        for _ in 0..6000 {
            let others: i64 = sqlx::query_scalar(OTHERS)
                .fetch_one(&mut *meter)
                .await
                .unwrap();
            if others == 0 {
                let (all, sets): (i64, i64) = sqlx::query_as(ROWS).fetch_one(meter).await.unwrap();
                return (all as u64, sets as u64);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("a closed handle still has connections");
    }

    /// Returns the process id of the postmaster.
    pub(crate) fn process(&self) -> String {
        let file = std::fs::read_to_string(self.folder.join("data/postmaster.pid")).unwrap();
        file.lines().next().unwrap().to_owned()
    }

    /// Returns the statements that took the most time since the last call. Only the benchmark's
    /// server tracks them.
    pub(crate) async fn take_slowest_statements(&self) -> Vec<String> {
        const SLOWEST: &str = "SELECT format('%s ms, %s calls, %s pages: %s', round(total_exec_time), calls, \
             shared_blks_hit + shared_blks_read, left(query, 200)) FROM pg_stat_statements \
             WHERE query NOT LIKE '%pg_stat_%' ORDER BY total_exec_time DESC LIMIT 3";
        if !crate::is_benchmark() {
            return Vec::new();
        }
        let mut connection = self.connect_to("postgres").await;
        let slowest = sqlx::query_scalar(SLOWEST)
            .fetch_all(&mut connection)
            .await
            .unwrap();
        let reset = sqlx::raw_sql("SELECT pg_stat_statements_reset()");
        reset.execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
        slowest
    }
}
