//! Statement hooks that tests put between a handle and its database.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use holdfast_macros::boxed;
use holdfast_metadata::StatementHook;
use sqlx::{AssertSqlSafe, Connection as _};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::postgres_server;
use super::world::{DatabaseLocation, World};

/// The planner settings that the engine uses on its PostgreSQL connections.
const PLANNER: &str = "SET enable_seqscan = off; SET enable_hashjoin = off; \
     SET enable_mergejoin = off; SET jit = off";

/// Records statements, and counts the rows that they return or change.
#[derive(Default)]
pub(crate) struct Watch {
    rows: AtomicU64,
    statements: Mutex<Vec<String>>,
}

impl Watch {
    pub(crate) fn reset(&self) {
        self.rows.store(0, Ordering::SeqCst);
        self.statements.lock().unwrap().clear();
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows.load(Ordering::SeqCst)
    }

    pub(crate) fn statements(&self) -> Vec<String> {
        self.statements.lock().unwrap().clone()
    }
}

#[boxed]
impl StatementHook for Watch {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        self.statements.lock().unwrap().push(sql.to_owned());
        Ok(())
    }

    async fn after(&self, _sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        self.rows.fetch_add(rows, Ordering::SeqCst);
        Ok(())
    }
}

/// Captures the query for slices and returns its query plan.
pub(crate) async fn explain_slices(world: &World, watch: &Watch, uid: Uuid) -> String {
    watch.reset();
    world.metadata.slices(uid, 0..1).await.unwrap();
    let sql = watch
        .statements()
        .into_iter()
        .find(|sql| sql.contains("FROM slices"))
        .unwrap();
    let uid = uid.as_bytes().as_slice();
    let (first, end) = (35_000_i64, 35_001_i64);
    match &world.place {
        DatabaseLocation::Sqlite(folder) => {
            let options = sqlx::sqlite::SqliteConnectOptions::new()
                .filename(folder.path().join("metadata.db"));
            let mut connection = sqlx::SqliteConnection::connect_with(&options)
                .await
                .unwrap();
            let rows: Vec<(i64, i64, i64, String)> =
                sqlx::query_as(AssertSqlSafe(format!("EXPLAIN QUERY PLAN {sql}")))
                    .bind(uid)
                    .bind(first)
                    .bind(end)
                    .bind("here")
                    .fetch_all(&mut connection)
                    .await
                    .unwrap();
            rows.into_iter().map(|row| row.3 + "\n").collect()
        }
        DatabaseLocation::Postgres(database) => {
            let url = postgres_server::server().unwrap().url(database, "explain");
            let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
            sqlx::raw_sql(PLANNER)
                .execute(&mut connection)
                .await
                .unwrap();
            sqlx::raw_sql("ANALYZE")
                .execute(&mut connection)
                .await
                .unwrap();
            let rows: Vec<(String,)> = sqlx::query_as(AssertSqlSafe(format!("EXPLAIN {sql}")))
                .bind(uid)
                .bind(first)
                .bind(end)
                .bind("here")
                .fetch_all(&mut connection)
                .await
                .unwrap();
            rows.into_iter().map(|row| row.0 + "\n").collect()
        }
    }
}

/// Returns the query plan of the last listing query.
pub(crate) async fn explain_listing(world: &World, watch: &Watch, bucket: i64) -> String {
    let statements = watch.statements();
    let sql = statements
        .iter()
        .rfind(|sql| sql.contains("FROM versions"))
        .unwrap();
    let (from, limit): (&[u8], i64) = (b"", 11);
    match &world.place {
        DatabaseLocation::Sqlite(folder) => {
            let options = sqlx::sqlite::SqliteConnectOptions::new()
                .filename(folder.path().join("metadata.db"));
            let mut connection = sqlx::SqliteConnection::connect_with(&options)
                .await
                .unwrap();
            let rows: Vec<(i64, i64, i64, String)> =
                sqlx::query_as(AssertSqlSafe(format!("EXPLAIN QUERY PLAN {sql}")))
                    .bind(bucket)
                    .bind(from)
                    .bind(limit)
                    .fetch_all(&mut connection)
                    .await
                    .unwrap();
            rows.into_iter().map(|row| row.3 + "\n").collect()
        }
        DatabaseLocation::Postgres(database) => {
            let url = postgres_server::server().unwrap().url(database, "explain");
            let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
            sqlx::raw_sql(PLANNER)
                .execute(&mut connection)
                .await
                .unwrap();
            let rows: Vec<(String,)> = sqlx::query_as(AssertSqlSafe(format!("EXPLAIN {sql}")))
                .bind(bucket)
                .bind(from)
                .bind(limit)
                .fetch_all(&mut connection)
                .await
                .unwrap();
            rows.into_iter().map(|row| row.0 + "\n").collect()
        }
    }
}

