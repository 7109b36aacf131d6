//! Validates one blob, given its rows and the observed state of its fragments. Does no I/O.
//!
//! A *placement* records which drive holds each fragment of the blob, and each re-encode creates
//! one with a higher *generation*. A *debt* is a row that queues a fragment for repair. The
//! invariants `I1`, `I2`, … are listed in `docs/internals/faults.md`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use holdfast_metadata::model::DebtKind;
use holdfast_metadata::repair::audit::{BlobAudit, NamedDrive, PlacementAudit};
use holdfast_model::verification::Invariant;
use holdfast_types::{DriveId, FragmentId, FragmentIndex, Generation, Layout};

/// The observed state of a fragment on the drive that its placement names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FragmentState {
    /// The fragment is present and passed the checks of this depth.
    Valid,
    /// The fragment is absent.
    Missing,
    /// The fragment is present but damaged.
    Damaged(String),
    /// A different fragment is stored in its place.
    WrongFragment(FragmentId),
    /// The state is unknown, because the drive can't be read.
    Unreadable(String),
}

/// A fragment of the newest placement, and its observed state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObservedFragment {
    pub(super) index: FragmentIndex,
    pub(super) drive: DriveId,
    pub(super) state: FragmentState,
}

/// The severity of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    Broken,
    /// The blob is readable but has less redundancy than it should.
    Degraded,
}

/// One problem of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) invariant: Invariant,
    pub(super) severity: Severity,
    pub(super) what: String,
    pub(super) drive: Option<DriveId>,
    pub(super) generation_index: Option<(Generation, FragmentIndex)>,
}

fn broken(invariant: Invariant, message: impl Into<String>) -> Problem {
    Problem {
        invariant,
        severity: Severity::Broken,
        what: message.into(),
        drive: None,
        generation_index: None,
    }
}

/// Returns the placement that reads and repairs use, which is the one with the highest generation.
/// Returns `None` if the blob is not live or that placement is invalid.
pub(super) fn current(blob: &BlobAudit) -> Option<(&PlacementAudit, Layout)> {
    let is_live = blob.state.as_deref() == Some("live");
    let newest = blob.placements.last().filter(|_| is_live)?;
    let layout = *newest.layout.as_ref().ok()?;
    let has_layout_width = newest.drives.len() == usize::from(layout.width());
    has_layout_width.then_some((newest, layout))
}

/// Returns all problems of a blob. `observed` is the observed state of its current placement.
pub(super) fn find_problems(blob: &BlobAudit, observed: &[ObservedFragment]) -> Vec<Problem> {
    let mut problems = Vec::new();
    match blob.state.as_deref() {
        Some("live") => check_live_blob(blob, observed, &mut problems),
        Some("dead") => check_dead_blob(blob, &mut problems),
        Some(state @ ("condemned" | "aborted"))
            if blob.is_referenced || !blob.placements.is_empty() =>
        {
            let contradiction = if blob.is_referenced {
                "is referenced"
            } else {
                "has a placement"
            };
            let message =
                format!("the blob is {state}, so it was never published, but it {contradiction}");
            problems.push(broken(Invariant::Rows, message));
        }
        Some("condemned" | "aborted") => {}
        Some(other) => problems.push(broken(
            Invariant::Rows,
            format!("the blob's state is `{other}`"),
        )),
        None if !blob.placements.is_empty() => {
            problems.push(broken(
                Invariant::Rows,
                "a placement refers to a blob that does not exist",
            ));
        }
        None => {}
    }
    check_debts(blob, &mut problems);
    problems
}

/// Makes missing data only degraded if the blob is a cache's, because its source has the bytes.
pub(super) fn excuse_loss(problems: &mut [Problem], is_cached: bool) {
    for problem in problems.iter_mut().filter(|_| is_cached) {
        let is_missing = matches!(problem.invariant, Invariant::I1 | Invariant::I6);
        if is_missing && problem.severity == Severity::Broken {
            problem.severity = Severity::Degraded;
            problem.what += ". It is a copy in a cache, so reads go to the source";
        }
    }
}

fn check_live_blob(blob: &BlobAudit, observed: &[ObservedFragment], problems: &mut Vec<Problem>) {
    if blob.has_aborted_outcome {
        problems.push(broken(
            Invariant::I5,
            "the write was recorded as aborted, but its blob exists",
        ));
    }
    if !blob.is_referenced && !blob.is_garbage {
        problems.push(broken(
            Invariant::Rows,
            "the blob is unreferenced and not scheduled for removal",
        ));
    }
    if blob.is_lost {
        problems.push(broken(
            Invariant::I1,
            "it was lost with a region: see `holdfast admin replication lost`",
        ));
    }
    if blob.placements.is_empty() && blob.len > 0 && !blob.is_elsewhere {
        problems.push(broken(
            Invariant::I6,
            "the blob is live but has no placement",
        ));
    }
    for placement in &blob.placements {
        check_placement_rows(placement, problems);
    }
    if blob.len > 0
        && let Some((placement, layout)) = current(blob)
    {
        // Restored metadata can still list the garbage of deleted objects whose fragments were
        // deleted after the backup. That is not a loss of data.
        let missing = observed
            .iter()
            .filter(|it| it.state == FragmentState::Missing)
            .count();
        let is_swept = !blob.is_referenced && blob.is_garbage && missing > usize::from(layout.m());
        if !is_swept {
            check_redundancy(blob, placement, layout, observed, problems);
        }
    }
}

