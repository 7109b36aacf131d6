//! Buffers writes and sends them in the same message as their COMMIT. This saves a round trip for a
//! gateway far from the database.
//!
//! A command immediately gets the row counts that it [expects](super::Writes::expect). If a real
//! count differs, the buffered statement raises an error, and PostgreSQL skips the rest of the
//! message. A transaction therefore commits only if the server has verified every assumed count.
//! Otherwise the engine runs the command again without a buffer.
//!
//! sqlx can't send several prepared statements in one round trip, so this module uses SQL's
//! `PREPARE` and `EXECUTE`.

use std::fmt::Write as _;

use holdfast_types::mutant::{self, Mutant};
use sqlx::PgConnection;
use sqlx::postgres::{PgDatabaseError, PgSeverity};

use super::begin::{self, Begin};
use super::prepared::write_list;
use super::{Connection, Row, Statement, Tx, Value, statement};

/// The prefix of a message that ends with a COMMIT. Reads with session consistency wait for
/// transactions that are committing, and find those by their query text in `pg_stat_activity`.
pub(crate) const COMMIT_MARKER: &str = "/* COMMIT */ ";

/// `HIDE_WARNINGS` and `SHOW_WARNINGS` enclose the other statements in a message with a COMMIT. Any
/// warning in the response is taken to mean that no standby confirmed the COMMIT, so the other
/// statements must not send one.
pub(crate) const HIDE_WARNINGS: &str = "SET LOCAL client_min_messages = error; ";
pub(crate) const SHOW_WARNINGS: &str = "SET LOCAL client_min_messages = warning; ";

/// A connection that has prepared this many statements is replaced. Typical workloads use a few
/// dozen.
const MAX_PREPARED: usize = 128;

/// The definitions of the buffered statements that one connection has prepared. Each is named after
/// its index.
#[derive(Default)]
pub(crate) struct PreparedWrites(Vec<String>);

pub(super) struct WriteBuffer<'c> {
    prepared: &'c mut PreparedWrites,
    pending: Vec<BufferedWrite>,
    /// The server has rejected a buffered statement, so the transaction can't have committed.
    is_rejected: bool,
}

struct BufferedWrite {
    /// The text of its `PREPARE` after the name.
    definition: String,
    /// The text of its `EXECUTE` after the name.
    arguments: String,
}

impl PreparedWrites {
    pub(crate) const fn is_full(&self) -> bool {
        self.0.len() >= MAX_PREPARED
    }
}

impl<'c> Tx<'c> {
    /// Buffers writes from now on. `prepared` must belong to the connection.
    pub(crate) fn buffer_writes(&mut self, prepared: &'c mut PreparedWrites) {
        self.buffer = Some(WriteBuffer {
            prepared,
            pending: Vec::new(),
            is_rejected: false,
        });
    }

    /// Whether the command has relied on counts that are unverified or wrong. Its result is then
    /// invalid.
    pub(crate) fn has_unverified_counts(&self) -> bool {
        self.has_pending_writes() || self.buffer.as_ref().is_some_and(|it| it.is_rejected)
    }

    pub(super) fn has_pending_writes(&self) -> bool {
        self.buffer
            .as_ref()
            .is_some_and(|it| !it.pending.is_empty())
    }

    /// Buffers the writes as one statement, if this transaction has a buffer and no count is needed
    /// from the server.
    pub(super) fn try_buffer(&mut self, writes: &[Statement<'_>]) -> bool {
        let needs_no_real_count = |it: &Statement<'_>| !it.is_counted || it.expected.is_some();
        let Some(buffer) = &mut self.buffer else {
            return false;
        };
        if self.begin != Begin::Done || writes.is_empty() || !writes.iter().all(needs_no_real_count)
        {
            return false;
        }
        if writes.iter().any(has_key_material) {
            return false;
        }
        buffer.pending.push(BufferedWrite::new(writes));
        true
    }

    /// Sends the buffered writes, because another statement must see them.
    pub(super) async fn flush(&mut self) -> Result<(), sqlx::Error> {
        if self.has_pending_writes() {
            self.before(FLUSH).await?;
            Box::pin(self.send_after_buffer("")).await?;
            self.after(FLUSH, 0).await?;
        }
        Ok(())
    }

    /// Sends the buffered writes and then `commit`, which is `COMMIT` and any statements after it.
    /// Returns the last statement's row.
    pub(super) async fn send_commit(&mut self, commit: &str) -> Result<Option<Row>, sqlx::Error> {
        self.before("COMMIT").await?;
        let row = self.send_after_buffer(commit).await?;
        self.after("COMMIT", 0).await?;
        Ok(row)
    }

    async fn send_after_buffer(&mut self, commit: &str) -> Result<Option<Row>, sqlx::Error> {
        let Connection::Postgres(connection) = &mut self.connection else {
            unreachable!("only PostgreSQL's connections have a buffer");
        };
        let mut results = Vec::new();
        match self.buffer.as_mut().filter(|it| !it.pending.is_empty()) {
            Some(buffer) => buffer.send(connection, commit, &mut results).await?,
            None => begin::send(connection, commit.to_owned(), &mut results).await?,
        }
        Ok(results.pop().and_then(|mut rows| rows.pop()))
    }
}

impl WriteBuffer<'_> {
    /// Sends one message with the buffered writes, a `PREPARE` for each new one, and `commit`.
    async fn send(
        &mut self,
        connection: &mut PgConnection,
        commit: &str,
        results: &mut Vec<Vec<Row>>,
    ) -> Result<(), sqlx::Error> {
        let (prepared, pending) = (&mut self.prepared.0, std::mem::take(&mut self.pending));
        let (already_prepared, writes) = (prepared.len(), pending.len());
        let mut sql = String::from(if commit.is_empty() { "" } else { COMMIT_MARKER });
        let mut executions = String::new();
        for write in pending {
            let index = prepared.iter().position(|it| *it == write.definition);
            let index = index.unwrap_or_else(|| {
                let _ = write!(
                    sql,
                    "PREPARE write_{}{}; ",
                    prepared.len(),
                    write.definition
                );
                prepared.push(write.definition);
                prepared.len() - 1
            });
            let _ = write!(executions, "EXECUTE write_{index}{}; ", write.arguments);
        }
        let mut before_commit = prepared.len() - already_prepared + writes;
        if !commit.is_empty() {
            executions = format!("{HIDE_WARNINGS}{executions}{SHOW_WARNINGS}");
            before_commit += 2;
        }
        let sent = begin::send(connection, sql + &executions + commit, results).await;
        // A PREPARE that has succeeded survives a rollback.
        prepared.truncate(already_prepared + results.len());
        self.is_rejected = results.len() < before_commit && sent.as_ref().is_err_and(is_rejection);
        sent
    }
}

