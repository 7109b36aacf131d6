//! Compares the blobs in the metadata with the fragments on the drives, in both directions, one
//! page of ids at a time.
//!
//! A page is one snapshot of the metadata, and the drives are listed afterwards. On a live store, a
//! write, repair or sweep may happen in between, so a mismatch is never reported at first sight.
//! That blob's rows and fragments are read again individually, and only problems that persist are
//! reported.
//!
//! A blob's *placement* records which drive holds each of its fragments. A *debt* is a row that
//! queues a fragment for repair.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use holdfast_erasure::FragmentCheck;
use holdfast_metadata::repair::audit::{BlobAudit, BlobPage};
use holdfast_model::verification::{Depth, Finding, Invariant};
use holdfast_types::{
    BlobId, BlobLocation, Drive, DriveId, FragmentHeader, FragmentId, FragmentIndex, Layout,
    Placement, StoreError,
};

use super::blob_problems::{self, FragmentState, ObservedFragment, Problem, Severity};
use super::progress::Phase;
use super::{MAX_REPORTED_OBJECTS, Run, VerifyError, affected, record};
use crate::healing::file_check::FileCheck;

/// The position in the listing of one drive's fragments.
struct Cursor {
    drive: DriveId,
    after: Option<FragmentId>,
}

/// The fragments that a page expects on each drive, including those of deleted blobs.
type ExpectedFragments = HashSet<(DriveId, FragmentId)>;

