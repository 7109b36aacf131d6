//! Decides which blob each lane copies next. A *lane* runs the small or the large copies from one
//! source region.
//!
//! Buckets are served round-robin. Each bucket has three *lists* of pending copies in the metadata,
//! each named by a `CopyQueueId`. There is one list for each [`CopyPriority`]. In order of
//! priority, they hold blobs that a request is waiting for, new writes, and older objects. Every
//! lane reads every list with its own cursors and keeps only its own blobs, so a full lane blocks
//! no other. Lanes at the same position share a page.
//!
//! A bucket's *safe point* is its newest snapshot of which the region has every object. Among the
//! new writes, those that the next safe point [waits for](super::points) come first.
//!
//! A lane has two cursors in each list. The *head cursor* only moves forward and finds new pending
//! copies. Every few seconds a *retry cursor* rescans the rows that the head cursor has passed. It
//! finds failed copies, blobs that have changed lanes, and rows that were committed late.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_metadata::model::BucketId;
use holdfast_metadata::regions::CopyPriority;
use holdfast_metadata::regions::copying::{
    CopyPageRequest, CopyQueueCursor, CopyQueueId, QueuedCopy, is_upload_parts_queue,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::BlobId;
use tokio::time::Instant;

use super::lane::{Lane, LaneId};

/// Number of blobs that a lane reads ahead. They are divided among the lists in pages of 2 to 256
/// blobs, or more when many copies are in progress.
const READ_AHEAD: usize = 1024;
const MIN_PAGE: usize = 2;
const MAX_PAGE: usize = 256;
/// Maximum pages per read.
const MAX_PAGES: usize = 64;
/// The pause between two retry passes grows with the number of pages in a pass, within bounds.
const RETRY_PAUSE_PER_PAGE: Duration = Duration::from_millis(500);
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(5);
const MIN_RETRY_PAUSE_AWAITED: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Queue {
    queues: BTreeSet<CopyQueueId>,
    lanes: BTreeMap<LaneId, (Arc<Lane>, Backlog)>,
}

impl Queue {
    /// Sets the lists that currently have pending copies. A list that was read to its end is read
    /// again from there, to find new rows.
    pub(super) fn set_queues(&mut self, queues: Vec<CopyQueueId>) {
        self.queues = queues.into_iter().collect();
        // Lanes are opened when a read finds a blob for them. This lane is always open, so that
        // there is a first read.
        self.open_lane(&LaneId::NoSource);
        for (_, backlog) in self.lanes.values_mut() {
            backlog.set_queues(&self.queues);
        }
    }

    /// Restarts all retry passes at the next step, because blobs that they skipped may have a
    /// source now.
    pub(super) fn retry_now(&mut self) {
        for reader in self
            .lanes
            .values_mut()
            .flat_map(|it| it.1.readers.values_mut())
        {
            reader.retry = Retry::DueAt(Instant::now());
        }
    }

    pub(super) fn lanes(&mut self) -> impl Iterator<Item = &mut (Arc<Lane>, Backlog)> {
        self.lanes.values_mut()
    }

    pub(super) fn backlog(&mut self, lane: &LaneId) -> Option<&mut Backlog> {
        self.lanes.get_mut(lane).map(|it| &mut it.1)
    }

    /// Returns the buckets for which the blobs of the next safe point should be looked up. These
    /// are the buckets with new writes waiting for a lane, except those that still have queued
    /// blobs from the last lookup.
    pub(super) fn backlogged_buckets(&self) -> BTreeSet<BucketId> {
        let lanes = self.lanes.values().filter(|it| it.0.source().is_some());
        let readers = lanes.flat_map(|it| &it.1.readers);
        let (mut backlogged, mut known) = (BTreeSet::new(), BTreeSet::new());
        for (&(bucket, priority), reader) in readers {
            if !reader.safe_point_copies.is_empty() {
                known.insert(bucket);
            } else if priority == CopyPriority::Written && !reader.queued.is_empty() {
                backlogged.insert(bucket);
            }
        }
        &backlogged - &known
    }

    /// Queues the blobs that the next safe points need ahead of their buckets' other writes.
    pub(super) fn prefer(
        &mut self,
        copies: Vec<QueuedCopy>,
        blobs: &Blobs,
        is_due: impl Fn(BlobId) -> bool,
    ) {
        let mut by_reader = BTreeMap::<_, Vec<_>>::new();
        for pending_copy in copies {
            let key = (LaneId::of(&pending_copy, blobs), pending_copy.bucket);
            by_reader.entry(key).or_default().push(pending_copy);
        }
        for ((lane, bucket), copies) in by_reader {
            if lane != LaneId::NoSource
                && let Some(backlog) = self.backlog(&lane)
                && let Some(reader) = backlog.readers.get_mut(&(bucket, CopyPriority::Written))
            {
                reader.point = copies.iter().map(|it| it.blob).collect();
                reader.queued.retain(|it| !reader.point.contains(&it.blob));
                reader.safe_point_copies =
                    copies.into_iter().filter(|it| is_due(it.blob)).collect();
            }
        }
    }

    /// Reads the pages that the lanes have capacity for, and queues the blobs that are due. Returns
    /// whether any page was read.
    pub(super) async fn read(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
        in_progress: usize,
        is_due: impl Fn(BlobId) -> bool,
    ) -> Result<bool, MetadataError> {
        let max_page = MAX_PAGE.max(in_progress / 2);
        let page_len = (READ_AHEAD / self.queues.len().max(1)).clamp(MIN_PAGE, max_page);
        let pages = self.wanted_pages(page_len);
        if pages.is_empty() {
            return Ok(false);
        }
        let results = metadata.owed_copies(&pages, page_len).await?;
        for (page, rows) in pages.iter().zip(results) {
            let lanes: Vec<LaneId> = rows.iter().map(|it| LaneId::of(it, blobs)).collect();
            lanes.iter().for_each(|lane| self.open_lane(lane));
            for (id, (_, backlog)) in &mut self.lanes {
                // Allow two pages, because the pages of both cursors may arrive together.
                if let Some(reader) = backlog.readers.get_mut(&page.list)
                    && reader.wanted(2 * page_len).any(|after| after == page.after)
                {
                    reader.advance(
                        page,
                        rows.last().map(QueuedCopy::cursor),
                        rows.len() < page_len,
                    );
                    let own = rows.iter().zip(&lanes).filter(|(_, lane)| *lane == id);
                    reader.enqueue(own.map(|it| it.0).filter(|it| is_due(it.blob)));
                }
            }
        }
        Ok(true)
    }

    /// Returns the pages to read, least recently read lists first.
    fn wanted_pages(&self, page_len: usize) -> Vec<CopyPageRequest> {
        let mut wanted = Vec::new();
        for (&list, reader) in self.lanes.values().flat_map(|it| &it.1.readers) {
            wanted.extend(
                reader
                    .wanted(page_len)
                    .map(|after| (reader.read_at, CopyPageRequest { list, after })),
            );
        }
        wanted.sort_by_key(|(read_at, _)| *read_at);
        let mut pages = Vec::new();
        for (_, page) in wanted {
            if pages.len() < MAX_PAGES && !pages.contains(&page) {
                pages.push(page);
            }
        }
        pages
    }

    fn open_lane(&mut self, id: &LaneId) {
        self.lanes.entry(id.clone()).or_insert_with(|| {
            let mut backlog = Backlog::default();
            backlog.set_queues(&self.queues);
            (Lane::new(id.clone()), backlog)
        });
    }
}

/// The pending copies that one lane has read ahead.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    readers: BTreeMap<CopyQueueId, QueueReader>,
    /// The bucket that was served last.
    last: Option<BucketId>,
    /// Copies that have failed before. They are not offered to other workers.
    pub(super) unshared: VecDeque<(CopyPriority, QueuedCopy)>,
}

