//! The statements that every connection of the leader's pool has prepared by name.
//!
//! sqlx can't send several prepared statements in one round trip, and PostgreSQL plans the text of
//! a message each time. So the statements that requests begin with are prepared in SQL when a
//! connection is opened, and a message runs them with `EXECUTE`. A statement is recognised by its
//! text, so commands need not know which ones are prepared.

use std::fmt::Write as _;
use std::sync::LazyLock;

use sqlx::{AssertSqlSafe, PgConnection};

use super::checked::Check;
use super::{Statement, Value, set};
use crate::objects::lock_key;

/// The prepared statements. Their values are placeholders, of which only the types matter.
static STATEMENTS: LazyLock<Vec<Statement<'static>>> = LazyLock::new(|| {
    let frequent = lock_key::frequent_statements();
    let mut merged = Vec::from_iter(frequent.iter().filter_map(|it| {
        let arrays = it.values.clone().leak().chunks(1).map(Value::Array);
        Some(it.with(set::of_read(it)?, arrays.collect()))
    }));
    merged.dedup_by_key(|it| it.sql);
    [frequent, merged, vec![Check::statement()]].concat()
});

/// Prepares the statements on a new connection, in one round trip.
pub(crate) async fn prepare(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let mut sql = String::new();
    for (number, statement) in STATEMENTS.iter().enumerate() {
        let _ = write!(sql, "PREPARE holdfast_{number}");
        write_list(&mut sql, &statement.values, |value, sql| {
            sql.push_str(value.postgres_type());
        });
        let _ = write!(sql, " AS {}; ", statement.sql);
    }
    let prepared = sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection);
    prepared.await.map(drop)
}

/// Appends the `EXECUTE` of `statement`. Returns false if it is not prepared.
pub(super) fn write_execute(sql: &mut String, statement: &Statement<'_>) -> bool {
    let Some(number) = STATEMENTS.iter().position(|it| it.sql == statement.sql) else {
        return false;
    };
    let _ = write!(sql, "EXECUTE holdfast_{number}");
    write_list(sql, &statement.values, Value::write_literal);
    true
}

/// Appends `(a, b)`, or nothing for no values.
pub(super) fn write_list<'v>(
    sql: &mut String,
    values: &[Value<'v>],
    write: impl Fn(&Value<'v>, &mut String),
) {
    for (position, value) in values.iter().enumerate() {
        sql.push_str(if position == 0 { "(" } else { ", " });
        write(value, sql);
    }
    if !values.is_empty() {
        sql.push(')');
    }
}
