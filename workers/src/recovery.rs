//! Keeps PostgreSQL's journal (a continuous metadata backup) on the drives, and tests that the
//! database can be rebuilt from it.

pub mod drill;
pub mod journal;
