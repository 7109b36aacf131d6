//! The trait for storing fragments on drives, with local, remote and in-memory implementations.
//!
//! A *blob* is the immutable body of one PUT or one part. A *fragment* is its share on one drive:
//! an erasure-coded shard or a full copy, divided into checksummed *blocks*.
//!
//! A store never returns corrupt data. It knows nothing about objects. All implementations pass one
//! conformance suite (in `storage-node`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;

use crate::id::{DriveId, FragmentId, Region};
use crate::layout::Layout;
use crate::topology::{Drive, DriveState, ZoneTraffic};

/// The description that is stored with each fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentHeader {
    /// The fragment's identity.
    pub id: FragmentId,
    /// The layout of the blob.
    pub layout: Layout,
    /// Length of the blob in bytes. With the layout, it determines the lengths of the fragment and
    /// its blocks.
    pub blob_len: u64,
}

impl FragmentHeader {
    /// Returns the number of blocks in the fragment.
    pub const fn blocks(&self) -> u64 {
        self.layout.stripes(self.blob_len)
    }

    /// Returns the length of block `block` in bytes.
    pub const fn block_len(&self, block: u64) -> u32 {
        self.layout.block_len_at(block, self.blob_len)
    }

    /// Returns the total length of the blocks in bytes.
    pub const fn len(&self) -> u64 {
        self.layout.fragment_len(self.blob_len)
    }

    /// Returns whether the fragment has no bytes. A store may refuse an empty fragment.
    pub const fn is_empty(&self) -> bool {
        self.blob_len == 0
    }
}

/// Errors of a fragment store, grouped by how the caller should react.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The drive has no such fragment. A reader uses other fragments and reports a pending repair.
    /// A delete is complete.
    #[error("drive {drive} has no fragment {id}")]
    NotFound {
        /// The drive.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
    },
    /// The fragment exists, but its header, identity or length is wrong. Use other fragments and
    /// report a pending repair. (A single bad block is reported in [`ReadBlocks`].)
    #[error("fragment {id} on drive {drive} is corrupt: {what}")]
    Corrupt {
        /// The drive.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
        /// The check that failed.
        what: String,
        /// The identity in the header, if it is that of another fragment.
        found: Option<Box<FragmentId>>,
    },
    /// A fragment with this identity already exists. Fragments are never replaced.
    #[error("drive {drive} already has fragment {id}")]
    Exists {
        /// The drive.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
    },
    /// The drive's state does not allow the operation. Use another drive.
    #[error("drive {drive} is {state}: {reason}")]
    Unavailable {
        /// The drive.
        drive: DriveId,
        /// Its state.
        state: DriveState,
        /// The reason, as a message for an operator.
        reason: String,
    },
    /// The operation failed on the drive, whose state has been updated accordingly. Use another
    /// drive.
    #[error("drive {drive} failed: {source}")]
    Io {
        /// The drive.
        drive: DriveId,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// The caller broke the contract: wrong block length, too many or too few blocks.
    #[error("invalid use of the fragment store: {0}")]
    Contract(&'static str),
}

/// How long the status requests to a storage node take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundTrip {
    /// The shortest recent round trip, which reflects the node's distance.
    pub shortest: Duration,
    /// The excess of the latest round trip over the shortest: the time that packets spent in
    /// queues.
    pub queueing: Duration,
    /// The time since the latest request was sent.
    pub age: Duration,
}

/// The blocks of one read, in order. `None`: that block did not match its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBlocks {
    /// One entry for each requested block.
    pub blocks: Vec<Option<Bytes>>,
}

/// How long a [`FragmentStore::prefetch`] took on the drive's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefetched {
    /// The blocks were cached, or came as quickly as from flash.
    AtOnce,
    /// The prefetch waited for the disk.
    AfterWaiting,
}

/// The result of deleting a fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    /// The fragment existed and was removed.
    Removed,
    /// The fragment did not exist.
    Absent,
}

/// Writes a fragment's blocks in order. If it is dropped before `commit`, nothing becomes visible.
#[boxed]
pub trait FragmentWriter: Send {
    /// Writes the next block. Its length must be `header.block_len(n)` for the `n`-th call. May
    /// return before the bytes are on the drive.
    ///
    /// # Errors
    /// After an error the writer can only be dropped.
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError>;

    /// Makes the whole fragment durable (data, file, folder) and visible. After `Ok`, the fragment
    /// survives a power cut.
    ///
    /// # Errors
    /// `Contract` unless all blocks were written, `Exists`, or the drive's error. After an error
    /// other than `Exists` and `Contract`, the fragment may or may not exist.
    async fn commit(self: Box<Self>) -> Result<(), StoreError>;
}

