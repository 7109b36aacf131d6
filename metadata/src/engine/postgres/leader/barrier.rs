//! A commit that changes nothing. Once a standby has confirmed it, the standby has everything that
//! was visible before.
//!
//! PostgreSQL reports a cancelled wait for the standby only as a warning, in the server's language.
//! Any warning from a COMMIT therefore means that the commit is unconfirmed. Near transaction id
//! wraparound, PostgreSQL also warns whenever a transaction gets its id, which happens before
//! COMMIT. Warnings are switched off for that part, so that they do not fail the barrier.

use sqlx::{AssertSqlSafe, PgConnection};

use crate::engine::postgres::notices::with_warning;
use crate::objects::outcomes::BARRIER;
use crate::sql::buffer::{HIDE_WARNINGS, SHOW_WARNINGS};

/// Commits a barrier in one round trip. Returns the COMMIT's warning, if it had one. After an error
/// the connection must be closed.
pub(crate) async fn commit(connection: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
    let sql = format!("BEGIN; {HIDE_WARNINGS}{BARRIER}; {SHOW_WARNINGS}COMMIT");
    let (committed, warning) =
        with_warning(sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection)).await;
    committed.map(|_| warning)
}
