//! The result of a statement, stored in two allocations regardless of its number of rows.

use std::ops::Range;

use rusqlite::types::ValueRef;

/// The rows that a statement returned.
pub(crate) struct Rows {
    /// How many rows the statement has changed, if it is a write.
    pub(crate) changed: u64,
    width: usize,
    cells: Vec<Cell>,
    /// All text and blob values, concatenated.
    bytes: Vec<u8>,
}

enum Cell {
    Null,
    Integer(i64),
    Real(f64),
    Text(Range<usize>),
    Blob(Range<usize>),
}

impl Rows {
    pub(super) const fn new(width: usize) -> Self {
        Self {
            changed: 0,
            width,
            cells: Vec::new(),
            bytes: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, row: &rusqlite::Row<'_>) -> rusqlite::Result<()> {
        self.cells.reserve(self.width);
        self.bytes.reserve(self.width * 16);
        for column in 0..self.width {
            let cell = match row.get_ref(column)? {
                ValueRef::Null => Cell::Null,
                ValueRef::Integer(number) => Cell::Integer(number),
                ValueRef::Real(number) => Cell::Real(number),
                ValueRef::Text(text) => Cell::Text(self.append_bytes(text)),
                ValueRef::Blob(bytes) => Cell::Blob(self.append_bytes(bytes)),
            };
            self.cells.push(cell);
        }
        Ok(())
    }

    fn append_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.cells.len().checked_div(self.width).unwrap_or(0)
    }

    pub(crate) fn get(&self, row: usize, column: usize) -> Option<ValueRef<'_>> {
        let cells = &self.cells[row * self.width..][..self.width];
        Some(match cells.get(column)? {
            Cell::Null => ValueRef::Null,
            Cell::Integer(number) => ValueRef::Integer(*number),
            Cell::Real(number) => ValueRef::Real(*number),
            Cell::Text(at) => ValueRef::Text(&self.bytes[at.clone()]),
            Cell::Blob(at) => ValueRef::Blob(&self.bytes[at.clone()]),
        })
    }
}
