//! Tests of the local store, in one program so that shared code compiles once.
//!
//! `power_cut.rs` is separate: it starts processes, which would briefly inherit the drive locks of these tests.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod absence;
mod conformance;
mod crash;
mod drive_set;
mod faults;
mod file_check;
mod hanging;
mod index;
mod model;
mod scrub;
mod segments;
