//! Asks drives to load a read's next blocks into their page cache, in windows of 1 to 4 MiB per
//! fragment.
//!
//! A *window* is a range of stripes that is loaded with one request to each drive. A hard disk seek
//! costs as much as reading 1.4 MB, and without windows a slow client would cause one seek per
//! block. A *run* (a group of stripes that are read together) waits until its window is loaded, and
//! holds no drive thread meanwhile. Reads of cached blocks therefore never queue behind seeks.
//!
//! A window is only a hint. Errors are left for the runs to handle, and a run does not wait for a
//! late drive. Windows never extend beyond the requested range. They are skipped while the drives
//! respond immediately, as flash and a warm cache do.
//!
//! If a run has to wait for a disk anyway, the rest of its window is loaded again. The kernel may
//! have evicted it, or the read may have switched to other fragments.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use futures::FutureExt as _;
use futures::future::{Shared, join_all};
use holdfast_types::{DriveId, Prefetched};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::read_ahead::stripes_with;
use crate::get::reading::ReadState;
use crate::get::run::{READ_DEADLINE, sources};
use crate::health::Access;
use crate::location::BlobLocationExt as _;
use crate::put::quorum::FragmentSet;

/// Length per fragment of a download's first windows. They are short, because many clients read
/// only the start of a file.
const FIRST_WINDOW_BYTES: u64 = 1 << 20;
/// Each later window is as long as all earlier ones together, up to this limit. A hard disk then
/// spends a quarter of its time seeking.
const MAX_WINDOW_BYTES: u64 = 4 << 20;
/// The window length when memory is scarce.
const MIN_WINDOW_BYTES: u64 = 256 << 10;

/// Minimum number of stripes between two reloads. It bounds the useless calls when every read is
/// slow.
const RELOAD_STRIPES: u64 = 4;

/// Windows that one drive loads at once. A deeper queue would save few seeks, and delay other requests.
const WINDOWS_PER_DRIVE: usize = 16;

/// A window that had to wait for the disk adds this to the drive's score, and any other window
/// subtracts 1. A drive therefore gets windows as long as one in 64 is useful.
const WAIT_SCORE: u32 = 64;
const MAX_SCORE: u32 = 4 * WAIT_SCORE;
const INITIAL_SCORE: u32 = 16;
/// For drives with a score of 0, one window in this many is still requested as a sample.
const SAMPLE_EVERY: u32 = 64;

/// The prefetch state shared by all reads of a process.
pub(crate) struct Prefetcher {
    /// Limit on the total page cache used by one window of every read.
    limit_bytes: u64,
    reads: AtomicU64,
    drives: Mutex<HashMap<DriveId, Arc<DriveQueue>>>,
    /// Counts the windows whose drives all had a score of 0, for `SAMPLE_EVERY`.
    skipped_windows: AtomicU32,
}

struct DriveQueue {
    score: AtomicU32,
    loading: Semaphore,
    /// Acquired before `loading` by windows that no run waits for yet, so that awaited windows
    /// overtake them.
    early: Semaphore,
}

/// The windows of one get.
pub(super) struct PrefetchWindows {
    reading: Arc<ReadState>,
    /// The stripes that no window covers yet.
    rest: Range<u64>,
    /// The next window is requested when a run comes within this many stripes of `rest`.
    lead_stripes: u64,
    /// The first stripe from which a window may be loaded again.
    next_reload: u64,
    /// Total bytes per fragment of all earlier windows, shared by the gets of a download.
    earlier_bytes: Arc<AtomicU64>,
    requested: VecDeque<Window>,
}

struct Window {
    stripes: Range<u64>,
    loaded: WindowLoaded,
    _task: AbortOnDropHandle<()>,
}

/// Resolves when a window is loaded or late.
pub(super) type WindowLoaded = Shared<oneshot::Receiver<()>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Awaited,
    Early,
}

