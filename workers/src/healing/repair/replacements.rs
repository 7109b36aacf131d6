//! Enforces the rule for deleting a stray (a leftover fragment) of a live blob: every block of its
//! replacement must be read back first.
//!
//! The replacement depends on the kind of stray:
//!
//! - A stray of the current generation (left by a drain, rebalance, spread or repair) is replaced
//!   by the same fragment on the drive that the placement names.
//! - A stray of another generation (left by a re-encode or transition) is replaced by all fragments
//!   of the region's placement.
//! - A stray in a region without a placement (a dropped copy) is replaced by all fragments of
//!   another region's placement.
//!
//! If the replacement is damaged, a *debt* (a pending repair) is recorded for it and the stray is
//! kept, so that the repair can use the stray (`moves/old_copy.rs`).
//!
//! A *placement* records which drives hold a blob's fragments in one region, and each re-encode
//! gives it a new *generation*. A stray is *doomed* once its deletion is committed.

use std::collections::{BTreeMap, HashSet};

use futures::{StreamExt as _, stream};
use holdfast_erasure::FragmentCheck;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::DebtKind;
use holdfast_metadata::repair::{BlobWithDebts, DueStray};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentId, Placement, StoreError};

use crate::healing::debt_on;
use crate::placement::moves::Mover;

const READS_AT_ONCE: usize = 32;

/// Reads replacements back during one pass over the strays.
#[derive(Default)]
pub(super) struct ReadBack {
    /// Placements already found intact. Each would otherwise be read once for every drive of the
    /// old copy.
    intact: BTreeMap<BlobId, Placement>,
}

/// How much one step may read.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) total_bytes: u64,
    /// A stray that needs more bytes than this is left for a later pass.
    pub(super) largest_bytes: u64,
}

