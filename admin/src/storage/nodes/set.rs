//! Adds, drains and removes the storage nodes of a cluster.
//!
//! The metadata records each node's name, address and zone. Draining a node drains all its drives,
//! which moves their fragments elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_admin_api::storage::drives::AddDrive;
use holdfast_admin_api::storage::nodes::{
    AddNode, AddedNodeView, EMPTY_DATABASE, FOREIGN_DRIVES, NodeView,
};
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::StorageNode;
use holdfast_metadata::cluster::drives::{DriveDuty, DriveRecord};
use holdfast_remote::{Member, NodeAddress, NodeView as NodeReport, RemoteStore};
use holdfast_types::{ClusterId, Drive, DriveId, DriveState, FragmentStore as _, Region};
use holdfast_workers::read_members;

use super::ownership::{MoveConfirmation, moved_drives};
use crate::maintenance::control::Maintenance;
use crate::maintenance::orders::{CommandError, RemovalMode};
use crate::storage::drives::set::failed;

/// The set of storage nodes.
pub struct NodeSet {
    /// The metadata, which records the nodes.
    pub metadata: Metadata,
    /// The client of the nodes.
    pub store: RemoteStore,
    /// The cluster that the nodes belong to.
    pub cluster: ClusterId,
    /// The region that the nodes must be in.
    pub region: Region,
    /// The store's first region, which is the default for processes that name no region.
    pub first_region: Region,
    /// Background maintenance, which adds and removes the nodes' drives.
    pub maintenance_control: Arc<Maintenance>,
}

pub(super) fn node_view(name: String, zone: String, drives: &[Drive]) -> NodeView {
    let count = |state| drives.iter().filter(|drive| drive.state == state).count() as u64;
    NodeView {
        name,
        zone,
        region: drives.first().map(|drive| drive.region.to_string()),
        address: None,
        online: false,
        reason: String::new(),
        version: None,
        drives: drives.len() as u64,
        drives_online: count(DriveState::Online),
        drives_draining: count(DriveState::Draining),
        drives_empty: 0,
        new_folders: Vec::new(),
    }
}

impl NodeSet {
    pub(super) async fn list(&self) -> Result<Vec<NodeView>, CommandError> {
        self.maintenance_control.drives.host.reload().await;
        let recorded = self.metadata.nodes().await.map_err(failed)?;
        let records = self.metadata.drive_records().await.map_err(failed)?;
        let drives = self.store.drives();
        let conflicts = self.store.conflicts();
        let draining = self.maintenance_control.draining().await;
        let is_empty = |drive: &&Drive| draining.get(&drive.id).is_some_and(|it| it.drained);
        let mut reported: BTreeMap<String, _> = self
            .store
            .nodes()
            .into_iter()
            .map(|(member, view)| (member.name, view.map_err(|it| it.to_string())))
            .collect();
        let view = |node: StorageNode| {
            let node_drives: Vec<Drive> = drives
                .iter()
                .filter(|drive| drive.node == node.name)
                .cloned()
                .collect();
            let reported = reported
                .remove(&node.name)
                .unwrap_or_else(|| Err("it has not been contacted yet".to_owned()));
            let mut view = node_view(node.name, node.zone, &node_drives);
            view.address = Some(node.address);
            view.drives_empty = node_drives.iter().filter(is_empty).count() as u64;
            match reported {
                Ok(reported) => {
                    view.online = true;
                    view.region = Some(reported.region.to_string());
                    view.new_folders = new_folders(&reported, &records);
                    view.version = Some(reported.version);
                    let copies = conflicts.iter().filter(|it| it.shown.node == view.name);
                    let foreign = reported.unopened.iter().map(|it| {
                        let kind = match reported.cluster == Some(it.cluster) {
                            true => format!("second copy of drive {}", it.drive),
                            false => format!("drive of cluster {}", it.cluster),
                        };
                        format!("{} is a {kind} and is not used", it.path)
                    });
                    let problems: Vec<String> =
                        copies.map(ToString::to_string).chain(foreign).collect();
                    view.reason = problems.join("; ");
                }
                Err(reason) => view.reason = reason,
            }
            view
        };
        Ok(recorded.into_iter().map(view).collect())
    }

