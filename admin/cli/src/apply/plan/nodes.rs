//! Plans the changes that make storage nodes and their drives match a cluster file.
//!
//! *Draining* moves all fragments off a drive, so that it can be removed. With `--prune`, one run
//! starts the drain, and a later run removes the empty drive. A *note* is the server's record of
//! the value that `apply` last set, such as `bucket/films/policy`. It lets `apply` detect manual
//! changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::storage::drives::{AddDrive, DriveView, SetDriveClass};
use holdfast_admin_api::storage::nodes::{AddNode, NodeView};
use holdfast_types::{DriveClass, DriveState};

use super::{
    Change, Cluster, Difference, Effect, Notes, Plan, PlanOptions, Setting, Stage, regions,
};
use crate::apply::file::{ClusterFile, NodeEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.node {
        let found = cluster.nodes.iter().find(|it| it.name == entry.name());
        match (found, regions::remote_region(entry, cluster)) {
            (None, _)
                if !options.override_manual && cluster.was_applied(&note_name(entry.name())) =>
            {
                plan.keep_manual_change(format!("node {}", entry.name()), "it was removed by hand");
            }
            (_, Some(region)) => regions::check_remote(file, entry, region, cluster, plan),
            (Some(node), None) => update_node(entry, node, cluster, options, plan),
            (None, None) => add_node(entry, plan),
        }
    }
    // A file without nodes does not manage them, so no node is pruned.
    if options.prune && !file.node.is_empty() {
        for node in cluster
            .nodes
            .iter()
            .filter(|it| !regions::is_remote(&it.name, cluster))
        {
            match file.node.iter().find(|it| it.name() == node.name) {
                Some(entry) => prune_drives(entry, cluster, options, plan),
                None => prune_node(node, cluster, options, plan),
            }
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.node {
        let Some(node) = cluster.nodes.iter().find(|it| it.name == entry.name()) else {
            continue;
        };
        notes.insert(note_name(entry.name()), String::new());
        address(entry, node).note(cluster, notes);
        for (_, _, class) in classes(entry, cluster) {
            class.note(cluster, notes);
        }
        for path in entry.drives.iter().flatten() {
            if find_drive(cluster, entry.name(), path).is_some() {
                notes.insert(drive_note_name(entry.name(), path), String::new());
            }
        }
    }
}

pub(super) fn note_name(node: &str) -> String {
    format!("node/{node}")
}

fn drive_note_name(node: &str, path: &str) -> String {
    format!("drive/{node}/{path}")
}

fn address(entry: &NodeEntry, node: &NodeView) -> Setting {
    Setting {
        note: format!("{}/address", note_name(&node.name)),
        now: node.address.clone().unwrap_or_default(),
        wanted: entry.address.clone(),
        default_value: None,
        words: None,
    }
}

/// Returns the node's drives to which the file gives a class, each with that class and its setting.
fn classes<'a>(
    entry: &'a NodeEntry,
    cluster: &'a Cluster,
) -> impl Iterator<Item = (&'a DriveView, &'a DriveClass, Setting)> {
    let node_drives = cluster.drives.iter().filter(move |drive| {
        find_drive(cluster, entry.name(), &drive.path).is_some_and(|it| it.id == drive.id)
            && is_drive_declared(entry, &drive.path)
    });
    node_drives.filter_map(move |drive| {
        let class = entry.class_of(&drive.path)?;
        let setting = Setting {
            note: format!("{}/class{}", note_name(entry.name()), drive.path),
            now: drive.class.to_string(),
            wanted: Some(class.to_string()),
            default_value: Some(DriveClass::DEFAULT.to_string()),
            words: None,
        };
        Some((drive, class, setting))
    })
}

fn set_classes(entry: &NodeEntry, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for (drive, class, setting) in classes(entry, cluster).filter(|it| !it.2.matches_file()) {
        let what = format!("drive {} of node {}", drive.path, drive.node);
        let now = &drive.class;
        if setting.may_change(cluster, options) {
            let body = SetDriveClass {
                class: class.clone(),
                force: options.force,
            };
            let description = format!("change the class of {what} from {now} to {class}");
            let request = api::SetDriveClass::new(&drive.id).with(&body);
            plan.add_change(Stage::Drive, description, request);
        } else {
            let reason = format!("its class was set by hand to {now}, but the file says {class}");
            plan.keep_manual_change(what, &reason);
        }
    }
}

fn add_node(entry: &NodeEntry, plan: &mut Plan) {
    let name = entry.name();
    let address = entry.address.as_ref();
    let at_address = address.map_or_else(String::new, |address| format!(" at {address}"));
    let zone = entry.zone.as_ref();
    let zone = zone.map_or_else(String::new, |zone| format!(" in zone {zone}"));
    let description = format!("add node {name}{at_address}{zone}");
    // A dry run can't list these drives, because only the node knows its folders.
    let drives = Difference::of_values("drives", "none", "all its folders");
    register_node(name, address, description, plan)
        .add_differences(entry.drives.is_none().then_some(drives));
}

/// Plans the request that adds a node. Repeating it is harmless: the server queries the node's
/// identity again and stores it.
fn register_node<'p>(
    node: &str,
    address: Option<&String>,
    description: String,
    plan: &'p mut Plan,
) -> &'p mut Change {
    let body = AddNode {
        name: node.to_owned(),
        address: address.cloned(),
        // The drives are added one by one after the zone has been verified.
        without_drives: true,
        moved: false,
        class: None,
    };
    plan.add_change(Stage::Node, description, api::AddNode.with(&body))
        .with_effect(Effect::Node(node.to_owned()))
}

