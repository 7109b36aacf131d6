//! Makes the journal's terms increase with every start, whichever drives a start sees. A *term*
//! numbers a period in which one set of drives holds the journal, and recovery trusts the highest
//! term.
//!
//! Two starts need not see any drive in common. If a start took the term after the newest on *its*
//! drives, drives that were offline could return with a higher term and older records, and be
//! mistaken for the newest. The database therefore counts its own starts, in SQLite's header field
//! for applications (`user_version`), and each start has its own range of terms. The count is
//! durable before any drive gets a term from that range.
//!
//! Releases without this count began with term 1 and took the next term after those they saw. All
//! their terms are below the first range, and may not have increased monotonically.

use holdfast_types::mutant::{self, Mutant};
use sqlx::{AssertSqlSafe, SqliteConnection};

/// The size of one start's range of terms. A term ends when a holder fails or joins, at most once a
/// second.
const TERMS_PER_START: u64 = 1 << 20;

/// Number of starts that are skipped after a database was rebuilt from the drives. Offline drives
/// may record starts that the available drives do not.
const STARTS_SKIPPED_AFTER_REBUILD: u64 = 1000;

/// Returns the start that began `term`, or 0 for terms of releases that did not count starts.
pub(super) const fn start_of(term: u64) -> u64 {
    term / TERMS_PER_START
}

/// Returns the term before the first term of `start`.
pub(super) const fn before(start: u64) -> u64 {
    start * TERMS_PER_START
}

/// How often the database was started; 0 if that was never counted.
pub(super) async fn starts(connection: &mut SqliteConnection) -> Result<u64, sqlx::Error> {
    let starts: i64 = sqlx::query_scalar("PRAGMA user_version")
        .fetch_one(connection)
        .await?;
    Ok(u64::try_from(starts).unwrap_or(0))
}

/// Durably counts a start of the database, and returns its number. `newest` is the newest term on
/// the drives.
pub(super) async fn count_start(
    connection: &mut SqliteConnection,
    newest: u64,
) -> Result<u64, sqlx::Error> {
    let counted = match mutant::active(Mutant::ForgetTerms) {
        true => 0,
        false => starts(connection).await?,
    };
    let start = counted.max(start_of(newest)) + 1;
    set_starts(connection, start).await?;
    Ok(start)
}

/// Advances a rebuilt database's count past every start that any drive may record. `newest` is the
/// newest term on the available drives.
pub(super) async fn begin_after(
    connection: &mut SqliteConnection,
    newest: u64,
) -> Result<(), sqlx::Error> {
    set_starts(connection, start_of(newest) + STARTS_SKIPPED_AFTER_REBUILD).await
}

async fn set_starts(connection: &mut SqliteConnection, starts: u64) -> Result<(), sqlx::Error> {
    // SQLite stores 32 bits, enough for two million rebuilds, or one start a second for 68 years.
    let starts = i32::try_from(starts).unwrap_or(i32::MAX);
    sqlx::query(AssertSqlSafe(format!("PRAGMA user_version = {starts}")))
        .execute(connection)
        .await?;
    Ok(())
}
