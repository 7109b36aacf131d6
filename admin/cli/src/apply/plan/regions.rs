//! Plans changes to regions, and reports the parts of a cluster file that only a run in another
//! region can apply.
//!
//! The server that `apply` talks to manages only the nodes and drives of its own region, so a file
//! for several regions must be applied once in each region. Until then the remaining parts are
//! reported as problems, so that a run never succeeds while objects would lack their copies in a
//! region.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::{AddRegion, RegionView};
use holdfast_types::Region;

use super::{Cluster, Notes, Plan, PlanOptions, Stage};
use crate::apply::file::{ClusterFile, NodeEntry, PolicyEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for name in file.region.iter().map(|it| it.name()) {
        if cluster.region(name).is_some() {
            continue;
        }
        if !options.override_manual && cluster.was_applied(&note_name(name)) {
            plan.keep_manual_change(format!("region {name}"), "it was removed by hand");
        } else {
            let request = api::AddRegion.with(&AddRegion { name: name.into() });
            plan.add_change(Stage::Region, format!("add region {name}"), request);
        }
    }
    if options.prune && !file.region.is_empty() {
        let all = cluster.regions.iter().flat_map(|it| &it.regions);
        for region in all.filter(|it| !it.is_first && !is_named(file, &it.name)) {
            let reason = "it is not in the file, but `apply` never removes a region";
            plan.leave_unchanged(format!("region {}", region.name), reason);
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    let names = file.region.iter().map(|it| it.name());
    let added = names.filter(|name| cluster.region(name).is_some());
    notes.extend(added.map(|name| (note_name(name), String::new())));
}

fn note_name(region: &str) -> String {
    format!("region/{region}")
}

pub(super) fn is_named(file: &ClusterFile, region: &str) -> bool {
    file.region.iter().any(|it| it.name() == region)
}

/// Returns the node's region, or `None` if it is the region that this run talks to. If the file
/// names no region, the node's drives determine it.
pub(in crate::apply) fn remote_region<'a>(
    entry: &'a NodeEntry,
    cluster: &'a Cluster,
) -> Option<&'a str> {
    let local_region = &cluster.regions.as_ref()?.here;
    let region = entry.region.as_ref().map(Region::as_str);
    let region = region.or_else(|| other_region_of(entry.name(), cluster));
    region.filter(|region| region != local_region)
}

/// Returns whether a node has drives in another region.
pub(super) fn is_remote(node: &str, cluster: &Cluster) -> bool {
    other_region_of(node, cluster).is_some()
}

fn other_region_of<'c>(node: &str, cluster: &'c Cluster) -> Option<&'c str> {
    let all = cluster.regions.as_ref()?;
    let mut others = all.regions.iter().filter(|it| it.name != all.here);
    let found = others.find(|it| folders(it, node).is_some())?;
    Some(found.name.as_str())
}

/// Reports a node of another region that does not match the file.
pub(super) fn check_remote(
    file: &ClusterFile,
    entry: &NodeEntry,
    region: &str,
    cluster: &Cluster,
    plan: &mut Plan,
) {
    let reason = match unknown_region_error(file, region, cluster) {
        Some(reason) => reason,
        None if is_set_up(entry, region, cluster) => return,
        None => format!("it is not set up yet: {}", apply_in(region)),
    };
    plan.add_problem(format!("node {}", entry.name()), reason);
}

/// Returns the reason why a policy can't be created or changed yet, if any.
pub(super) fn obstacle(
    file: &ClusterFile,
    entry: &PolicyEntry,
    cluster: &Cluster,
) -> Option<String> {
    let full_copy_regions = entry
        .region_copies
        .iter()
        .flatten()
        .map(|it| it.region.as_str());
    let on_demand = entry.copies_on_demand.iter().flatten();
    full_copy_regions
        .chain(on_demand.map(|it| it.region.as_str()))
        .find_map(|region| {
            let is_pending = |node: &NodeEntry| {
                let has_no_drives = cluster.region(region).is_none_or(|it| it.drives == 0);
                let has_joined = cluster.nodes.iter().any(|it| it.name == node.name());
                let was_removed = cluster.was_applied(&super::nodes::note_name(node.name()));
                remote_region(node, cluster) == Some(region)
                    && (has_no_drives || !(has_joined || was_removed))
            };
            unknown_region_error(file, region, cluster).or_else(|| {
                let reason = format!(
                    "it needs the drives of region {region}: {}",
                    apply_in(region)
                );
                file.node.iter().any(is_pending).then_some(reason)
            })
        })
}

fn unknown_region_error(file: &ClusterFile, region: &str, cluster: &Cluster) -> Option<String> {
    let is_known = cluster.region(region).is_some() || is_named(file, region);
    (!is_known).then(|| {
        format!("there is no region {region}: correct the name, or add a [[region]] for it")
    })
}

const APPLY_IN: &str = "apply this file again, with --endpoint set to a gateway or worker in";

fn apply_in(region: &str) -> String {
    format!("{APPLY_IN} {region}")
}

/// Reports the items that wait for a run in another region as unchanged instead of as problems.
pub(in crate::apply) fn defer_remote(plan: &mut Plan) {
    let remote = plan
        .problems
        .extract_if(.., |it| it.reason.contains(APPLY_IN));
    plan.left.extend(remote);
}

fn is_set_up(entry: &NodeEntry, region: &str, cluster: &Cluster) -> bool {
    let Some(node) = cluster.nodes.iter().find(|it| it.name == entry.name()) else {
        return false;
    };
    let Some(region) = cluster.region(region) else {
        return false;
    };
    let has_drives = match (&entry.drives, folders(region, entry.name())) {
        (Some(wanted), found) => wanted
            .iter()
            .all(|it| found.is_some_and(|all| all.contains(it))),
        (None, found) => found.is_some(),
    };
    let classes = region.drive_classes.get(entry.name());
    let has_class = |folder: &String| {
        let class = classes
            .and_then(|it| it.get(folder))
            .cloned()
            .unwrap_or_default();
        entry.class_of(folder).is_none_or(|wanted| *wanted == class)
    };
    let listed = entry.drives.as_ref().or(folders(region, entry.name()));
    has_drives
        && listed.into_iter().flatten().all(has_class)
        && (entry.address.is_none() || entry.address == node.address)
        && entry.zone.as_ref().is_none_or(|zone| *zone == node.zone)
}

fn folders<'r>(region: &'r RegionView, node: &str) -> Option<&'r Vec<String>> {
    region.nodes.get(node)
}
