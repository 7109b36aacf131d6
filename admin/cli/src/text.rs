//! Parses and formats what people type and read: dates, units, tables, progress and errors in
//! files.

pub mod dates;
pub mod invalid;
pub mod progress;
pub mod show;
pub mod units;
