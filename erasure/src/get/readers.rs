//! Tracks a process's running reads, so that garbage collection does not delete data that they
//! still need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// The registry of a process's running reads. Cheap to clone; clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Readers(Arc<Mutex<ReadRegistry>>);

#[derive(Debug, Default)]
struct ReadRegistry {
    next: u64,
    last: Option<tokio::time::Instant>,
    /// Keyed by sequence number, so the oldest read comes first.
    reads: BTreeMap<u64, Read>,
}

#[derive(Debug)]
struct Read {
    began: Instant,
    version: Option<u128>,
}

/// A guard that keeps a read registered until it is dropped.
#[derive(Debug)]
pub struct Reader {
    readers: Readers,
    number: u64,
}

/// A snapshot of the running reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenReads {
    /// The versions that the oldest reads are reading.
    pub versions: BTreeSet<u128>,
    /// The age of the oldest read whose version is not listed; zero if there is none.
    pub oldest_unlisted: Duration,
}

impl Readers {
    /// Registers a read. Call this before looking up the data's location.
    #[must_use]
    pub fn begin(&self) -> Reader {
        let mut registry = self.lock();
        let number = registry.next;
        registry.next += 1;
        registry.last = Some(tokio::time::Instant::now());
        let read = Read {
            began: Instant::now(),
            version: None,
        };
        registry.reads.insert(number, read);
        drop(registry);
        Reader {
            readers: self.clone(),
            number,
        }
    }

    /// Returns the number of reads begun so far.
    pub(crate) fn begun(&self) -> u64 {
        self.lock().next
    }

    /// Returns whether a read began within the last `window`.
    pub(crate) fn began_within(&self, window: Duration) -> bool {
        self.lock().last.is_some_and(|last| last.elapsed() < window)
    }

    /// Returns the running reads. Only reads that have lasted at least `listed_after` are listed by
    /// version, which keeps the list of a busy process short.
    pub fn open(&self, listed_after: Duration) -> OpenReads {
        let mut open = OpenReads::default();
        for read in self.lock().reads.values() {
            let age = read.began.elapsed();
            if age > LONGEST_READ {
                continue;
            }
            let is_listed = age >= listed_after && open.versions.len() < MAX_LISTED;
            match read.version.filter(|_| is_listed) {
                Some(version) => drop(open.versions.insert(version)),
                None => open.oldest_unlisted = open.oldest_unlisted.max(age),
            }
        }
        open
    }

    fn lock(&self) -> MutexGuard<'_, ReadRegistry> {
        self.0.lock()
    }
}

impl Reader {
    /// Records which version is being read. From then on, the read protects only that version's
    /// data from deletion.
    pub fn set_version(&self, version: u128) {
        if let Some(read) = self.readers.lock().reads.get_mut(&self.number) {
            read.version = Some(version);
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.readers.lock().reads.remove(&self.number);
    }
}

/// Longer reads are ignored, so that a client can't keep deleted bytes on the drives for ever.
const LONGEST_READ: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of versions in [`OpenReads`]. A gateway reports them to the garbage collector,
/// and this bounds the report to about 80 KB.
const MAX_LISTED: usize = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_read_is_either_listed_or_counts_by_its_age() {
        let readers = Readers::default();
        let reader = readers.begin();
        std::thread::sleep(Duration::from_millis(1));
        let is_unlisted = |it: OpenReads| it.versions.is_empty() && !it.oldest_unlisted.is_zero();
        assert!(is_unlisted(readers.open(Duration::ZERO)));
        reader.set_version(7);
        assert!(is_unlisted(readers.open(LONGEST_READ)));
        let open = readers.open(Duration::ZERO);
        assert_eq!(open.versions, BTreeSet::from([7]));
        assert!(open.oldest_unlisted.is_zero());
        drop(reader);
        assert_eq!(readers.open(Duration::ZERO), OpenReads::default());

        let crowd: Vec<Reader> = (0..=MAX_LISTED).map(|_| readers.begin()).collect();
        for (version, reader) in (0..).zip(&crowd) {
            reader.set_version(version);
        }
        std::thread::sleep(Duration::from_millis(1));
        let open = readers.open(Duration::ZERO);
        assert_eq!(open.versions.len(), MAX_LISTED);
        assert!(!open.oldest_unlisted.is_zero());
    }
}
