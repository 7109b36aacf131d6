//! Which tables are Holdfast's. Other applications may have tables in the same PostgreSQL schema,
//! and a backup, restore or move must not touch those.
//!
//! The names come from the schema steps. Each migration also records them in `meta`, so that an
//! older binary knows the tables of a newer schema.

use std::collections::BTreeSet;

use super::STEPS;

/// The row of `meta` that lists the tables, separated by spaces.
pub(crate) const TABLES_ROW: &str = "tables";

/// Tables that are rebuilt from the others or hold transient state. Backups and journals omit them.
pub(crate) const DERIVED: [&str; 9] = [
    "changed_blobs",
    "console_records",
    "journal_queue",
    "journal_regions",
    "move_tasks",
    "placement_index",
    "placement_sets",
    "iam_sessions",
    "set_members",
];

/// The [`DERIVED`] tables of a database at `version`.
pub(crate) fn derived_as_of(version: u64) -> Vec<&'static str> {
    let all = as_of(version);
    DERIVED.into_iter().filter(|it| all.contains(it)).collect()
}

/// The tables that the steps up to `version` create.
pub(crate) fn as_of(version: u64) -> BTreeSet<&'static str> {
    let steps = STEPS.iter().filter(|step| step.version <= version);
    let lines = steps.flat_map(|step| step.sql.lines());
    let names = lines.filter_map(|line| {
        let rest = line.trim_start().strip_prefix("CREATE TABLE ")?;
        rest.split([' ', '(']).next()
    });
    names.chain(["meta"]).collect()
}

/// The value of [`TABLES_ROW`] at `version`.
pub(super) fn record(version: u64) -> String {
    Vec::from_iter(as_of(version)).join(" ")
}

/// The tables of a database at `version`. `None` if a newer binary migrated it and recorded none.
pub(crate) fn of_database(version: u64, recorded: Option<&str>) -> Option<BTreeSet<&str>> {
    if STEPS.iter().any(|step| step.version == version) {
        return Some(as_of(version));
    }
    recorded.map(|names| names.split(' ').collect())
}

#[cfg(test)]
mod tests {
    use sqlx::Connection as _;

    use super::*;
    use crate::recovery::image::schema_of_sqlite;
    use crate::schema::migrate_sqlite_to;

    /// A table that a step creates with different SQL syntax would be missing from backups.
    #[tokio::test]
    async fn table_list_matches_the_database_after_each_step() {
        let mut connection = sqlx::SqliteConnection::connect("sqlite::memory:")
            .await
            .unwrap();
        for step in STEPS {
            migrate_sqlite_to(&mut connection, step.version)
                .await
                .unwrap();
            let schema = schema_of_sqlite(&mut connection).await.unwrap();
            let names: BTreeSet<&str> = schema.with_derived().into_iter().collect();
            assert_eq!(as_of(step.version), names, "{}", step.version);
        }
    }
}
