//! Ensures that the journal's term is higher after each server start than all earlier terms, even
//! those recorded only on drives that are offline at that time.
//!
//! A *term* numbers a period in which one set of drives holds the journal. A recovery treats the
//! records with the highest term as the newest. A *start* is one startup of the server on this
//! database.
//!
//! A starting server can't simply add one to the highest term on the drives that are online. An
//! offline drive may have a higher term still. When it returned, a recovery would mistake its older
//! records for the newest.
//!
//! The database therefore counts the starts, in SQLite's header field for applications
//! (`user_version`). Start number N uses the terms from N * `TERMS_PER_START` upwards. The new
//! count is durable before any drive gets a term from that range.
//!
//! Older releases did not count starts. They began with term 1, and added one to the highest term
//! on the online drives. All their terms are below the range of start 1, and a later one may be
//! lower than an earlier one.

use holdfast_types::mutant::{self, Mutant};
use sqlx::{AssertSqlSafe, SqliteConnection};

/// The number of terms reserved for each start. A new term begins when a drive of the journal fails
/// or joins, which happens at most once a second.
const TERMS_PER_START: u64 = 1 << 20;

/// How much is added to the count of starts when a database is rebuilt from the drives. The old
/// count was lost with the database, and offline drives may have terms of later starts than the
/// available drives show.
const STARTS_SKIPPED_AFTER_REBUILD: u64 = 1000;

/// Returns the number of the start whose range contains `term`, or 0 for terms of releases that did
/// not count starts.
pub(super) const fn start_of(term: u64) -> u64 {
    term / TERMS_PER_START
}

/// Returns the term just below the first term that start number `start` uses.
pub(super) const fn before(start: u64) -> u64 {
    start * TERMS_PER_START
}

/// Returns how often a server has started on this database, or 0 if that was never counted.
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

/// Sets the count of starts in a rebuilt database, so that its next term is higher than any term on
/// any drive. `newest` is the newest term on the available drives.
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