enum Replacement<'a> {
    /// No read-back is needed, because the blob is not live or the placement names the stray
    /// itself. The metadata decides whether the stray is deleted.
    Unneeded,
    /// The replacement has a debt, or one of its drives is offline.
    Unavailable,
    Fragment(&'a BlobLocation, DriveId),
    Placement(&'a BlobLocation),
}

/// One fragment of a replacement.
struct Read {
    /// The position of the stray in its page.
    stray: usize,
    /// Whether checking the header suffices. It does for a doomed stray, whose replacement was
    /// already read back. If a drive can't delete that stray, every pass would otherwise read the
    /// replacement again.
    is_header_only: bool,
    location: BlobLocation,
    drive: DriveId,
    fragment: FragmentId,
}

impl ReadBack {
    /// Returns, for each of `strays` on `drive`, whether it has an intact replacement or needs
    /// none. The result may be shorter than `strays`: it ends with the stray that exhausts the
    /// `budget`.
    pub(super) async fn check(
        &mut self,
        mover: &Mover,
        drive: DriveId,
        strays: &[DueStray],
        budget: Budget,
    ) -> Result<Vec<bool>, MetadataError> {
        let blobs: Vec<BlobId> = strays.iter().map(|it| it.fragment.blob).collect();
        let placed = mover.metadata.placed_everywhere(&blobs).await?;
        let readable = readable_drives(mover);
        let (mut is_replaced, mut reads, mut placements) = (Vec::new(), Vec::new(), Vec::new());
        let mut bytes = 0;
        for (position, stray) in strays.iter().enumerate() {
            let replacement = Replacement::of(drive, &stray.fragment, &placed, &readable);
            is_replaced.push(!matches!(replacement, Replacement::Unavailable));
            let (location, fragments) = match replacement {
                Replacement::Fragment(location, placed_drive) => {
                    (location, vec![(placed_drive, stray.fragment.clone())])
                }
                Replacement::Placement(location) if !self.was_intact(location) => {
                    placements.extend((!stray.is_doomed).then_some((position, location)));
                    (location, location.fragments().collect())
                }
                _ => continue,
            };
            if !stray.is_doomed {
                let len = location.placement.layout.fragment_len(location.len);
                let cost_bytes = len * fragments.len() as u64;
                if cost_bytes > budget.largest_bytes {
                    is_replaced[position] = false;
                    continue;
                }
                bytes += cost_bytes;
            }
            reads.extend(fragments.into_iter().map(|(drive, fragment)| Read {
                stray: position,
                is_header_only: stray.is_doomed,
                location: location.clone(),
                drive,
                fragment,
            }));
            if bytes >= budget.total_bytes {
                break;
            }
        }
        for position in read_all(mover, reads).await? {
            is_replaced[position] = false;
        }
        for (_, location) in placements.into_iter().filter(|it| is_replaced[it.0]) {
            self.intact
                .insert(location.blob, location.placement.clone());
        }
        Ok(is_replaced)
    }

    fn was_intact(&self, location: &BlobLocation) -> bool {
        self.intact.get(&location.blob) == Some(&location.placement)
    }

    /// Frees the memory of the blobs before `blob`, which the pass has finished on all drives.
    pub(super) fn forget_before(&mut self, blob: BlobId) {
        self.intact = self.intact.split_off(&blob);
    }
}

impl<'a> Replacement<'a> {
    fn of(
        drive: DriveId,
        stray: &FragmentId,
        placed: &'a [BlobWithDebts],
        readable: &HashSet<DriveId>,
    ) -> Self {
        let of_blob = placed.iter().filter(|it| it.blob.blob == stray.blob);
        let (in_stray_region, in_other_regions): (Vec<&BlobWithDebts>, Vec<&BlobWithDebts>) =
            of_blob.partition(|it| it.blob.placement.region == stray.region);
        for current in in_stray_region.iter().copied() {
            let placement = &current.blob.placement;
            if placement.generation == stray.generation
                && let Some(&placed_drive) = placement.drives.get(usize::from(stray.index.0))
            {
                let has_debt = current.owed.iter().any(|debt| debt.index == stray.index);
                return match placed_drive {
                    Some(placed_drive) if placed_drive == drive => Self::Unneeded,
                    Some(placed_drive) if !has_debt && readable.contains(&placed_drive) => {
                        Self::Fragment(&current.blob, placed_drive)
                    }
                    _ => Self::Unavailable,
                };
            }
        }
        let candidates = if in_stray_region.is_empty() {
            in_other_regions
        } else {
            in_stray_region
        };
        if candidates.is_empty() {
            return Self::Unneeded;
        }
        let is_readable = |drive: &Option<DriveId>| drive.is_some_and(|it| readable.contains(&it));
        candidates
            .into_iter()
            .find(|it| it.owed.is_empty() && it.blob.placement.drives.iter().all(is_readable))
            .map_or(Self::Unavailable, |it| Self::Placement(&it.blob))
    }
}

/// Returns the readable drives of all regions.
fn readable_drives(mover: &Mover) -> HashSet<DriveId> {
    let drives = mover.blobs.drives().into_iter();
    let readable = drives.filter(|drive| drive.state.readable());
    readable.map(|drive| drive.id).collect()
}

/// Reads the fragments and reports the damaged ones. Returns the positions of the strays with a
/// failed read.
async fn read_all(mover: &Mover, reads: Vec<Read>) -> Result<Vec<usize>, MetadataError> {
    let mut results = stream::iter(reads)
        .map(|read: Read| async move { (read.run(mover).await, read) })
        .buffer_unordered(READS_AT_ONCE);
    let (mut failed, mut debts) = (Vec::new(), Vec::new());
    while let Some((result, read)) = results.next().await {
        failed.extend((result != FragmentCheck::Valid).then_some(read.stray));
        let kind = match result {
            FragmentCheck::Valid | FragmentCheck::Unreadable(_) => continue,
            FragmentCheck::Missing => DebtKind::Missing,
            FragmentCheck::Corrupt(_) => DebtKind::Corrupt,
        };
        tracing::warn!(drive = %read.drive, fragment = %read.fragment, ?kind, "a fragment failed its read-back: keeping the old copy until it is repaired");
        debts.push(debt_on(read.drive, read.fragment, kind));
    }
    if !debts.is_empty() {
        mover.metadata.report_debts(ReportDebts { debts }).await?;
    }
    Ok(failed)
}

impl Read {
    async fn run(&self, mover: &Mover) -> FragmentCheck {
        let (blobs, index) = (&mover.blobs, self.fragment.index);
        let mut if_present = FragmentCheck::Valid;
        if !self.is_header_only {
            match blobs
                .check_fragment(&self.location, index, self.drive)
                .await
            {
                // The blocks can't be read. If the header can, the drive is online and probably has
                // a bad sector, so report the fragment as corrupt. The repair checks it again
                // before it acts.
                FragmentCheck::Unreadable(cause) => if_present = FragmentCheck::Corrupt(cause),
                check => return check,
            }
        }
        match mover.store.stat(self.drive, &self.fragment).await {
            Ok(_) => if_present,
            Err(StoreError::NotFound { .. }) => FragmentCheck::Missing,
            Err(StoreError::Corrupt { what, .. }) => FragmentCheck::Corrupt(what),
            Err(error) => FragmentCheck::Unreadable(error.to_string()),
        }
    }
}
