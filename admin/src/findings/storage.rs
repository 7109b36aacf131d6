//! Findings about zones, nodes, drives and their space.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. Drives of one node with the same problem share a finding.

pub(crate) mod availability;
pub(crate) mod old_copies;
pub(crate) mod redundancy;
pub(crate) mod repair_timer;
pub(crate) mod replaced_drives;
pub(crate) mod slow_drives;

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::{Critical, Info, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::status::cluster::NodeStatus;
use holdfast_admin_api::units::{bytes, duration};
use holdfast_types::{Drive, DriveState, Region};

use super::facts::Facts;
use super::processes::cut_off::is_running_but_unreachable;
use super::runbooks::runbook;
use super::text::{format_names, quoted};
use redundancy::readability;

/// Space is low when less than this fraction of a drive is free: one tenth.
pub(super) const LOW_SPACE_DIVISOR: u64 = 10;

/// A problem with a drive on a node that responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DriveProblem {
    Missing,
    Faulty,
    NotResponding,
    Failed,
    Damaged,
    Full,
    NoInodes,
    NearlyFull,
    LowInodes,
    Draining,
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for region in facts.regions() {
        if !facts.is_offline(region) {
            findings.extend(offline_nodes(facts, region));
        }
    }
    let without_region = facts
        .nodes
        .iter()
        .filter(|it| !it.online && it.region.is_none());
    findings.extend(without_region.map(empty_node));
    findings.extend(drives(facts));
    findings.extend(facts.drive_conflicts.iter().map(|conflict| {
        Finding::new(
            Warning,
            Code::DriveConflict,
            conflict,
            "Only the drive on the recorded node is used.",
            "`holdfast admin node list` shows both nodes. Unmount the disk if it is a copy.",
        )
    }));
    findings.extend(writes(facts));
    findings
}

fn offline_nodes(facts: &Facts, region: &Region) -> Vec<Finding> {
    let mut zones: BTreeMap<&str, Vec<&NodeStatus>> = BTreeMap::new();
    for node in facts
        .nodes_in(region)
        .into_iter()
        .filter(|it| it.drives > 0)
    {
        let zone = node.zone.as_deref().unwrap_or_default();
        zones.entry(zone).or_default().push(node);
    }
    let mut findings = Vec::new();
    for (zone, nodes) in &zones {
        if zones.len() > 1 && nodes.iter().all(|node| !node.online) {
            findings.push(outage(facts, region, zone, nodes, Code::ZoneOffline));
        } else {
            let offline = nodes.iter().filter(|node| !node.online);
            findings
                .extend(offline.map(|it| outage(facts, region, zone, &[it], Code::NodeOffline)));
        }
    }
    findings
}

/// Builds the finding for an offline zone or node. `nodes` must not be empty.
fn outage(
    facts: &Facts,
    region: &Region,
    zone: &str,
    nodes: &[&NodeStatus],
    code: Code,
) -> Finding {
    let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
    let (node_list, first, place) = (
        format_names(&names),
        &nodes[0],
        region_suffix(facts, region),
    );
    let is_zone = code == Code::ZoneOffline;
    let cause = match is_zone {
        true => format!(
            "zone {zone}{place} is offline ({node_list}): {}",
            first.reason
        ),
        false => format!(
            "node {node_list} in zone {zone}{place} is offline: {}",
            first.reason
        ),
    };
    let drives = facts.drives.iter().filter(|it| names.contains(&it.node));
    let repair = match names.iter().any(|it| facts.reached_by_others.contains(it)) {
        true => " Other processes recently reached it; repair waits while they do.".to_owned(),
        false => repair_start_note(facts, &drives.collect::<Vec<_>>(), is_zone),
    };
    let drain = format!("`holdfast admin node drain {}`", quoted(&first.name));
    let is_cut_off = names.iter().all(|it| is_running_but_unreachable(facts, it));
    let next_step = match names.len() {
        _ if is_cut_off => format!(
            "Holdfast still runs on {node_list}, so don't drain or replace it. Check the network to {node_list}, the firewall and the \
             peer credentials there, and that it listens on the address that `holdfast admin node list` shows."
        ),
        1 => format!(
            "Start {node_list}, or restore the network to it. If it is gone for good, add a replacement with \
             `holdfast admin node add NAME --address HOST:PORT`, then run {drain} to rebuild its data now."
        ),
        _ => format!(
            "Start {node_list}, or restore the network to them. If they are gone for good, add replacements \
             with `holdfast admin node add NAME --address HOST:PORT`, then run {drain} (and the same for the others) to \
             rebuild their data now."
        ),
    };
    let risk = format!("{}{repair}", readability(facts, region));
    let mut finding = Finding::new(Warning, code, cause, risk, next_step);
    finding.runbook = is_cut_off.then(|| runbook(Code::ProcessCutOff).to_owned());
    finding.about(Subject {
        zone: Some(zone.to_owned()),
        nodes: names,
        ..Subject::region(region)
    })
}

