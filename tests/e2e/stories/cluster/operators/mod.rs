//! Ordinary actions of operators must lose no data, and every report about them must be true.

mod database;
mod nodes;
mod promises;
pub(super) mod regions;
pub(super) mod rollback;
mod seeded;