/// Returns how many pages PostgreSQL reads for the last listing query when it starts at the key
/// `from`.
pub(crate) async fn pages_read(world: &World, watch: &Watch, bucket: i64, from: &str) -> u64 {
    let DatabaseLocation::Postgres(database) = &world.place else {
        return 0;
    };
    let statements = watch.statements();
    let mut sql = statements
        .iter()
        .rfind(|sql| sql.contains("FROM versions"))
        .unwrap()
        .clone();
    for (value, placeholder) in [
        (bucket.to_string(), "$1"),
        (format!("convert_to('{from}', 'UTF8')"), "$2"),
        ("11".to_owned(), "$3"),
    ] {
        sql = sql.replace(placeholder, &value);
    }
    let url = postgres_server::server().unwrap().url(database, "pages");
    let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
    sqlx::raw_sql(PLANNER)
        .execute(&mut connection)
        .await
        .unwrap();
    let explain = format!("EXPLAIN (ANALYZE, BUFFERS) {sql}");
    let plan: Vec<String> = sqlx::query_scalar(AssertSqlSafe(explain))
        .fetch_all(&mut connection)
        .await
        .unwrap();
    let line = plan.iter().find(|line| line.contains("Buffers:")).unwrap();
    let counts = line
        .split(['=', ' '])
        .filter_map(|word| word.parse::<u64>().ok());
    counts.sum()
}

/// Loses one COMMIT or its response.
#[derive(Default)]
pub(crate) struct LostCommit {
    next: Mutex<Option<Loss>>,
    is_away: AtomicBool,
}

/// How a COMMIT goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The COMMIT never reaches the database.
    Request,
    /// The COMMIT succeeds, and its response is lost.
    Reply,
    /// Like `Reply`, and all further statements fail until [`LostCommit::is_back`].
    Everything,
}

impl LostCommit {
    pub(crate) fn lose(&self, loss: Loss) {
        *self.next.lock().unwrap() = Some(loss);
    }

    pub(crate) fn is_back(&self) {
        self.is_away.store(false, Ordering::SeqCst);
    }

    fn take(&self, loss: &[Loss]) -> Option<Loss> {
        let mut next = self.next.lock().unwrap();
        next.take_if(|next| loss.contains(next))
    }
}

fn reset() -> sqlx::Error {
    std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()
}

#[boxed]
impl StatementHook for LostCommit {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        let lost = sql == "COMMIT" && self.take(&[Loss::Request]).is_some();
        if lost || self.is_away.load(Ordering::SeqCst) {
            return Err(reset());
        }
        Ok(())
    }

    async fn after(&self, sql: &str, _rows: u64) -> Result<(), sqlx::Error> {
        if sql != "COMMIT" {
            return Ok(());
        }
        match self.take(&[Loss::Reply, Loss::Everything]) {
            Some(Loss::Everything) => self.is_away.store(true, Ordering::SeqCst),
            Some(_) => {}
            None => return Ok(()),
        }
        Err(reset())
    }
}

/// Blocks COMMITs until the gate is opened.
pub(crate) struct Gate {
    open: tokio::sync::watch::Sender<bool>,
    pub(crate) reached: Semaphore,
    pub(crate) commits: AtomicU64,
}

impl Gate {
    pub(crate) fn closed() -> Self {
        Self {
            open: tokio::sync::watch::Sender::new(false),
            reached: Semaphore::new(0),
            commits: AtomicU64::new(0),
        }
    }

    pub(crate) fn set(&self, open: bool) {
        self.open.send_replace(open);
    }
}

#[boxed]
impl StatementHook for Gate {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql == "COMMIT" {
            self.commits.fetch_add(1, Ordering::SeqCst);
            self.reached.add_permits(1);
            self.open.subscribe().wait_for(|open| *open).await.unwrap();
        }
        Ok(())
    }
}

/// A gate that delays the responses to COMMITs.
pub(crate) struct AfterCommit(pub(crate) Gate);

#[boxed]
impl StatementHook for AfterCommit {
    async fn after(&self, sql: &str, _rows: u64) -> Result<(), sqlx::Error> {
        self.0.before(sql).await
    }
}

/// Simulates a bug that panics in the writer.
pub(crate) struct Panic;

#[boxed]
impl StatementHook for Panic {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        assert_ne!(sql, "COMMIT", "as this test wants it");
        Ok(())
    }
}

/// Pauses its handle once, before a statement with this text.
pub(crate) struct Stop {
    before: &'static str,
    armed: AtomicBool,
    pub(crate) reached: Semaphore,
    pub(crate) go: Semaphore,
}

impl Stop {
    pub(crate) fn before(text: &'static str) -> Arc<Self> {
        Arc::new(Self {
            before: text,
            armed: AtomicBool::new(true),
            reached: Semaphore::new(0),
            go: Semaphore::new(0),
        })
    }
}

#[boxed]
impl StatementHook for Stop {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql.contains(self.before) && self.armed.swap(false, Ordering::SeqCst) {
            self.reached.add_permits(1);
            self.go.acquire().await.unwrap().forget();
        }
        Ok(())
    }
}
