//! Rewrites a statement into its set form, in which each placeholder is an array with one element
//! per member.
//!
//! A *set* is concurrent commands, its *members*, that share one PostgreSQL transaction.
//!
//! A `SELECT`, or the source of an `INSERT`, becomes a lateral subquery. `OFFSET 0` preserves its
//! standalone plan, regardless of the planner's estimate of a table's size. Other statements need
//! [`Statement::in_sets`].

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::LazyLock;

use parking_lot::RwLock;

use crate::sql::Statement;
use crate::sql::statement::replace_placeholders;

/// Returns the set form of a read. Each result row begins with the array index that it belongs to.
pub(in crate::sql) fn of_read(read: &Statement<'_>) -> Option<&'static str> {
    let is_plain = read.sql.starts_with("SELECT ") && !read.sql.contains(" FOR ");
    read.set_sql.or_else(|| {
        is_plain.then(|| {
            cached(read.sql, || {
                format!(
                    "SELECT CAST(member AS BIGINT), {}",
                    lateral_per_member(read.sql)
                )
            })
        })
    })
}

pub(super) fn of_write(write: &Statement<'_>) -> Option<&'static str> {
    if write.is_counted && write.id_column.is_none() {
        return None;
    }
    write.set_sql.or_else(|| {
        let (target, rest) = write.sql.strip_prefix("INSERT ")?.split_once(") ")?;
        let (source, conflict) = rest.split_at(rest.find(" ON CONFLICT").unwrap_or(rest.len()));
        let text = || {
            format!(
                "INSERT {target}) SELECT {}{conflict}",
                lateral_per_member(source)
            )
        };
        (!conflict.contains('$')).then(|| cached(write.sql, text))
    })
}

fn lateral_per_member(query: &str) -> String {
    let mut indexed = String::new();
    replace_placeholders(&mut indexed, query, |sql, number| {
        let _ = write!(sql, "(${number})[member]");
    });
    if !query.starts_with("VALUES") {
        indexed = format!("SELECT * FROM ({indexed}) AS alone OFFSET 0");
    }
    format!(
        "own.* FROM generate_subscripts($1, 1) AS member, LATERAL ({indexed}) AS own WHERE true"
    )
}

/// Caches the set form of `sql`. The texts are leaked, and there is at most one per statement in
/// the program.
fn cached(sql: &'static str, text: impl FnOnce() -> String) -> &'static str {
    static TEXTS: LazyLock<RwLock<HashMap<&str, &str>>> = LazyLock::new(RwLock::default);
    let known = TEXTS.read().get(sql).copied();
    known.unwrap_or_else(|| TEXTS.write().entry(sql).or_insert_with(|| text().leak()))
}
