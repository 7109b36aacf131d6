//! The commands for background workers, drives, verification, backups and the clock.

pub mod backups;
pub(crate) mod clock;
pub mod verify;
pub(crate) mod workers;