fn check_placement_rows(placement: &PlacementAudit, problems: &mut Vec<Problem>) {
    let generation = placement.generation.0;
    match &placement.layout {
        Err(message) => {
            let message = format!("the placement of generation {generation}: {message}");
            problems.push(broken(Invariant::Rows, message));
        }
        Ok(layout) if placement.drives.len() != usize::from(layout.width()) => {
            let message = format!(
                "the placement of generation {generation} names {} drives for the {} fragments of \
                 {layout}",
                placement.drives.len(),
                layout.width()
            );
            problems.push(broken(Invariant::Rows, message));
        }
        Ok(_) => {}
    }
    let mut drives = BTreeSet::new();
    for named in &placement.drives {
        match named {
            NamedDrive::None => {}
            NamedDrive::Unknown(number) => {
                let message = format!(
                    "the placement of generation {generation} names the unknown drive number \
                     {number}"
                );
                problems.push(broken(Invariant::Rows, message));
            }
            NamedDrive::Drive(drive) if drives.insert(*drive) => {}
            NamedDrive::Drive(drive) => problems.push(Problem {
                drive: Some(*drive),
                ..broken(
                    Invariant::I7,
                    format!("generation {generation} has two fragments on one drive"),
                )
            }),
        }
    }
}

fn check_redundancy(
    blob: &BlobAudit,
    placement: &PlacementAudit,
    layout: Layout,
    observed: &[ObservedFragment],
    problems: &mut Vec<Problem>,
) {
    let good = observed
        .iter()
        .filter(|observed| observed.state == FragmentState::Valid)
        .count();
    for observed in observed {
        if let FragmentState::WrongFragment(other) = &observed.state {
            problems.push(Problem {
                drive: Some(observed.drive),
                generation_index: Some((placement.generation, observed.index)),
                ..broken(
                    Invariant::I8,
                    format!("fragment {other} is stored in its place"),
                )
            });
        }
    }
    if good >= usize::from(layout.width()) {
        return;
    }
    let mut message = format!(
        "{good} of {} fragments are intact, {} are needed",
        layout.width(),
        layout.k()
    );
    let unplaced = placement
        .drives
        .iter()
        .filter(|drive| drive.drive().is_none())
        .count();
    if unplaced > 0 {
        let _ = write!(message, "; {unplaced} were not written");
    }
    for observed in observed {
        let reason = match &observed.state {
            FragmentState::Valid => continue,
            FragmentState::Missing => "is missing".to_owned(),
            FragmentState::Damaged(reason) => format!("is bad ({reason})"),
            FragmentState::WrongFragment(_) => "was replaced by another fragment".to_owned(),
            FragmentState::Unreadable(reason) => format!("can't be read now ({reason})"),
        };
        let repair_note = blob
            .debts
            .iter()
            .any(|debt| debt.generation == placement.generation && debt.index == observed.index);
        let repair_note = if repair_note {
            ""
        } else {
            ", and no repair was queued before"
        };
        let (index, drive) = (observed.index.0, observed.drive);
        let _ = write!(
            message,
            "; fragment {index} on drive {drive} {reason}{repair_note}"
        );
    }
    let severity = if good < usize::from(layout.k()) {
        Severity::Broken
    } else {
        Severity::Degraded
    };
    problems.push(Problem {
        severity,
        ..broken(Invariant::I1, message)
    });
}

fn check_dead_blob(blob: &BlobAudit, problems: &mut Vec<Problem>) {
    if blob.is_referenced {
        problems.push(broken(
            Invariant::Rows,
            "the blob is marked for deletion, but is still referenced",
        ));
    }
    if !blob.placements.is_empty() && !blob.is_garbage {
        problems.push(broken(
            Invariant::Rows,
            "the blob is marked for deletion, but its remaining fragments are not scheduled for \
             removal",
        ));
    }
}

fn check_debts(blob: &BlobAudit, problems: &mut Vec<Problem>) {
    for debt in &blob.debts {
        let placement = blob
            .placements
            .iter()
            .find(|placement| placement.generation == debt.generation);
        let is_in_placement =
            placement.is_some_and(|placement| usize::from(debt.index.0) < placement.drives.len());
        if !is_in_placement {
            let kind = match debt.kind {
                DebtKind::Unwritten => "an unwritten",
                DebtKind::Missing => "a missing",
                DebtKind::Corrupt => "a corrupt",
            };
            problems.push(Problem {
                drive: debt.drive.drive(),
                generation_index: Some((debt.generation, debt.index)),
                ..broken(
                    Invariant::Rows,
                    format!("a repair is queued for {kind} fragment that is in no placement"),
                )
            });
        }
    }
}

#[cfg(test)]
mod tests;
