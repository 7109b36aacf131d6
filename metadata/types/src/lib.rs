//! The nouns that every room shares: ids, layouts, topology, and the traits of what is on drives.
//!
//! No I/O and no policy: what is here is either a value that is right by construction or a trait
//! with two real implementations. Everything may import this crate; it imports none of the others.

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
pub use shelf::{Shelf, ShelfFile, ShelfRead};
pub use shell::shell_word;
pub use topology::{Drive, DriveState, FailureDomain, Placement, Topology, ZoneTraffic};
