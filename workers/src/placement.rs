//! Moves intact data: off drives that are drained, to emptier drives, over more zones, and to other
//! layouts.

#[cfg(test)]
mod crash_tests;
pub mod drain;
pub(crate) mod moves;
pub mod rebalance;
pub mod reencode;
pub(crate) mod relocate;
pub(crate) mod rewrite;
pub mod spread;
pub(crate) mod task_queue;
