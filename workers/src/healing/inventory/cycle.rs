//! One *cycle* of the inventory: a pass that compares the placements (which drives should hold each
//! blob's fragments) with the drives' listings, a page of placements at a time.
//!
//! A drive's ids may have been listed hours before their page is read. So a listed id proves only
//! that the fragment existed at some time during this cycle. Every difference from the page is
//! confirmed by a request for that fragment.

use std::collections::BTreeSet;

use holdfast_metadata::placement::walk::{PlacementPage, PlacementWalk};
use holdfast_types::{BlobId, DriveId, FragmentId};

use super::walk::{Expected, NEWEST, Walk, Walks, expected_by};
use super::{Inventory, InventoryReport, PAGE, is_checkable};
use crate::healing::file_check::FileCheck;
use crate::worker::{Progress, WorkError};

/// A cycle that is under way.
pub(super) struct Cycle {
    pub(super) report: InventoryReport,
    /// The blobs up to this one were compared.
    pub(super) passed: BlobId,
    /// `None` between two pages.
    pub(super) page: Option<Page>,
    /// Where the pass began, if it only covers the newest blobs.
    pub(super) recent_after: Option<BlobId>,
    /// The check of the drives' folders, which runs before the first page.
    pub(super) files: FileCheck,
    placements: PlacementWalk,
    walks: Walks,
    pages: u64,
    drives_seen_ms: Option<u64>,
}

/// A page of placements that is being compared with the drives.
pub(super) struct Page {
    /// `None` after the last placement. The page then covers the drives' remaining fragments.
    pub(super) placements: Option<PlacementPage>,
    /// The drives that are still to be visited, with the expected fragments that were not seen yet.
    unvisited_drives: Expected,
}

/// How the visit of one drive ended.
enum DriveOutcome {
    /// The ids that were already listed matched the page, so no request was needed.
    Matched,
    /// The drive is done with the page, after at least one request.
    Done,
    /// The drive needs another listing.
    Unfinished,
    /// The drive did not respond, so nothing is concluded.
    Failed,
}

impl Cycle {
    /// A cycle that continues after a blob.
    pub(super) fn after(passed: BlobId, report: InventoryReport) -> Self {
        let next = u128::from_be_bytes(*passed.as_bytes()).saturating_add(1);
        Self {
            report,
            passed,
            page: None,
            recent_after: None,
            files: FileCheck::of(Vec::new()),
            placements: PlacementWalk::starting_at(BlobId::from_bytes(next.to_be_bytes())),
            walks: Walks::default(),
            pages: 0,
            drives_seen_ms: None,
        }
    }

    /// Creates a pass over the blobs after `after`. It does not count as a cycle.
    pub(super) fn recent(after: BlobId) -> Self {
        Self {
            recent_after: Some(after),
            ..Self::after(after, InventoryReport::default())
        }
    }

    fn skip(&mut self, drive: DriveId) {
        self.report.skipped.insert(drive);
        self.walks.remove(drive);
    }
}

impl Page {
    /// Returns the last blob id that this page covers.
    fn end(&self) -> BlobId {
        self.placements.as_ref().map_or(NEWEST, PlacementPage::end)
    }

    /// Returns whether the blob's placement can't be read, so that its fragments must not count as
    /// unexpected.
    fn is_unreadable(&self, blob: BlobId) -> bool {
        let placements = self.placements.as_ref();
        placements.is_some_and(|placements| placements.is_unreadable(blob))
    }
}

impl Inventory {
    /// Compares the page's drives in turn, and returns after the first one that needed a request. A
    /// step that fails can be repeated.
    pub(super) async fn step(&self, cycle: &mut Cycle) -> Result<Progress, WorkError> {
        for drive in cycle.files.step(&*self.store).await {
            // The drive failed to check its folders. If it is online, it must not count as skipped:
            // a skipped drive that is online triggers another cycle, so cycles would never end.
            match self.is_online(drive) {
                true => cycle.report.unchecked.insert(drive),
                false => cycle.report.skipped.insert(drive),
            };
        }
        if cycle.files.drives_left() > 0 {
            return Ok(Progress::Busy);
        }
        let mut page = match cycle.page.take() {
            Some(page) => page,
            None => self.next_page(cycle).await?,
        };
        while let Some((drive, mut expected)) = page.unvisited_drives.pop_first() {
            let outcome = self.compare_drive(cycle, &page, drive, &mut expected).await;
            match outcome {
                Ok(DriveOutcome::Matched | DriveOutcome::Done) => cycle.walks.requeue(drive),
                Ok(DriveOutcome::Failed) => cycle.skip(drive),
                Ok(DriveOutcome::Unfinished) | Err(_) => {
                    drop(page.unvisited_drives.insert(drive, expected))
                }
            }
            if !matches!(outcome, Ok(DriveOutcome::Matched)) {
                cycle.page = Some(page);
                return outcome.map(|_| Progress::Busy);
            }
        }
        let Some(placements) = &page.placements else {
            return Ok(Progress::Idle);
        };
        cycle.placements.pass(placements);
        cycle.passed = placements.end();
        cycle.report.unreadable += placements.unreadable.len() as u64;
        Ok(Progress::Busy)
    }

