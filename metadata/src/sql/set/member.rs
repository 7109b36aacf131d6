//! A command's side of a set. It submits copies of its statements and waits for their results.
//!
//! A *set* is concurrent commands, its *members*, that share one PostgreSQL transaction. See
//! [`super`].

use tokio::sync::{mpsc, oneshot};

use super::text;
use crate::error::{MetadataError, Result};
use crate::sql::{Row, Statement, Value};

/// Stands in for a connection. A member has at most one request pending, which bounds the channel.
#[derive(Clone, Copy)]
pub(crate) struct Member<'s> {
    index: usize,
    requests: &'s mpsc::UnboundedSender<(usize, Request)>,
}

pub(super) enum Request {
    Read(Waiting<Vec<Row>>),
    Write(Waiting<u64>),
}

/// Statements that each wait for a result of type `R`.
pub(super) struct Waiting<R> {
    pub(super) statements: Vec<OwnedStatement>,
    response: oneshot::Sender<Vec<R>>,
}

/// A statement that owns its values.
pub(super) struct OwnedStatement {
    /// The statement without its values.
    pub(super) statement: Statement<'static>,
    pub(super) set_sql: Option<&'static str>,
    pub(super) values: Vec<OwnedValue>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OwnedValue {
    Number(Option<i64>),
    Text(Option<String>),
    Bytes(Option<Vec<u8>>),
}

impl<'s> Member<'s> {
    pub(super) const fn new(
        index: usize,
        requests: &'s mpsc::UnboundedSender<(usize, Request)>,
    ) -> Self {
        Self { index, requests }
    }

    /// Returns the rows of each statement. Locks are taken before all reads.
    pub(in crate::sql) async fn read(self, reads: &[Statement<'_>]) -> Result<Vec<Vec<Row>>> {
        self.request(reads, text::of_read, Request::Read).await
    }

    pub(in crate::sql) async fn read_one(self, read: &Statement<'_>) -> Result<Vec<Row>> {
        let mut rows = self.read(std::slice::from_ref(read)).await?;
        Ok(rows.remove(0))
    }

    /// Returns the number of rows that each counted statement changed.
    pub(in crate::sql) async fn write(self, writes: &[Statement<'_>]) -> Result<Vec<u64>> {
        self.request(writes, text::of_write, Request::Write).await
    }

    /// Submits owned copies of the statements to the set, and waits for their results.
    async fn request<R>(
        self,
        statements: &[Statement<'_>],
        set_sql: fn(&Statement<'_>) -> Option<&'static str>,
        request: fn(Waiting<R>) -> Request,
    ) -> Result<Vec<R>> {
        let statements = Vec::from_iter(statements.iter().map(|it| OwnedStatement {
            statement: it.with(it.sql, Vec::new()),
            set_sql: set_sql(it),
            values: it.values.iter().map(OwnedValue::of).collect(),
        }));
        let (response, results) = oneshot::channel();
        let waiting = Waiting {
            statements,
            response,
        };
        // If the set has ended, the failed send drops `response`, and the wait below fails.
        let _ = self.requests.send((self.index, request(waiting)));
        let ended = |_| MetadataError::Unavailable("the shared transaction has ended".to_owned());
        results.await.map_err(ended)
    }
}

impl<R> Waiting<R> {
    pub(super) fn is_mergeable(&self) -> bool {
        self.statements.iter().all(|it| it.set_sql.is_some())
    }

    pub(super) fn respond(self, results: Vec<R>) {
        let _ = self.response.send(results);
    }
}

impl OwnedValue {
    pub(super) fn of(value: &Value<'_>) -> Self {
        match *value {
            Value::Number(number) => Self::Number(number),
            Value::Text(text) => Self::Text(text.map(str::to_owned)),
            Value::Bytes(bytes) => Self::Bytes(bytes.map(<[u8]>::to_vec)),
            Value::Array(_) => unreachable!("only merged statements have arrays"),
        }
    }

    pub(super) fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Number(number) => Value::Number(*number),
            Self::Text(text) => Value::Text(text.as_deref()),
            Self::Bytes(bytes) => Value::Bytes(bytes.as_deref()),
        }
    }
}
