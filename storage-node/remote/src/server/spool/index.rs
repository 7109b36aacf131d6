//! The index of a node's spool: the stored blocks, the claims on missing blocks, and eviction. Does
//! no I/O.
//!
//! The *spool* caches blocks that were read from other regions, in one file for each *chunk* (a
//! fixed-size range of a blob). A *claim* makes one reader responsible for fetching and uploading a
//! missing block. The block is pending for other readers, which wait for it.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_storage_node::STAGING;
use holdfast_types::spool::Extent;
use holdfast_types::{BlobId, Drive, DriveState};
use tokio::time::Instant;

use crate::frame::CHECKSUM_LEN;
use crate::spool::{CLAIM_TIMEOUT, Lookup, Renewal};

/// The spool may use 2% of the capacity of each drive that has more than 5% free beyond its reserve.
const CAPACITY_DIVISOR: u64 = 50;
const MIN_FREE_DIVISOR: u64 = 20;

/// These two limits keep the index below about 100 MiB of memory.
const MAX_BYTES: u64 = 256 << 30;
const MAX_CHUNKS: usize = 100_000;

const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The idle timeout of the chunks of a *released* blob: a blob of which this region now has its own
/// copy. The chunks are kept briefly for running downloads, which check for a local copy every two
/// seconds, or less often if they are slow.
const RELEASE_DELAY: Duration = Duration::from_secs(10);

pub(super) type Checksum = [u8; CHECKSUM_LEN];

/// The state of one block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockState {
    Stored(Checksum),
    Claimed,
    Pending,
}

pub(super) struct Index {
    chunks: BTreeMap<(BlobId, u64), Chunk>,
    /// The expiry time of each claim.
    claims: HashMap<u64, Instant>,
    folders: Vec<PathBuf>,
    bytes: u64,
    limit_bytes: u64,
    /// The next file number. It starts at a random value, so that no file of an earlier process is
    /// reused.
    next_file: u64,
    unused_files: Vec<PathBuf>,
}

struct Chunk {
    file: PathBuf,
    stored: Vec<(Extent, Checksum)>,
    claimed: Vec<(Extent, u64)>,
    /// The expiry time, which each read postpones.
    expires: Instant,
    is_released: bool,
}

impl Chunk {
    fn bytes(&self) -> u64 {
        self.stored.iter().map(|it| u64::from(it.0.len)).sum()
    }
}

impl Index {
    pub(super) fn new(first_file: u64) -> Self {
        Self {
            chunks: BTreeMap::new(),
            claims: HashMap::new(),
            folders: Vec::new(),
            bytes: 0,
            limit_bytes: 0,
            next_file: first_file,
            unused_files: Vec::new(),
        }
    }

    pub(super) fn maintain(&mut self, drives: &[Drive], now: Instant) {
        let has_space = |it: &&Drive| {
            let free_bytes = it.free_bytes.saturating_sub(it.reserve_bytes);
            it.state == DriveState::Online && free_bytes > it.capacity_bytes / MIN_FREE_DIVISOR
        };
        let drives = drives.iter().filter(has_space);
        self.limit_bytes = drives
            .clone()
            .map(|it| it.capacity_bytes / CAPACITY_DIVISOR)
            .sum::<u64>()
            .min(MAX_BYTES);
        let folders = Vec::from_iter(drives.map(|it| Path::new(&it.path).join(STAGING)));
        if folders != self.folders {
            self.remove_where(|chunk| !folders.iter().any(|it| chunk.file.starts_with(it)));
            self.folders = folders;
        }
        self.claims.retain(|_, until| *until > now);
        // A cache's first reader claims a whole chunk, even of a small object.
        for Chunk { claimed, .. } in self.chunks.values_mut() {
            claimed.retain(|it| self.claims.contains_key(&it.1));
            claimed.shrink_to_fit();
        }
        self.remove_where(|chunk| chunk.expires <= now);
        self.evict();
    }

    pub(super) const fn bytes_and_limit(&self) -> (u64, u64) {
        (self.bytes, self.limit_bytes)
    }

