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
pub(super) enum Seen {
    /// The fragment is present and passed the checks of this depth.
    Good,
    /// The fragment is absent.
    Missing,
    /// The fragment is present but damaged.
    Bad(String),
    /// A different fragment is stored in its place.
    Another(FragmentId),
    /// The state is unknown, because the drive can't be read.
    Unreadable(String),
}

/// A fragment of the newest placement, and its observed state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) index: FragmentIndex,
    pub(super) drive: DriveId,
    pub(super) seen: Seen,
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
pub(super) struct Judgement {
    pub(super) invariant: Invariant,
    pub(super) severity: Severity,
    pub(super) what: String,
    pub(super) drive: Option<DriveId>,
    pub(super) generation_index: Option<(Generation, FragmentIndex)>,
}

fn broken(invariant: Invariant, what: impl Into<String>) -> Judgement {
    Judgement {
        invariant,
        severity: Severity::Broken,
        what: what.into(),
        drive: None,
        generation_index: None,
    }
}

/// Returns the placement that reads and repairs use: that of the highest generation, if the blob is
/// live.
pub(super) fn current(blob: &BlobAudit) -> Option<(&PlacementAudit, Layout)> {
    let is_live = blob.state.as_deref() == Some("live");
    let newest = blob.placements.last().filter(|_| is_live)?;
    let layout = *newest.layout.as_ref().ok()?;
    let fits = newest.drives.len() == usize::from(layout.width());
    fits.then_some((newest, layout))
}

/// Returns all problems of a blob. `held` is the observed state of its current placement.
pub(super) fn judge(blob: &BlobAudit, held: &[Held]) -> Vec<Judgement> {
    let mut found = Vec::new();
    match blob.state.as_deref() {
        Some("live") => live(blob, held, &mut found),
        Some("dead") => dead(blob, &mut found),
        Some(state @ ("condemned" | "aborted"))
            if blob.is_referenced || !blob.placements.is_empty() =>
        {
            let how = if blob.is_referenced {
                "is referenced"
            } else {
                "has a placement"
            };
            let what = format!("the blob is {state}, so it was never published, but it {how}");
            found.push(broken(Invariant::Rows, what));
        }
        Some("condemned" | "aborted") => {}
        Some(other) => found.push(broken(
            Invariant::Rows,
            format!("the blob's state is `{other}`"),
        )),
        None if !blob.placements.is_empty() => {
            found.push(broken(
                Invariant::Rows,
                "a placement refers to a blob that does not exist",
            ));
        }
        None => {}
    }
    debts(blob, &mut found);
    found
}

fn live(blob: &BlobAudit, held: &[Held], found: &mut Vec<Judgement>) {
    if blob.is_denied {
        found.push(broken(
            Invariant::I5,
            "the write was recorded as aborted, but its blob exists",
        ));
    }
    if !blob.is_referenced && !blob.is_garbage {
        found.push(broken(
            Invariant::Rows,
            "the blob is unreferenced and not scheduled for removal",
        ));
    }
    if blob.is_lost {
        found.push(broken(
            Invariant::I1,
            "it was lost with a region: see `holdfast admin replication lost`",
        ));
    }
    if blob.placements.is_empty() && blob.len > 0 && !blob.is_elsewhere {
        found.push(broken(
            Invariant::I6,
            "the blob is live but has no placement",
        ));
    }
    for placement in &blob.placements {
        rows_of(placement, found);
    }
    if blob.len > 0
        && let Some((placement, layout)) = current(blob)
    {
        // Restored metadata can still list deleted data that was due for sweeping when the backup
        // was taken.
        let missing = held.iter().filter(|it| it.seen == Seen::Missing).count();
        let is_swept = !blob.is_referenced && blob.is_garbage && missing > usize::from(layout.m());
        if !is_swept {
            redundancy(blob, placement, layout, held, found);
        }
    }
}

fn rows_of(placement: &PlacementAudit, found: &mut Vec<Judgement>) {
    let generation = placement.generation.0;
    match &placement.layout {
        Err(what) => {
            let what = format!("the placement of generation {generation}: {what}");
            found.push(broken(Invariant::Rows, what));
        }
        Ok(layout) if placement.drives.len() != usize::from(layout.width()) => {
            let what = format!(
                "the placement of generation {generation} names {} drives for the {} fragments of \
                 {layout}",
                placement.drives.len(),
                layout.width()
            );
            found.push(broken(Invariant::Rows, what));
        }
        Ok(_) => {}
    }
    let mut drives = BTreeSet::new();
    for named in &placement.drives {
        match named {
            NamedDrive::None => {}
            NamedDrive::Unknown(number) => {
                let what = format!(
                    "the placement of generation {generation} names the unknown drive number \
                     {number}"
                );
                found.push(broken(Invariant::Rows, what));
            }
            NamedDrive::Drive(drive) if drives.insert(*drive) => {}
            NamedDrive::Drive(drive) => found.push(Judgement {
                drive: Some(*drive),
                ..broken(
                    Invariant::I7,
                    format!("generation {generation} has two fragments on one drive"),
                )
            }),
        }
    }
}

fn redundancy(
    blob: &BlobAudit,
    placement: &PlacementAudit,
    layout: Layout,
    held: &[Held],
    found: &mut Vec<Judgement>,
) {
    let good = held.iter().filter(|held| held.seen == Seen::Good).count();
    for held in held {
        if let Seen::Another(other) = &held.seen {
            found.push(Judgement {
                drive: Some(held.drive),
                generation_index: Some((placement.generation, held.index)),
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
    let mut what = format!(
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
        let _ = write!(what, "; {unplaced} were not written");
    }
    for held in held {
        let why = match &held.seen {
            Seen::Good => continue,
            Seen::Missing => "is missing".to_owned(),
            Seen::Bad(why) => format!("is bad ({why})"),
            Seen::Another(_) => "was replaced by another fragment".to_owned(),
            Seen::Unreadable(why) => format!("can't be read now ({why})"),
        };
        let noted = blob
            .debts
            .iter()
            .any(|debt| debt.generation == placement.generation && debt.index == held.index);
        let noted = if noted {
            ""
        } else {
            ", and no repair was queued before"
        };
        let (index, drive) = (held.index.0, held.drive);
        let _ = write!(what, "; fragment {index} on drive {drive} {why}{noted}");
    }
    let severity = if good < usize::from(layout.k()) {
        Severity::Broken
    } else {
        Severity::Degraded
    };
    found.push(Judgement {
        severity,
        ..broken(Invariant::I1, what)
    });
}

fn dead(blob: &BlobAudit, found: &mut Vec<Judgement>) {
    if blob.is_referenced {
        found.push(broken(
            Invariant::Rows,
            "the blob is marked for deletion, but is still referenced",
        ));
    }
    if !blob.placements.is_empty() && !blob.is_garbage {
        found.push(broken(
            Invariant::Rows,
            "the blob is marked for deletion, but its remaining fragments are not scheduled for \
             removal",
        ));
    }
}

fn debts(blob: &BlobAudit, found: &mut Vec<Judgement>) {
    for debt in &blob.debts {
        let placement = blob
            .placements
            .iter()
            .find(|placement| placement.generation == debt.generation);
        let is_of_something =
            placement.is_some_and(|placement| usize::from(debt.index.0) < placement.drives.len());
        if !is_of_something {
            let kind = match debt.kind {
                DebtKind::Unwritten => "an unwritten",
                DebtKind::Missing => "a missing",
                DebtKind::Corrupt => "a corrupt",
            };
            found.push(Judgement {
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