impl BufferedWrite {
    fn new(writes: &[Statement<'_>]) -> Self {
        let (mut sql, mut values) = statement::combine_writes(writes);
        let mut checks = String::from("true");
        for (number, write) in writes.iter().enumerate() {
            let is_trusted = mutant::active(Mutant::TrustAssumedCounts);
            if let Some((min, max)) = write.expected.filter(|_| !is_trusted) {
                values.extend([Value::from(min), Value::from(max)]);
                write_check(&mut checks, number, write, &mut values);
            }
        }
        // Plain SQL can raise an error only by a failing expression.
        let _ = write!(
            sql,
            ", CAST(CASE WHEN {checks} THEN '1' ELSE 'unexpected row count: Holdfast repeats this write' END AS INTEGER)"
        );
        let (mut definition, mut arguments) = (String::new(), String::new());
        write_list(&mut definition, &values, |value, sql| {
            sql.push_str(value.postgres_type());
        });
        write_list(&mut arguments, &values, Value::write_literal);
        Self {
            definition: format!("{definition} AS {sql}"),
            arguments,
        }
    }
}

/// Adds a check that a write's row count is between the last two `values`. If the write is merged
/// from several commands, the check applies to each command's rows.
fn write_check(
    sql: &mut String,
    number: usize,
    write: &Statement<'_>,
    values: &mut Vec<Value<'_>>,
) {
    let (min, max) = (values.len() - 1, values.len());
    let _ = match (write.id_column, &write.values[..]) {
        (Some(id), [Value::Array(members), ..]) => {
            values.push(Value::from(members.len()));
            write!(
                sql,
                " AND NOT EXISTS (SELECT 1 FROM write_{number} GROUP BY {id} HAVING COUNT(*) NOT BETWEEN ${min} AND ${max}) \
                 AND (${min} = 0 OR (SELECT COUNT(DISTINCT {id}) FROM write_{number}) = ${})",
                values.len()
            )
        }
        _ => write!(
            sql,
            " AND (SELECT COUNT(*) FROM write_{number}) BETWEEN ${min} AND ${max}"
        ),
    };
}

/// Whether a write contains an encrypted data key, and so must not be buffered. A buffered write
/// has its values in the message's text, which PostgreSQL logs if the message fails. A key in that
/// log would outlive its object and the rotation of its master key.
fn has_key_material(write: &Statement<'_>) -> bool {
    let count = |text| write.sql.matches(text).count();
    count("wrapped_key") > count("wrapped_key = NULL") || write.values.iter().any(describes_key)
}

/// Whether a value holds the attributes of an object with SSE-C or SSE-KMS.
fn describes_key(value: &Value<'_>) -> bool {
    match value {
        Value::Text(Some(text)) => text.contains(r#""encryption":{"#),
        Value::Array(members) => members.iter().any(describes_key),
        _ => false,
    }
}

/// Whether the error is a statement's failure, rather than the connection's or the server's.
fn is_rejection(error: &sqlx::Error) -> bool {
    let error = error.as_database_error();
    let error = error.and_then(|it| it.try_downcast_ref::<PgDatabaseError>());
    error.is_some_and(|it| it.severity() == PgSeverity::Error)
}

/// The text that a hook sees for buffered writes that are sent without a COMMIT.
const FLUSH: &str = "EXECUTE";
