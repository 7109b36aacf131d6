//! Faults that occur with no operator present: a destroyed database, silent corruption, and slow or
//! unresponsive components.

mod connections;
mod drills;
mod drive_checks;
mod idle;
pub(super) mod journal;
mod lost_commits;
mod moves;
mod region_loss;
mod slow_parts;