impl Prefetcher {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        Self {
            limit_bytes,
            reads: AtomicU64::new(0),
            drives: Mutex::default(),
            skipped_windows: AtomicU32::new(0),
        }
    }

    fn queue(&self, drive: DriveId) -> Arc<DriveQueue> {
        let new = || DriveQueue {
            score: AtomicU32::new(INITIAL_SCORE),
            loading: Semaphore::new(WINDOWS_PER_DRIVE),
            early: Semaphore::new(WINDOWS_PER_DRIVE),
        };
        let mut drives = self.drives.lock();
        Arc::clone(drives.entry(drive).or_insert_with(|| Arc::new(new())))
    }
}

impl PrefetchWindows {
    /// Returns `None` for a range that needs only one or two calls per drive, and for far drives,
    /// whose runs are already long.
    pub(super) fn of(
        reading: &Arc<ReadState>,
        range: &Range<u64>,
        earlier_bytes: Option<&Arc<AtomicU64>>,
    ) -> Option<Self> {
        let layout = reading.location.placement.layout;
        if reading.far.is_some() || range.end - range.start < 2 * layout.stripe_data_len() {
            return None;
        }
        let reads = &reading.shared.prefetcher.reads;
        reads.fetch_add(1, Ordering::Relaxed);
        Some(Self {
            reading: Arc::clone(reading),
            rest: stripes_with(range, layout),
            lead_stripes: 0,
            next_reload: 0,
            earlier_bytes: earlier_bytes.cloned().unwrap_or_default(),
            requested: VecDeque::new(),
        })
    }

    /// Requests the windows for a starting run, and the next window if it is near. Returns the
    /// loads that the run must wait for. `position` is the first byte that the reader has not
    /// consumed.
    pub(super) fn before_run(&mut self, run: &Range<u64>, position: u64) -> Vec<WindowLoaded> {
        let layout = self.reading.location.placement.layout;
        let (stripes, consumed_stripes) = (
            stripes_with(run, layout),
            position / layout.stripe_data_len(),
        );
        self.requested
            .retain(|it| it.stripes.end > consumed_stripes);
        let has_missed = self.reading.has_missed_cache.swap(false, Ordering::Relaxed);
        if has_missed && (self.next_reload..self.rest.start).contains(&stripes.start) {
            self.next_reload = stripes.start + RELOAD_STRIPES;
            let reload = self.request(stripes.start..self.rest.start, Urgency::Awaited);
            self.requested.extend(reload);
        }
        while !self.rest.is_empty() && self.rest.start < stripes.end + self.lead_stripes {
            let urgency = match self.rest.start < stripes.end {
                true => Urgency::Awaited,
                false => Urgency::Early,
            };
            let window = self.next_window_stripes();
            self.requested.extend(self.request(window, urgency));
        }
        let needed = self.requested.iter().filter(|it| {
            let overlaps = it.stripes.start < stripes.end && stripes.start < it.stripes.end;
            overlaps && it.loaded.peek().is_none()
        });
        needed.map(|it| it.loaded.clone()).collect()
    }

    fn next_window_stripes(&mut self) -> Range<u64> {
        let (prefetcher, layout) = (
            &self.reading.shared.prefetcher,
            self.reading.location.placement.layout,
        );
        let block_len = u64::from(layout.block_len());
        let fragments = prefetcher.reads.load(Ordering::Relaxed) * u64::from(layout.k());
        let earlier_bytes = self.earlier_bytes.load(Ordering::Relaxed);
        let bytes = earlier_bytes
            .clamp(FIRST_WINDOW_BYTES, MAX_WINDOW_BYTES)
            .min(prefetcher.limit_bytes / fragments)
            .max(MIN_WINDOW_BYTES);
        let usual_stripes = bytes.div_ceil(block_len);
        // Add a short remainder to this window, because it is not worth a seek of its own. The
        // first window may be doubled, so that an 8 MiB part at 4+2 takes only one.
        let max_stripes = match self.lead_stripes {
            0 => 2 * usual_stripes,
            _ => usual_stripes + usual_stripes / 2,
        };
        let left = self.rest.end - self.rest.start;
        let count = if left <= max_stripes {
            left
        } else {
            usual_stripes
        };
        self.earlier_bytes
            .fetch_add(count * block_len, Ordering::Relaxed);
        self.lead_stripes = count.div_ceil(2);
        let start = self.rest.start;
        self.rest.start += count;
        start..self.rest.start
    }

