//! Ordinary actions of operators must lose no data, and every report about them must be true.

mod database;
mod nodes;
mod promises;
pub(super) mod regions;
mod rollback;
mod seeded;
