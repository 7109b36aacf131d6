//! The schema and its migration steps, and the check of which binaries may open a database.
//!
//! A step and the update of the version number run in one transaction, so a step is atomic. On
//! PostgreSQL, an advisory lock allows only one process to migrate at a time. A schema that is
//! newer than this binary can still be opened if its `oldest_binary` allows that.

mod generation;
mod index_triggers;
pub(crate) mod journal_triggers;
pub(crate) mod own_tables;
pub(crate) mod vacuum;

use holdfast_types::release::{CURRENT_RELEASE, OLDEST_PEER, at_least};
use sqlx::AssertSqlSafe;

use crate::cluster::upgrade::SILENT_PROCESS_TIMEOUT_MS;
use crate::engine::sole_server::exclude_all;
use crate::error::OpenError;
use crate::recovery::image::schema_of_postgres;
use crate::sql::Dialect;

/// A migration step from the previous version to `version`.
struct Step {
    version: u64,
    /// The oldest binary that can work with the schema after this step.
    oldest_binary: &'static str,
    /// Whether running processes can continue during the step, which a rolling upgrade needs. Such
    /// a step only adds tables, and columns that older binaries need not fill.
    only_adds: bool,
    sql: &'static str,
}

const STEPS: &[Step] = &[
    Step {
        version: 1,
        oldest_binary: "0.1.0",
        only_adds: false,
        sql: include_str!("0001_first.sql"),
    },
    Step {
        version: 2,
        oldest_binary: "0.1.0",
        only_adds: true,
        sql: include_str!("0002_key_policies.sql"),
    },
    Step {
        version: 3,
        oldest_binary: "0.1.0",
        only_adds: true,
        sql: include_str!("0003_cluster.sql"),
    },
    Step {
        version: 4,
        oldest_binary: "0.2.0",
        only_adds: false,
        sql: include_str!("0004_locks.sql"),
    },
    Step {
        version: 5,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0005_regions.sql"),
    },
    Step {
        version: 6,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0006_fallbacks.sql"),
    },
    Step {
        version: 7,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0007_confinement.sql"),
    },
    Step {
        version: 8,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0008_copying.sql"),
    },
    Step {
        version: 9,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0009_replication_rules.sql"),
    },
    Step {
        version: 10,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0010_groups.sql"),
    },
    Step {
        version: 11,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0011_safety.sql"),
    },
    Step {
        version: 12,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0012_transitions.sql"),
    },
    Step {
        version: 13,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0013_identity.sql"),
    },
    Step {
        version: 14,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: concat!(
            include_str!("0014_deleted_keys.sql"),
            include_str!("0014_placement_sets.sql"),
            include_str!("0014_drive_classes.sql"),
            include_str!("0014_demand.sql")
        ),
    },
    Step {
        version: 15,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0015_console.sql"),
    },
    Step {
        version: 16,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0016_history.sql"),
    },
    Step {
        version: 17,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0017_sessions.sql"),
    },
    Step {
        version: 18,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0018_links.sql"),
    },
    Step {
        version: 19,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: concat!(
            include_str!("0019_moves.sql"),
            include_str!("0019_journal.sql")
        ),
    },
    Step {
        version: 20,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: concat!(
            include_str!("0020_differences.sql"),
            include_str!("0020_imports.sql")
        ),
    },
    Step {
        version: 21,
        oldest_binary: "0.2.0",
        only_adds: true,
        sql: include_str!("0021_far_regions.sql"),
    },
    Step {
        version: 22,
        oldest_binary: "0.23.0",
        only_adds: true,
        sql: include_str!("0022_upgrade.sql"),
    },
    Step {
        version: 23,
        oldest_binary: "0.23.0",
        only_adds: true,
        sql: concat!(
            include_str!("0023_authors.sql"),
            include_str!("0023_usage.sql")
        ),
    },
    Step {
        version: 24,
        oldest_binary: "0.23.0",
        only_adds: true,
        sql: concat!(
            include_str!("0024_grants.sql"),
            include_str!("0024_personal_sessions.sql")
        ),
    },
    Step {
        version: 25,
        oldest_binary: "0.23.0",
        only_adds: true,
        sql: include_str!("0025_caches.sql"),
    },
    // Examples of future steps, to test restoring backups and journals from an older schema.
    #[cfg(test)]
    Step {
        version: 26,
        oldest_binary: "0.1.0",
        only_adds: false,
        sql: "ALTER TABLE settings ADD COLUMN stepped TEXT; UPDATE settings SET stepped = name",
    },
    #[cfg(test)]
    Step {
        version: 27,
        oldest_binary: "0.1.0",
        only_adds: true,
        sql: "CREATE TABLE added (name TEXT NOT NULL PRIMARY KEY)",
    },
];

