//! The two sides of the inventory's comparison: the fragments that a page of placements expects on
//! each drive, and the *walks* (paged listings) over the drives' fragments in the order of their
//! ids.
//!
//! A walk keeps the ids beyond the current page for later pages, so each id is listed once. A drive
//! is visited for a page only if the page expects a fragment on it, or if its next listed id is in
//! the page's range.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_types::{
    BlobId, BlobLocation, DriveId, FragmentId, FragmentIndex, FragmentStore, Generation, Region,
    StoreError,
};

/// The fragments that placements expect, by drive.
pub(super) type Expected = BTreeMap<DriveId, BTreeSet<FragmentId>>;

pub(super) fn expected_by(page: &[BlobLocation]) -> Expected {
    let mut expected = Expected::new();
    // An empty blob has no fragments anywhere.
    for placed in page.iter().filter(|placed| placed.len > 0) {
        for (drive, fragment) in placed.fragments() {
            expected.entry(drive).or_default().insert(fragment);
        }
    }
    expected
}

/// The walks over the drives that are online.
#[derive(Debug, Default)]
pub(super) struct Walks {
    by_drive: BTreeMap<DriveId, Walk>,
    /// The drives, ordered by the next blob that each has listed. An outdated entry is harmless: it
    /// causes one needless visit.
    queue: BTreeSet<(BlobId, DriveId)>,
}

impl Walks {
    /// Starts a walk with the next page, unless the drive has one.
    pub(super) fn add(&mut self, drive: DriveId) {
        self.by_drive.entry(drive).or_insert_with(|| {
            self.queue.insert((OLDEST, drive));
            Walk::default()
        });
    }

    pub(super) fn remove(&mut self, drive: DriveId) {
        self.by_drive.remove(&drive);
    }

    pub(super) fn of(&mut self, drive: DriveId) -> Option<&mut Walk> {
        self.by_drive.get_mut(&drive)
    }

    /// Takes from the queue the drives that may have a fragment of a blob up to `end`.
    pub(super) fn take_due(&mut self, end: BlobId) -> Vec<DriveId> {
        let mut due = Vec::new();
        while self.queue.first().is_some_and(|(blob, _)| *blob <= end) {
            due.extend(self.queue.pop_first().map(|(_, drive)| drive));
        }
        due
    }

    /// Queues a drive that is done with a page, unless its list has ended.
    pub(super) fn requeue(&mut self, drive: DriveId) {
        if let Some(next) = self.by_drive.get(&drive).and_then(|walk| walk.ids.front()) {
            self.queue.insert((next.blob, drive));
        }
    }
}

/// The position of the walk over one drive.
#[derive(Debug, Default)]
pub(super) struct Walk {
    /// The ids that are listed and not compared yet, in order.
    pub(super) ids: VecDeque<FragmentId>,
    last: Option<FragmentId>,
    /// Whether the last list reached the drive's end.
    pub(super) has_ended: bool,
    /// The number of the page for which the last listing was requested.
    pub(super) listed_for: u64,
}

impl Walk {
    /// Lists the next ids, without those of blobs up to `passed`.
    ///
    /// # Errors
    /// The store's error. The walk's position is unchanged.
    pub(super) async fn list(
        &mut self,
        store: &dyn FragmentStore,
        drive: DriveId,
        region: &Region,
        passed: BlobId,
    ) -> Result<(), StoreError> {
        let floor = FragmentId {
            blob: passed,
            region: region.clone(),
            generation: Generation(0),
            index: FragmentIndex(0),
        };
        let after = self.last.as_ref().map_or(&floor, |last| last.max(&floor));
        let listed = store.list(drive, Some(after), LIST_PAGE).await?;
        self.has_ended = listed.len() < LIST_PAGE;
        if let Some(last) = listed.last() {
            self.last = Some(last.clone());
        }
        self.ids = listed.into();
        self.ids.retain(|id| id.blob > passed);
        Ok(())
    }
}

pub(super) const OLDEST: BlobId = BlobId::from_bytes([0; 16]);
pub(super) const NEWEST: BlobId = BlobId::from_bytes([0xff; 16]);
/// Ids per listing, and the most that are kept for each drive: under 40 MB for 1,000 drives.
pub(super) const LIST_PAGE: usize = 500;
