//! Checks of a PostgreSQL server's settings and health.

pub(crate) mod commit_times;
pub(crate) mod pooler;
pub(crate) mod probe;
pub(crate) mod refused;
pub(crate) mod settings;
pub(crate) mod standby_rule;
mod vitals;
pub(crate) mod warnings;
