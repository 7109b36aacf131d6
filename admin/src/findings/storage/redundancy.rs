//! Findings about the stored data of this region: blobs at risk, rolled-back drives and damage.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *blob* is the stored bytes of one PUT or part. The *census* is the background
//! count of blobs that lack fragments. Its result is a [`Risk`]. A blob's *spares* are the number
//! of further fragments that it can lose and still be read.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::count;
use holdfast_metadata::objects::protection::Underprotected;
use holdfast_types::Region;
use holdfast_workers::Risk;
use holdfast_workers::healing::verify::Depth;

use crate::findings::facts::{Background, Facts};
use crate::findings::text::format_names;

const KEEP_ONLINE_ADVICE: &str = "Take no other drive or node offline meanwhile.";

pub(crate) fn findings(facts: &Facts, has_database: bool) -> Vec<Finding> {
    let Some(background) = &facts.background else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    findings.extend(damage(background));
    findings.extend(inconsistencies(facts));
    findings.extend(unchecked(facts, background));
    findings.extend(rolled_back(facts));
    findings.extend(underprotected(facts, background));
    if !facts.is_offline(&facts.region) {
        let unreadable = background
            .risk
            .as_ref()
            .and_then(|it| unreadable(facts, it));
        findings.extend(unreadable.or_else(|| census(facts, background).filter(|_| has_database)));
    }
    for finding in &mut findings {
        finding.subject.region = Some(facts.region.to_string());
    }
    findings
}

/// Describes in one or two sentences whether a region's objects can be read. It says "all" only if
/// the census is newer than every failure and nothing else prevents reads.
pub(super) fn readability(facts: &Facts, region: &Region) -> String {
    if *region != facts.region {
        if let Some(counted) = facts.availability().filter(|it| !it.unreadable.is_partial) {
            let blobs = counted.at_risk.get(region).copied().unwrap_or_default();
            return format!(
                "At risk in {region}: {}. Unreadable: {}.",
                count(blobs, "blob"),
                count(counted.unreadable.objects, "object")
            );
        }
        return format!(
            "`holdfast admin status` in region {region} shows whether its objects are readable."
        );
    }
    let Some(background) = &facts.background else {
        return "This report does not show whether all objects are readable.".to_owned();
    };
    let Some(risk) = background
        .risk
        .as_ref()
        .filter(|_| !background.is_risk_outdated)
    else {
        return "The affected objects are still being counted.".to_owned();
    };
    let can_read = facts.read_error.is_none() && facts.missing_keys.is_empty();
    let has_lost_none = facts.records.as_ref().is_ok_and(|it| it.lost_versions == 0);
    let readable = if risk.unreadable() + risk.unknown > 0 {
        return "Some objects can't be read.".to_owned();
    } else if is_census_unreliable(facts, background) {
        return "It is not known whether all objects are readable.".to_owned();
    } else if !can_read || !has_lost_none {
        "The remaining drives hold enough fragments of every blob.".to_owned()
    } else if facts.regions().len() > 1 {
        format!("All objects stored in {region} are readable.")
    } else {
        "All objects are readable.".to_owned()
    };
    match margin(risk) {
        Some(margin) => format!("{readable} {margin}"),
        None => readable,
    }
}

/// Returns whether the census may be wrong. The census trusts the metadata and the drives, which is
/// unsafe after a rollback of either or after damage was found.
fn is_census_unreliable(facts: &Facts, background: &Background) -> bool {
    let mut records = facts.records.iter();
    records.any(|it| it.reconcile_pending_since_ms.is_some() || !it.rolled_back.is_empty())
        || damage(background).is_some()
        || inconsistencies(facts).is_some()
}

/// Describes how many more drive failures the least redundant blobs survive.
fn margin(risk: &Risk) -> Option<String> {
    let (spares, blobs) = risk.at_risk_by_spares.range(0..).next()?;
    let blobs = count(*blobs, "blob");
    Some(match spares.unsigned_abs() {
        0 => format!("One more drive failure can make {blobs} unreadable."),
        spares => format!(
            "{blobs} can survive only {}.",
            count(spares.into(), "more drive failure")
        ),
    })
}

fn census(facts: &Facts, background: &Background) -> Option<Finding> {
    let mut local_drives = facts.drives.iter().filter(|it| it.region == facts.region);
    // The findings about offline drives already say what is at risk.
    let has_offline_drives = local_drives.any(|drive| !drive.state.readable());
    let blocked = background.blocked_fragments;
    let risk = background
        .risk
        .as_ref()
        .filter(|_| !background.is_risk_outdated);
    match risk {
        Some(risk) if risk.at_risk() > 0 && (blocked > 0 || !has_offline_drives) => {
            Some(reduced_redundancy(risk, blocked))
        }
        _ if has_offline_drives => None,
        Some(risk) => misplaced(risk),
        None => Some(Finding::new(
            Warning,
            Code::RedundancyUnknown,
            "redundancy is being counted after a start or a drive change",
            "It is not known yet whether every object has all its fragments.",
            format!(
                "Wait for the worker `census`: `holdfast admin worker list` shows it. {KEEP_ONLINE_ADVICE}"
            ),
        )),
    }
}

fn unreadable(facts: &Facts, risk: &Risk) -> Option<Finding> {
    let blobs = risk.unreadable() + risk.unknown;
    let consequence = match facts.regions().len() {
        1 => "Reads of their objects fail.",
        _ => "Reads of their objects fail unless another region has a copy.",
    };
    (blobs > 0).then(|| {
        Finding::new(
            Critical,
            Code::ObjectsUnreadable,
            format!("{} can't be read: too few fragments were reachable at the last count", count(blobs, "blob")),
            consequence,
            "Bring offline drives and nodes back. Do not remove or wipe any of them. `holdfast admin \
             verify` checks the affected objects.",
        )
    })
}

