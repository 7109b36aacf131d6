//! Typed access to the columns of a result row. A column with an invalid value gives
//! [`MetadataError::Corrupt`].

use std::borrow::Cow;
use std::sync::Arc;

use holdfast_types::BlobId;
use rusqlite::types::{FromSqlResult, ValueRef};
use serde::de::DeserializeOwned;
use sqlx::Row as _;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::embedded::Rows;
use crate::error::{MetadataError, Result};
use crate::model::ChangeCursor;

/// A row from either database, optionally without its first columns.
#[derive(Clone)]
pub(crate) struct Row {
    cells: Cells,
    first: usize,
}

#[derive(Clone)]
enum Cells {
    Sqlite(Arc<Rows>, usize),
    Postgres(Arc<PgRow>),
}

impl From<PgRow> for Row {
    fn from(row: PgRow) -> Self {
        let cells = Cells::Postgres(Arc::new(row));
        Self { cells, first: 0 }
    }
}

impl Row {
    /// Splits the result of a SQLite statement into rows.
    pub(crate) fn of_sqlite(rows: Rows) -> Vec<Self> {
        let rows = Arc::new(rows);
        let row = |index| Self {
            cells: Cells::Sqlite(Arc::clone(&rows), index),
            first: 0,
        };
        (0..rows.len()).map(row).collect()
    }

    fn get<'r, T>(
        &'r self,
        column: usize,
        of_sqlite: impl FnOnce(&ValueRef<'r>) -> FromSqlResult<T>,
    ) -> Result<T>
    where
        T: sqlx::Decode<'r, sqlx::Postgres> + sqlx::Type<sqlx::Postgres>,
    {
        let at = self.first + column;
        let value = match &self.cells {
            Cells::Sqlite(rows, row) => match rows.get(*row, at) {
                Some(value) => {
                    of_sqlite(&value).map_err(|error| format!("{error}: {}", value.data_type()))
                }
                None => Err("there is none".to_owned()),
            },
            Cells::Postgres(row) => row.try_get(at).map_err(|error| error.to_string()),
        };
        value.map_err(|what| corrupt(column, &what))
    }

    /// The TEXT in `column`, without a copy.
    pub(crate) fn str(&self, column: usize) -> Result<&str> {
        self.get(column, |value| {
            Ok(value.as_str_or_null()?.unwrap_or_default())
        })
    }