impl Run<'_> {
    /// Checks all blobs and all fragments.
    pub(super) async fn fragments(&mut self, total: u64) -> Result<(), VerifyError> {
        self.watch.begin(Phase::Fragments, total);
        let drives = self.verifier.store.drives();
        let mut cursors: Vec<Cursor> = drives
            .iter()
            .filter(|drive| drive.state.readable())
            .map(|drive| Cursor {
                drive: drive.id,
                after: None,
            })
            .collect();
        let drives = cursors.iter().map(|it| it.drive).collect();
        self.check_files(FileCheck::of(drives)).await?;
        let mut after = None;
        loop {
            self.throttle_or_stop().await?;
            let page = self.verifier.metadata.audit_blobs(after, PAGE).await?;
            let listings = self.list(&mut cursors, &page, after).await?;
            self.report.looked.blobs += page.blobs.len() as u64;
            for blob in &page.blobs {
                let observed = self.fragment_states(blob, &listings).await;
                self.report.looked.fragments += observed.len() as u64;
                let problems = blob_problems::find_problems(blob, &observed);
                if !problems.is_empty() {
                    self.recheck_and_report(blob.blob, problems).await?;
                }
                self.watch.change(|progress| progress.done += 1);
                self.throttle_or_stop().await?;
            }
            match page.end {
                Some(end) => after = Some(end),
                None => return Ok(()),
            }
        }
    }

    async fn check_files(&mut self, mut check: FileCheck) -> Result<(), VerifyError> {
        while check.drives_left() > 0 {
            for drive in check.step(&*self.verifier.store).await {
                let reason = format!(
                    "the folders of drive {drive} could not be checked: verify again when it is online"
                );
                self.report.skip(Invariant::I6, &reason);
            }
            self.throttle_or_stop().await?;
        }
        Ok(())
    }

    /// Lists each drive's fragments in the page's id range, and checks those that no placement
    /// names.
    async fn list(
        &mut self,
        cursors: &mut [Cursor],
        page: &BlobPage,
        page_after: Option<BlobId>,
    ) -> Result<Listings, VerifyError> {
        let expected = expected_fragments(page, &self.verifier.region);
        let mut lists = Listings::default();
        for cursor in cursors {
            loop {
                let after = cursor.after.as_ref();
                let listed = match self
                    .verifier
                    .store
                    .list(cursor.drive, after, LIST_PAGE)
                    .await
                {
                    Ok(listed) => listed,
                    Err(error) => {
                        lists.unreadable.insert(cursor.drive, error.to_string());
                        break;
                    }
                };
                let is_last = listed.len() < LIST_PAGE;
                let mut is_page_done = is_last;
                for fragment in listed {
                    if page.end.is_some_and(|end| fragment.blob > end) {
                        is_page_done = true;
                        break;
                    }
                    cursor.after = Some(fragment.clone());
                    // The fragment belongs to an earlier page, during which the drive was offline.
                    if page_after.is_some_and(|after| fragment.blob <= after) {
                        continue;
                    }
                    let key = (cursor.drive, fragment);
                    if expected.contains(&key) {
                        lists.has.insert(key);
                    } else {
                        self.check_unplaced(key.0, &key.1).await?;
                    }
                }
                self.throttle_or_stop().await?;
                if is_page_done {
                    lists.listed.insert(cursor.drive);
                    break;
                }
            }
        }
        Ok(lists)
    }

    /// Returns the state of each fragment of a blob's current placement.
    async fn fragment_states(
        &self,
        blob: &BlobAudit,
        listings: &Listings,
    ) -> Vec<ObservedFragment> {
        let Some((placement, layout)) = blob_problems::current(blob).filter(|_| blob.len > 0)
        else {
            return Vec::new();
        };
        let current = Placement {
            region: self.verifier.region.clone(),
            generation: placement.generation,
            layout,
            drives: placement.drives.iter().map(|named| named.drive()).collect(),
        };
        let location = BlobLocation {
            blob: blob.blob,
            len: blob.len,
            placement: current,
        };
        let fragments: Vec<(DriveId, FragmentId)> = location.fragments().collect();
        stream::iter(fragments)
            .map(|(drive, id)| {
                let location = &location;
                async move {
                    let index = id.index;
                    let state = match listings.of(drive, &id) {
                        Presence::Yes
                            if self.report.depth == Depth::Quick
                                && listings.individual_drives.is_none() =>
                        {
                            FragmentState::Valid
                        }
                        Presence::Yes => self.check_fragment(location, drive, &id).await,
                        Presence::No => FragmentState::Missing,
                        Presence::Unknown(reason) => FragmentState::Unreadable(reason),
                    };
                    // Only a deep verification reads the blocks. At other depths a corrupt fragment
                    // looks intact, so trust the debt that records it as damaged.
                    let has_debt = blob
                        .debts
                        .iter()
                        .any(|debt| debt.generation == placement.generation && debt.index == index);
                    let state = match state {
                        FragmentState::Valid if has_debt && self.report.depth != Depth::Deep => {
                            FragmentState::Damaged(
                                "recorded as damaged and waiting for repair".to_owned(),
                            )
                        }
                        state => state,
                    };
                    ObservedFragment {
                        index,
                        drive,
                        state,
                    }
                }
            })
            .buffered(CONCURRENT_OPENS)
            .collect()
            .await
    }

    /// Checks a fragment's header, and in a deep verification also its blocks.
    async fn check_fragment(
        &self,
        location: &BlobLocation,
        drive: DriveId,
        id: &FragmentId,
    ) -> FragmentState {
        let header = FragmentHeader {
            id: id.clone(),
            layout: location.placement.layout,
            blob_len: location.len,
        };
        match self.verifier.store.stat(drive, id).await {
            Ok(found) if found != header => {
                return FragmentState::Damaged("it has a different layout or length".to_owned());
            }
            Ok(_) => {}
            Err(error) => return state_from_error(error),
        }
        if self.report.depth != Depth::Deep {
            return FragmentState::Valid;
        }
        match self
            .verifier
            .blobs
            .check_fragment(location, id.index, drive)
            .await
        {
            FragmentCheck::Valid => FragmentState::Valid,
            FragmentCheck::Missing => FragmentState::Missing,
            FragmentCheck::Corrupt(message) => FragmentState::Damaged(message),
            FragmentCheck::Unreadable(reason) => FragmentState::Unreadable(reason),
        }
    }

    /// Reports a blob that appears to have a problem. On a live store, rechecks its current state
    /// first.
    async fn recheck_and_report(
        &mut self,
        blob: BlobId,
        mut problems: Vec<Problem>,
    ) -> Result<(), VerifyError> {
        let metadata = &self.verifier.metadata;
        let is_cached = !metadata.cached_blobs(&[blob]).await?.is_empty();
        blob_problems::excuse_loss(&mut problems, is_cached);
        if self.verifier.is_live {
            let mut debts = Vec::new();
            for pause in RECHECK_PAUSES {
                let Some(current) = self.verifier.metadata.audit_blob(blob).await? else {
                    return Ok(());
                };
                let observed = self
                    .fragment_states(
                        &current,
                        &Listings::individual(&self.verifier.store.drives()),
                    )
                    .await;
                problems = blob_problems::find_problems(&current, &observed);
                blob_problems::excuse_loss(&mut problems, is_cached);
                debts = record::new_debts(&current, &observed, &self.verifier.region);
                let is_broken = problems
                    .iter()
                    .any(|problem| problem.severity == Severity::Broken);
                if !is_broken || !self.wait_for_recheck(pause).await {
                    break;
                }
            }
            if !problems.is_empty() {
                self.record_debts(debts).await;
            }
        }
        let objects = match problems.iter().find(|problem| self.has_room(problem)) {
            Some(_) => self.affected(blob).await?,
            None => Vec::new(),
        };
        let is_lost = |problem: &Problem| {
            (problem.invariant, problem.severity) == (Invariant::I1, Severity::Broken)
        };
        if problems.iter().any(is_lost) {
            let now_ms = self.verifier.clock.now_ms();
            let metadata = &self.verifier.metadata;
            let locked = metadata
                .audit_locked_owners(blob, now_ms, MAX_REPORTED_OBJECTS)
                .await?;
            if !locked.is_empty() {
                let finding = Finding {
                    invariant: Invariant::I17,
                    what: "a locked version can't be read".to_owned(),
                    objects: locked.iter().map(affected).collect(),
                    blob: Some(blob.to_string()),
                    drive: None,
                    fragment: None,
                };
                self.add(Severity::Broken, finding);
            }
        }
        for problem in problems {
            let fragment = problem
                .generation_index
                .map(|(generation, index)| FragmentId {
                    blob,
                    region: self.verifier.region.clone(),
                    generation,
                    index,
                });
            let finding = Finding {
                invariant: problem.invariant,
                what: problem.what,
                objects: objects.clone(),
                blob: Some(blob.to_string()),
                drive: problem.drive.map(|drive| drive.to_string()),
                fragment: fragment.map(|fragment| fragment.to_string()),
            };
            self.add(problem.severity, finding);
        }
        Ok(())
    }

    /// Returns whether the report still lists findings of this kind, and does not only count them.
    fn has_room(&self, problem: &Problem) -> bool {
        let findings = match problem.severity {
            Severity::Broken => &self.report.broken,
            Severity::Degraded => &self.report.degraded,
        };
        findings.has_room(problem.invariant)
    }

    /// Checks a fragment that the page's placements do not name on this drive.
    async fn check_unplaced(
        &mut self,
        drive: DriveId,
        fragment: &FragmentId,
    ) -> Result<(), VerifyError> {
        if fragment.region != self.verifier.region {
            return Ok(());
        }
        self.report.looked.unplaced_fragments += 1;
        if !self.is_reconciled {
            self.report.looked.unreconciled += 1;
            return Ok(());
        }
        let now_ms = self.verifier.clock.now_ms();
        let made_ms = fragment.blob.made_ms().unwrap_or(0);
        if made_ms.saturating_add(self.verifier.grace_ms) > now_ms {
            self.report.looked.young_unplaced += 1;
            return Ok(());
        }
        let mut found = self.verifier.metadata.audit_found(drive, fragment).await?;
        if self.verifier.is_live {
            for pause in RECHECK_PAUSES {
                let was_deleted = matches!(
                    self.verifier.store.stat(drive, fragment).await,
                    Err(StoreError::NotFound { .. } | StoreError::Unavailable { .. })
                );
                if was_deleted {
                    return Ok(());
                }
                found = self.verifier.metadata.audit_found(drive, fragment).await?;
                if is_tracked_in_metadata(&found, drive) || !self.wait_for_recheck(pause).await {
                    break;
                }
            }
        }
        if is_tracked_in_metadata(&found, drive) {
            self.report.looked.known_unplaced += 1;
            return Ok(());
        }
        let (invariant, message) = match (found.state.as_deref(), found.placed) {
            (Some("live"), Some(named)) => {
                let other = match named.drive() {
                    Some(other) => format!("drive {other}"),
                    None => "no drive".to_owned(),
                };
                (
                    Invariant::I7,
                    format!("it is on this drive, but the placement has it on {other}"),
                )
            }
            (Some("live"), None) => (
                Invariant::I6,
                "it belongs to an old placement of the blob, and is not scheduled for removal"
                    .to_owned(),
            ),
            (Some(state), _) => (
                Invariant::I6,
                format!("its blob is {state}, and it is not scheduled for removal"),
            ),
            (None, _) => (
                Invariant::I6,
                "its blob is not in the metadata, and it is not scheduled for removal".to_owned(),
            ),
        };
        let objects = if self.report.broken.has_room(invariant) {
            self.affected(fragment.blob).await?
        } else {
            Vec::new()
        };
        self.add(
            Severity::Broken,
            Finding {
                invariant,
                what: format!("orphan fragment: {message}"),
                objects,
                blob: Some(fragment.blob.to_string()),
                drive: Some(drive.to_string()),
                fragment: Some(fragment.to_string()),
            },
        );
        Ok(())
    }
}