    pub(super) fn take_unused_files(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.unused_files)
    }

    pub(super) fn renew(&mut self, renewal: &Renewal, now: Instant) {
        for claim in &renewal.held {
            self.claims
                .entry(*claim)
                .and_modify(|until| *until = now + CLAIM_TIMEOUT);
        }
        for claim in &renewal.ended {
            self.claims.remove(claim);
        }
        for &blob in &renewal.released {
            for (_, chunk) in self.chunks.range_mut((blob, 0)..=(blob, u64::MAX)) {
                (chunk.expires, chunk.is_released) = (now + RELEASE_DELAY, true);
            }
        }
        for &blob in &renewal.damaged {
            let keys = Vec::from_iter(
                self.chunks
                    .range((blob, 0)..=(blob, u64::MAX))
                    .map(|it| *it.0),
            );
            keys.iter().for_each(|key| self.remove(key));
        }
    }

    /// Returns when the claim on a block expires, if it has one.
    pub(super) fn claimed_until(&self, blob: BlobId, block: Extent) -> Option<Instant> {
        let chunk = self.chunks.get(&(blob, block.chunk()))?;
        let (_, claim) = chunk.claimed.iter().find(|it| it.0 == block)?;
        self.claims.get(claim).copied()
    }

    /// Looks up blocks, and grants the caller a claim on those that are neither stored nor claimed.
    /// Returns `None` if no drive has space.
    pub(super) fn look_up(
        &mut self,
        blob: BlobId,
        lookup: &Lookup,
        now: Instant,
    ) -> Option<(PathBuf, Vec<BlockState>)> {
        let file = self.file_of(blob, lookup.blocks[0], now)?;
        let chunk = self.chunks.get_mut(&(blob, lookup.blocks[0].chunk()))?;
        chunk
            .claimed
            .retain(|it| self.claims.get(&it.1).is_some_and(|until| *until > now));
        let find = |block: &Extent| {
            if let Some((_, checksum)) = chunk.stored.iter().find(|it| it.0 == *block) {
                return BlockState::Stored(*checksum);
            }
            if chunk.claimed.iter().any(|it| it.0 == *block) {
                return BlockState::Pending;
            }
            chunk.claimed.push((*block, lookup.claim));
            self.claims.insert(lookup.claim, now + CLAIM_TIMEOUT);
            BlockState::Claimed
        };
        Some((file, lookup.blocks.iter().map(find).collect()))
    }

    /// Returns the file of a block's chunk, and marks the chunk as used. Returns `None` if no drive
    /// has space.
    pub(super) fn file_of(&mut self, blob: BlobId, block: Extent, now: Instant) -> Option<PathBuf> {
        let folder = self
            .folders
            .get(self.next_file as usize % self.folders.len().max(1))?;
        let chunk = self.chunks.entry((blob, block.chunk())).or_insert_with(|| {
            self.next_file = self.next_file.wrapping_add(1);
            Chunk {
                file: folder.join(format!("spool-{:016x}", self.next_file)),
                stored: Vec::new(),
                claimed: Vec::new(),
                expires: now,
                is_released: false,
            }
        });
        chunk.expires = match chunk.is_released {
            true => now + RELEASE_DELAY,
            false => now + IDLE_TIMEOUT,
        };
        Some(chunk.file.clone())
    }

    /// Records blocks that were written to `file`, and ends their claim.
    pub(super) fn record(
        &mut self,
        blob: BlobId,
        claim: u64,
        blocks: &[(Extent, Checksum)],
        file: &Path,
    ) {
        self.claims.remove(&claim);
        let chunk = self.chunks.get_mut(&(blob, blocks[0].0.chunk()));
        let Some(chunk) = chunk.filter(|it| it.file == file) else {
            return self.unused_files.push(file.to_owned());
        };
        for block in blocks {
            chunk.claimed.retain(|it| it.0 != block.0);
            if chunk.stored.iter().all(|it| it.0 != block.0) {
                chunk.stored.push(*block);
                self.bytes += u64::from(block.0.len);
            }
        }
        self.evict();
    }

    /// Removes the chunk of a block after an operation on its `file` has failed.
    pub(super) fn forget(&mut self, blob: BlobId, block: Extent, file: &Path) {
        let key = (blob, block.chunk());
        match self.chunks.get(&key).is_some_and(|it| it.file == file) {
            true => self.remove(&key),
            false => self.unused_files.push(file.to_owned()),
        }
    }

    /// Evicts down to nine tenths of the limits, so that the sort is rarely needed.
    fn evict(&mut self) {
        if self.bytes <= self.limit_bytes && self.chunks.len() <= MAX_CHUNKS {
            return;
        }
        let mut oldest =
            Vec::from_iter(self.chunks.iter().map(|(key, chunk)| (chunk.expires, *key)));
        oldest.sort_unstable();
        for (_, key) in oldest {
            if self.bytes <= self.limit_bytes / 10 * 9 && self.chunks.len() <= MAX_CHUNKS / 10 * 9 {
                break;
            }
            self.remove(&key);
        }
    }

    fn remove_where(&mut self, is_removed: impl Fn(&Chunk) -> bool) {
        let keys = Vec::from_iter(
            self.chunks
                .iter()
                .filter(|it| is_removed(it.1))
                .map(|it| *it.0),
        );
        keys.iter().for_each(|key| self.remove(key));
    }

    fn remove(&mut self, key: &(BlobId, u64)) {
        if let Some(chunk) = self.chunks.remove(key) {
            self.bytes -= chunk.bytes();
            self.unused_files.push(chunk.file);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::spool::Wait;
    use holdfast_types::{DriveId, Region};

    use super::*;

    const BLOCK: Extent = Extent {
        offset: 0,
        len: 400,
    };
    const SUM: Checksum = [7; CHECKSUM_LEN];

    /// Returns a drive whose spool holds two blocks.
    fn drive(free_bytes: u64) -> [Drive; 1] {
        [Drive {
            id: DriveId::from_bytes([1; 16]),
            region: Region::parse("west").unwrap(),
            zone: String::new(),
            node: String::new(),
            class: Default::default(),
            state: DriveState::Online,
            reason: String::new(),
            path: "/d".to_owned(),
            capacity_bytes: 50_000,
            free_bytes,
            reserve_bytes: 0,
        }]
    }

    fn index(now: Instant) -> Index {
        let mut index = Index::new(0);
        index.maintain(&drive(40_000), now);
        index
    }

    fn blob(number: u8) -> BlobId {
        BlobId::from_bytes([number; 16])
    }

    fn find(index: &mut Index, number: u8, claim: u64, now: Instant) -> BlockState {
        let lookup = Lookup {
            claim,
            blocks: vec![BLOCK],
            wait: Wait::No,
        };
        index.look_up(blob(number), &lookup, now).unwrap().1[0]
    }

    fn store(index: &mut Index, number: u8, now: Instant) {
        let file = index.file_of(blob(number), BLOCK, now).unwrap();
        index.record(blob(number), 0, &[(BLOCK, SUM)], &file);
    }

    #[test]
    fn an_expired_or_ended_claim_passes_to_one_waiter() {
        let start = Instant::now();
        let (mut index, at) = (index(start), |ms| start + Duration::from_millis(ms));
        assert_eq!(find(&mut index, 1, 10, at(0)), BlockState::Claimed);
        index.renew(
            &Renewal {
                held: vec![10],
                ..Renewal::default()
            },
            at(1500),
        );
        assert_eq!(find(&mut index, 1, 11, at(3000)), BlockState::Pending);
        assert_eq!(find(&mut index, 1, 12, at(3500)), BlockState::Claimed);
        assert_eq!(find(&mut index, 1, 13, at(3500)), BlockState::Pending);
        index.renew(
            &Renewal {
                ended: vec![12],
                ..Renewal::default()
            },
            at(3600),
        );
        assert_eq!(find(&mut index, 1, 14, at(3600)), BlockState::Claimed);
        store(&mut index, 1, at(3700));
        assert_eq!(find(&mut index, 1, 15, at(3700)), BlockState::Stored(SUM));
        assert_eq!(find(&mut index, 2, 16, at(3700)), BlockState::Claimed);
        index.maintain(&drive(40_000), at(9000));
        assert!(index.chunks.values().all(|it| it.claimed.capacity() == 0));
    }

    #[test]
    fn the_least_recently_read_chunk_is_evicted() {
        let start = Instant::now();
        let (mut index, at) = (index(start), |ms| start + Duration::from_millis(ms));
        store(&mut index, 1, at(1));
        store(&mut index, 2, at(2));
        find(&mut index, 1, 10, at(3));
        store(&mut index, 3, at(4));
        assert_eq!(index.take_unused_files().len(), 1);
        let found = [1, 2, 3].map(|number| find(&mut index, number, 11, at(5)));
        assert_eq!(
            found,
            [
                BlockState::Stored(SUM),
                BlockState::Claimed,
                BlockState::Stored(SUM)
            ]
        );
    }

    #[test]
    fn chunks_are_removed_when_released_idle_or_short_of_space() {
        let start = Instant::now();
        let mut index = index(start);
        store(&mut index, 1, start);
        store(&mut index, 2, start);
        index.renew(
            &Renewal {
                released: vec![blob(1)],
                ..Renewal::default()
            },
            start,
        );
        assert_eq!(
            find(&mut index, 1, 10, start + RELEASE_DELAY / 2),
            BlockState::Stored(SUM)
        );
        index.maintain(&drive(40_000), start + RELEASE_DELAY);
        assert_eq!(index.bytes, 800);
        index.maintain(&drive(40_000), start + 2 * RELEASE_DELAY);
        assert_eq!(index.bytes, 400);
        index.maintain(&drive(40_000), start + IDLE_TIMEOUT);
        assert_eq!(index.bytes, 0);
        store(&mut index, 3, start + IDLE_TIMEOUT);
        index.maintain(&drive(2000), start + IDLE_TIMEOUT);
        assert_eq!((index.bytes, index.take_unused_files().len()), (0, 3));
        assert_eq!(index.file_of(blob(1), BLOCK, start), None);
        let mut reserved = drive(40_000);
        reserved[0].reserve_bytes = 39_000;
        index.maintain(&reserved, start);
        assert_eq!(index.bytes_and_limit(), (0, 0));
    }
}