/// A trigger that keeps release 0.23 out of a cluster whose upgrade is finished. Such a process
/// checks `oldest_binary` only when it connects, so it could connect just before the upgrade is
/// finished. But it registers in `processes` before it serves, and the trigger then refuses it.
const REFUSE_OLDER: &str = "\
    CREATE OR REPLACE FUNCTION holdfast_refuse_older() RETURNS trigger LANGUAGE plpgsql AS $body$ \
    BEGIN \
    IF EXISTS (SELECT 1 FROM meta WHERE name = 'oldest_binary' AND value <> '0.23.0') THEN \
    RAISE EXCEPTION 'the cluster has been upgraded, and Holdfast 0.23 can not join it: start a newer binary'; \
    END IF; \
    RETURN NEW; \
    END $body$; \
    CREATE TRIGGER refuse_older BEFORE INSERT ON processes FOR EACH ROW \
    WHEN (NEW.detail LIKE '%\"version\":\"0.23.0\"%') EXECUTE FUNCTION holdfast_refuse_older()";

/// The PostgreSQL lock that lets only one starting process at a time check and migrate the schema.
pub(crate) const ADVISORY_LOCK: &str = "SELECT pg_advisory_xact_lock(7524248894083756916)";

const FOREIGN_META: &str = "its table `meta` belongs to another application: give Holdfast a database or \
                            a schema of its own";

const MIGRATION_ATTEMPTS: u32 = 10;

/// PostgreSQL's code for `deadlock_detected`.
const DEADLOCK: &str = "40P01";

/// The target version that stands for this binary's newest schema.
pub(crate) const NEWEST: u64 = u64::MAX;

/// Migrates the database to this binary's schema. Idempotent, and safe to run from several
/// processes at once.
pub(crate) async fn migrate_sqlite(
    connection: &mut sqlx::SqliteConnection,
) -> Result<(), OpenError> {
    migrate_sqlite_to(connection, NEWEST).await
}

/// Migrates only up to version `to`. This lets a caller load rows that were written under that
/// version before the later steps transform them.
pub(crate) async fn migrate_sqlite_to(
    connection: &mut sqlx::SqliteConnection,
    to: u64,
) -> Result<(), OpenError> {
    sqlx::raw_sql("BEGIN IMMEDIATE")
        .execute(&mut *connection)
        .await?;
    let migrated = migrate_within_sqlite(connection, to).await;
    let end = if migrated.is_ok() {
        "COMMIT"
    } else {
        "ROLLBACK"
    };
    sqlx::raw_sql(end).execute(&mut *connection).await?;
    migrated
}

/// See [`migrate_sqlite`].
pub(crate) async fn migrate_postgres(connection: &mut sqlx::PgConnection) -> Result<(), OpenError> {
    // Running processes lock tables in many orders, so PostgreSQL may end the migration to break a
    // deadlock.
    for _ in 1..MIGRATION_ATTEMPTS {
        match try_migrate_postgres(connection).await {
            Err(OpenError::Database(sqlx::Error::Database(error)))
                if error.code().is_some_and(|code| code == DEADLOCK) =>
            {
                tracing::info!("the migration met a deadlock and starts again");
            }
            done => return done,
        }
    }
    try_migrate_postgres(connection).await
}