fn reduced_redundancy(risk: &Risk, blocked: u64) -> Finding {
    let mut cause = format!(
        "fragments of {} are missing or damaged",
        count(risk.at_risk(), "blob")
    );
    let mut next_step =
        format!("Wait for repair: `holdfast admin repair status --watch`. {KEEP_ONLINE_ADVICE}");
    if blocked > 0 {
        cause.push_str(&format!(
            ", and repair can't rebuild {}",
            count(blocked, "fragment")
        ));
        next_step =
            "Bring offline drives back, or add drives. `holdfast admin repair status` shows what \
                     blocks the repair."
                .to_owned();
    }
    let margin = margin(risk).unwrap_or_default();
    Finding::new(Warning, Code::RedundancyReduced, cause, margin, next_step)
}

fn misplaced(risk: &Risk) -> Option<Finding> {
    (risk.misplaced.blobs > 0).then(|| {
        Finding::new(
            Warning,
            Code::ObjectsMisplaced,
            format!(
                "fragments of {} are in fewer zones or nodes than they could be",
                count(risk.misplaced.blobs, "blob")
            ),
            "An outage of one zone or node can make these objects unreadable.",
            format!(
                "Wait for the worker `spread`: `holdfast admin worker list` shows it. {KEEP_ONLINE_ADVICE}"
            ),
        )
    })
}

fn underprotected(facts: &Facts, background: &Background) -> Option<Finding> {
    let found = facts.records.as_ref().ok()?.underprotected;
    let weakest = background.risk.as_ref().and_then(|it| it.weakest);
    let has_unchecked_blobs = weakest.is_some_and(|it| it.1.m() < found.unchecked_below_parity);
    let (code, cause) = match found.blobs {
        0 if !has_unchecked_blobs => return None,
        0 => (
            Code::RedundancyUnknown,
            "copies that an earlier release made are not checked yet, and may have less redundancy than their policy requires"
                .to_owned(),
        ),
        blobs => {
            let is_partial = has_unchecked_blobs || blobs >= Underprotected::MAX_COUNTED;
            let at_least = if is_partial { "at least " } else { "" };
            let blobs = count(blobs, "blob");
            (
                Code::RedundancyReduced,
                format!("objects have less redundancy than their policy requires: {at_least}{blobs} must be re-encoded"),
            )
        }
    };
    Some(Finding::new(
        Warning,
        code,
        cause,
        "Such objects can be lost in a failure that their policy survives.",
        format!(
            "Wait for the worker `re-encode`, which needs a finished upgrade and all drives of the layout: \
             `holdfast admin worker list` shows it. {KEEP_ONLINE_ADVICE}"
        ),
    ))
}

fn rolled_back(facts: &Facts) -> Option<Finding> {
    let records = facts.records.as_ref().ok()?;
    let drives = facts
        .drives
        .iter()
        .filter(|it| records.rolled_back.contains(&it.id));
    let (mut nodes, folders): (Vec<String>, Vec<String>) = drives
        .clone()
        .map(|it| (it.node.clone(), it.path.clone()))
        .unzip();
    let places: Vec<String> = drives
        .map(|it| format!("{}:{}", it.node, it.path))
        .collect();
    nodes.sort();
    nodes.dedup();
    (!places.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::DriveRolledBack,
            format!(
                "drives were rolled back to an earlier state: {}",
                format_names(&places)
            ),
            "Recent fragments may be missing there.",
            format!("Wait until the worker `inventory` has checked them. {KEEP_ONLINE_ADVICE}"),
        )
        .about(Subject {
            nodes,
            folders,
            ..Subject::default()
        })
    })
}

fn unchecked(facts: &Facts, background: &Background) -> Option<Finding> {
    let places: Vec<String> = (facts.drives.iter())
        .filter(|it| it.state.readable() && background.unchecked_drives.contains(&it.id))
        .map(|it| format!("{}:{}", it.node, it.path))
        .collect();
    (!places.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::RedundancyUnknown,
            format!("the inventory could not check the folders of {}", format_names(&places)),
            "Files may be missing there.",
            "Check these disks and the logs of their processes, then run `holdfast admin worker run inventory`.",
        )
    })
}

fn inconsistencies(facts: &Facts) -> Option<Finding> {
    let found = facts.records.as_ref().ok()?.inconsistencies;
    let flag = if found.depth == Depth::Deep {
        " --deep"
    } else {
        ""
    };
    (found.count > 0).then(|| {
        Finding::new(
            Critical,
            Code::DataDamaged,
            format!("a verification found {} that repair can't fix", count(found.count, "broken item")),
            "Some metadata is inconsistent, or objects do not match their hashes. Reads of these objects may fail.",
            format!("`holdfast admin verify{flag}` names the items, and clears this finding once it finds none."),
        )
    })
}

fn damage(background: &Background) -> Option<Finding> {
    let (parity, writes) = (background.wrong_parity, background.damaged_writes);
    (parity + writes > 0).then(|| {
        Finding::new(
            Critical,
            Code::DataDamaged,
            format!(
                "background checks found {} with wrong parity and {} since this process started",
                count(parity, "blob"),
                count(writes, "damaged write")
            ),
            "Data that is rebuilt from wrong parity would be wrong. Faulty memory or disks can cause both.",
            "The log names the blobs. Run `holdfast admin verify`, and remove no drive until it is clean.",
        )
    })
}
