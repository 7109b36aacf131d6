//! Findings about objects that no region can serve, and about reduced redundancy in other regions.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. `redundancy.rs` reports from the census, the background count of this region's
//! blobs that lack fragments. This module uses a count over all regions, which is more exact.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::status::UnreadableView;
use holdfast_admin_api::units::count;
use holdfast_types::Region;

use crate::findings::facts::Facts;
use crate::findings::text::format_names;

/// Adds the results of the count over all regions to `findings`. Its finding about unreadable
/// objects goes first, and replaces the census's finding about unreadable blobs. It also adds
/// findings about reduced redundancy in other regions.
pub(crate) fn amend(facts: &Facts, findings: &mut Vec<Finding>) {
    let Some(counted) = facts.availability() else {
        return;
    };
    if let Some(finding) = unreadable(facts, &counted.unreadable) {
        findings.retain(|it| it.code != Code::ObjectsUnreadable);
        findings.insert(0, finding);
    }
    for (region, blobs) in &counted.at_risk {
        // Offline drives have findings of their own.
        let mut drives = facts.drives.iter().filter(|it| it.region == *region);
        if *region != facts.region && drives.all(|it| it.state.readable()) {
            findings.push(reduced_redundancy(region, *blobs));
        }
    }
}

/// Describes the effect of an offline region on reads.
pub(crate) fn read_risk_without(facts: &Facts, region: &Region) -> String {
    let only_there = format!("Objects that are stored only in {region} can't be read");
    match facts.availability().map(|it| &it.unreadable) {
        Some(found) if found.objects > 0 => format!("{only_there}."),
        Some(found) if found.is_partial => {
            format!("{only_there}. None has been found so far, but the search is not complete.")
        }
        Some(_) => format!("Every object in {region} has a copy in another region."),
        None => format!("{only_there}. They have not been counted."),
    }
}

fn unreadable(facts: &Facts, found: &UnreadableView) -> Option<Finding> {
    let (headline, regions) = (found.headline()?, facts.regions());
    let names = Vec::from_iter(&found.regions);
    let only_region = regions.iter().find(|it| names == [it.as_str()]);
    let (reason, listing) = match only_region.filter(|it| regions.len() > 1 && facts.is_offline(it))
    {
        Some(region) => (
            format!("the data is only in region {region}, which is offline"),
            format!("`holdfast admin region plan {region} --list` lists the objects."),
        ),
        None if regions.len() > 1 => (
            format!(
                "too few fragments are reachable in {}",
                format_names(&names)
            ),
            "`holdfast admin verify` there checks the affected objects.".to_owned(),
        ),
        None => (
            "too few fragments are reachable".to_owned(),
            "`holdfast admin verify` checks the affected objects.".to_owned(),
        ),
    };
    let finding = Finding::new(
        Critical,
        Code::ObjectsUnreadable,
        format!("{headline}: {reason}"),
        "Reads fail with 503. The data is lost if its fragments never return.",
        format!(
            "Bring offline drives and nodes back. Do not remove or wipe any of them. {listing}"
        ),
    );
    Some(finding.about(only_region.map(Subject::region).unwrap_or_default()))
}

fn reduced_redundancy(region: &Region, blobs: u64) -> Finding {
    let finding = Finding::new(
        Warning,
        Code::RedundancyReduced,
        format!(
            "fragments of {} in region {region} are missing or damaged",
            count(blobs, "blob")
        ),
        "They survive fewer failures there until they are repaired.",
        "Wait for repair: `holdfast admin repair status` shows it. Take no drive or node offline there meanwhile.",
    );
    finding.about(Subject::region(region))
}
