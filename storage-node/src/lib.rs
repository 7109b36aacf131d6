//! Fragments on drives: format, store, states, never a bad byte.
//!
//! [`LocalStore`] keeps fragments on the drives of this machine. A fragment that was acknowledged
//! survives a power cut; a block that is not as it was written is never returned; a bad drive is a
//! state with a name, never a panic. What a fragment is a part of, nobody here knows.
//!
//! The disk is a seam ([`disk`]): everything runs on the operating system's and on a simulated one
//! that does the worst. [`folders`] says which folders are drives and which may become one. [`memory`]
//! is a store for other crates' tests, [`conformance`] is what all stores must pass. The formats are
//! described in `docs/internals/formats.md`.

#[cfg(feature = "testing")]
pub mod conformance;
pub mod disk;
pub mod folders;
#[cfg(feature = "testing")]
pub mod memory;

mod checksum;
mod counters;
mod drive;
mod failure;
mod fan_out;
mod format;
mod identity;
mod marks;
mod patience;
mod scrub;
mod shelf;
mod staged;
mod store;
mod zero_fill;

pub use checksum::BlockChecksum;
pub use counters::DriveStats;
pub use drive::MAX_READ_BYTES;
pub use identity::{
    DriveIdentity, FormatError, IdentityError, check_formattable, format_disk, format_drive,
    read_identity,
};
pub use marks::LocalMarks;
pub use scrub::{Finding, NotTaken, Scrub, ScrubProgress, ScrubReport, ScrubStep};
pub use shelf::{ReadShelf, ShelfFiles, ShelfFolder};
pub use staged::STAGING;
pub use store::{AddError, DriveConfig, LocalStore, OpenError, StoreConfig};
