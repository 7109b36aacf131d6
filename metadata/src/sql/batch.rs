//! Statements that are sent together, and the handles by which their results are read.
//!
//! A result is only reachable through the handle that [`Batch::add`] returned for its statement, so
//! adding a statement never changes which result a check reads.

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Row, Statement, Tx};
use crate::error::{MetadataError, Result};

/// Statements whose results are of type `R`.
pub(crate) struct Batch<'v, R> {
    id: u64,
    statements: Vec<Statement<'v>>,
    result: PhantomData<fn() -> R>,
}

/// Statements for [`Tx::fetch_batch`]: each returns rows.
pub(crate) type Reads<'v> = Batch<'v, Vec<Row>>;

/// Statements for [`Tx::execute_batch`]: each returns the number of rows that it changed.
pub(crate) type Writes<'v> = Batch<'v, u64>;

/// Refers to the result of one statement.
#[must_use = "use `Batch::push` for a statement whose result is not read"]
pub(crate) struct Handle<R> {
    batch: u64,
    index: usize,
    result: PhantomData<fn() -> R>,
}

/// Refers to the rows of a read.
pub(crate) type RowsHandle = Handle<Vec<Row>>;

/// Refers to the number of rows that a write changed.
pub(crate) type CountHandle = Handle<u64>;

/// The results of a batch.
pub(crate) struct Results<R> {
    batch: u64,
    results: Vec<R>,
}

/// The results of [`Reads`].
pub(crate) type FetchedRows = Results<Vec<Row>>;

/// The results of [`Writes`].
pub(crate) type Counts = Results<u64>;

impl<'v, R> Batch<'v, R> {
    pub(crate) fn new() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            statements: Vec::new(),
            result: PhantomData,
        }
    }

    /// Appends a statement and returns the handle to its result.
    pub(crate) fn add(&mut self, statement: Statement<'v>) -> Handle<R> {
        self.statements.push(statement.counted());
        Handle {
            batch: self.id,
            index: self.statements.len() - 1,
            result: PhantomData,
        }
    }

    /// Appends a statement whose result is not read.
    pub(crate) fn push(&mut self, statement: Statement<'v>) {
        self.statements.push(statement);
    }

    /// Appends statements whose results are not read.
    pub(crate) fn extend(&mut self, statements: impl IntoIterator<Item = Statement<'v>>) {
        self.statements.extend(statements);
    }

    fn results(&self, results: Vec<R>) -> Result<Results<R>> {
        let (sent, received) = (self.statements.len(), results.len());
        if sent != received {
            let mismatch = format!("{sent} statements returned {received} results");
            return Err(MetadataError::Corrupt(mismatch));
        }
        let batch = self.id;
        Ok(Results { batch, results })
    }
}

impl<'v> Writes<'v> {
    /// Like [`Batch::add`], for a write whose row count is nearly always in `counts`. A gateway far
    /// from the database can then [buffer](super::buffer) it. The caller must treat all those
    /// counts alike, because it may get the lowest instead of the real one.
    pub(crate) fn expect(
        &mut self,
        mut statement: Statement<'v>,
        counts: RangeInclusive<u64>,
    ) -> CountHandle {
        statement.expected = Some(counts.into_inner());
        self.add(statement)
    }
}

impl<R: Default> Results<R> {
    /// Takes the result of a statement.
    ///
    /// # Panics
    /// If the handle belongs to another batch.
    pub(crate) fn take(&mut self, handle: Handle<R>) -> R {
        assert_eq!(handle.batch, self.batch, "a handle of another batch");
        std::mem::take(&mut self.results[handle.index])
    }
}

impl FetchedRows {
    /// Takes the row of a statement that returns at most one.
    pub(crate) fn row(&mut self, handle: RowsHandle) -> Option<Row> {
        self.take(handle).pop()
    }
}

impl Tx<'_> {
    /// Runs the statements as [`Tx::run_sequentially`] does.
    pub(crate) async fn fetch_batch(&mut self, reads: &Reads<'_>) -> Result<FetchedRows> {
        reads.results(self.fetch_sequentially(&reads.statements).await?)
    }

    /// Runs the statements as [`Tx::execute_all`] does.
    pub(crate) async fn execute_batch(&mut self, writes: &Writes<'_>) -> Result<Counts> {
        writes.results(self.count_all(&writes.statements).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::{Statement, Writes};

    fn statement() -> Statement<'static> {
        Statement::new("DELETE FROM t", &[])
    }

    #[test]
    fn handle_returns_the_result_of_its_statement() {
        let mut writes = Writes::new();
        writes.extend([statement(), statement()]);
        let third = writes.add(statement());
        writes.push(statement());
        assert_eq!(writes.results(vec![1, 2, 3, 4]).unwrap().take(third), 3);
        assert!(writes.results(vec![1, 2, 3]).is_err());
    }

    #[test]
    #[should_panic(expected = "a handle of another batch")]
    fn handle_of_another_batch_panics() {
        let (mut one, mut other) = (Writes::new(), Writes::new());
        other.push(statement());
        other.results(vec![1]).unwrap().take(one.add(statement()));
    }
}
