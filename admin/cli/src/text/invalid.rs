//! An error in a TOML file, with its position.

use std::fmt;

/// The reason why a file is invalid, and where.
#[derive(Debug)]
pub struct Invalid {
    /// Line and column, starting at 1. `None` if the error concerns the whole file.
    pub at: Option<(usize, usize)>,
    /// The error message.
    pub reason: String,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some((line, column)) => write!(f, "line {line}, column {column}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl std::error::Error for Invalid {}

/// Converts a byte offset to a line and a column, both starting at 1.
pub fn position(text: &str, offset: usize) -> (usize, usize) {
    let before = text.get(..offset).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    (line, before[line_start..].chars().count() + 1)
}
