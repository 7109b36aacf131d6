//! The API for background workers, verification, backups and the clock.

pub mod backups;
pub mod clock;
pub mod verification;
pub mod workers;
