//! Handlers for background workers, verification, backups and the clock.

pub mod backups;
pub(crate) mod clock;
pub mod control;
pub(crate) mod orders;
pub mod verification;
pub(crate) mod workers;