fn update_node(
    entry: &NodeEntry,
    node: &NodeView,
    cluster: &Cluster,
    options: PlanOptions,
    plan: &mut Plan,
) {
    let name = entry.name();
    let what = format!("node {name}");
    let address = [address(entry, node)];
    if let [address] = plan.changing(&what, &address, cluster, options)[..] {
        let (now, wanted) = (&address.now, address.wanted());
        let description = format!("change the address of node {name} from {now} to {wanted}");
        register_node(name, entry.address.as_ref(), description, plan);
        return;
    }
    if let Some(zone) = entry.zone.as_ref().filter(|zone| **zone != node.zone) {
        let stored_zone = &node.zone;
        if cluster.zones_are_fresh {
            let reason = format!(
                "the node reports zone {stored_zone}, but the file says {zone}: correct the file, or `zone` in \
                 the node's configuration"
            );
            plan.add_problem(what, reason);
        } else {
            let description = format!(
                "refresh the zone of node {name}: it was {stored_zone}, and the file says {zone}"
            );
            register_node(name, node.address.as_ref(), description, plan);
        }
        return;
    }
    if !node.online {
        plan.add_problem(what, format!("it is offline: {}", node.reason));
    }
    let folders = entry.drives.as_ref().unwrap_or(&node.new_folders);
    for path in folders {
        add_drive(entry, node, path, cluster, options, plan);
    }
    set_classes(entry, cluster, options, plan);
    let node_drives = cluster.drives.iter().filter(|it| it.node == name);
    for drive in node_drives.filter(|it| is_draining(it) && is_drive_declared(entry, &it.path)) {
        // Skip a drive that was replaced by another drive in the same folder.
        if find_drive(cluster, name, &drive.path).is_some_and(|it| it.id != drive.id) {
            continue;
        }
        let what = format!("drive {} of node {name}", drive.path);
        if options.override_manual {
            let request = api::UndrainDrive::new(&drive.id).request();
            let description = format!("stop draining {what}");
            plan.add_change(Stage::Drive, description, request);
        } else {
            plan.keep_manual_change(what, "it is being drained");
        }
    }
}

