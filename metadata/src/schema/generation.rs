//! Creates two rows of `meta` in schema version 13, each with a random token that signals a change.
//! Commands replace `iam_version` when they change users, roles or policies. Triggers, also created
//! here, replace `context_generation`. Gateways cache access keys, policies and bucket settings for
//! as long as `context_generation` is unchanged.
//!
//! With triggers, no command can omit the update, and older binaries perform it too. Tables that
//! object writes change must not be watched, because all writers would queue for one row.

use super::Dialect;

/// The tables whose rows gateways cache. A change to any of them replaces the token.
const WATCHED_TABLES: [&str; 11] = [
    "access_keys",
    "accounts",
    "backups",
    "bucket_settings",
    "buckets",
    "iam_attachments",
    "iam_entities",
    "iam_inline_policies",
    "iam_members",
    "iam_policy_versions",
    "policies",
];

/// The trigger function, which replaces the token once per transaction. It names the table's
/// PostgreSQL schema explicitly, because moving the metadata to another database leaves the old
/// tables and their triggers in a separate schema.
const POSTGRES_FUNCTION: &str = "\
    CREATE OR REPLACE FUNCTION holdfast_replace_generation() RETURNS trigger LANGUAGE plpgsql AS $body$ \
    BEGIN \
    IF current_setting('holdfast.generation_replaced', true) IS DISTINCT FROM 'yes' THEN \
    PERFORM set_config('holdfast.generation_replaced', 'yes', true); \
    EXECUTE format('UPDATE %I.meta SET value = $1 WHERE name = $2', TG_TABLE_SCHEMA) \
    USING replace(CAST(gen_random_uuid() AS TEXT), '-', ''), CAST('context_generation' AS TEXT); \
    END IF; \
    RETURN NULL; \
    END $body$";

/// The statements that create the tokens and the triggers.
pub(super) fn statements(dialect: Dialect) -> String {
    // On SQLite the first token is fixed. A replay of the metadata journal runs this migration
    // again, and must produce the same rows.
    let initial_token = dialect.pick(
        "'00000000000000000000000000000000'",
        "replace(CAST(gen_random_uuid() AS TEXT), '-', '')",
    );
    let mut statements = vec![format!(
        "INSERT INTO meta (name, value) VALUES ('context_generation', {initial_token}), ('iam_version', 'first') \
         ON CONFLICT (name) DO NOTHING"
    )];
    match dialect {
        Dialect::Sqlite => statements.extend(WATCHED_TABLES.into_iter().flat_map(sqlite_triggers)),
        Dialect::Postgres => {
            statements.push(POSTGRES_FUNCTION.to_owned());
            statements.extend(WATCHED_TABLES.map(postgres_trigger));
        }
    }
    statements.join(";\n")
}

fn sqlite_triggers(table: &str) -> [String; 3] {
    ["insert", "update", "delete"].map(|event| {
        format!(
            "CREATE TRIGGER generation_{event}_{table} AFTER {event} ON {table} BEGIN \
             UPDATE meta SET value = lower(hex(randomblob(16))) WHERE name = 'context_generation'; END"
        )
    })
}

/// Returns the statement that creates a table's trigger. The trigger is deferred, so that the
/// token's row is the last lock of a transaction and can't be part of a deadlock.
fn postgres_trigger(table: &str) -> String {
    format!(
        "CREATE CONSTRAINT TRIGGER replace_generation AFTER INSERT OR UPDATE OR DELETE ON {table} \
         DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION holdfast_replace_generation()"
    )
}
