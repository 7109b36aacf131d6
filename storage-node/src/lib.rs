//! Stores fragments durably on local drives and verifies them on every read.
//!
//! [`LocalStore`] manages the drives of this machine. An acknowledged fragment survives a power
//! cut, and a corrupt block is never returned. A drive failure changes the drive's state and never
//! causes a panic. This crate knows nothing about the objects that fragments belong to.
//!
//! All I/O goes through the [`disk`] traits, so the same code runs on a real disk and on a
//! simulated one with fault injection. [`folders`] finds existing drives and validates new ones.
//! [`memory`] is a store for other crates' tests, and [`conformance`] is the suite that all stores
//! must pass. The formats are described in `docs/internals/formats.md`.

#[cfg(feature = "testing")]
pub mod conformance;
pub mod disk;
mod file_store;
pub mod folders;
#[cfg(feature = "testing")]
pub mod memory;
mod timeouts;

mod checksum;
mod counters;
mod drive;
mod failure;
mod fan_out;
mod format;
mod identity;
mod marks;
mod scrub;
mod staged;
mod store;
mod zero_fill;

pub use checksum::BlockChecksum;
pub use counters::DriveStats;
pub use drive::MAX_READ_BYTES;
pub use file_store::{AsyncFileStore, FileStoreFolder, ReadOnlyFileStore};
pub use identity::{
    DriveIdentity, FormatError, IdentityError, check_formattable, format_disk, format_drive,
    read_identity,
};
pub use marks::LocalMarks;
pub use scrub::{Finding, ReportFailed, Scrub, ScrubProgress, ScrubReport, ScrubStep};
pub use staged::STAGING;
pub use store::{AddError, DriveConfig, LocalStore, OpenError, StoreConfig};
