//! Decides what a job does with each fragment.
//!
//! A repair first verifies each *debt* (a row that reports a fragment as missing or damaged). If
//! the fragment's drive is readable, the fragment is checked, and the debt of an intact one is
//! cleared without a copy. A missing fragment is rebuilt on its own drive. A corrupt one is rebuilt
//! on another drive, and is replaced in place only if there is no other.

use holdfast_erasure::FragmentCheck;
use holdfast_metadata::repair::{BlobWithDebts, FragmentDebt};
use holdfast_types::{BlobLocation, DriveId, DriveState, FragmentIndex};

use super::{Action, Job, JobState, Kind, Outcome, Run, Step};

/// The state of a fragment with a debt.
enum DebtState {
    /// The fragment is intact on this drive.
    Intact(DriveId),
    /// The fragment is missing from this drive, which can store it again.
    Missing(DriveId),
    /// The fragment needs another drive. If there is none, the corrupt copy on this drive can be
    /// replaced.
    NeedsOtherDrive(Option<DriveId>),
}

impl Run<'_> {
    /// Plans the steps of a job, given its current placement. Returns `None` if the job is out of
    /// date.
    pub(super) async fn plan(
        &self,
        kind: Kind,
        job: &Job,
        placed: Option<BlobWithDebts>,
    ) -> Option<JobState> {
        let placed = placed?;
        let placement = &placed.blob.placement;
        let is_unchanged = placement.drives == job.drives;
        let targets: &[_] = if is_unchanged { &job.targets } else { &[] };
        let mut outcome = Outcome {
            fragment_bytes: placement.layout.fragment_len(placed.blob.len),
            ..Outcome::default()
        };
        let steps = match kind {
            Kind::Repair => self.plan_repair(&placed, targets, &mut outcome).await,
            Kind::Move if is_unchanged => {
                let copy = |&(index, to): &(FragmentIndex, DriveId)| {
                    step(&placed.blob, index, to, Action::Copy)
                };
                // Skip fragments that are on an unreadable drive and have a debt. The repair
                // rebuilds them, and a second rebuild here would read K fragments again for
                // nothing.
                let is_under_repair = |step: &Step| {
                    step.from.is_some_and(|it| !self.state(it).readable())
                        && placed.owed.iter().any(|debt| debt.index == step.index)
                };
                let steps = targets.iter().map(copy);
                steps.filter(|it| !is_under_repair(it)).collect()
            }
            Kind::Move => return None,
        };
        Some(JobState {
            placed,
            steps,
            debts: Vec::new(),
            outcome,
        })
    }

    async fn plan_repair(
        &self,
        placed: &BlobWithDebts,
        suggested: &[(FragmentIndex, DriveId)],
        outcome: &mut Outcome,
    ) -> Vec<Step> {
        let location = &placed.blob;
        let (mut steps, mut needs_drive) = (Vec::new(), Vec::new());
        for debt in &placed.owed {
            match self.check(location, debt).await {
                DebtState::Intact(to) => steps.push(step(location, debt.index, to, Action::Keep)),
                DebtState::Missing(to) => {
                    steps.push(step(location, debt.index, to, Action::Rebuild))
                }
                DebtState::NeedsOtherDrive(corrupt) => needs_drive.push((debt.index, corrupt)),
            }
        }
        let mut excluded: Vec<DriveId> = placed
            .owed
            .iter()
            .filter_map(|debt| debt.intended_drive_id)
            .collect();
        excluded.extend(steps.iter().map(|step| step.to));
        let indices: Vec<FragmentIndex> = needs_drive.iter().map(|it| it.0).collect();
        let is_usable = |(index, to): &(FragmentIndex, DriveId)| {
            indices.contains(index)
                && !excluded.contains(to)
                && self.state(*to) == DriveState::Online
        };
        let targets = match suggested.len() == indices.len() && suggested.iter().all(is_usable) {
            true => suggested.to_vec(),
            false => self.blobs.choose_targets(location, &indices, &excluded),
        };
        for (index, corrupt) in needs_drive {
            match (targets.iter().find(|target| target.0 == index), corrupt) {
                (Some(&(_, to)), _) => steps.push(step(location, index, to, Action::Rebuild)),
                (None, Some(to)) => steps.push(step(location, index, to, Action::Replace)),
                (None, None) => outcome.block(None, no_drive(location, index)),
            }
        }
        steps
    }

    fn state(&self, drive: DriveId) -> DriveState {
        let state = self.states.get(&drive).copied();
        state.unwrap_or(DriveState::Missing)
    }

    async fn check(&self, location: &BlobLocation, debt: &FragmentDebt) -> DebtState {
        let drive = location.placement.drives[usize::from(debt.index.0)].or(debt.intended_drive_id);
        let Some(drive) = drive.filter(|it| self.state(*it).readable()) else {
            return DebtState::NeedsOtherDrive(None);
        };
        let is_online = self.state(drive) == DriveState::Online;
        match self.blobs.check_fragment(location, debt.index, drive).await {
            FragmentCheck::Valid => DebtState::Intact(drive),
            FragmentCheck::Missing if is_online => DebtState::Missing(drive),
            FragmentCheck::Corrupt(_) if is_online => DebtState::NeedsOtherDrive(Some(drive)),
            FragmentCheck::Missing | FragmentCheck::Corrupt(_) | FragmentCheck::Unreadable(_) => {
                DebtState::NeedsOtherDrive(None)
            }
        }
    }
}

fn step(location: &BlobLocation, index: FragmentIndex, to: DriveId, action: Action) -> Step {
    let from = location.placement.drives.get(usize::from(index.0));
    Step {
        index,
        from: from.copied().flatten(),
        to,
        action,
    }
}

pub(super) fn no_drive(location: &BlobLocation, index: FragmentIndex) -> String {
    let blob = location.blob;
    format!("no drive can take fragment {} of blob {blob}", index.0)
}
