//! Findings about safe points that are late or were dropped, and about a region whose removal was
//! interrupted.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *safe point* is a bucket's newest automatic snapshot whose objects are all
//! stored in a given region. If another region is lost, the bucket can be restored to that
//! snapshot.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::duration;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;

use super::facts::Facts;
use super::history::buckets;

/// Age at which a safe point is late. Most late points are caused by a replication backlog, which
/// has its own finding.
const LATE_AFTER_MS: u64 = 3_600_000;

/// The ages of the safe points, and the points that need attention.
#[derive(Debug, Clone, Default)]
pub(crate) struct SafePointFacts {
    /// The bucket, region and age in milliseconds of each existing point.
    pub(crate) ages: Vec<(String, Region, u64)>,
    /// The same values for the late points.
    pub(crate) late: Vec<(String, Region, u64)>,
    /// The buckets with a point that was dropped for lack of space.
    pub(crate) dropped: Vec<String>,
    /// The regions for which `holdfast admin region forget`, which gives a region up for good, has
    /// begun and not finished.
    pub(crate) partly_forgotten: Vec<Region>,
}

pub(super) async fn read(metadata: Metadata) -> Result<SafePointFacts, MetadataError> {
    let mut facts = SafePointFacts::default();
    if metadata.regions().await?.is_empty() {
        return Ok(facts);
    }
    let drives = metadata.drive_records().await?.into_iter();
    for region in BTreeSet::from_iter(drives.filter_map(|it| Some(it.drive?.region))) {
        if metadata.is_partly_forgotten(&region).await? {
            facts.partly_forgotten.push(region);
        }
    }
    let now_ms = metadata.clock_status().shown_ms;
    for point in metadata.safe_points().await? {
        let age_ms = point.as_of_ms.map(|it| now_ms.saturating_sub(it));
        let labelled = age_ms.map(|it| (point.bucket.clone(), point.region.clone(), it));
        facts.ages.extend(labelled);
        // Don't count a missing or outdated point as late. Its replacement may have to wait until
        // all existing objects are copied to the region.
        let age_ms = age_ms.filter(|_| !point.is_outdated).unwrap_or(0);
        if point.dropped_ms.is_some() {
            facts.dropped.push(point.bucket);
        } else if age_ms >= LATE_AFTER_MS
            && point
                .next_since_ms
                .is_none_or(|it| it + LATE_AFTER_MS <= now_ms)
        {
            facts.late.push((point.bucket, point.region, age_ms));
        }
    }
    facts.dropped.dedup();
    Ok(facts)
}

pub(super) fn findings(points: &SafePointFacts, facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::from_iter(dropped(points));
    findings.extend(points.partly_forgotten.iter().map(partly_forgotten));
    // While any region is offline, late points are not reported: points in every region may be
    // waiting for it, and it has its own finding.
    let regions = facts.regions();
    if regions.iter().all(|it| !facts.is_offline(it)) {
        findings.extend(
            regions
                .into_iter()
                .filter_map(|region| late(points, region)),
        );
    }
    findings
}

fn partly_forgotten(region: &Region) -> Finding {
    Finding::new(
        Warning,
        Code::VersionsLost,
        format!("region {region} is only partly given up"),
        "Objects that only it had can't be read, and are not listed as lost yet.",
        format!("Unless the command is still running, repeat `holdfast admin region forget {region} --yes`."),
    )
    .about(Subject::region(region))
}

fn dropped(points: &SafePointFacts) -> Option<Finding> {
    let names = Vec::from_iter(points.dropped.iter().map(String::as_str));
    (!names.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::SafePointDropped,
            format!("a safe point of {} was dropped, to free space in a pool that refused writes", buckets(&names)),
            "If a region is lost now, such a bucket can't return to a consistent moment.",
            "Add drives or free space. A new point is taken once the pool takes writes and the point's region is online, \
             after ten minutes at the earliest. `holdfast admin replication status` shows the points.",
        )
    })
}

fn late(points: &SafePointFacts, region: &Region) -> Option<Finding> {
    let late = points.late.iter().filter(|it| it.1 == *region);
    let age = duration(late.clone().map(|it| it.2).max()? / 1000);
    let names = Vec::from_iter(late.map(|it| it.0.as_str()));
    let finding = Finding::new(
        Warning,
        Code::SafePointBehind,
        format!(
            "the safe point of {} in region {region} is up to {age} old",
            buckets(&names)
        ),
        "If another region is lost, that is the newest moment to which the whole bucket can return.",
        "`holdfast admin replication status` names the object that each point waits for. If that can't be read, \
         upload it again or delete it. If it names none, see whether \
         the worker safe-points is paused or failing: `holdfast admin worker list`.",
    );
    Some(finding.about(Subject::region(region)))
}