/// Begins the migration's transaction as soon as no vacuum blocks it.
async fn begin_migration(connection: &mut sqlx::PgConnection) -> Result<(), OpenError> {
    let mut logged = String::new();
    loop {
        let exists = sqlx::query_scalar("SELECT to_regclass('meta') IS NOT NULL");
        let from = match exists.fetch_one(&mut *connection).await? {
            true => checked_version(connection).await?,
            false => 0,
        };
        // A stricter isolation level would read the schema version as it was before the wait for
        // the lock.
        sqlx::raw_sql("BEGIN ISOLATION LEVEL READ COMMITTED")
            .execute(&mut *connection)
            .await?;
        let has_locks = vacuum::block_vacuums(connection, from).await;
        if matches!(has_locks, Ok(true)) {
            return Ok(());
        }
        sqlx::raw_sql("ROLLBACK").execute(&mut *connection).await?;
        has_locks?;
        let message = vacuum::describe_wait(connection, from).await?;
        if message != logged {
            tracing::warn!("{message}");
            logged = message;
        }
    }
}

async fn try_migrate_postgres(connection: &mut sqlx::PgConnection) -> Result<(), OpenError> {
    begin_migration(connection).await?;
    let migrated = migrate_within_postgres(connection, NEWEST).await;
    let end = if migrated.is_ok() {
        "COMMIT"
    } else {
        "ROLLBACK"
    };
    sqlx::raw_sql(end).execute(&mut *connection).await?;
    migrated
}

/// Replaces the existing tables, which must be empty, with empty tables of schema `version`. Runs
/// in the current transaction of `connection`.
pub(crate) async fn recreate_postgres(
    connection: &mut sqlx::PgConnection,
    version: u64,
) -> Result<(), OpenError> {
    let found = schema_of_postgres(connection).await?;
    if found.version == version {
        return Ok(());
    }
    for table in found.with_derived() {
        let drop = format!("DROP TABLE \"{table}\"");
        sqlx::raw_sql(AssertSqlSafe(drop))
            .execute(&mut *connection)
            .await?;
    }
    migrate_within_postgres(connection, version).await
}

// The two functions differ only in the connection type. A macro is shorter than the trait bounds
// would be.
macro_rules! migrate_within {
    ($name:ident, $connection:ty, $dialect:expr, $lock:expr, $make_way:path) => {
        /// Like [`migrate_sqlite_to`], but runs in the current transaction of `connection`.
        pub(crate) async fn $name(connection: &mut $connection, to: u64) -> Result<(), OpenError> {
            if let Some(lock) = $lock {
                sqlx::raw_sql(lock).execute(&mut *connection).await?;
            }
            sqlx::raw_sql(
                "CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT NOT NULL)",
            )
            .execute(&mut *connection)
            .await?;
            let rows: Vec<(String, String)> = sqlx::query_as("SELECT name, value FROM meta")
                .fetch_all(&mut *connection)
                .await?;
            let from = check_rows(&rows)?;
            if from == 0 && !rows.is_empty() && $dialect == Dialect::Postgres {
                return Err(OpenError::Unsafe(FOREIGN_META.to_owned()));
            }
            let is_due = |step: &&Step| step.version > from && step.version <= to;
            let mut due = STEPS.iter().filter(is_due).peekable();
            if due.peek().is_some() {
                let only_add = due.all(|step| step.only_adds);
                $make_way(&mut *connection, only_add).await?;
            }
            let found_oldest = rows.iter().find(|row| row.0 == "oldest_binary");
            let found_oldest = found_oldest.map(|row| row.1.as_str());
            for step in STEPS.iter().filter(is_due) {
                sqlx::raw_sql(AssertSqlSafe(text(step, $dialect)))
                    .execute(&mut *connection)
                    .await?;
                tracing::info!(version = step.version, "migrated the metadata schema");
                for (name, value) in [
                    ("schema_version", step.version.to_string()),
                    (own_tables::TABLES_ROW, own_tables::record(step.version)),
                    (
                        "oldest_binary",
                        newer_release(found_oldest, step.oldest_binary).to_owned(),
                    ),
                ] {
                    sqlx::query(
                        "INSERT INTO meta (name, value) VALUES ($1, $2) \
                         ON CONFLICT (name) DO UPDATE SET value = excluded.value",
                    )
                    .bind(name)
                    .bind(value)
                    .execute(&mut *connection)
                    .await?;
                }
            }
            Ok(())
        }
    };
}

migrate_within!(
    migrate_within_sqlite,
    sqlx::SqliteConnection,
    Dialect::Sqlite,
    None::<&'static str>,
    prepare_sqlite_migration
);
migrate_within!(
    migrate_within_postgres,
    sqlx::PgConnection,
    Dialect::Postgres,
    Some(ADVISORY_LOCK),
    prepare_migration
);

