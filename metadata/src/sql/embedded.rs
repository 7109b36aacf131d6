//! Runs statements on SQLite, on the caller's thread or in the blocking pool.
//!
//! sqlx sends each statement to a dedicated thread and each row back, which costs several times as
//! much as the statement. Commands and queries therefore use rusqlite, with the same SQLite
//! library. Errors are converted to sqlx's type, as for PostgreSQL.

mod error;
mod rows;
mod stalls;

use std::borrow::Borrow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, OpenFlags};

pub(crate) use self::error::failed;
pub(crate) use self::rows::Rows;
pub(crate) use self::stalls::Stalls;
use super::Value;

/// How long SQLite waits for a lock held by another process, such as a backup or the `sqlite3`
/// shell.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of each connection's statement cache. It exceeds the number of statements in this crate.
const STATEMENT_CACHE_SIZE: usize = 512;

/// A connection to SQLite.
pub(crate) struct Embedded {
    /// Shared, so that a blocking thread can finish its statement after the caller was cancelled.
    connection: Arc<Shared>,
    run_on: RunOn,
}

type Shared = Mutex<dyn Borrow<Connection> + Send>;

/// Which thread runs a statement.
#[derive(Clone)]
pub(crate) enum RunOn {
    /// The caller's thread, which is allowed to block.
    Caller,
    /// A thread of the blocking pool.
    BlockingPool,
    /// The caller's thread while recent statements were quick, and otherwise the blocking pool.
    CallerUnless(Arc<Stalls>),
}

/// Opens an existing database and runs `pragmas`. Blocks.
pub(crate) fn open(path: &Path, pragmas: &str) -> Result<Connection, sqlx::Error> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let opened = Connection::open_with_flags(path, flags).and_then(|connection| {
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE_SIZE);
        // Otherwise a statement with `LIMIT $1` is planned again each time it runs.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        connection.execute_batch("PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON")?;
        connection.execute_batch(pragmas)?;
        Ok(connection)
    });
    opened.map_err(failed)
}

impl Embedded {
    pub(crate) fn new(connection: impl Borrow<Connection> + Send + 'static, run_on: RunOn) -> Self {
        Self {
            connection: Arc::new(Mutex::new(connection)),
            run_on,
        }
    }

    /// Uses the connection on this thread.
    pub(crate) fn with<T>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, sqlx::Error> {
        with(&self.connection, work)
    }

    /// Runs one statement to completion.
    pub(crate) async fn run(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<Rows, sqlx::Error> {
        let admitted = match &self.run_on {
            RunOn::CallerUnless(stalls) => {
                // Yield now and then, because a page of common prefixes can take a thousand
                // statements.
                tokio::task::coop::consume_budget().await;
                stalls.admit_soon().await
            }
            RunOn::Caller | RunOn::BlockingPool => None,
        };
        if admitted.is_some() || matches!(self.run_on, RunOn::Caller) {
            let value = |index: usize| values.get(index).map(to_value_ref);
            return timed(&self.run_on, || {
                self.with(|connection| run(connection, sql, value))
            });
        }
        let values: Vec<_> = values.iter().map(to_owned_value).collect();
        let (connection, run_on) = (Arc::clone(&self.connection), self.run_on.clone());
        let job = tokio::task::spawn_blocking(move || {
            let value = |index: usize| values.get(index).map(ValueRef::from);
            timed(&run_on, || {
                with(&connection, |connection| run(connection, sql, value))
            })
        });
        job.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }
}

fn with<T>(
    shared: &Shared,
    work: impl FnOnce(&Connection) -> rusqlite::Result<T>,
) -> Result<T, sqlx::Error> {
    let connection = shared.lock();
    work((*connection).borrow()).map_err(failed)
}

fn timed(
    run_on: &RunOn,
    statement: impl FnOnce() -> Result<Rows, sqlx::Error>,
) -> Result<Rows, sqlx::Error> {
    let RunOn::CallerUnless(stalls) = run_on else {
        return statement();
    };
    let began = Instant::now();
    let rows = statement();
    stalls.record(began.elapsed(), rows.as_ref().map_or(0, Rows::len));
    rows
}

fn run<'v>(
    connection: &Connection,
    sql: &str,
    value: impl Fn(usize) -> Option<ValueRef<'v>>,
) -> rusqlite::Result<Rows> {
    let mut statement = connection.prepare_cached(sql)?;
    // To SQLite `$2` is a name, and names are numbered in the order in which they appear.
    for position in 1..=statement.parameter_count() {
        let name = statement.parameter_name(position).unwrap_or("?");
        let number = name[1..].parse::<usize>().ok();
        let value = number.and_then(|number| value(number.checked_sub(1)?));
        let value = value.ok_or_else(|| rusqlite::Error::InvalidParameterName(name.to_owned()))?;
        statement.raw_bind_parameter(position, ToSqlOutput::Borrowed(value))?;
    }
    let mut rows = Rows::new(statement.column_count());
    let mut cursor = statement.raw_query();
    while let Some(row) = cursor.next()? {
        rows.push(row)?;
    }
    rows.changed = connection.changes();
    Ok(rows)
}

fn to_value_ref<'v>(value: &Value<'v>) -> ValueRef<'v> {
    match *value {
        Value::Number(number) => number.map_or(ValueRef::Null, ValueRef::Integer),
        Value::Text(text) => text.into(),
        Value::Bytes(bytes) => bytes.into(),
        Value::Array(_) => unreachable!("only PostgreSQL runs sets"),
    }
}

fn to_owned_value(value: &Value<'_>) -> rusqlite::types::Value {
    match *value {
        Value::Number(number) => number.into(),
        Value::Text(text) => text.map(str::to_owned).into(),
        Value::Bytes(bytes) => bytes.map(<[u8]>::to_vec).into(),
        Value::Array(_) => unreachable!("only PostgreSQL runs sets"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Connection, Embedded, RunOn};
    use crate::error::MetadataError;
    use crate::sql::{Row, values};

    #[tokio::test]
    async fn values_are_bound_by_number_on_either_thread() {
        for run_on in [RunOn::Caller, RunOn::BlockingPool] {
            let mut database = Embedded::new(Connection::open_in_memory().unwrap(), run_on);
            let values = values![-7_i64, "a\0b", &b""[..], None::<&str>];
            let rows = database.run("SELECT $3, $1, $4, $2, $1", values).await;
            let row = Row::of_sqlite(rows.unwrap()).remove(0);
            assert_eq!(row.optional_bytes(0).unwrap(), Some(Vec::new()));
            assert_eq!((row.signed(1).unwrap(), row.signed(4).unwrap()), (-7, -7));
            assert_eq!(row.optional_text(2).unwrap(), None);
            assert_eq!(row.text(3).unwrap(), "a\0b");
            assert!(row.signed(3).is_err() && row.signed(5).is_err());
            assert!(database.run("SELECT $5", values).await.is_err());
        }
    }

    #[tokio::test]
    async fn full_database_error_is_distinguished_from_others() {
        let mut database = Embedded::new(Connection::open_in_memory().unwrap(), RunOn::Caller);
        let small = "CREATE TABLE t (b); PRAGMA max_page_count = 3";
        database.with(|it| it.execute_batch(small)).unwrap();
        let full = database
            .run("INSERT INTO t VALUES (zeroblob(99999))", &[])
            .await;
        assert!(matches!(
            full.map_err(MetadataError::from),
            Err(MetadataError::NoSpace(_))
        ));
        let wrong = database.run("SELECT c FROM t", &[]).await;
        assert!(matches!(
            wrong.map_err(MetadataError::from),
            Err(MetadataError::Database(_))
        ));
    }
}