impl Backlog {
    /// Takes the most urgent blob of the next bucket, among the priorities that `has_capacity`
    /// accepts. Parts of open uploads come after all buckets.
    ///
    /// Once this lane has been given blobs for a bucket's safe point, it keeps the link free for
    /// them. The other writes of that bucket, and the older objects of all buckets, are then taken
    /// only if `has_spare_capacity` accepts them too.
    pub(super) fn take(
        &mut self,
        has_capacity: impl Fn(CopyPriority) -> bool,
        has_spare_capacity: impl Fn(CopyPriority) -> bool,
    ) -> Option<(CopyPriority, QueuedCopy)> {
        let has_points = self.readers.values().any(|it| !it.point.is_empty());
        self.take_by(has_capacity, |priority, reader| {
            let must_yield =
                !reader.point.is_empty() || has_points && priority == CopyPriority::Older;
            let point = reader.safe_point_copies.pop_front();
            point.or_else(|| {
                reader
                    .queued
                    .pop_front_if(|_| !must_yield || has_spare_capacity(priority))
            })
        })
    }

    /// Takes a copy that can wait a few seconds, to offer it to other workers. A blob that a safe
    /// point needs is taken only if its list has no other.
    pub(super) fn take_least_urgent(
        &mut self,
        has_capacity: impl Fn(CopyPriority) -> bool,
    ) -> Option<(CopyPriority, QueuedCopy)> {
        self.take_by(has_capacity, |_, it| {
            it.queued
                .pop_front()
                .or_else(|| it.safe_point_copies.pop_front())
        })
    }

