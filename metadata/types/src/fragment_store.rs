//! Fragments on drives, behind one small trait: local, remote or in memory.
//!
//! A store keeps fragments and never returns a bad one. It does not know what an object is. All
//! implementations pass one conformance suite (in `storage-node`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::id::{DriveId, FragmentId, Region};
use crate::layout::Layout;
use crate::topology::{Drive, DriveState, ZoneTraffic};

/// What a fragment says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentHeader {
    /// Who it is.
    pub id: FragmentId,
    /// How its blob is laid out.
    pub layout: Layout,
    /// Bytes of its blob: with the layout it gives the fragment's length and each block's.
    pub blob_len: u64,
}

impl FragmentHeader {
    /// How many blocks it has.
    #[must_use]
    pub const fn blocks(&self) -> u64 {
        self.layout.stripes(self.blob_len)
    }

    /// Bytes of block `block`.
    #[must_use]
    pub const fn block_len(&self, block: u64) -> u32 {
        self.layout.block_len_at(block, self.blob_len)
    }

    /// Bytes of all its blocks.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.layout.fragment_len(self.blob_len)
    }

    /// Whether it has no bytes: then there is nothing to store, and a store may refuse it.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.blob_len == 0
    }
}

/// Why a store could not do it, by what the caller does now.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The drive has no such fragment. Read: use others and report a debt. Delete: it is done.
    #[error("drive {drive} has no fragment {id}")]
    NotFound {
        /// The drive that was asked.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
    },
    /// The fragment is there and is bad as a whole: header, identity or length. Use others and
    /// report a debt. (A single bad block is reported in [`ReadBlocks`].)
    #[error("fragment {id} on drive {drive} is corrupt: {what}")]
    Corrupt {
        /// The drive that has it.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
        /// What does not hold.
        what: String,
        /// Which fragment it says it is, where that is another one.
        found: Option<Box<FragmentId>>,
    },
    /// A fragment of this identity is already there: it is never replaced.
    #[error("drive {drive} already has fragment {id}")]
    Exists {
        /// The drive.
        drive: DriveId,
        /// The fragment.
        id: FragmentId,
    },
    /// The drive is not in a state for this. Use another.
    #[error("drive {drive} is {state}: {reason}")]
    Unavailable {
        /// The drive.
        drive: DriveId,
        /// Its state.
        state: DriveState,
        /// Why, in words for an operator.
        reason: String,
    },
    /// The drive failed at it. Use another; the drive's state has been set by what happened.
    #[error("drive {drive} failed: {source}")]
    Io {
        /// The drive.
        drive: DriveId,
        /// What the operating system said.
        source: Arc<io::Error>,
    },
    /// The caller broke the contract: wrong block length, too many or too few blocks.
    #[error("invalid use of the fragment store: {0}")]
    Contract(&'static str),
}

/// How long the status requests to a storage node take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundTrip {
    /// The shortest of the recent ones: the node's distance.
    pub shortest: Duration,
    /// How much longer the latest one took: the time that packets wait on the way.
    pub queueing: Duration,
    /// The time since the latest one was sent.
    pub age: Duration,
}

/// The blocks of one read, in order. `None`: that block did not match its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBlocks {
    /// One entry for each block that was asked for.
    pub blocks: Vec<Option<Bytes>>,
}

/// How long a [`FragmentStore::prefetch`] took on the drive's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefetched {
    /// The blocks were cached, or came as quickly as from flash.
    AtOnce,
    /// It waited for the disk.
    AfterWaiting,
}

/// Whether a delete found something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    /// It was there, and is gone.
    Removed,
    /// It was not there.
    Absent,
}

/// Takes a fragment's blocks in order. Dropped before `commit`, it leaves nothing visible.
#[async_trait]
pub trait FragmentWriter: Send {
    /// Takes the next block; its length must be `header.block_len(n)` for the `n`-th call. May
    /// return before the bytes are on the drive.
    ///
    /// # Errors
    /// After an error the writer can only be dropped.
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError>;

    /// Makes the whole fragment durable (data, file, folder) and visible. `Ok` is a promise that a
    /// power cut does not break.
    ///
    /// # Errors
    /// `Contract` unless all blocks were written; `Exists`; else what the drive said. After an
    /// error other than `Exists` and `Contract` the fragment may or may not be there.
    async fn commit(self: Box<Self>) -> Result<(), StoreError>;
}