fn empty_node(node: &NodeStatus) -> Finding {
    let name = &node.name;
    let finding = Finding::new(
        Warning,
        Code::NodeOffline,
        format!("node {name} is offline: {}", node.reason),
        "It has no drives, so no data is affected.",
        format!(
            "Start it, or run `holdfast admin node remove {}`.",
            quoted(name)
        ),
    );
    finding.about(Subject {
        nodes: vec![name.clone()],
        ..Subject::default()
    })
}

/// Returns one finding for each group of drives on a node that have the same problem.
fn drives(facts: &Facts) -> Vec<Finding> {
    let is_offline = |name: &str| facts.nodes.iter().any(|it| it.name == name && !it.online);
    let mut groups: BTreeMap<(DriveProblem, &str), Vec<&Drive>> = BTreeMap::new();
    for drive in facts.drives.iter().filter(|it| !is_offline(&it.node)) {
        let damage = drive.is_damaged().then_some(DriveProblem::Damaged);
        let is_low = drive.reason.starts_with(Drive::LOW_INODES);
        let inodes =
            (is_low && drive.state == DriveState::Online).then_some(DriveProblem::LowInodes);
        for problem in [damage, inodes, DriveProblem::of(drive)]
            .into_iter()
            .flatten()
        {
            groups
                .entry((problem, &drive.node))
                .or_default()
                .push(drive);
        }
    }
    let groups = groups.into_iter().map(|((problem, _), mut drives)| {
        // The next step names the first drive. Sort those that are already being replaced last.
        drives.sort_by_key(|drive| (is_draining(facts, drive), &drive.path));
        drive_group(facts, problem, &drives)
    });
    groups.collect()
}

impl DriveProblem {
    fn of(drive: &Drive) -> Option<Self> {
        match drive.state {
            DriveState::Missing => Some(Self::Missing),
            DriveState::Faulty => Some(Self::Faulty),
            DriveState::NotResponding => Some(Self::NotResponding),
            DriveState::ReadOnly if drive.reason == Drive::NO_INODES => Some(Self::NoInodes),
            DriveState::ReadOnly if drive.is_full() => Some(Self::Full),
            DriveState::ReadOnly => Some(Self::Failed),
            DriveState::Draining => Some(Self::Draining),
            DriveState::Online => (drive.free_bytes < drive.capacity_bytes / LOW_SPACE_DIVISOR)
                .then_some(Self::NearlyFull),
        }
    }
}

