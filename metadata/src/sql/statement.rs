//! A statement with its values, and two ways to send several statements to PostgreSQL in one round
//! trip.
//!
//! - **Together**: writes become one prepared statement. All see the state from before it.
//! - **In turn**: statements become one message of the simple protocol. Each sees the data
//!   committed before it began, including commits that the previous statement waited for.
//!
//! A statement can also have a *set form*, which runs it for several concurrent commands at once.
//! See [`super::set`].

use std::fmt::Write as _;

use super::{Value, prepared};

/// A statement with its values.
#[derive(Debug, Clone)]
pub(crate) struct Statement<'v> {
    pub(super) sql: &'static str,
    pub(super) values: Vec<Value<'v>>,
    /// Whether the statement only takes a lock, and so is sent only to PostgreSQL.
    pub(super) is_lock: bool,
    pub(super) comes_after: bool,
    /// Whether the caller reads how many rows it changed.
    pub(super) is_counted: bool,
    /// The minimum and maximum number of rows that the caller [expects](super::Writes::expect) to
    /// change.
    pub(super) expected: Option<(u64, u64)>,
    pub(super) id_column: Option<&'static str>,
    pub(super) set_sql: Option<&'static str>,
}

impl<'v> Statement<'v> {
    /// Creates a statement from `sql` and a [`super::values!`] list.
    pub(crate) fn new(sql: &'static str, values: &[Value<'v>]) -> Self {
        Self {
            sql,
            values: values.to_vec(),
            is_lock: false,
            comes_after: false,
            is_counted: false,
            expected: None,
            id_column: None,
            set_sql: None,
        }
    }

    /// Sets the SQL that an `UPDATE`, a `DELETE` or a key's lock uses in a [set](super::set), where
    /// each placeholder is an array. It must have the statement's effect for each array index.
    /// Avoid joins with the target table, which may scan it.
    pub(crate) const fn in_sets(mut self, sql: &'static str) -> Self {
        self.set_sql = Some(sql);
        self
    }

    /// Names the column that has the UUID `$1` in every changed row. A set uses it to count the
    /// rows of each member.
    pub(crate) const fn counted_by(mut self, column: &'static str) -> Self {
        self.id_column = Some(column);
        self
    }

    pub(super) const fn counted(mut self) -> Self {
        self.is_counted = true;
        self
    }

    /// The count that a command gets while the write is buffered.
    pub(super) fn assumed_count(&self) -> u64 {
        self.expected.map_or(0, |(min, _)| min)
    }

    /// Copies the statement with another text and other values.
    pub(super) const fn with<'o>(
        &self,
        sql: &'static str,
        values: Vec<Value<'o>>,
    ) -> Statement<'o> {
        Statement {
            sql,
            values,
            is_lock: self.is_lock,
            comes_after: self.comes_after,
            is_counted: self.is_counted,
            expected: self.expected,
            id_column: self.id_column,
            set_sql: self.set_sql,
        }
    }

    /// Creates a statement that only takes a PostgreSQL lock. It is skipped on SQLite, which has a
    /// single writer.
    pub(crate) fn lock(sql: &'static str, values: &[Value<'v>]) -> Self {
        Self {
            is_lock: true,
            ..Self::new(sql, values)
        }
    }

    /// Makes this write run after the earlier writes that are sent with it, which otherwise run in
    /// any order. Use it when an earlier write frees an entry in a unique index. The SQL must end
    /// with a condition.
    pub(crate) fn after_earlier_writes(self) -> Self {
        Self {
            comes_after: true,
            ..self
        }
    }
}

/// Combines writes into one PostgreSQL statement, which returns one row with the number of rows
/// that each write changed. The same writes always give the same text, so the server can reuse the
/// prepared statement.
///
/// A merged write that is [counted by an id](Statement::counted_by) adds a column at the end, with
/// all changed ids.
pub(super) fn combine_writes<'v>(writes: &[Statement<'v>]) -> (String, Vec<Value<'v>>) {
    let (mut sql, mut counts, mut values) = (String::new(), String::new(), Vec::new());
    let mut ids = String::new();
    for (number, write) in writes.iter().enumerate() {
        let (with, comma) = if number == 0 {
            ("WITH", "")
        } else {
            (",", ", ")
        };
        let _ = write!(sql, "{with} write_{number} AS (");
        let before = values.len();
        replace_placeholders(&mut sql, write.sql, |sql, placeholder| {
            let _ = write!(sql, "${}", before + placeholder);
        });
        if write.comes_after && number > 0 {
            // Counting the rows of the earlier writes forces them to finish first.
            let _ = write!(sql, " AND {} >= 0", counts.replace(", ", " + "));
        }
        if let (Some(id), [Value::Array(_), ..]) = (write.id_column, &write.values[..]) {
            let _ = write!(sql, " RETURNING {id})");
            let _ = write!(
                ids,
                ", (SELECT COALESCE(string_agg({id}, ''), '') FROM write_{number})"
            );
        } else {
            sql.push_str(" RETURNING 1)");
        }
        let _ = write!(counts, "{comma}(SELECT COUNT(*) FROM write_{number})");
        values.extend_from_slice(&write.values);
    }
    (format!("{sql} SELECT {counts}{ids}"), values)
}

