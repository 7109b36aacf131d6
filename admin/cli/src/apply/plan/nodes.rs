//! Plans changes to nodes and their drives.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::storage::drives::{AddDrive, DriveView, SetDriveClass};
use holdfast_admin_api::storage::nodes::{AddNode, NodeView};
use holdfast_types::{DriveClass, DriveState};

use super::{Allowed, Change, Cluster, Notes, Plan, Setting, Stage, change, regions};
use crate::apply::file::{ClusterFile, NodeEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    for entry in &file.node {
        let found = cluster.nodes.iter().find(|it| it.name == entry.name());
        match (found, regions::remote_region(entry, cluster)) {
            (None, _) if !allowed.by_hand && cluster.was_applied(&note_of(entry.name())) => {
                plan.leave_by_hand(format!("node {}", entry.name()), "it was removed by hand");
            }
            (_, Some(region)) => regions::check_remote(file, entry, region, cluster, plan),
            (Some(node), None) => keep(entry, node, cluster, allowed, plan),
            (None, None) => plan.changes.push(join(entry)),
        }
    }
    // A file without nodes does not manage them, so no node is pruned.
    if allowed.prune && !file.node.is_empty() {
        for node in cluster
            .nodes
            .iter()
            .filter(|it| !regions::is_remote(&it.name, cluster))
        {
            match file.node.iter().find(|it| it.name() == node.name) {
                Some(entry) => prune_drives(entry, cluster, allowed, plan),
                None => prune_node(node, cluster, allowed, plan),
            }
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.node {
        let Some(node) = cluster.nodes.iter().find(|it| it.name == entry.name()) else {
            continue;
        };
        notes.insert(note_of(entry.name()), String::new());
        address(entry, node).note(cluster, notes);
        for (_, _, class) in classes(entry, cluster) {
            class.note(cluster, notes);
        }
        for path in entry.drives.iter().flatten() {
            if at(cluster, entry.name(), path).is_some() {
                notes.insert(note_of_drive(entry.name(), path), String::new());
            }
        }
    }
}

pub(super) fn note_of(node: &str) -> String {
    format!("node/{node}")
}

fn note_of_drive(node: &str, path: &str) -> String {
    format!("drive/{node}/{path}")
}

fn address(entry: &NodeEntry, node: &NodeView) -> Setting {
    Setting {
        note: format!("{}/address", note_of(&node.name)),
        now: node.address.clone().unwrap_or_default(),
        wanted: entry.address.clone(),
        untouched: None,
    }
}

/// Returns the node's drives to which the file gives a class, each with that class and its setting.
fn classes<'a>(
    entry: &'a NodeEntry,
    cluster: &'a Cluster,
) -> impl Iterator<Item = (&'a DriveView, &'a DriveClass, Setting)> {
    let own = cluster.drives.iter().filter(move |drive| {
        at(cluster, entry.name(), &drive.path).is_some_and(|it| it.id == drive.id)
            && is_named(entry, &drive.path)
    });
    own.filter_map(move |drive| {
        let class = entry.class_of(&drive.path)?;
        let setting = Setting {
            note: format!("{}/class{}", note_of(entry.name()), drive.path),
            now: drive.class.to_string(),
            wanted: Some(class.to_string()),
            untouched: Some(DriveClass::DEFAULT.to_string()),
        };
        Some((drive, class, setting))
    })
}

fn set_classes(entry: &NodeEntry, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    for (drive, class, setting) in classes(entry, cluster).filter(|it| !it.2.is_as_wanted()) {
        let what = format!("drive {} of node {}", drive.path, drive.node);
        let now = &drive.class;
        if setting.may_change(cluster, allowed) {
            let body = SetDriveClass {
                class: class.clone(),
                force: allowed.force,
            };
            let words = format!("change the class of {what} from {now} to {class}");
            let request = api::SetDriveClass::new(&drive.id).with(&body);
            plan.changes.push(change(Stage::Drive, words, request));
        } else {
            let reason = format!("its class was set by hand to {now}, but the file says {class}");
            plan.leave_by_hand(what, &reason);
        }
    }
}

fn join(entry: &NodeEntry) -> Change {
    let name = entry.name();
    let drives = match &entry.drives {
        None => "all its folders".to_owned(),
        Some(drives) if drives.is_empty() => "none of its folders".to_owned(),
        Some(drives) => drives.join(", "),
    };
    let address = entry.address.as_ref();
    let at = address.map_or_else(String::new, |address| format!(" at {address}"));
    let zone = entry.zone.as_ref();
    let zone = zone.map_or_else(String::new, |zone| format!(" in zone {zone}"));
    Change {
        then: format!(", with {drives} as drives"),
        ..ask(name, address, format!("add node {name}{at}{zone}"))
    }
}

/// Builds the request that adds a node. Repeating it is harmless: the server queries the node's
/// identity again and stores it.
fn ask(node: &str, address: Option<&String>, words: String) -> Change {
    let body = AddNode {
        name: node.to_owned(),
        address: address.cloned(),
        // The drives are added one by one after the zone has been verified.
        without_drives: true,
        moved: false,
        class: None,
    };
    change(Stage::Node, words, api::AddNode.with(&body))
}

fn keep(entry: &NodeEntry, node: &NodeView, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    let name = entry.name();
    let what = format!("node {name}");
    let address = [address(entry, node)];
    if let [address] = plan.changing(&what, &address, cluster, allowed)[..] {
        let (now, wanted) = (&address.now, address.wanted());
        let words = format!("change the address of node {name} from {now} to {wanted}");
        plan.changes.push(ask(name, entry.address.as_ref(), words));
        return;
    }
    if let Some(zone) = entry.zone.as_ref().filter(|zone| **zone != node.zone) {
        let known = &node.zone;
        if cluster.zones_are_fresh {
            let reason = format!(
                "the node reports zone {known}, but the file says {zone}: correct the file, or `zone` in \
                 the node's configuration"
            );
            plan.warn(what, reason);
        } else {
            let words = format!(
                "refresh the zone of node {name}: it was {known}, and the file says {zone}"
            );
            plan.changes.push(ask(name, node.address.as_ref(), words));
        }
        return;
    }
    if !node.online {
        plan.warn(what, format!("it is offline: {}", node.reason));
    }
    let folders = entry.drives.as_ref().unwrap_or(&node.new_folders);
    for path in folders {
        add_drive(entry, node, path, cluster, allowed, plan);
    }
    set_classes(entry, cluster, allowed, plan);
    let own = cluster.drives.iter().filter(|it| it.node == name);
    for drive in own.filter(|it| is_leaving(it) && is_named(entry, &it.path)) {
        // Skip a drive that was replaced by another drive in the same folder.
        if at(cluster, name, &drive.path).is_some_and(|it| it.id != drive.id) {
            continue;
        }
        let what = format!("drive {} of node {name}", drive.path);
        if allowed.by_hand {
            let request = api::UndrainDrive::new(&drive.id).request();
            let words = format!("stop draining {what}");
            let undrain = change(Stage::Drive, words, request);
            plan.changes.push(undrain);
        } else {
            plan.leave_by_hand(what, "it is being drained");
        }
    }
}

fn add_drive(
    entry: &NodeEntry,
    node: &NodeView,
    path: &String,
    cluster: &Cluster,
    allowed: Allowed,
    plan: &mut Plan,
) {
    let name = entry.name();
    let what = format!("drive {path} of node {name}");
    let is_new = node.new_folders.contains(path);
    if let Some(drive) = at(cluster, name, path) {
        if is_new && !is_leaving(drive) {
            plan.warn(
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
    let was_removed = !is_new && cluster.was_applied(&note_of_drive(name, path));
    if was_removed && !allowed.by_hand {
        plan.leave_by_hand(what, "it was removed by hand");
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
        plan.warn(what, reason);
        return;
    }
    let body = AddDrive {
        path: path.clone(),
        node: Some(name.to_owned()),
        shared_disk: false,
        class: entry.class_of(path).cloned(),
    };
    let mut words = format!("add drive {path} on node {name}");
    words.extend(body.class.iter().map(|class| format!(" in class {class}")));
    let add = change(Stage::Drive, words, api::AddDrive.with(&body));
    plan.changes.push(add);
}

/// Returns the drive at `path` on `node`. If there are several, prefers a drive that is not being
/// drained.
fn at<'a>(cluster: &'a Cluster, node: &str, path: &str) -> Option<&'a DriveView> {
    let drives = cluster.drives.iter();
    drives
        .filter(|it| it.node == node && it.path == path)
        .min_by_key(|it| is_leaving(it))
}

fn is_leaving(drive: &DriveView) -> bool {
    let is_away = drive.state != DriveState::Online;
    drive.state == DriveState::Draining || is_away && drive.draining.is_some()
}

fn is_named(entry: &NodeEntry, path: &String) -> bool {
    let drives = entry.drives.as_ref();
    drives.is_none_or(|drives| drives.contains(path))
}

fn prune_node(node: &NodeView, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    // A node without an address is the `holdfast serve` process itself.
    if node.address.is_none() {
        return;
    }
    let name = &node.name;
    if !allowed.by_hand && !cluster.was_applied(&note_of(name)) {
        plan.leave_by_hand(format!("node {name}"), "it was added by hand");
        return;
    }
    let mut own = cluster.drives.iter().filter(|it| it.node == *name);
    plan.changes.push(if own.all(is_leaving) {
        let words = format!("remove node {name} once it is empty");
        change(Stage::Prune, words, api::RemoveNode::new(name).request())
    } else {
        let words = format!("drain node {name}");
        change(Stage::Prune, words, api::DrainNode::new(name).request())
    });
}

/// Drains and removes the drives that the entry omits. An entry without a list of drives stands for
/// all drives.
fn prune_drives(entry: &NodeEntry, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    let name = entry.name();
    let own = cluster.drives.iter().filter(|it| it.node == name);
    for drive in own.filter(|it| !is_named(entry, &it.path)) {
        let what = format!("drive {} of node {name}", drive.path);
        if !allowed.by_hand && !cluster.was_applied(&note_of_drive(name, &drive.path)) {
            plan.leave_by_hand(what, "it was added by hand");
            continue;
        }
        plan.changes.push(if is_leaving(drive) {
            let words = format!("remove {what} once it is empty");
            change(
                Stage::Prune,
                words,
                api::RemoveDrive::new(&drive.id).request(),
            )
        } else {
            let words = format!("drain {what}");
            change(
                Stage::Prune,
                words,
                api::DrainDrive::new(&drive.id).request(),
            )
        });
    }
}