fn add_drive(
    entry: &NodeEntry,
    node: &NodeView,
    path: &String,
    cluster: &Cluster,
    options: PlanOptions,
    plan: &mut Plan,
) {
    let name = entry.name();
    let what = format!("drive {path} of node {name}");
    let is_new = node.new_folders.contains(path);
    if let Some(drive) = find_drive(cluster, name, path) {
        if is_new && !is_draining(drive) {
            plan.add_problem(
                what,
                format!(
                    "the folder of drive {0} is empty: is its disk mounted? If the disk is lost, replace the \
                     drive with `holdfast admin drive replace {0} {path} --node {name}`",
                    drive.id
                ),
            );
        }
        return;
    }
    // The server would refuse the folder of a removed drive until the operator empties it.
    let was_removed = !is_new && cluster.was_applied(&drive_note_name(name, path));
    if was_removed && !options.override_manual {
        plan.keep_manual_change(what, "it was removed by hand");
        return;
    }
    if !node.online {
        return;
    }
    if !is_new && !was_removed {
        let reason = format!(
            "node {name} has no such unused folder: it must be empty, and listed under `drives` in the \
             node's configuration"
        );
        plan.add_problem(what, reason);
        return;
    }
    let body = AddDrive {
        path: path.clone(),
        node: Some(name.to_owned()),
        shared_disk: false,
        class: entry.class_of(path).cloned(),
    };
    let mut description = format!("add drive {path} on node {name}");
    description.extend(body.class.iter().map(|class| format!(" in class {class}")));
    plan.add_change(Stage::Drive, description, api::AddDrive.with(&body));
}

/// Returns the drive at `path` on `node`. If there are several, prefers a drive that is not being
/// drained.
fn find_drive<'a>(cluster: &'a Cluster, node: &str, path: &str) -> Option<&'a DriveView> {
    let drives = cluster.drives.iter();
    drives
        .filter(|it| it.node == node && it.path == path)
        .min_by_key(|it| is_draining(it))
}

fn is_draining(drive: &DriveView) -> bool {
    let is_offline = drive.state != DriveState::Online;
    drive.state == DriveState::Draining || is_offline && drive.draining.is_some()
}

fn is_drive_declared(entry: &NodeEntry, path: &String) -> bool {
    let drives = entry.drives.as_ref();
    drives.is_none_or(|drives| drives.contains(path))
}

fn prune_node(node: &NodeView, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    // A node without an address is the `holdfast serve` process itself.
    if node.address.is_none() {
        return;
    }
    let name = &node.name;
    if !options.override_manual && !cluster.was_applied(&note_name(name)) {
        plan.keep_manual_change(format!("node {name}"), "it was added by hand");
        return;
    }
    let node_drives = cluster.drives.iter().filter(|it| it.node == *name);
    if node_drives.clone().all(is_draining) {
        let description = format!("remove node {name} once it is empty");
        let request = api::RemoveNode::new(name).request();
        plan.add_change(Stage::Prune, description, request);
    } else {
        let request = api::DrainNode::new(name).request();
        plan.add_change(Stage::Prune, format!("drain node {name}"), request)
            .with_effect(Effect::Drain(node_drives.map(|it| it.id.clone()).collect()));
    }
}

/// Drains and removes the drives that the entry omits. An entry without a list of drives stands for
/// all drives.
fn prune_drives(entry: &NodeEntry, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    let name = entry.name();
    let node_drives = cluster.drives.iter().filter(|it| it.node == name);
    for drive in node_drives.filter(|it| !is_drive_declared(entry, &it.path)) {
        let what = format!("drive {} of node {name}", drive.path);
        if !options.override_manual && !cluster.was_applied(&drive_note_name(name, &drive.path)) {
            plan.keep_manual_change(what, "it was added by hand");
            continue;
        }
        if is_draining(drive) {
            let description = format!("remove {what} once it is empty");
            let request = api::RemoveDrive::new(&drive.id).request();
            plan.add_change(Stage::Prune, description, request);
        } else {
            let request = api::DrainDrive::new(&drive.id).request();
            plan.add_change(Stage::Prune, format!("drain {what}"), request)
                .with_effect(Effect::Drain(vec![drive.id.clone()]));
        }
    }
}
