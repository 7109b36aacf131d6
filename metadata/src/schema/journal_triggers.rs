//! The triggers that copy each changed row of PostgreSQL into `journal_queue`. A worker writes that
//! queue to the drives, as the journal from which the database can be rebuilt.
//!
//! With triggers, no command can bypass the journal, and the changes of older binaries are captured
//! too.

use super::own_tables::{self, DERIVED};
use crate::recovery::row_journal::{QUEUE_LIMIT_ROWS, TRIM_LOCK, UNJOURNALLED_TABLE};

const FIRST_VERSION: u64 = 19;

/// Tables that are updated every few seconds even in an idle cluster, each with the one column
/// whose change is journalled. Other updates are skipped, because a restore does not rely on the
/// other columns being recent.
pub(crate) const WATCHED_COLUMNS: [(&str, &str); 2] = [
    ("drive_marks", "behind_ms"),
    ("worker_leases", "generation"),
];

/// Returns the statements that follow a schema step, to keep the journal complete. New tables get
/// the triggers, and their rows are queued. A step that changes existing data or columns
/// (`only_adds` is false) makes the journal start again with a copy of all tables.
pub(super) fn after_step(version: u64, only_adds: bool) -> String {
    let mut tables = own_tables::as_of(version);
    tables.retain(|it| !DERIVED.contains(it) && *it != UNJOURNALLED_TABLE);
    let mut statements = Vec::new();
    if version == FIRST_VERSION {
        statements.push(function());
        statements.extend(tables.into_iter().map(triggers));
    } else if version > FIRST_VERSION {
        for table in tables.difference(&own_tables::as_of(version - 1)) {
            statements.push(triggers(table));
            statements.push(format!(
                "INSERT INTO journal_queue SELECT {TRANSACTION}, nextval('journal_numbers'), {BEGAN_MS}, \
                 '{table}', NULL, record_send(whole.*) FROM {table} AS whole"
            ));
        }
        if !only_adds {
            statements.push("UPDATE journal_regions SET source = ''".to_owned());
        }
    }
    statements.join(";\n")
}

const TRANSACTION: &str = "CAST(CAST(pg_current_xact_id() AS TEXT) AS BIGINT)";
const BEGAN_MS: &str = "date_part('epoch', now()) * 1000";

/// Returns the SQL for the sequence and the trigger function. The sequence has no cache, so its
/// numbers order the changes of one row. The function also bounds the queue, in case no worker is
/// reading it, for example after a downgrade.
fn function() -> String {
    format!(
        "CREATE SEQUENCE journal_numbers OWNED BY journal_queue.change_number;
        ALTER TABLE journal_queue SET (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000,
            vacuum_truncate = false);
        CREATE OR REPLACE FUNCTION holdfast_journal_row() RETURNS trigger LANGUAGE plpgsql AS $body$
        DECLARE
            serial BIGINT := nextval('journal_numbers');
            own BIGINT := {TRANSACTION};
            began BIGINT := {BEGAN_MS};
            name TEXT := TG_TABLE_NAME;
            earlier BYTEA;
            later BYTEA;
        BEGIN
            IF TG_OP IN ('UPDATE', 'DELETE') THEN earlier := record_send(OLD); END IF;
            IF TG_OP IN ('UPDATE', 'INSERT') THEN later := record_send(NEW); END IF;
            IF earlier = later THEN RETURN NULL; END IF;
            INSERT INTO journal_queue VALUES (own, serial, began, name, earlier, later);
            IF serial % 1000 = 0 AND serial > {QUEUE_LIMIT_ROWS} AND pg_try_advisory_xact_lock({TRIM_LOCK}) THEN
                DELETE FROM journal_queue WHERE ctid = ANY (ARRAY(
                    SELECT place FROM (SELECT ctid AS place, change_number FROM journal_queue
                        WHERE transaction_id < own ORDER BY transaction_id, change_number LIMIT 2000) AS oldest
                    WHERE change_number < serial - {QUEUE_LIMIT_ROWS}));
                IF FOUND THEN
                    INSERT INTO journal_queue VALUES (own, nextval('journal_numbers'), began, name, NULL, NULL);
                END IF;
            END IF;
            RETURN NULL;
        END $body$"
    )
}

fn triggers(table: &str) -> String {
    let trigger = |name: &str, events: &str, each: &str| {
        format!(
            "CREATE TRIGGER journal_{name} AFTER {events} ON {table} FOR EACH {each} EXECUTE FUNCTION holdfast_journal_row()"
        )
    };
    let mut statements = vec![trigger("truncate", "TRUNCATE", "STATEMENT")];
    match WATCHED_COLUMNS.iter().find(|it| it.0 == table) {
        Some((_, column)) => statements.extend([
            trigger("row", "INSERT OR DELETE", "ROW"),
            trigger(
                "update",
                "UPDATE",
                &format!("ROW WHEN (OLD.{column} <> NEW.{column})"),
            ),
        ]),
        None => statements.push(trigger("row", "INSERT OR UPDATE OR DELETE", "ROW")),
    }
    statements.join(";\n")
}