    fn take_by(
        &mut self,
        has_capacity: impl Fn(CopyPriority) -> bool,
        pop: impl Fn(CopyPriority, &mut QueueReader) -> Option<QueuedCopy>,
    ) -> Option<(CopyPriority, QueuedCopy)> {
        let after = self.last.map_or(Bound::Unbounded, |it| {
            Bound::Excluded((it, CopyPriority::Older))
        });
        let passes = [
            (after, false),
            (Bound::Unbounded, false),
            (after, true),
            (Bound::Unbounded, true),
        ];
        let (priority, pending_copy) =
            passes.into_iter().find_map(|(from, takes_upload_parts)| {
                let readers = self.readers.range_mut((from, Bound::Unbounded));
                readers
                    .filter(|(list, _)| {
                        has_capacity(list.1) && is_upload_parts_queue(list.0) == takes_upload_parts
                    })
                    .find_map(|(list, reader)| Some((list.1, pop(list.1, reader)?)))
            })?;
        self.last = Some(pending_copy.bucket);
        Some((priority, pending_copy))
    }

    /// Undoes [`Backlog::take`].
    pub(super) fn put_back(&mut self, priority: CopyPriority, pending_copy: QueuedCopy) {
        if let Some(reader) = self.readers.get_mut(&(pending_copy.bucket, priority)) {
            match reader.point.contains(&pending_copy.blob) {
                true => reader.safe_point_copies.push_front(pending_copy),
                false => reader.queued.push_front(pending_copy),
            }
        }
    }

    fn set_queues(&mut self, queues: &BTreeSet<CopyQueueId>) {
        self.readers.retain(|list, _| queues.contains(list));
        for list in queues {
            self.readers
                .entry(*list)
                .or_insert_with(|| QueueReader::new(list.1))
                .wake();
        }
    }
}

/// One lane's position in one list, and the rows that it has queued.
#[derive(Debug)]
struct QueueReader {
    /// The blobs that the bucket's next safe point needed, as of the last query that found any.
    point: HashSet<BlobId>,
    /// The blobs of `point` that are not in progress. They may lie beyond the head cursor.
    safe_point_copies: VecDeque<QueuedCopy>,
    queued: VecDeque<QueuedCopy>,
    head: Option<CopyQueueCursor>,
    is_at_end: bool,
    retry: Retry,
    read_at: Instant,
}

#[derive(Debug, Clone, Copy)]
enum Retry {
    DueAt(Instant),
    Running {
        after: Option<CopyQueueCursor>,
        until: CopyQueueCursor,
        pages: u32,
    },
}

impl Retry {
    fn after_pass(priority: CopyPriority, pages: u32) -> Self {
        let min_pause = match priority {
            CopyPriority::Awaited => MIN_RETRY_PAUSE_AWAITED,
            CopyPriority::Written | CopyPriority::Older => MIN_RETRY_PAUSE,
        };
        Self::DueAt(
            Instant::now() + (RETRY_PAUSE_PER_PAGE * pages).clamp(min_pause, MAX_RETRY_PAUSE),
        )
    }
}

impl QueueReader {
    fn new(priority: CopyPriority) -> Self {
        Self {
            point: HashSet::new(),
            safe_point_copies: VecDeque::new(),
            queued: VecDeque::new(),
            head: None,
            is_at_end: false,
            retry: Retry::after_pass(priority, 0),
            read_at: Instant::now(),
        }
    }

    fn wake(&mut self) {
        self.is_at_end = false;
        if let (Retry::DueAt(due), Some(until)) = (self.retry, self.head)
            && due <= Instant::now()
        {
            self.retry = Retry::Running {
                after: None,
                until,
                pages: 0,
            };
        }
    }

    /// Returns the cursor positions after which this reader needs a page now.
    fn wanted(&self, max_queued: usize) -> impl Iterator<Item = Option<CopyQueueCursor>> + use<> {
        let has_capacity = self.queued.len() < max_queued;
        let head = (has_capacity && !self.is_at_end).then_some(self.head);
        let retry = match self.retry {
            Retry::Running { after, .. } if has_capacity => Some(after),
            _ => None,
        };
        head.into_iter().chain(retry)
    }

    /// Moves the cursors that were at `page` to its `last` row.
    fn advance(&mut self, page: &CopyPageRequest, last: Option<CopyQueueCursor>, is_end: bool) {
        self.read_at = Instant::now();
        if self.head == page.after {
            self.head = last.or(self.head);
            self.is_at_end = is_end;
        }
        if let Retry::Running {
            after,
            until,
            pages,
        } = self.retry
            && after == page.after
        {
            self.retry = match is_end || last >= Some(until) {
                true => Retry::after_pass(page.list.1, pages),
                false => Retry::Running {
                    after: last,
                    until,
                    pages: pages + 1,
                },
            };
        }
    }

    /// Queues the rows that are not queued yet. A retry pass may have read beyond the head cursor.
    /// Those rows are skipped, because the head cursor will reach them.
    fn enqueue<'r>(&mut self, rows: impl Iterator<Item = &'r QueuedCopy>) {
        let queued = self.safe_point_copies.iter().chain(&self.queued);
        let queued: HashSet<BlobId> = queued.map(|it| it.blob).collect();
        let new = rows.filter(|it| Some(it.cursor()) <= self.head && !queued.contains(&it.blob));
        self.queued.extend(new.cloned());
    }
}
