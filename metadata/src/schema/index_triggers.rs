//! The triggers of schema 14 that queue changed blobs for the placement index, which finds the
//! blobs on a drive without reading all placements.
//!
//! With triggers, no command can omit the update, and older binaries perform it too.

use super::Dialect;

/// Table, event, and the row that names the blob. On PostgreSQL the tables are locked in the order
/// in which commands write them.
const WATCHED_EVENTS: [(&str, &str, &str); 6] = [
    ("blobs", "UPDATE OF state", "NEW"),
    ("placements", "INSERT", "NEW"),
    ("placements", "UPDATE OF layout, drives", "NEW"),
    ("placements", "DELETE", "OLD"),
    ("debts", "INSERT", "NEW"),
    ("debts", "DELETE", "OLD"),
];

const POSTGRES_FUNCTION: &str = "\
    CREATE OR REPLACE FUNCTION holdfast_note_changed_blob() RETURNS trigger LANGUAGE plpgsql AS $body$ \
    BEGIN \
    INSERT INTO changed_blobs (blob_id) VALUES (COALESCE(NEW.blob_id, OLD.blob_id)); \
    RETURN NULL; \
    END $body$";

/// The statements that create the triggers.
pub(super) fn statements(dialect: Dialect) -> String {
    let triggers = WATCHED_EVENTS.map(|(table, event, row)| {
        let verb = event.split(' ').next().unwrap_or(event).to_lowercase();
        let body = match dialect {
            Dialect::Sqlite => {
                format!("BEGIN INSERT INTO changed_blobs (blob_id) VALUES ({row}.blob_id); END")
            }
            Dialect::Postgres => "EXECUTE FUNCTION holdfast_note_changed_blob()".to_owned(),
        };
        format!("CREATE TRIGGER index_{verb}_{table} AFTER {event} ON {table} FOR EACH ROW {body}")
    });
    match dialect {
        Dialect::Sqlite => triggers.join(";\n"),
        Dialect::Postgres => format!("{POSTGRES_FUNCTION};\n{}", triggers.join(";\n")),
    }
}
