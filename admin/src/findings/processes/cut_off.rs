//! Findings about a gateway or worker that can't reach storage nodes which other processes reach.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. Each process lists in its heartbeat the nodes that it reaches, and those from
//! which it is cut off.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::status::cluster::ProcessStatus;
use holdfast_metadata::cluster::ClusterProcess;

use crate::findings::facts::Facts;
use crate::findings::text::format_names;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let rows = facts.online_processes();
    let finding_for_process = |process: &ProcessStatus| {
        let mut rows = rows.iter();
        let row = rows.find(|it| it.name == process.name && it.admin_address == process.address)?;
        let nodes = unreachable_nodes(facts, row);
        (process.online && !nodes.is_empty()).then(|| finding(facts, process, nodes))
    };
    let processes = facts.process_statuses();
    processes.iter().filter_map(finding_for_process).collect()
}

/// Returns whether a node that looks offline is on a machine that is known to be running. That is
/// so if one process reaches the node while another is cut off from it. It is also so if a process
/// on the node's own machine sends heartbeats but can't reach the node.
pub(crate) fn is_running_but_unreachable(facts: &Facts, node: &str) -> bool {
    /// Maximum age of the heartbeats that count. A process reports being cut off only after a
    /// longer time than this. So if a heartbeat this recent says that the node was reached, it was
    /// sent after the other process lost contact.
    const RECENT_MS: u64 = 10_000;
    let heartbeats = facts.heartbeats();
    let rows = heartbeats.iter().filter(|it| it.seen_ms_ago <= RECENT_MS);
    let recent = || rows.clone().map(|it| &it.process);
    let is_among = |nodes: &[String]| nodes.iter().any(|it| it == node);
    recent().any(|it| match is_among(&it.reaches) {
        true => recent().any(|other| is_among(&other.storage.cut_off_from)),
        false => it.storage.own_node.as_deref() == Some(node),
    })
}

/// Returns the running nodes that `process` can't reach. Offline nodes and regions are left out,
/// because they have their own findings.
fn unreachable_nodes(facts: &Facts, process: &ClusterProcess) -> Vec<String> {
    if facts.is_offline(process.region.as_ref().unwrap_or(&facts.first_region)) {
        return Vec::new();
    }
    let is_running = |name: &&String| {
        let is_online = facts.nodes.iter().any(|it| it.name == **name && it.online);
        let drive = facts.drives.iter().find(|it| it.node == **name);
        (is_online || facts.reached_by_others.contains(*name))
            && drive.is_some_and(|it| !facts.is_offline(&it.region))
    };
    let nodes = process.storage.cut_off_from.iter();
    nodes.filter(is_running).cloned().collect()
}

fn finding(facts: &Facts, process: &ProcessStatus, nodes: Vec<String>) -> Finding {
    let risks = process.roles.iter().map(|role| match role.as_str() {
        "gateway" => {
            "Its requests fail if the other nodes are not enough. A load balancer that checks \
             /healthz?balancer then uses other gateways."
        }
        _ => "Its background work can't use those drives.",
    });
    let (machine, names) = (facts.machine_of(&process.name), format_names(&nodes));
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    let finding = Finding::new(
        Warning,
        Code::ProcessCutOff,
        format!(
            "{} ({}) can't reach {noun} {names}, which other processes reach",
            facts.describe_process(&process.name),
            process.address
        ),
        risks.collect::<Vec<_>>().join(" "),
        format!(
            "Check the network between {machine} and {names} in both directions, and the process's peer credentials. \
             `holdfast admin ready` on {machine} shows the errors."
        ),
    );
    finding.about(Subject {
        process: Some(process.name.clone()),
        nodes,
        ..Subject::region(&process.region)
    })
}