    fn request(&self, stripes: Range<u64>, urgency: Urgency) -> Option<Window> {
        let (reading, prefetcher) = (&self.reading, &self.reading.shared.prefetcher);
        let drives = fragments_to_read(reading).iter().filter_map(|fragment| {
            let drive = reading.drive(fragment)?;
            Some((fragment, drive, prefetcher.queue(drive)))
        });
        let drives: Vec<_> = drives.collect();
        let has_score = |queue: &DriveQueue| queue.score.load(Ordering::Relaxed) > 0;
        let is_sample = || {
            let skipped_windows = prefetcher.skipped_windows.fetch_add(1, Ordering::Relaxed);
            skipped_windows.is_multiple_of(SAMPLE_EVERY)
        };
        if !drives.iter().any(|it| has_score(&it.2)) && !is_sample() {
            return None;
        }
        let loads = drives.into_iter().map(|(fragment, drive, queue)| {
            let (reading, stripes) = (Arc::clone(reading), stripes.clone());
            async move { load(&reading, fragment, drive, &queue, stripes, urgency).await }
        });
        let mut loads = join_all(loads);
        let (done, loaded) = oneshot::channel();
        let late_after = reading.shared.health.prefetch_late_after();
        let task = tokio::spawn(async move {
            let is_late = timeout(late_after, &mut loads).await.is_err();
            let _no_run_waits = done.send(());
            if is_late {
                let _still_a_hint = timeout(READ_DEADLINE, loads).await;
            }
        });
        Some(Window {
            stripes,
            loaded: loaded.shared(),
            _task: AbortOnDropHandle::new(task),
        })
    }
}

impl Drop for PrefetchWindows {
    fn drop(&mut self) {
        let reads = &self.reading.shared.prefetcher.reads;
        reads.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the `k` fragments that runs will read if no drive fails meanwhile.
fn fragments_to_read(reading: &ReadState) -> FragmentSet {
    let placement = &reading.location.placement;
    let k = usize::from(placement.layout.k());
    let is_healthy = |fragment: &usize| {
        let drive = reading.drive(*fragment);
        drive.is_some_and(|it| !reading.shared.health.is_suspect(it, Access::Read))
    };
    let healthy: FragmentSet = (0..placement.drives.len()).filter(is_healthy).collect();
    let direct = sources((0..k).collect(), healthy, reading.near, k);
    let others = healthy.difference(direct);
    let (near, rest) = (
        others.intersection(reading.near),
        others.difference(reading.near),
    );
    // Fall back on suspect drives (those that were recently late or failed). Under overload all
    // disks may be suspect, and that is when they need prefetching most.
    let suspect = (0..placement.drives.len())
        .filter(|it| reading.drive(*it).is_some() && !healthy.contains(*it));
    let all = (direct.iter().chain(near.iter())).chain(rest.iter().chain(suspect));
    all.take(k).collect()
}

async fn load(
    reading: &ReadState,
    fragment: usize,
    drive: DriveId,
    queue: &DriveQueue,
    stripes: Range<u64>,
    urgency: Urgency,
) {
    let began = Instant::now();
    let _early = match urgency {
        Urgency::Early => Some(queue.early.acquire().await),
        Urgency::Awaited => None,
    };
    let _loading = queue.loading.acquire().await;
    let (shared, header) = (&reading.shared, reading.location.header(fragment));
    let count = stripes.end - stripes.start;
    shared.counters.prefetches.add(1);
    let prefetch = shared.store.prefetch(drive, &header, stripes.start, count);
    let Ok(prefetched) = prefetch.await else {
        return;
    };
    if prefetched == Prefetched::AfterWaiting {
        shared.health.prefetch_took(began.elapsed());
    }
    let next = |score: u32| match prefetched {
        Prefetched::AfterWaiting => Some((score + WAIT_SCORE).min(MAX_SCORE)),
        Prefetched::AtOnce => score.checked_sub(1),
    };
    let _at_zero = queue
        .score
        .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
}