fn is_tracked_in_metadata(
    found: &holdfast_metadata::repair::audit::FragmentAudit,
    drive: DriveId,
) -> bool {
    found.is_stray
        || found.is_debt_target
        || found.placed.and_then(|named| named.drive()) == Some(drive)
}

fn expected_fragments(page: &BlobPage, region: &holdfast_types::Region) -> ExpectedFragments {
    let mut expected = ExpectedFragments::new();
    for blob in &page.blobs {
        for placement in &blob.placements {
            for (index, named) in (0u8..).zip(placement.drives.iter().take(MAX_WIDTH)) {
                let Some(drive) = named.drive() else { continue };
                let id = FragmentId {
                    blob: blob.blob,
                    region: region.clone(),
                    generation: placement.generation,
                    index: FragmentIndex(index),
                };
                expected.insert((drive, id));
            }
        }
    }
    expected
}

fn state_from_error(error: StoreError) -> FragmentState {
    match error {
        StoreError::NotFound { .. } => FragmentState::Missing,
        StoreError::Corrupt {
            found: Some(other), ..
        } => FragmentState::WrongFragment(*other),
        StoreError::Corrupt { what: message, .. } => FragmentState::Damaged(message),
        other => FragmentState::Unreadable(other.to_string()),
    }
}

/// The drives' listings for one page.
#[derive(Default)]
struct Listings {
    has: HashSet<(DriveId, FragmentId)>,
    /// Drives whose listing of the page is complete.
    listed: HashSet<DriveId>,
    unreadable: HashMap<DriveId, String>,
    /// If set, the drives were not listed, and each fragment must be looked up individually. The
    /// map has every drive, with the reason if it is unreadable.
    individual_drives: Option<BTreeMap<DriveId, Result<(), String>>>,
}