    pub(super) async fn add(&self, request: &AddNode) -> Result<AddedNodeView, CommandError> {
        let address = request.address.as_ref().unwrap_or(&request.name);
        let address: NodeAddress = address.parse().map_err(invalid)?;
        let member = Member {
            name: request.name.clone(),
            address: address.clone(),
        };
        let found = self.store.ask(&member).await.map_err(failed)?;
        if found.region != self.region {
            return Err(CommandError::Conflict(format!(
                "node {} is in region {}, but this worker is in {}: send the request to a worker \
                 there, or correct this worker's cluster.region",
                found.node, found.region, self.region
            )));
        }
        if let Some(cluster) = found.cluster.filter(|cluster| *cluster != self.cluster) {
            self.metadata
                .note_used_node(&found.node)
                .await
                .map_err(failed)?;
            let used = self.metadata.used_node().await.map_err(failed)?;
            let empty = used.map_or("", |_| EMPTY_DATABASE);
            return Err(CommandError::Conflict(format!(
                "{empty}node {} {FOREIGN_DRIVES}, {cluster}. If the database of that cluster was lost, rebuild it from \
                 the drives with `holdfast admin metadata recover-backup` and `metadata restore`",
                found.node
            )));
        }
        // The database is empty, but another node's drives have been used, so the database may have
        // been lost. Refuse this node. With it the empty store would start to serve clients, and
        // its drives would be formatted for the wrong cluster.
        let used = self.metadata.used_node().await.map_err(failed)?;
        if let Some(used) = used.filter(|it| *it != found.node) {
            return Err(CommandError::Conflict(format!(
                "{EMPTY_DATABASE}node {used} {FOREIGN_DRIVES}. If its database was lost, rebuild it with `holdfast \
                 admin metadata recover-backup` and `metadata restore`. For a new cluster, add {used} first with other drives, \
                 or create the database again and leave {used} out"
            )));
        }
        let known = self.metadata.nodes().await.map_err(failed)?;
        if let Some(other) = known
            .iter()
            .find(|node| node.name == found.node && node.address != address.to_string())
            && let Ok(other_address) = other.address.parse()
            && let Ok(same_name) = self
                .store
                .ask(&Member {
                    name: found.node.clone(),
                    address: other_address,
                })
                .await
            // It is the same node if both addresses lead to one process.
            && same_name.session != found.session
        {
            return Err(CommandError::Conflict(format!(
                "a node {} already exists at {}: give this one another name (storage_node.node)",
                found.node, other.address
            )));
        }
        let confirmation = match request.moved {
            true => MoveConfirmation::Confirmed,
            false => MoveConfirmation::Unconfirmed,
        };
        self.maintenance_control.drives.host.reload().await;
        let moved = moved_drives(&self.metadata, &self.store, &found.drives, confirmation).await?;
        let node = StorageNode {
            name: found.node.clone(),
            address: address.to_string(),
            zone: found.zone.clone(),
            added_ms: self.maintenance_control.clock.now_ms(),
        };
        self.metadata.put_node(node).await.map_err(failed)?;
        self.metadata
            .forget_used_node(&found.node)
            .await
            .map_err(failed)?;
        if !moved.is_empty() {
            self.metadata.upsert_drives(moved).await.map_err(failed)?;
        }
        read_members(&self.metadata, &self.store)
            .await
            .map_err(failed)?;
        self.store.look().await;
        let mut added = AddedNodeView {
            name: found.node.clone(),
            zone: found.zone.clone(),
            drives: Vec::new(),
            left_alone: Vec::new(),
        };
        let records = self.metadata.drive_records().await.map_err(failed)?;
        let folders = new_folders(&found, &records);
        if request.without_drives {
            added.left_alone = folders;
            return Ok(added);
        }
        for path in folders {
            let new = AddDrive {
                path: path.clone(),
                node: Some(found.node.clone()),
                shared_disk: false,
                class: request.class.clone(),
            };
            match self.maintenance_control.add_drive(new).await {
                Ok(drive) => added.drives.push(drive.drive),
                Err(error) => added.left_alone.push(format!("{path}: {error}")),
            }
        }
        Ok(added)
    }

    pub(super) async fn drain(&self, name: &str, is_draining: bool) -> Result<usize, CommandError> {
        let drives = self.drives_in_use(name).await?;
        self.maintenance_control
            .drain_drives(drives.clone(), is_draining)
            .await?;
        Ok(drives.len())
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), CommandError> {
        for drive in self.drives_in_use(name).await? {
            self.maintenance_control
                .remove_drive(drive, RemovalMode::Drained)
                .await?;
        }
        self.metadata.remove_node(name).await.map_err(failed)?;
        read_members(&self.metadata, &self.store)
            .await
            .map_err(failed)
    }

    /// Returns the drives of a node that were not removed.
    async fn drives_in_use(&self, name: &str) -> Result<Vec<DriveId>, CommandError> {
        let nodes = self.metadata.nodes().await.map_err(failed)?;
        if !nodes.iter().any(|node| node.name == name) {
            return Err(CommandError::NotFound(format!("there is no node {name}")));
        }
        let records = self.metadata.drive_records().await.map_err(failed)?;
        let node_drives = records.into_iter().filter(|record| {
            let is_on_node = record
                .drive
                .as_ref()
                .is_some_and(|drive| drive.node == name);
            is_on_node && record.duty != DriveDuty::Removed
        });
        Ok(node_drives.map(|record| record.id).collect())
    }
}

/// Returns the folders of a node that could become drives. That includes a folder that was
/// formatted but never recorded, because the process died in between. Such a folder is reused as it
/// is.
pub(super) fn new_folders(node: &NodeReport, records: &[DriveRecord]) -> Vec<String> {
    let is_recorded = |drive: &&Drive| records.iter().any(|record| record.id == drive.id);
    let formatted = node.drives.iter().filter(|it| !is_recorded(it));
    let mut folders: Vec<String> = formatted.map(|drive| drive.path.clone()).collect();
    folders.extend(node.new_folders.iter().cloned());
    folders.sort_unstable();
    folders
}

fn invalid(error: impl ToString) -> CommandError {
    CommandError::Invalid(error.to_string())
}
