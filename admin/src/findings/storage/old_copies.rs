//! Corrects the advice of findings about low space while old copies take that space, because
//! waiting may then be enough.
//!
//! An *old copy* is what remains on a drive after a fragment was moved to another drive. Repair
//! deletes it after verifying the new copy.

use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::bytes;
use holdfast_metadata::repair::OldCopies;
use holdfast_types::{Drive, DriveState};

use super::LOW_SPACE_DIVISOR;
use crate::findings::facts::Facts;

impl Facts {
    /// Sums the old copies on the readable drives of all regions.
    pub(crate) fn old_copies(&self) -> OldCopies {
        let mut sum = OldCopies::default();
        for on_drive in self.drives.iter().map(|it| self.old_copies_on(it)) {
            sum.fragments += on_drive.fragments;
            sum.bytes += on_drive.bytes;
            sum.is_partial |= on_drive.is_partial;
        }
        sum
    }

    fn old_copies_on(&self, drive: &Drive) -> OldCopies {
        let background = self.background.as_ref().filter(|_| drive.state.readable());
        let counted = background.and_then(|it| it.old_copies.get(&drive.id));
        counted.copied().unwrap_or_default()
    }
}

pub(crate) fn amend_advice(facts: &Facts, findings: &mut [Finding]) {
    let codes = [
        Code::SpaceLow,
        Code::WritesUnavailable,
        Code::PolicyUnwritable,
    ];
    for finding in findings.iter_mut().filter(|it| codes.contains(&it.code)) {
        let (mut old_bytes, mut is_enough, mut is_partial) = (0, true, false);
        for drive in facts
            .drives
            .iter()
            .filter(|it| concerns(&finding.subject, it))
        {
            let wanted_bytes = drive.capacity_bytes / LOW_SPACE_DIVISOR;
            if drive.state != DriveState::Online && !drive.is_full() {
                is_enough = false;
            } else if drive.is_full() || drive.free_bytes < wanted_bytes {
                let on_drive = facts.old_copies_on(drive);
                old_bytes += on_drive.bytes;
                is_partial |= on_drive.is_partial;
                // The remaining bytes of a full drive are its reserve, which can't be used for
                // objects.
                let free_bytes = if drive.is_full() { 0 } else { drive.free_bytes };
                // A partial count is assumed to be enough. The count stops after a few thousand
                // fragments, far below a tenth of a large drive, so a partial count could never
                // reach `wanted_bytes`.
                is_enough &= on_drive.is_partial || free_bytes + on_drive.bytes >= wanted_bytes;
            }
        }
        if old_bytes == 0 {
            continue;
        }
        let at_least = if is_partial { "at least " } else { "" };
        let advice = format!(
            "Wait for repair to delete {at_least}{} of old copies of moved objects. They stay while repair is paused, a \
             new copy is damaged or offline, the metadata's journal is behind, a restore is not confirmed, \
             or a backup in `holdfast admin metadata backups list` needs them.",
            bytes(old_bytes)
        );
        finding.next_step = match is_enough {
            true => advice,
            false => format!("{advice} That may not be enough. {}", finding.next_step),
        };
    }
}

fn concerns(subject: &Subject, drive: &Drive) -> bool {
    let is_listed = subject.nodes.contains(&drive.node) && subject.folders.contains(&drive.path);
    subject.region.as_deref() == Some(drive.region.as_str())
        && (subject.folders.is_empty() || is_listed)
}
