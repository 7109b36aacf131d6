//! Findings about drives and nodes that delay writes, as the writing processes measure them.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_types::{Drive, DriveId, DriveState};

use super::drives_subject;
use crate::findings::facts::Facts;
use crate::findings::text::{format_names, quoted};

/// The slow drives of one node.
#[derive(Default)]
struct SlowNode<'f> {
    drives: BTreeMap<DriveId, &'f Drive>,
    delay_ms: u64,
    /// The addresses of the processes that measured the delay. Empty for `serve`.
    observers: BTreeSet<&'f str>,
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let local_delays = facts.background.iter().filter(|_| !facts.is_cluster);
    let local_delays = local_delays.map(|it| (None, &it.slow_drives_ms));
    let reported = facts.online_processes().into_iter();
    let reported = reported.map(|it| (Some(&*it.admin_address), &it.storage.slow_drives_ms));
    let mut nodes: BTreeMap<&str, SlowNode<'_>> = BTreeMap::new();
    for (observer, delays_ms) in local_delays.chain(reported) {
        for drive in online_drives(facts) {
            if let Some(&delay_ms) = delays_ms.get(&drive.id) {
                let node = nodes.entry(&drive.node).or_default();
                node.drives.insert(drive.id, drive);
                node.delay_ms = node.delay_ms.max(delay_ms);
                node.observers.extend(observer);
            }
        }
    }
    nodes.values().filter_map(|it| finding(facts, it)).collect()
}

/// Returns the online drives. Drives in other states take no writes, and have their own findings.
fn online_drives(facts: &Facts) -> impl Iterator<Item = &Drive> {
    let drives = facts.drives.iter();
    drives.filter(|it| it.state == DriveState::Online)
}

fn finding(facts: &Facts, slow: &SlowNode<'_>) -> Option<Finding> {
    let first = slow.drives.values().next()?;
    let (node, delay_ms) = (&first.node, slow.delay_ms);
    let mut folders: Vec<String> = slow.drives.values().map(|it| it.path.clone()).collect();
    folders.sort();
    let observers: Vec<&str> = slow.observers.iter().copied().collect();
    let (host, source, network) = match facts.is_cluster {
        true => (
            format!(" on node {node}"),
            format!(" from {}", format_names(&observers)),
            ", and the node's load and network",
        ),
        false => Default::default(),
    };
    let on_node = online_drives(facts).filter(|it| it.node == *node).count();
    let is_whole_node_slow = facts.is_cluster && folders.len() > (on_node / 2).max(1);
    let (code, sentence_start, drain) = if is_whole_node_slow {
        folders.clear();
        let drain = format!("`holdfast admin node drain {}`", quoted(node));
        (Code::NodeSlow, format!("node {node} is"), drain)
    } else {
        let sentence_start = match folders.len() {
            1 => format!("drive {}{host} is", first.path),
            _ => format!("drives {}{host} are", format_names(&folders)),
        };
        (
            Code::DriveSlow,
            sentence_start,
            format!("`holdfast admin drive drain {}`", first.id),
        )
    };
    let finding = Finding::new(
        Warning,
        code,
        format!(
            "{sentence_start} slow: writes{source} take {delay_ms} ms longer than on other drives"
        ),
        "Writes go to other drives if those protect the object equally well. Otherwise they are delayed.",
        format!(
            "Check the disks and the kernel's log{network}. To move the data off failing hardware, run {drain}."
        ),
    );
    Some(finding.about(drives_subject(first, folders)))
}
