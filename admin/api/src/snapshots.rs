//! The API for snapshots, history and forks.

pub mod changes;
pub mod forks;
pub mod history;
pub mod named;
pub mod restores;