    fn slice(&self, column: usize) -> Result<Cow<'_, [u8]>> {
        match self.cells {
            Cells::Sqlite(..) => self
                .get(column, ValueRef::as_bytes_or_null)
                .map(|bytes| bytes.unwrap_or_default().into()),
            // The simple protocol sends hexadecimal digits, which can't be borrowed.
            Cells::Postgres(_) => self.bytes(column).map(Cow::Owned),
        }
    }

    /// Skips the first `count` columns, so that the next column has index 0.
    pub(crate) fn without(self, count: usize) -> Self {
        Self {
            first: self.first + count,
            ..self
        }
    }

    /// The BIGINT in `column`.
    pub(crate) fn signed(&self, column: usize) -> Result<i64> {
        self.get(column, |value| {
            Ok(value.as_i64_or_null()?.unwrap_or_default())
        })
    }

    /// A number that may be negative, or NULL.
    pub(crate) fn optional_signed(&self, column: usize) -> Result<Option<i64>> {
        self.get(column, ValueRef::as_i64_or_null)
    }

    /// The BIGINT in `column`, which is never negative.
    pub(crate) fn number(&self, column: usize) -> Result<u64> {
        let number = self.signed(column)?;
        u64::try_from(number).map_err(|_| corrupt(column, &format!("{number} is negative")))
    }

    /// The absolute value of the BIGINT in `column`, for displaying a corrupt row.
    pub(crate) fn number_lossy(&self, column: usize) -> Result<u64> {
        Ok(self.signed(column)?.unsigned_abs())
    }

    /// The BIGINT in `column`, which must fit into a smaller type.
    pub(crate) fn small<T: TryFrom<u64>>(&self, column: usize) -> Result<T> {
        let number = self.number(column)?;
        T::try_from(number).map_err(|_| corrupt(column, &format!("{number} is too large")))
    }

    /// The BIGINT in `column`, if any.
    pub(crate) fn optional_small<T: TryFrom<u64>>(&self, column: usize) -> Result<Option<T>> {
        let number = self.get(column, ValueRef::as_i64_or_null)?;
        number.map(|_| self.small(column)).transpose()
    }

    /// The BIGINT in `column`, which is never negative, if any.
    pub(crate) fn optional_number(&self, column: usize) -> Result<Option<u64>> {
        self.optional_small(column)
    }

    /// The boolean in `column`, stored as 0 or 1.
    pub(crate) fn truth(&self, column: usize) -> Result<bool> {
        Ok(self.number(column)? != 0)
    }

    /// The TEXT in `column`.
    pub(crate) fn text(&self, column: usize) -> Result<String> {
        self.str(column).map(str::to_owned)
    }

    /// The TEXT in `column` with invalid UTF-8 replaced, for displaying a corrupt row.
    pub(crate) fn text_lossy(&self, column: usize) -> Result<String> {
        self.text(column)
            .or_else(|_| Ok(String::from_utf8_lossy(&self.bytes(column)?).into_owned()))
    }

    /// The TEXT in `column`, if any.
    pub(crate) fn optional_text(&self, column: usize) -> Result<Option<String>> {
        Ok(self
            .get(column, ValueRef::as_str_or_null)?
            .map(str::to_owned))
    }

    /// The value whose JSON is in `column`.
    pub(crate) fn json<T: DeserializeOwned>(&self, column: usize) -> Result<T> {
        serde_json::from_str(self.str(column)?).map_err(|error| corrupt(column, &error.to_string()))
    }

    /// The value whose JSON is in `column`, if any.
    pub(crate) fn optional_json<T: DeserializeOwned>(&self, column: usize) -> Result<Option<T>> {
        match self.optional_text(column)? {
            Some(_) => self.json(column).map(Some),
            None => Ok(None),
        }
    }

    /// The bytes in `column`.
    pub(crate) fn bytes(&self, column: usize) -> Result<Vec<u8>> {
        self.get(column, |value| {
            Ok(value.as_bytes_or_null()?.unwrap_or_default().to_vec())
        })
    }

    /// The UUID in `column`.
    pub(crate) fn uuid(&self, column: usize) -> Result<Uuid> {
        Uuid::from_slice(&self.slice(column)?).map_err(|error| corrupt(column, &error.to_string()))
    }

    /// The bytes in `column`, if any.
    pub(crate) fn optional_bytes(&self, column: usize) -> Result<Option<Vec<u8>>> {
        self.get(column, |value| {
            Ok(value.as_bytes_or_null()?.map(<[u8]>::to_vec))
        })
    }

    /// The UUID in `column`, if any.
    pub(crate) fn optional_uuid(&self, column: usize) -> Result<Option<Uuid>> {
        let bytes = self.optional_bytes(column)?;
        let parse = |bytes: Vec<u8>| {
            Uuid::from_slice(&bytes).map_err(|error| corrupt(column, &error.to_string()))
        };
        bytes.map(parse).transpose()
    }

    /// The blob's id in `column`.
    pub(crate) fn blob(&self, column: usize) -> Result<BlobId> {
        BlobId::try_from(&*self.slice(column)?).map_err(|error| corrupt(column, &error.to_string()))
    }

    /// Reads a position in the change log from the columns `transaction_id, change_number`.
    pub(crate) fn change_cursor(&self, first: usize) -> Result<ChangeCursor> {
        Ok(ChangeCursor {
            transaction: self.number(first)?,
            number: self.number(first + 1)?,
        })
    }
}

fn corrupt(column: usize, what: &str) -> MetadataError {
    MetadataError::Corrupt(format!("column {column}: {what}"))
}
