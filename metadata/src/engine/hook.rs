//! A hook that runs before and after each statement.
//!
//! Tests use it to schedule concurrent transactions statement by statement, to measure the cost of
//! a query, and to drop the reply to a COMMIT. Without a hook nothing is called.

use holdfast_macros::boxed;

/// Sees every statement that a handle sends, `BEGIN` and `COMMIT` included.
#[boxed]
pub trait StatementHook: Send + Sync + 'static {
    /// Called before `sql` is sent.
    ///
    /// # Errors
    /// An error becomes the statement's error, and the statement is not sent.
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        let _ = sql;
        Ok(())
    }

    /// Called after `sql` has succeeded and returned or changed `rows` rows.
    ///
    /// # Errors
    /// An error replaces the reply, although the statement has succeeded. This simulates the lost
    /// reply to a COMMIT.
    async fn after(&self, sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        let _ = (sql, rows);
        Ok(())
    }
}
