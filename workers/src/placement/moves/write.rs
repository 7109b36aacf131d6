//! Writes the fragments of a repair or move to their reserved drives, by copying or rebuilding
//! them, and reads each one back.
//!
//! A source fragment that turns out to be damaged is reported as a *debt*, the row that queues its
//! repair.

use holdfast_erasure::{Blobs, CopyError, FragmentCheck, RebuildError, RebuildOutcome};
use holdfast_metadata::model::DebtKind;
use holdfast_metadata::repair::BlobWithDebts;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobLocation, DriveId, FragmentId, FragmentIndex};

use super::plan::no_drive;
use super::{Action, JobState, Role, Run, Step};
use crate::healing::debt_on;

impl Run<'_> {
    /// Does the steps of a job, and keeps only those whose fragment is durable.
    pub(super) async fn write(&self, work: &mut JobState) {
        let mut to_rebuild = Vec::new();
        for step in std::mem::take(&mut work.steps) {
            match step.action {
                Action::Keep => work.steps.push(step),
                Action::Copy => to_rebuild.extend(self.copy(work, step).await),
                Action::Rebuild => to_rebuild.push(step),
                Action::Replace if self.delete_corrupt(&work.placed, step).await => {
                    to_rebuild.push(step);
                }
                Action::Replace => {
                    let error = no_drive(&work.placed.blob, step.index);
                    work.outcome.block(None, error);
                }
            }
        }
        if to_rebuild.is_empty() {
            return;
        }
        let targets: Vec<_> = to_rebuild.iter().map(|it| (it.index, it.to)).collect();
        match self.rebuild(&work.placed.blob, &targets).await {
            Ok(results) => {
                for (step, result) in to_rebuild.into_iter().zip(results) {
                    self.accept(work, step, result).await;
                }
            }
            Err(error) => {
                let error = format!("blob {}: {error}", work.placed.blob.blob);
                for _ in to_rebuild {
                    work.outcome.block(None, error.clone());
                }
            }
        }
    }

    /// Copies a fragment. Returns the step if its drive can't be read, so that it must be rebuilt from the others.
    async fn copy(&self, work: &mut JobState, step: Step) -> Option<Step> {
        let Some(from) = step.from else {
            return Some(step);
        };
        let location = &work.placed.blob;
        let copied = self
            .blobs
            .copy_fragment(location, step.index, from, step.to);
        let kind = match copied.await {
            Ok(result) => {
                self.accept(work, step, result).await;
                return None;
            }
            Err(CopyError::Source(FragmentCheck::Missing)) => DebtKind::Missing,
            Err(CopyError::Source(FragmentCheck::Corrupt(_))) => DebtKind::Corrupt,
            Err(CopyError::Source(_)) => return Some(step),
            Err(error) => {
                let error = format!(
                    "fragment {} of blob {}: {error}",
                    step.index.0, location.blob
                );
                work.outcome.block(Some(step.to), error);
                return None;
            }
        };
        work.debts
            .push(debt_on(from, location.fragment_id(step.index), kind));
        None
    }

    /// Rebuilds fragments from the blob's other fragments in this region. If too few are left,
    /// rebuilds them from another region or from an old copy.
    async fn rebuild(
        &self,
        location: &BlobLocation,
        targets: &[(FragmentIndex, DriveId)],
    ) -> Result<Vec<RebuildOutcome>, String> {
        let mut reason = match self.blobs.rebuild(location.clone(), targets).await {
            Err(error @ RebuildError::Unavailable { .. }) => error.to_string(),
            result => return result.map_err(|error| error.to_string()),
        };
        let locations = self.metadata.placements_in_all_regions(location.blob).await;
        let mut locations = locations.map_err(|error| error.to_string())?;
        locations.retain(|it| it.placement.region != location.placement.region);
        self.blobs.sort_nearest_first(&mut locations);
        for from in locations {
            match self.blobs.rebuild_from(location, targets, from).await {
                Ok(results) => return Ok(results),
                Err(error) => reason = format!("{reason}; {error}"),
            }
        }
        let old = self.old_copy(location).await;
        let Some(old) = old.map_err(|error| format!("{reason}; {error}"))? else {
            return Err(reason);
        };
        let rebuilt = self.blobs.rebuild_from(location, targets, old).await;
        rebuilt.map_err(|error| format!("{reason}; {error}"))
    }

    /// Deletes a corrupt fragment that is to be replaced, and returns whether it is gone. Its
    /// remaining good blocks may still be needed, so it is deleted only after K other fragments, or
    /// an old copy of the blob, were fully verified.
    async fn delete_corrupt(&self, placed: &BlobWithDebts, step: Step) -> bool {
        if self.role != Role::Holder || !self.others_are_intact(placed).await {
            return false;
        }
        let id = placed.blob.fragment_id(step.index);
        let deletion = self.blobs.delete([(step.to, id)]).await;
        deletion.gone.iter().any(|deleted| deleted.0 == step.to)
    }

    async fn others_are_intact(&self, placed: &BlobWithDebts) -> bool {
        if mutant::active(Mutant::ReplaceUnread) {
            return true;
        }
        let (location, mut intact) = (&placed.blob, 0);
        for (drive, id) in location.fragments() {
            if placed.owed.iter().any(|debt| debt.index == id.index) {
                continue;
            }
            let check = self.blobs.check_fragment(location, id.index, drive).await;
            intact += u8::from(check == FragmentCheck::Valid);
            if intact == location.placement.layout.k() {
                return true;
            }
        }
        matches!(self.old_copy(location).await, Ok(Some(_)))
    }

    /// Keeps a step if its fragment is durable and reads back intact.
    async fn accept(&self, work: &mut JobState, step: Step, result: RebuildOutcome) {
        let result = match result {
            RebuildOutcome::Failed(_) if mutant::active(Mutant::SettleUnwritten) => Ok(()),
            RebuildOutcome::Failed(reason) => Err(reason),
            RebuildOutcome::Written | RebuildOutcome::AlreadyExists => {
                self.read_back(&work.placed.blob, step).await
            }
        };
        match result {
            Ok(()) => work.steps.push(step),
            Err(error) => work.outcome.block(Some(step.to), error),
        }
    }

    /// Verifies a new fragment before it is put into the placement, because an operator may remove
    /// the old drive right afterwards. If the new fragment is corrupt and on a new drive, it is
    /// deleted so that the next attempt can write it again.
    async fn read_back(&self, location: &BlobLocation, step: Step) -> Result<(), String> {
        let id = location.fragment_id(step.index);
        let check = check_new(&self.blobs, location, step.index, step.to).await;
        let is_corrupt = matches!(check, FragmentCheck::Corrupt(_));
        if is_corrupt && step.changes_drive() && self.role == Role::Holder {
            self.blobs.delete([(step.to, id.clone())]).await;
        }
        read_back_result(check, step.to, &id)
    }
}