/// SQLite needs no exclusion, because only the process that owns its folder can open it.
async fn prepare_sqlite_migration(
    _: &mut sqlx::SqliteConnection,
    _: bool,
) -> Result<(), OpenError> {
    Ok(())
}

/// Prepares for a migration so that it can't harm running processes. It locks all other processes
/// out, unless this is a rolling upgrade whose steps only add tables and columns. Such steps lock a
/// table only briefly. But all requests queue behind a step that waits for its lock, so that wait
/// has a short timeout.
async fn prepare_migration(
    connection: &mut sqlx::PgConnection,
    only_add: bool,
) -> Result<(), OpenError> {
    if !only_add {
        return exclude_all(connection).await;
    }
    if !is_rolling_upgrade(connection).await? {
        exclude_all(connection).await?;
    }
    // Object writes lock their bucket first. With that table locked, no write is in progress on the
    // other tables.
    sqlx::raw_sql("SET LOCAL lock_timeout = '5s'; LOCK TABLE buckets")
        .execute(connection)
        .await?;
    Ok(())
}

/// Whether some processes of a cluster may still be running, and all of them are compatible with
/// this release.
async fn is_rolling_upgrade(connection: &mut sqlx::PgConnection) -> Result<bool, sqlx::Error> {
    let sql = "SELECT COALESCE(substring(detail FROM '\"version\":\"([^\"]*)'), '') FROM processes \
               WHERE seen_ms > date_part('epoch', now()) * 1000 - $1";
    let query = sqlx::query_scalar(sql).bind(SILENT_PROCESS_TIMEOUT_MS.cast_signed());
    let releases: Vec<String> = query.fetch_all(connection).await?;
    Ok(!releases.is_empty() && releases.iter().all(|it| at_least(it, OLDEST_PEER)))
}

/// Returns a step's statements in the given SQL dialect.
fn text(step: &Step, dialect: Dialect) -> String {
    let identity = dialect.pick(
        "INTEGER PRIMARY KEY AUTOINCREMENT",
        "BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY",
    );
    let journal = match dialect {
        Dialect::Sqlite => String::new(),
        Dialect::Postgres => format!(
            "\n;{}",
            journal_triggers::after_step(step.version, step.only_adds)
        ),
    };
    (step.sql.to_owned() + &journal)
        .replace("{GENERATION}", &generation::statements(dialect))
        .replace("{INDEX_TRIGGERS}", &index_triggers::statements(dialect))
        .replace("{REFUSE_OLDER}", dialect.pick("SELECT 1", REFUSE_OLDER))
        .replace("{IDENTITY}", identity)
        .replace("{BYTES}", dialect.pick("BLOB", "BYTEA"))
        .replace("{CLUSTERED}", dialect.pick(" WITHOUT ROWID", ""))
        .replace("{BINARY}", dialect.pick("", "COLLATE \"C\""))
}

/// Checks that this binary can work with the database's current schema.
pub(crate) async fn check_postgres(connection: &mut sqlx::PgConnection) -> Result<(), OpenError> {
    checked_version(connection).await.map(drop)
}

/// Like `check_postgres`, for a standby, which can't be migrated.
pub(crate) async fn check_standby(connection: &mut sqlx::PgConnection) -> Result<(), OpenError> {
    let found = checked_version(connection).await?;
    if STEPS.iter().any(|step| step.version > found) {
        return Err(OpenError::LeaderOffline(format!(
            "schema version {found} must be migrated first, which needs the leader"
        )));
    }
    Ok(())
}

async fn checked_version(connection: &mut sqlx::PgConnection) -> Result<u64, OpenError> {
    let rows: Vec<(String, String)> = sqlx::query_as("SELECT name, value FROM meta")
        .fetch_all(connection)
        .await?;
    check_rows(&rows)
}

fn check_rows(rows: &[(String, String)]) -> Result<u64, OpenError> {
    let found = |name: &str| {
        let row = rows.iter().find(|row| row.0 == name);
        row.map(|row| row.1.as_str())
    };
    check(
        found("schema_version"),
        found("oldest_binary"),
        CURRENT_RELEASE,
    )
}