enum Presence {
    Yes,
    No,
    Unknown(String),
}

impl Listings {
    /// Returns a value without listings, so that every fragment is looked up individually.
    fn individual(drives: &[Drive]) -> Self {
        let state = |drive: &Drive| match drive.state.readable() {
            true => Ok(()),
            false => Err(format!("it is {}", drive.state)),
        };
        Self {
            individual_drives: Some(drives.iter().map(|d| (d.id, state(d))).collect()),
            ..Self::default()
        }
    }

    fn of(&self, drive: DriveId, id: &FragmentId) -> Presence {
        if let Some(drives) = &self.individual_drives {
            return match drives.get(&drive) {
                Some(Ok(())) => Presence::Yes,
                Some(Err(reason)) => Presence::Unknown(reason.clone()),
                None => Presence::Unknown("the drive does not belong to this store".to_owned()),
            };
        }
        if self.listed.contains(&drive) {
            return match self.has.contains(&(drive, id.clone())) {
                true => Presence::Yes,
                false => Presence::No,
            };
        }
        let reason = self.unreadable.get(&drive).cloned();
        Presence::Unknown(reason.unwrap_or_else(|| "the drive is unreachable".to_owned()))
    }
}

/// Blobs per page, which amounts to a few thousand fragments.
const PAGE: usize = 500;
/// Fragments per list request.
const LIST_PAGE: usize = 1000;
/// Number of fragments opened concurrently.
const CONCURRENT_OPENS: usize = 8;
/// The maximum number of fragments in a placement.
const MAX_WIDTH: usize = Layout::MAX_K as usize + Layout::MAX_M as usize;
/// Pauses between the rechecks of a suspected problem.
const RECHECK_PAUSES: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(4),
];