/// Builds the finding for drives with the same problem. `drives` must not be empty.
fn drive_group(facts: &Facts, problem: DriveProblem, drives: &[&Drive]) -> Finding {
    let first = drives[0];
    let folders: Vec<String> = drives.iter().map(|drive| drive.path.clone()).collect();
    let (host, node_option) = match facts.is_cluster {
        true => (
            format!(
                " on node {}{}",
                first.node,
                region_suffix(facts, &first.region)
            ),
            format!(" --node {}", quoted(&first.node)),
        ),
        false => Default::default(),
    };
    let (sentence_start, other_drives_advice) = match drives.len() {
        1 => (format!("drive {}{host} is", first.path), ""),
        _ => (
            format!("drives {}{host} are", format_names(&folders)),
            " Do the same for the other drives.",
        ),
    };
    let state = format!("{sentence_start} {}: {}", first.state, first.reason);
    let path_rule = match facts.is_cluster {
        true => " PATH must be among the drives in the node's configuration.",
        false => "",
    };
    let replace = format!(
        "mount an empty one, give it to the user that runs Holdfast, and run \
         `holdfast admin drive replace {} PATH{node_option}`.{path_rule}{other_drives_advice}",
        first.id
    );
    let add_drive_advice = format!(
        "Add a drive with `holdfast admin drive add PATH{node_option}`, or free space.{path_rule}"
    );
    let add_inodes_advice = format!(
        "Delete files or grow the file system to get more inodes, or add a drive with \
         `holdfast admin drive add PATH{node_option}`.{path_rule}"
    );
    let offline = |first_step: &str| {
        let (repair, next_step) = match drives.iter().all(|it| is_draining(facts, it)) {
            true => (
                String::new(),
                "Its data is being rebuilt on other drives. `holdfast admin drive list` shows the progress."
                    .to_owned(),
            ),
            false => (
                repair_start_note(facts, drives, false),
                format!("{first_step} If the disk is dead, {replace}"),
            ),
        };
        let risk = format!("{}{repair}", readability(facts, &first.region));
        Finding::new(Warning, Code::DriveOffline, &state, risk, next_step)
    };
    let no_writes_risk = "Stored data can be read, but no new data is written there.";
    let finding = match problem {
        DriveProblem::Missing => offline("Mount the disk again."),
        DriveProblem::Faulty if first.reason.starts_with("foreign") => offline(
            "Another drive is mounted there. Put each disk back at its own path, and wipe none.",
        ),
        DriveProblem::Faulty | DriveProblem::NotResponding => {
            offline("Check the disk, its cable and the kernel's log.")
        }
        DriveProblem::Failed => {
            let next_step = format!(
                "Check the kernel's log. If the disk is healthy, restart its process. If not, {replace}"
            );
            Finding::new(
                Warning,
                Code::DriveReadOnly,
                &state,
                no_writes_risk,
                next_step,
            )
        }
        DriveProblem::Damaged => Finding::new(
            Warning,
            Code::DriveDamaged,
            format!("{sentence_start} {}", first.reason),
            "More of its data may be lost. New data goes to other drives where that costs no protection.",
            format!(
                "Run `holdfast admin worker run scrub` and `holdfast admin worker run inventory` to find \
                 all damage, and check the kernel's log. If the disk is healthy, restart its process \
                 after the repair. If not, {replace}"
            ),
        ),
        DriveProblem::Full => Finding::new(
            Warning,
            Code::SpaceLow,
            &state,
            no_writes_risk,
            add_drive_advice,
        ),
        DriveProblem::NoInodes => Finding::new(
            Warning,
            Code::SpaceLow,
            &state,
            no_writes_risk,
            add_inodes_advice,
        ),
        DriveProblem::LowInodes => Finding::new(
            Warning,
            Code::InodesLow,
            format!("{sentence_start} {}", first.reason),
            "A drive without inodes accepts no writes, however many bytes are free.",
            add_inodes_advice,
        ),
        DriveProblem::NearlyFull => {
            let (free, capacity) = (bytes(first.free_bytes), bytes(first.capacity_bytes));
            let cause = format!("{sentence_start} nearly full: {free} of {capacity} free");
            let risk = "A full drive accepts no writes. Writes fail when too few drives are left.";
            Finding::new(Warning, Code::SpaceLow, cause, risk, add_drive_advice)
        }
        DriveProblem::Draining => Finding::new(
            Info,
            Code::DriveDraining,
            format!("{sentence_start} draining"),
            no_writes_risk,
            format!(
                "When `holdfast admin drive list` shows the drive as empty, run `holdfast admin drive \
                 remove {}`.{other_drives_advice}",
                first.id
            ),
        ),
    };
    finding.about(drives_subject(first, folders))
}

