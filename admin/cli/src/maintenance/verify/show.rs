//! Formats the progress and the report of a verification.
//!
//! A *blob* is the stored bytes of one PUT or part. A *finding* is one violation of an invariant.
//! It is *broken* if the store is damaged, and *degraded* if the data is readable but needs repair.
//! An *unplaced* fragment is a file on a drive that no metadata row refers to.

use std::fmt::Write as _;

use holdfast_model::verification::{Finding, Findings, Invariant, Phase, Report};

use crate::text::progress::Position;

/// Returns the progress of a verification, with its findings so far.
pub fn position(
    phase: &str,
    (done, total, is_total_estimated): (u64, u64, bool),
    (broken, degraded): (u64, u64),
) -> Position {
    let is_preparing = phase == Phase::Waiting.words();
    let step = if is_preparing { "preparing" } else { phase };
    let mut position = Position::new(step, done, total);
    let notes = [
        (is_total_estimated && total > 0).then(|| "estimated total".to_owned()),
        (broken + degraded > 0).then(|| format!("{broken} broken, {degraded} degraded")),
    ];
    position.note = Vec::from_iter(notes.into_iter().flatten()).join(", ");
    position
}

/// Formats the full report.
pub(super) fn report(report: &Report) -> String {
    let checked = &report.looked;
    let mut text = format!(
        "checked {} versions, {} blobs, {} fragments on {} drives ({})\n",
        checked.versions,
        checked.blobs,
        checked.fragments,
        report.drives.len(),
        report.depth.as_str()
    );
    if checked.hashed > 0 {
        let _ = writeln!(
            text,
            "hashed {} objects of {} bytes",
            checked.hashed, checked.hashed_bytes
        );
    }
    for (count, what) in [
        (
            checked.encrypted,
            "objects are encrypted, and were not hashed",
        ),
        (checked.unhashable, "objects have no hash to compare with"),
        (
            checked.known_unplaced,
            "fragments are being written or are scheduled for removal",
        ),
        (
            checked.young_unplaced,
            "unreferenced fragments are too recent to check",
        ),
        (
            checked.unreconciled,
            "fragments are unknown to the restored metadata, and are kept until `reconcile \
             --confirm`",
        ),
    ] {
        if count > 0 {
            let _ = writeln!(text, "{count} {what}");
        }
    }
    for drive in report.drives.iter().filter(|drive| !drive.readable) {
        let _ = writeln!(
            text,
            "drive {} at {} can't be read: {}",
            drive.drive, drive.path, drive.reason
        );
    }
    findings(&mut text, "BROKEN", &report.broken);
    findings(&mut text, "degraded", &report.degraded);
    for skipped in &report.not_checked {
        let _ = writeln!(text, "not checked: {} ({})", skipped.invariant, skipped.why);
    }
    for region in &report.other_regions {
        let _ = writeln!(
            text,
            "not checked: the drives of region {region} (repeat this command there)"
        );
    }
    let scope = match report.other_regions.is_empty() {
        true => String::new(),
        false => format!(" in region {}", report.region),
    };
    let verdict = match (report.is_clean(), report.is_whole()) {
        (_, true) => format!("clean{scope}: nothing is broken, and redundancy is full"),
        (true, _) => format!(
            "clean{scope}: nothing is broken; degraded objects are readable and need repair"
        ),
        _ => format!("NOT clean{scope}"),
    };
    let _ = writeln!(text, "{verdict}");
    text
}

fn findings(text: &mut String, label: &str, findings: &Findings) {
    for (invariant, count) in &findings.count {
        let _ = writeln!(
            text,
            "\n{label}: {invariant}, {}: {count} found",
            invariant.words()
        );
        for finding in findings_of(findings, *invariant) {
            write_finding(text, finding);
        }
        let shown = findings_of(findings, *invariant).count() as u64;
        if *count > shown {
            let _ = writeln!(text, "  ... and {} more", count - shown);
        }
    }
    if !findings.is_empty() {
        text.push('\n');
    }
}

fn findings_of(findings: &Findings, invariant: Invariant) -> impl Iterator<Item = &Finding> {
    findings
        .first
        .iter()
        .filter(move |finding| finding.invariant == invariant)
}

fn write_finding(text: &mut String, finding: &Finding) {
    let _ = writeln!(text, "  {}", finding.what);
    for object in &finding.objects {
        let version = match &object.version {
            Some(version) => format!("version {version}"),
            None => "a part of an open upload".to_owned(),
        };
        let _ = writeln!(text, "    {}/{} ({version})", object.bucket, object.key);
    }
    let ids = [
        ("blob", &finding.blob),
        ("fragment", &finding.fragment),
        ("drive", &finding.drive),
    ];
    for (name, id) in ids {
        if let Some(id) = id {
            let _ = writeln!(text, "    {name} {id}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_mentions_findings_only_if_there_are_some() {
        assert_eq!(position("versions", (50, 200, false), (0, 0)).note, "");
        assert_eq!(
            position("versions", (50, 200, true), (0, 0)).note,
            "estimated total"
        );
        let found = position("versions", (50, 200, false), (1, 2));
        assert_eq!(found.note, "1 broken, 2 degraded");
    }
}
