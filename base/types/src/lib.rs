//! Types that all crates share: ids, layouts, topology, and the traits for data on drives.
//!
//! This crate has no I/O and no policy. It contains values that are valid by construction, and
//! traits with two real implementations. Any crate may import it, and it imports none of the
//! others.

pub mod buffer;
pub mod caller;
pub mod clock;
mod commit_delay;
pub mod fragment_store;
pub mod id;
mod journal_store;
pub mod layout;
pub mod location;
pub mod mark;
pub mod memory;
pub mod mutant;
pub mod pool;
pub mod release;
pub mod shelf;
mod shell;
pub mod spool;
pub mod topology;

pub use buffer::Buffer;
pub use clock::{Clock, JumpingClock, ManualClock, SystemClock};
pub use commit_delay::CommitDelay;
pub use fragment_store::{
    Deleted, FragmentHeader, FragmentStore, FragmentWriter, Prefetched, ReadBlocks, RoundTrip,
    StoreError,
};
pub use id::{
    BlobId, ClusterId, DriveId, FragmentId, FragmentIndex, Generation, InvalidId, Region,
};
pub use journal_store::JournalStore;
pub use layout::{Block, Layout, LayoutError, SizeRule};
pub use location::BlobLocation;
pub use pool::{DriveClass, Pool, Scheme};
pub use shelf::{FileReader, FileStore, FileWriter};
pub use shell::shell_word;
pub use topology::{Drive, DriveState, FailureDomain, Placement, Topology, ZoneTraffic};