/// Verifies a new fragment. A timeout or a busy memory budget is retried, because a new write costs far more.
pub(crate) async fn check_new(
    blobs: &Blobs,
    location: &BlobLocation,
    index: FragmentIndex,
    drive: DriveId,
) -> FragmentCheck {
    for _ in 1..READ_BACK_TRIES {
        match blobs.check_fragment(location, index, drive).await {
            FragmentCheck::Unreadable(_) => {}
            check => return check,
        }
    }
    blobs.check_fragment(location, index, drive).await
}

/// Converts the read-back of a new fragment to a result. The error is a message for an operator.
pub(crate) fn read_back_result(
    check: FragmentCheck,
    drive: DriveId,
    fragment: &FragmentId,
) -> Result<(), String> {
    let replace = "replace that drive if this repeats";
    let (cause, next_step) = match check {
        FragmentCheck::Valid => return Ok(()),
        FragmentCheck::Missing => ("it is missing".to_owned(), replace),
        FragmentCheck::Corrupt(cause) => (cause, replace),
        FragmentCheck::Unreadable(cause) => (cause, "it will be retried"),
    };
    Err(format!(
        "the read-back of new fragment {fragment} on drive {drive} failed: {cause}; {next_step}"
    ))
}

const READ_BACK_TRIES: usize = 3;