/// Returns the schema version (0 for an empty database), if the binary version `binary_version` may
/// open it.
fn check(
    version: Option<&str>,
    oldest: Option<&str>,
    binary_version: &str,
) -> Result<u64, OpenError> {
    let Some(version) = version else {
        return Ok(0);
    };
    let found: u64 = version
        .parse()
        .map_err(|_| OpenError::Unsafe(format!("schema_version is `{version}`")))?;
    let newest = STEPS.last().map_or(0, |step| step.version);
    let needs = oldest.unwrap_or("a newer version");
    if (found > newest || oldest.is_some()) && !at_least(binary_version, needs) {
        return Err(OpenError::TooNew {
            found,
            needs: needs.to_owned(),
            ours: binary_version.to_owned(),
        });
    }
    Ok(found)
}

/// Returns the oldest allowed binary after a step. A finished upgrade may require a newer binary
/// than the schema does.
fn newer_release<'o>(found: Option<&'o str>, required_by_step: &'o str) -> &'o str {
    found
        .filter(|found| at_least(found, required_by_step))
        .unwrap_or(required_by_step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_in_order_without_a_gap() {
        for (index, step) in STEPS.iter().enumerate() {
            assert_eq!(step.version, index as u64 + 1);
            assert!(
                at_least(CURRENT_RELEASE, step.oldest_binary),
                "{}",
                step.version
            );
        }
    }

    #[test]
    fn additive_steps_contain_only_additive_statements() {
        for step in STEPS.iter().filter(|step| step.only_adds) {
            let lines = step.sql.lines().filter(|line| !line.starts_with("--"));
            let sql = lines.collect::<Vec<_>>().join(" ");
            for statement in sql.split(';').map(str::trim).filter(|it| !it.is_empty()) {
                let adds_column =
                    statement.starts_with("ALTER TABLE") && statement.contains(" ADD COLUMN ");
                let is_optional =
                    !statement.contains("NOT NULL") || statement.contains(" DEFAULT ");
                // An index or an insert is allowed if the table is small or is created by the same
                // step.
                let targets_small_or_new_table = ["CREATE INDEX", "INSERT INTO"]
                    .iter()
                    .any(|start| statement.starts_with(start))
                    && statement
                        .split_whitespace()
                        .skip_while(|word| !["ON", "INTO"].contains(word))
                        .nth(1)
                        .is_some_and(|table| {
                            ["access_keys", "layout_checks", "settings"].contains(&table)
                                || sql.contains(&format!("CREATE TABLE {table} "))
                        });
                assert!(
                    statement.starts_with("CREATE TABLE")
                        || ["{GENERATION}", "{INDEX_TRIGGERS}", "{REFUSE_OLDER}"]
                            .contains(&statement)
                        || targets_small_or_new_table
                        || adds_column && is_optional,
                    "{}: {statement}",
                    step.version
                );
            }
        }
    }

    #[test]
    fn step_never_lowers_the_oldest_allowed_binary() {
        assert_eq!(newer_release(None, "0.2.0"), "0.2.0");
        assert_eq!(newer_release(Some("0.1.0"), "0.2.0"), "0.2.0");
        assert_eq!(newer_release(Some("0.3.0"), "0.2.0"), "0.3.0");
    }

    #[test]
    fn only_a_binary_that_is_too_old_is_refused() {
        assert_eq!(check(None, None, "0.1.0").unwrap(), 0);
        assert_eq!(check(Some("1"), Some("0.1.0"), "0.1.0").unwrap(), 1);
        assert_eq!(check(Some("99"), Some("0.1.0"), "0.1.0").unwrap(), 99);
        assert_eq!(check(Some("99"), Some("0.9.9"), "0.10.0").unwrap(), 99);
        let refused = check(Some("99"), Some("0.2.0"), "0.1.9").unwrap_err();
        assert_eq!(
            refused.to_string(),
            "the metadata (schema version 99) needs at least Holdfast 0.2.0; \
             this is 0.1.9: start a newer binary"
        );
        assert!(check(Some("1"), Some("0.2.0"), "0.1.9").is_err());
        assert!(check(Some("99"), None, "0.1.0").is_err());
        assert!(check(Some("x"), None, "0.1.0").is_err());
    }
}
