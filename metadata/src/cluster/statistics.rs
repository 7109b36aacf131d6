//! Counts and sizes for the status and the space report.

mod methods;
mod space;
pub(crate) mod tables;
pub(crate) mod totals;