/// Fragments on drives.
#[async_trait]
pub trait FragmentStore: Send + Sync + 'static {
    /// Begins to write a fragment. Refused early where the store knows that the drive can't take it;
    /// else the writer says so, at the latest when it commits.
    ///
    /// # Errors
    /// `Unavailable`, `Exists`, `Io`; `Contract` for an empty fragment.
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError>;

    /// Reads `count` blocks from `first` on, each verified against its checksum, the fragment's
    /// header against `header`.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`, `Io`; `Contract` where the blocks do not exist.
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
    /// The same.
    async fn read_once(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.read(drive, header, first, count).await
    }

    /// [`FragmentStore::read_once`] without the bytes, which need not leave a remote drive's node. Returns the number
    /// of the first block that does not match its checksum.
    ///
    /// # Errors
    /// The same.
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

    /// Reads and verifies the first block of each of several small fragments, in one request where the drive is
    /// remote. `None` for a block that could not be read: [`FragmentStore::read`] says why.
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

    /// What the fragment says of itself.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`, `Io`.
    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError>;

    /// Removes a fragment, durably: it does not come back after a power cut.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError>;

    /// Up to `limit` ids of fragments on the drive, in order, after `after`.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError>;

    /// Does one short step of comparing a drive's index with its files, and returns whether the comparison is
    /// finished. From then on [`FragmentStore::list`] omits the fragments whose files were gone at the first step.
    /// `check` is a random number, the same for all steps.
    ///
    /// # Errors
    /// `Unavailable`, `Io`.
    async fn check_files(&self, _drive: DriveId, _check: u64) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// The drives of this store as they are now.
    fn drives(&self) -> Vec<Drive>;

    /// The same for who asks often: one list for as long as nothing is known that is newer.
    fn known_drives(&self) -> Arc<Vec<Drive>> {
        Arc::new(self.drives())
    }

    /// The spool for blobs that are read from the region `source`; `None` for this process's own.
    fn spool_for(&self, _source: &Region) -> Option<Arc<dyn crate::spool::Spool>> {
        None
    }

    /// Whether each call goes over a network, so that few and large ones are worth some memory.
    fn is_remote(&self) -> bool {
        false
    }

    /// The same store for a worker that moves fragments under a lease of this generation: a delete of
    /// one that is over does nothing. `None` where the drives belong to this process, which can't be
    /// overtaken.
    fn under(&self, _generation: u64) -> Option<Arc<dyn FragmentStore>> {
        None
    }

    /// Whether a drive that can't be read may be taken for lost: not while another process reaches it.
    fn may_be_lost(&self, _drive: DriveId) -> bool {
        true
    }

    /// Whether a drive can't be read because its node is offline, so that the disk itself may be healthy.
    fn is_on_offline_node(&self, _drive: DriveId) -> bool {
        false
    }

    /// Whether a drive is in the zone of this process, so that a read of it costs no traffic between zones.
    /// `false` for all where that makes no difference.
    fn is_near(&self, _drive: DriveId) -> bool {
        false
    }

    /// In how many regions there are drives.
    fn region_count(&self) -> usize {
        1
    }

    /// The measured round trip to the nodes of a region. `None` if none answers, or there is one region only.
    fn round_trip(&self, _region: &Region) -> Option<Duration> {
        None
    }

    /// The measured round trip to a drive's node. `None` if the node is offline, or no network is between.
    fn round_trip_to(&self, _drive: DriveId) -> Option<RoundTrip> {
        None
    }

    /// The same store for writers that may pause for many minutes between two blocks. `None` where all may.
    fn for_slow_writes(&self) -> Option<Arc<dyn FragmentStore>> {
        None
    }

    /// What went between this process and the drives of each zone; nothing where no network is between.
    fn traffic(&self) -> Vec<ZoneTraffic> {
        Vec::new()
    }

    /// Looks again at drives that are taken for away. To be called before a request fails for want of
    /// them: that they are away may be old news, or this process's view alone.
    async fn look_again(&self) {}
}