    pub(super) async fn next_page(&self, cycle: &mut Cycle) -> Result<Page, WorkError> {
        let placements = self
            .metadata
            .next_placements(&cycle.placements, PAGE)
            .await?;
        self.refresh_drives(cycle);
        cycle.pages += 1;
        let placed = placements.as_ref().map(|page| page.placed.as_slice());
        let mut page = Page {
            unvisited_drives: expected_by(placed.unwrap_or_default()),
            placements,
        };
        for drive in cycle.walks.take_due(page.end()) {
            page.unvisited_drives.entry(drive).or_default();
        }
        Ok(page)
    }

    /// Skips the drives that are offline, and adds those that are back or new.
    fn refresh_drives(&self, cycle: &mut Cycle) {
        let now_ms = self.clock.now_ms();
        if cycle
            .drives_seen_ms
            .is_some_and(|seen_ms| now_ms.abs_diff(seen_ms) < REFRESH_DRIVES_MS)
        {
            return;
        }
        cycle.drives_seen_ms = Some(now_ms);
        for drive in self.store.drives() {
            if is_checkable(&drive) {
                cycle.walks.add(drive.id);
            } else {
                cycle.skip(drive.id);
            }
        }
    }

    /// Compares one drive with the page, with at most one listing. Each fragment is counted and
    /// removed only after it is fully handled, so the visit can be repeated.
    async fn compare_drive(
        &self,
        cycle: &mut Cycle,
        page: &Page,
        drive: DriveId,
        expected: &mut BTreeSet<FragmentId>,
    ) -> Result<DriveOutcome, WorkError> {
        let (Some(walk), report) = (cycle.walks.of(drive), &mut cycle.report) else {
            return Ok(DriveOutcome::Matched);
        };
        let mut outcome = DriveOutcome::Matched;
        if needs_list(walk, cycle.pages, expected) {
            let listed = walk.list(&*self.store, drive, &self.region, cycle.passed);
            if listed.await.is_err() {
                return Ok(DriveOutcome::Failed);
            }
            (walk.listed_for, outcome) = (cycle.pages, DriveOutcome::Done);
        }
        while let Some(fragment) = walk.ids.front().filter(|id| id.blob <= page.end()) {
            if expected.remove(fragment) {
                report.expected += 1;
            } else if !page.is_unreadable(fragment.blob) {
                outcome = DriveOutcome::Done;
                // If the fragment was listed before the page was read, it may have been swept or
                // moved in between.
                let was_deleted = match walk.listed_for == cycle.pages {
                    true => Some(false),
                    false => self.is_missing(drive, fragment).await,
                };
                match was_deleted {
                    Some(true) => {}
                    Some(false) => {
                        self.handle_unexpected(page, drive, fragment, report)
                            .await?
                    }
                    None => return Ok(DriveOutcome::Failed),
                }
            }
            walk.ids.pop_front();
        }
        if needs_list(walk, cycle.pages, expected) {
            return Ok(DriveOutcome::Unfinished);
        }
        while let Some(fragment) = expected.first() {
            outcome = DriveOutcome::Done;
            let Some(is_missing) = self.is_missing(drive, fragment).await else {
                return Ok(DriveOutcome::Failed);
            };
            if is_missing {
                self.report_missing(drive, fragment).await?;
                report.missing += 1;
            }
            report.expected += 1;
            expected.pop_first();
        }
        Ok(outcome)
    }

    async fn handle_unexpected(
        &self,
        page: &Page,
        drive: DriveId,
        fragment: &FragmentId,
        report: &mut InventoryReport,
    ) -> Result<(), WorkError> {
        if !self.adopt(page, drive, fragment).await? {
            return self.classify_unexpected(drive, fragment, report).await;
        }
        tracing::info!(%drive, %fragment, "added an existing fragment to the placement that lacked it");
        report.adopted += 1;
        Ok(())
    }
}

/// Returns whether more of the drive's ids must be listed. A listing may have reached the drive's
/// end before this page was read. It then continues only if the page expects more fragments, which
/// must have been written since.
fn needs_list(walk: &Walk, page: u64, expected: &BTreeSet<FragmentId>) -> bool {
    let has_grown = walk.listed_for < page && !expected.is_empty();
    walk.ids.is_empty() && (!walk.has_ended || has_grown)
}

/// Interval between checks of the drives' states. A check for each page would be too costly with
/// many drives.
const REFRESH_DRIVES_MS: u64 = 1000;