/// Stores fragments on a set of drives.
#[boxed]
pub trait FragmentStore: Send + Sync + 'static {
    /// Begins to write a fragment. Fails at once if the store knows that the drive can't accept it.
    /// Otherwise the writer reports the error, at the latest when it commits.
    ///
    /// # Errors
    /// `Unavailable`, `Exists`, `Io`; `Contract` for an empty fragment.
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError>;

    /// Reads `count` blocks starting at `first`. Verifies each block against its checksum, and the
    /// stored header against `header`.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`, `Io`; `Contract` if the blocks do not exist.
    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError>;

    /// Loads `count` blocks from `first` on into the page cache of the drive's machine, with as few seeks as
    /// possible, and returns when they are there. Nothing is verified or sent.
    ///
    /// # Errors
    /// As [`FragmentStore::read`], but an error of the disk is left for the read to find.
    async fn prefetch(
        &self,
        _drive: DriveId,
        _header: &FragmentHeader,
        _first: u64,
        _count: u64,
    ) -> Result<Prefetched, StoreError> {
        Ok(Prefetched::AtOnce)
    }

    /// [`FragmentStore::read`] for background work: the blocks need not be cached.
    ///
    /// # Errors
    /// The same as for `read`.
    async fn read_once(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.read(drive, header, first, count).await
    }

    /// Verifies blocks like [`FragmentStore::read_once`], but without transferring them from a
    /// remote drive's node. Returns the number of the first block that does not match its checksum.
    ///
    /// # Errors
    /// The same as for `read`.
    async fn first_bad_block(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<Option<u64>, StoreError> {
        let blocks = self.read_once(drive, header, first, count).await?.blocks;
        let bad = blocks.iter().position(Option::is_none);
        Ok(bad.map(|at| first + at as u64))
    }

    /// Reads and verifies the first block of each of several small fragments, in one request if the
    /// drive is remote. An entry is `None` if its block could not be read. [`FragmentStore::read`]
    /// returns the cause.
    ///
    /// # Errors
    /// `Unavailable` or `Io` if the drive could not be reached.
    async fn read_many(
        &self,
        drive: DriveId,
        headers: &[FragmentHeader],
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        let mut blocks = Vec::with_capacity(headers.len());
        for header in headers {
            let read = self.read(drive, header, 0, 1).await;
            blocks.push(read.ok().and_then(|mut read| read.blocks.pop()?));
        }
        Ok(blocks)
    }

    /// Returns the fragment's stored header.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`, `Io`.
    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError>;

    /// Removes a fragment, durably: it does not come back after a power cut.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError>;

    /// Lists up to `limit` ids of the drive's fragments in order, starting after `after`.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError>;

    /// Does one short step of comparing a drive's index with its files, and returns whether the
    /// comparison is finished. From then on [`FragmentStore::list`] omits the fragments whose files
    /// were gone at the first step. `check` is a random id of the comparison: pass the same one to
    /// all of its steps.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn check_files(&self, _drive: DriveId, _check: u64) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// Returns the store's drives in their current state.
    fn drives(&self) -> Vec<Drive>;

    /// Like `drives`, for frequent callers. The list may be shared until newer information arrives.
    fn known_drives(&self) -> Arc<Vec<Drive>> {
        Arc::new(self.drives())
    }

    /// Returns the spool (this region's shared cache) for blobs that are read from the region
    /// `source`. Returns `None` if that is this process's own region.
    fn spool_for(&self, _source: &Region) -> Option<Arc<dyn crate::spool::Spool>> {
        None
    }

    /// Returns whether calls cross a network, so that batching them is worth some memory.
    fn is_remote(&self) -> bool {
        false
    }

    /// Returns a view of this store for a worker that moves fragments under a lease. `generation`
    /// is the lease's fencing token: drives ignore a delete from a worker whose lease has been
    /// taken over. Returns `None` if the drives belong to this process, because then no other
    /// worker can take over.
    fn under(&self, _generation: u64) -> Option<Arc<dyn FragmentStore>> {
        None
    }

    /// Returns whether a drive that this process can't read may be treated as lost. Returns `false`
    /// while another process can still reach the drive.
    fn may_be_lost(&self, _drive: DriveId) -> bool {
        true
    }

    /// Whether a drive can't be read because its node is offline, so that the disk itself may be healthy.
    fn is_on_offline_node(&self, _drive: DriveId) -> bool {
        false
    }

    /// Returns whether a drive is in the zone of this process, so that reading it causes no traffic
    /// between zones. Returns `false` for all drives if zones make no difference.
    fn is_near(&self, _drive: DriveId) -> bool {
        false
    }

    /// Returns the number of regions that have drives.
    fn region_count(&self) -> usize {
        1
    }

    /// Returns the measured round trip to the nodes of a region. Returns `None` if no node
    /// responds, or the store has only one region.
    fn round_trip(&self, _region: &Region) -> Option<Duration> {
        None
    }

    /// The measured round trip to a drive's node. `None` if the node is offline or the drive is
    /// local.
    fn round_trip_to(&self, _drive: DriveId) -> Option<RoundTrip> {
        None
    }

    /// Returns a view of this store for writers that may pause for many minutes between two blocks.
    /// Returns `None` if this store itself allows such pauses.
    fn for_slow_writes(&self) -> Option<Arc<dyn FragmentStore>> {
        None
    }

    /// Returns the traffic between this process and the drives of each zone. Empty for local
    /// drives.
    fn traffic(&self) -> Vec<ZoneTraffic> {
        Vec::new()
    }

    /// Probes the drives that are considered offline. Call it before failing a request for lack of
    /// drives: their state may be outdated, or only this process may see them as offline.
    async fn probe_offline_drives(&self) {}
}