/// How a message refers to the statements that are [`prepared`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// By their text, like all other statements.
    Text,
    /// By `EXECUTE`.
    Prepared,
}

/// Builds one PostgreSQL message with all the statements. It has no parameters, so the values are
/// inlined as literals.
pub(super) fn in_turn(begin: Option<&str>, statements: &[Statement<'_>], form: Form) -> String {
    let mut sql = begin.map_or_else(String::new, |begin| format!("{begin}; "));
    for (number, statement) in statements.iter().enumerate() {
        if number > 0 {
            sql.push_str("; ");
        }
        if form == Form::Prepared && prepared::write_execute(&mut sql, statement) {
            continue;
        }
        replace_placeholders(&mut sql, statement.sql, |sql, placeholder| {
            if let Some(value) = statement.values.get(placeholder - 1) {
                value.write_literal(sql);
            }
        });
    }
    sql
}

/// Appends a statement to `sql`, and calls `put` to write each placeholder.
pub(super) fn replace_placeholders(
    sql: &mut String,
    statement: &str,
    put: impl Fn(&mut String, usize),
) {
    let mut pieces = statement.split('$');
    sql.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let end = piece.find(|c: char| !c.is_ascii_digit());
        let (number, rest) = piece.split_at(end.unwrap_or(piece.len()));
        put(sql, number.parse().unwrap_or(1));
        sql.push_str(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::values;

    #[test]
    fn combined_writes_renumber_their_placeholders() {
        let writes = [
            Statement::new(
                "DELETE FROM a WHERE b = $1 AND c = $2",
                values![1_u64, 2_u64],
            ),
            Statement::new("UPDATE d SET e = $2 WHERE f = $1", values![3_u64, 4_u64]),
        ];
        let (sql, values) = combine_writes(&writes);
        assert_eq!(
            sql,
            "WITH write_0 AS (DELETE FROM a WHERE b = $1 AND c = $2 RETURNING 1), \
             write_1 AS (UPDATE d SET e = $4 WHERE f = $3 RETURNING 1) \
             SELECT (SELECT COUNT(*) FROM write_0), (SELECT COUNT(*) FROM write_1)"
        );
        assert_eq!(values.len(), 4);
    }

    #[test]
    fn ordered_write_depends_on_the_counts_of_earlier_writes() {
        let delete = Statement::new("DELETE FROM a WHERE b = $1", values![1_u64]);
        let insert = Statement::new("INSERT INTO a SELECT $1 WHERE true", values![1_u64]);
        let insert = insert.after_earlier_writes();
        let (sql, _) = combine_writes(&[delete.clone(), delete, insert]);
        let condition = "SELECT $3 WHERE true AND (SELECT COUNT(*) FROM write_0) \
                         + (SELECT COUNT(*) FROM write_1) >= 0 RETURNING 1)";
        assert!(sql.contains(condition), "{sql}");
    }

    #[test]
    fn prepared_statement_is_executed_by_name_and_others_by_text() {
        let bucket = crate::buckets::commands::by_name("b");
        let other = Statement::new("SELECT 1", &[]);
        assert_eq!(
            in_turn(None, &[bucket, other], Form::Prepared),
            "EXECUTE holdfast_1(convert_from(decode('62', 'hex'), 'UTF8')); SELECT 1"
        );
    }

    #[test]
    fn values_cannot_escape_their_literals() {
        let values = values!["a'; \\ $1 --", &b"'\0"[..], -5_i64, None::<u32>];
        let statement = Statement::new("SELECT $1, $2, $3, $4, $1", values);
        let text = "convert_from(decode('61273b205c202431202d2d', 'hex'), 'UTF8')";
        assert_eq!(
            in_turn(Some("BEGIN"), &[statement.clone(), statement], Form::Text),
            format!(
                "BEGIN; SELECT {text}, decode('2700', 'hex'), CAST(-5 AS BIGINT), \
                 CAST(NULL AS BIGINT), {text}; SELECT {text}, decode('2700', 'hex'), \
                 CAST(-5 AS BIGINT), CAST(NULL AS BIGINT), {text}"
            )
        );
    }
}
