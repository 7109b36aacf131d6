//! Keeps PostgreSQL's journal on the drives, and tests that the database can be rebuilt from it.

pub mod drill;
pub mod journal;