/// Returns the subject for `folders` on the node that has `drive`.
fn drives_subject(drive: &Drive, folders: Vec<String>) -> Subject {
    Subject {
        zone: Some(drive.zone.clone()),
        nodes: vec![drive.node.clone()],
        folders,
        ..Subject::region(&drive.region)
    }
}

/// Returns whether the metadata records the drive as draining, which an offline drive's state does not show.
fn is_draining(facts: &Facts, drive: &Drive) -> bool {
    let mut records = facts.records.iter();
    records.any(|it| it.draining.contains(&drive.id))
}

/// Returns a sentence, with a leading space, on when repair starts. It is empty if this process
/// does not know.
fn repair_start_note(facts: &Facts, drives: &[&Drive], is_zone: bool) -> String {
    let is_local_region = drives.iter().all(|drive| drive.region == facts.region);
    let Some(background) = facts
        .background
        .as_ref()
        .filter(|_| is_local_region && !facts.is_journal_stopped())
    else {
        return String::new();
    };
    let delay = match is_zone {
        true => background
            .zone_gone_seconds
            .max(background.drive_gone_seconds),
        false => background.drive_gone_seconds,
    };
    let offline = drives
        .iter()
        .filter_map(|it| background.offline_seconds.get(&it.id));
    match delay.saturating_sub(offline.copied().max().unwrap_or_default()) {
        0 => " Repair is due: `holdfast admin repair status` shows its progress.".to_owned(),
        left => format!(
            " Repair starts in about {}, if other drives can take the data.",
            duration(left)
        ),
    }
}

/// Reports the storage policies that can't accept writes. A policy that is blocked by an offline
/// region is left out, because that region's finding names it.
fn writes(facts: &Facts) -> Option<Finding> {
    if facts.is_offline(&facts.region) {
        return None;
    }
    let writability = &facts.writability;
    let has_offline_region = facts.regions().into_iter().any(|it| facts.is_offline(it));
    let is_reported =
        |it: &&String| has_offline_region && writability.waiting_for_regions.contains(it);
    let reasons = writability.reasons.iter().filter(|it| !is_reported(it));
    let reasons: Vec<&str> = reasons.map(String::as_str).collect();
    if reasons.is_empty() {
        return None;
    }
    let is_blocked = !has_offline_region && !writability.waiting_for_regions.is_empty();
    let (severity, code, risk) = match !writability.is_writable || is_blocked {
        true => (
            Critical,
            Code::WritesUnavailable,
            "Uploads that use these policies fail with 503.",
        ),
        false => (
            Warning,
            Code::PolicyUnwritable,
            "No bucket here uses these policies. Uploads that name one as their storage class fail.",
        ),
    };
    let next_step = match facts.is_cluster {
        true if facts.nodes.is_empty() => {
            "Add the storage nodes with `holdfast admin node add NAME --address HOST:PORT`. If this empty database replaces a lost one, \
             follow \"Rebuild PostgreSQL from the drives\" in the manual instead."
        }
        true => {
            "Bring offline drives back, free space, or add a node with `holdfast admin node add NAME --address HOST:PORT`."
        }
        false => {
            "Bring offline drives back, free space, or add a drive with `holdfast admin drive add PATH`."
        }
    };
    let cause = format!("writes can't be placed: {}", reasons.join("; "));
    Some(Finding::new(severity, code, cause, risk, next_step).about(Subject::region(&facts.region)))
}

/// Returns ` of region NAME`, or an empty string for this process's region.
fn region_suffix(facts: &Facts, region: &Region) -> String {
    match *region == facts.region {
        true => String::new(),
        false => format!(" of region {region}"),
    }
}
