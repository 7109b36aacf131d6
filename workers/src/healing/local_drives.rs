//! Monitors and scrubs the drives of this process.
//!
//! `storage-node` determines a drive's state. This module checks it every second, and reports it to
//! the metadata and the log.

mod scrub;
mod watch;

pub use scrub::DriveScrub;
pub use watch::DriveWatch;
pub(crate) use watch::ObservedDrives;
