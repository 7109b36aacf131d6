//! Recognises a connection pooler that gives a connection another backend for each transaction.
//!
//! Holdfast keeps advisory locks, settings and prepared statements in its sessions. Behind such a
//! pooler two servers could use one database, and commits could skip the wait for a standby.

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection, Row as _};

use crate::config::postgres_url;

pub(crate) const UNSUPPORTED: &str = "the URL leads to a connection pooler such as PgBouncer. Holdfast needs its \
     own sessions and startup options, so PgBouncer's transaction mode can't work: connect to PostgreSQL \
     directly, and limit connections with [metadata] connections";

/// Whether a pooler caused this error of a new connection: it refused a startup parameter, or its
/// backend has the prepared statements of another client.
pub(crate) fn is_cause_of(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| {
        error.message().contains("unsupported startup parameter")
            || matches!(error.code().as_deref(), Some("42P05" | "26000"))
    })
}

/// Whether `connection` shares its backend with other clients. It must have been opened with
/// `options`, which switch `enable_hashjoin` off.
pub(crate) async fn shares_backends(
    connection: &mut PgConnection,
    options: &PgConnectOptions,
) -> Result<bool, sqlx::Error> {
    // A pooler refuses startup options or drops them.
    if text("SHOW enable_hashjoin", connection).await? == "off" {
        return Ok(false);
    }
    // A pooler hands out either the most recently used backend or each backend in turn.
    let mut other = postgres_url::connect(options).await?;
    let first = text(BACKEND, connection).await?;
    let is_shared =
        text(BACKEND, &mut other).await? == first || text(BACKEND, connection).await? != first;
    other.close().await?;
    if !is_shared {
        tracing::warn!(
            "a connection pooler drops Holdfast's startup options, so a frozen process keeps its locks \
             and queries may be slow: connect to PostgreSQL directly"
        );
    }
    Ok(is_shared)
}

const BACKEND: &str = "SELECT pg_backend_pid() || ' ' || pg_postmaster_start_time()";

/// Runs a query without preparing it, and returns its first column.
async fn text(sql: &'static str, connection: &mut PgConnection) -> Result<String, sqlx::Error> {
    sqlx::raw_sql(sql).fetch_one(connection).await?.try_get(0)
}
