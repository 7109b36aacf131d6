//! Tunes PostgreSQL's autovacuum for the large tables, and keeps a migration from waiting behind a
//! vacuum.

use std::collections::BTreeSet;

use sqlx::{AssertSqlSafe, PgConnection, Row as _};

use super::{STEPS, own_tables, text};
use crate::sql::Dialect;

/// Tables that grow with the objects, or that every write passes through. `journal_queue` has
/// settings of its own.
const LARGE_OR_BUSY: &str = "blobs,cached_objects,changed_blobs,changes,debts,deleted_keys,demand_copies,evicted_blobs,garbage,\
     heads,history,import_seen,kept_versions,link_queue,link_receipts,object_parts,outcomes,owed_copies,parts,\
     placements,samples,set_members,slices,strays,uploads,usage_deltas,versions";

/// By default, a vacuum waits until a fifth of the rows are dead or new. Each vacuum after
/// deletions reads all indexes, so thresholds lower than these would cost more than they free.
const THRESHOLDS: &str =
    "autovacuum_vacuum_scale_factor=0.01,autovacuum_vacuum_insert_scale_factor=0.05";

/// Sets the autovacuum thresholds that an operator has not set. Returns false if a table was
/// skipped because it is being vacuumed.
///
/// It blocks no request, and waits neither for a lock nor for a standby.
pub(crate) async fn set_thresholds(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let unset = format!(
        "SELECT pg_class.oid::regclass AS name, string_agg(setting, ',') AS settings \
         FROM pg_class, unnest('{{{THRESHOLDS}}}'::text[]) AS setting \
         WHERE pg_class.oid = ANY (ARRAY(SELECT to_regclass(unnest('{{{LARGE_OR_BUSY}}}'::text[]))::oid)) \
         AND pg_has_role(relowner, 'USAGE') \
         AND strpos(COALESCE(reloptions::text, ''), split_part(setting, '=', 1)) = 0 GROUP BY 1"
    );
    let sql = format!(
        "DO $$ DECLARE it record; BEGIN FOR it IN {unset} LOOP BEGIN \
         SET LOCAL synchronous_commit = local; \
         EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE NOWAIT', it.name); \
         EXECUTE format('ALTER TABLE %s SET (%s)', it.name, it.settings); \
         EXCEPTION WHEN lock_not_available THEN NULL; END; END LOOP; END $$; \
         SELECT NOT EXISTS ({unset})"
    );
    let rows = sqlx::raw_sql(AssertSqlSafe(sql))
        .fetch_all(connection)
        .await?;
    rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
}

/// Keeps vacuums off the tables that the steps after version `from` change, until the transaction
/// ends.
///
/// An anti-wraparound vacuum does not yield, and may take hours. If a migration waited for it with
/// the lock that `ALTER TABLE` needs, requests would queue behind the migration. The lock taken
/// here does not block requests, whether it is held or awaited.
///
/// Returns false, with the transaction aborted, if a table is still in use after a few seconds.
/// That is long enough for an ordinary autovacuum to yield.
pub(super) async fn block_vacuums(
    connection: &mut PgConnection,
    from: u64,
) -> Result<bool, sqlx::Error> {
    let tables = Vec::from_iter(changed_tables(from)).join(", ");
    if tables.is_empty() {
        return Ok(true);
    }
    let sql = format!(
        "SET LOCAL lock_timeout = '3s'; LOCK TABLE {tables} IN SHARE UPDATE EXCLUSIVE MODE; \
         SET LOCAL lock_timeout TO DEFAULT"
    );
    match sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await {
        Err(sqlx::Error::Database(error)) if error.code().is_some_and(|it| it == "55P03") => {
            Ok(false)
        }
        locked => locked.map(|_| true),
    }
}

/// The log message after [`block_vacuums`] has failed.
pub(super) async fn describe_wait(
    connection: &mut PgConnection,
    from: u64,
) -> Result<String, sqlx::Error> {
    let sql = "SELECT pid, relation::regclass::text FROM pg_locks JOIN pg_database ON pg_database.oid = database \
         WHERE datname = current_database() AND granted AND pid IS NOT NULL AND relation::regclass::text = ANY ($1) \
         AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock') LIMIT 1";
    let holder = sqlx::query_as(sql).bind(Vec::from_iter(changed_tables(from)));
    let holder: Option<(i32, String)> = holder.fetch_optional(connection).await?;
    Ok(match holder {
        Some((pid, table)) => format!(
            "the schema migration waits for PostgreSQL's process {pid}, which probably vacuums the table {table}. Running \
             gateways are not affected. To start sooner, run `SELECT pg_cancel_backend({pid})` as PostgreSQL's superuser: \
             the vacuum is repeated later"
        ),
        None => "the schema migration waits for a lock in PostgreSQL".to_owned(),
    })
}

/// The existing tables that the steps after `from` lock. Each is named after `TABLE` or `ON`.
fn changed_tables(from: u64) -> BTreeSet<&'static str> {
    if from == 0 {
        return BTreeSet::new();
    }
    let steps = STEPS.iter().filter(|step| step.version > from);
    let sql: String = steps.map(|it| text(it, Dialect::Postgres) + "\n").collect();
    let lines = sql.lines().filter(|it| !it.trim_start().starts_with("--"));
    let tokens = Vec::from_iter(lines.flat_map(|it| it.split([' ', '(', ';'])));
    let is_named = |table: &str| {
        let mut pairs = tokens.windows(2);
        pairs.any(|it| ["TABLE", "ON"].contains(&it[0]) && it[1] == table)
    };
    let mut tables = own_tables::as_of(from);
    // `prepare_migration` locks `buckets` for every step.
    tables.retain(|it| is_named(it) || (*it == "buckets" && !tokens.is_empty()));
    tables
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::NEWEST;

    #[test]
    fn a_migration_waits_only_for_the_tables_that_it_changes() {
        let since_20 = changed_tables(20);
        for table in ["buckets", "history", "object_parts", "parts"] {
            assert!(since_20.contains(table), "{table}");
        }
        assert!(!since_20.contains("versions") && !since_20.contains("pins"));
        // Step 19 adds the journal's triggers to `versions`.
        assert!(changed_tables(18).contains("versions"));
        assert!(changed_tables(0).is_empty() && changed_tables(NEWEST).is_empty());
    }

    #[test]
    fn thresholds_are_set_on_tables_that_exist() {
        let tables = own_tables::as_of(NEWEST);
        for table in LARGE_OR_BUSY.split(',') {
            assert!(tables.contains(table), "{table}");
        }
    }
}
