//! Deletes what has expired or is no longer referenced: objects under lifecycle rules, their
//! fragments, and old rows.

pub mod change_log;
pub mod lifecycle;
pub mod maintenance;
pub mod sweep;
