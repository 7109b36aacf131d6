//! How long the reads in progress have been going on: what is deleted before its grace is over must not
//! be taken from under one of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The reads in progress of a process. Cheap to clone; clones share them.
#[derive(Debug, Clone, Default)]
pub struct Readers(Arc<Mutex<Begun>>);

#[derive(Debug, Default)]
struct Begun {
    next: u64,
    last: Option<tokio::time::Instant>,
    /// By number: the first began first.
    reads: BTreeMap<u64, Instant>,
}

/// A read in progress, until it is dropped.
#[derive(Debug)]
pub struct Reader {
    readers: Readers,
    number: u64,
}

impl Readers {
    /// Begins a read. To be called before it is looked up where the bytes are.
    #[must_use]
    pub fn begin(&self) -> Reader {
        let mut begun = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let number = begun.next;
        begun.next += 1;
        begun.last = Some(tokio::time::Instant::now());
        begun.reads.insert(number, Instant::now());
        drop(begun);
        Reader {
            readers: self.clone(),
            number,
        }
    }

    /// Whether a read has begun in the last `window`.
    pub(crate) fn began_within(&self, window: Duration) -> bool {
        let begun = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        begun.last.is_some_and(|last| last.elapsed() < window)
    }

    /// For how long the oldest read has been going on; zero if there is none.
    #[must_use]
    pub fn longest(&self) -> Duration {
        let begun = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        begun
            .reads
            .first_key_value()
            .map_or(Duration::ZERO, |(_, began)| began.elapsed())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut begun = self
            .readers
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        begun.reads.remove(&self.number);
    }
}
