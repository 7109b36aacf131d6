//! The worker that supports storage nodes under Kubernetes. It notifies each node whether the node
//! is *intact*: it has all its drives and fragments, and all gateways reach it (see
//! [`super::safety`]). The node's readiness probe returns this assessment, so a rolling restart
//! waits for repair. The worker also lets a new volume replace the drive that was at its mount
//! point.
//!
//! Both services run only for nodes that ask for them in their status, so clusters outside
//! Kubernetes incur no cost. In any cluster, after a restore, the worker also adopts the drives
//! that were added since the backup.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_admin_api::storage::drives::AddDrive;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_remote::{NodeView, RemoteStore};
use holdfast_types::{Drive, DriveState, FragmentStore as _};
use holdfast_workers::{Marks, Progress, WorkError, Worker};

use super::set::{NodeSet, new_folders};
use crate::maintenance::orders::CommandError;
use crate::storage::drives::DriveSet;

const PAUSE: Duration = Duration::from_secs(2);

/// The worker `node-readiness`.
pub struct NodeReadiness {
    /// The metadata handle, used only for the lease.
    metadata: Metadata,
    nodes: Arc<NodeSet>,
    marks: Option<Marks>,
    probed_count: usize,
    intact_count: usize,
    /// By node, the reasons why its missing drives were not replaced. They are not treated as
    /// errors, because an error would delay the next assessments.
    refusals: HashMap<String, Vec<String>>,
}

impl NodeReadiness {
    /// Creates the worker for the nodes of this process's region. `marks` detects drives that were
    /// rolled back to an earlier state.
    pub fn new(nodes: Arc<NodeSet>, marks: Option<Marks>) -> Self {
        Self {
            metadata: nodes.metadata.clone(),
            nodes,
            marks,
            probed_count: 0,
            intact_count: 0,
            refusals: HashMap::new(),
        }
    }

    async fn assess(&mut self) -> Result<(), WorkError> {
        let (survey, mut views) = self.nodes.survey(self.marks.as_ref()).await?;
        let unrepaired = survey.unrepaired(&self.nodes.metadata).await?;
        views.retain(is_assessed);
        let (store, mut intact_count) = (&self.nodes.store, 0);
        let reports = Vec::from_iter(views.iter().map(|view| {
            let mut problems = survey.problems(view, *unrepaired.get(&view.node).unwrap_or(&0));
            problems.extend(self.refusals.get(&view.node).into_iter().flatten().cloned());
            intact_count += usize::from(problems.is_empty());
            store.assess(view, problems)
        }));
        join_all(reports).await;
        (self.probed_count, self.intact_count) = (views.len(), intact_count);
        Ok(())
    }

    async fn adopt_drives(&self, store: &RemoteStore) -> Result<(), WorkError> {
        // Skip this round while the drives are being changed. A drive that `drive add` has
        // formatted but not yet recorded would look like one to adopt.
        let Ok(_guard) = self.nodes.maintenance_control.drives.change_lock.try_lock() else {
            return Ok(());
        };
        let (metadata, cluster) = (&self.nodes.metadata, self.nodes.cluster);
        Ok(DriveSet::adopt_from_nodes(metadata, store, cluster).await?)
    }

    /// Replaces a node's missing drives, and completes a replacement that was interrupted after the
    /// new drive was recorded. Returns the reasons for the replacements that were refused.
    ///
    /// The mount point of an unmounted disk looks like a new, empty volume. So a drive is replaced
    /// only if every blob can be read without it. If the old disk returns, it becomes the drive at
    /// that mount point again.
    async fn replace_missing(
        &self,
        node: &NodeView,
        drives: &[Drive],
    ) -> Result<Vec<String>, WorkError> {
        let node_drives = drives.iter().filter(|it| it.node == node.node);
        let missing = Vec::from_iter(
            node_drives
                .clone()
                .filter(|it| it.state == DriveState::Missing),
        );
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let records = self.nodes.metadata.drive_records().await?;
        let is_in_use = |drive: &&Drive| {
            let mut records = records.iter();
            records.any(|it| it.id == drive.id && it.duty == DriveDuty::InUse)
        };
        let mut refusals = Vec::new();
        for old in missing.into_iter().filter(is_in_use) {
            let mut removed = records.iter().filter(|it| it.duty == DriveDuty::Removed);
            let mounted = node.drives.iter().find(|it| it.path == old.path);
            if let Some(returned) = mounted.filter(|drive| removed.any(|it| it.id == drive.id)) {
                refusals.push(format!(
                    "{} holds drive {}, which was removed after its fragments were rebuilt: empty that disk, or delete the pod's claim",
                    old.path, returned.id
                ));
                continue;
            }
            let has_old_folder = |it: &&Drive| it.path == old.path && it.state.readable();
            let successor = node_drives.clone().find(has_old_folder);
            if successor.is_none() && !new_folders(node, &records).contains(&old.path) {
                continue;
            }
            let description = format!("drive {} of node {}", old.path, old.node);
            match self.replace(old, successor).await {
                Ok(()) => {
                    tracing::warn!(drive = %old.id, "another volume has replaced {description}")
                }
                Err(error) => refusals.push(format!("can't replace {description}: {error}")),
            }
        }
        Ok(refusals)
    }

    /// Replaces `old` by `successor`. Without a successor, formats the old drive's folder as a new
    /// drive.
    async fn replace(&self, old: &Drive, successor: Option<&Drive>) -> Result<(), CommandError> {
        let maintenance_control = &self.nodes.maintenance_control;
        maintenance_control.drives.check_no_loss(old.id).await?;
        if let Some(successor) = successor {
            maintenance_control
                .drain_drives(vec![successor.id], false)
                .await?;
            return maintenance_control.drain_drives(vec![old.id], true).await;
        }
        let new = AddDrive {
            path: old.path.clone(),
            node: Some(old.node.clone()),
            shared_disk: false,
            class: None,
        };
        maintenance_control
            .replace_drive(old.id, new)
            .await
            .map(drop)
    }
}

/// Returns whether a node needs an assessment. A node that replaces drives is assessed even before
/// its first probe.
fn is_assessed(node: &NodeView) -> bool {
    node.is_probed || node.replaces_empty_drives
}

#[boxed]
impl Worker for NodeReadiness {
    fn name(&self) -> &'static str {
        "node-readiness"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let store = self.nodes.store.in_region(self.nodes.region.clone());
        let views = Vec::from_iter(store.nodes().into_iter().filter_map(|it| it.1.ok()));
        self.adopt_drives(&store).await?;
        match views.iter().any(is_assessed) {
            true => self.assess().await?,
            false => (self.probed_count, self.intact_count) = (0, 0),
        }
        let (drives, mut refusals) = (store.known_drives(), HashMap::new());
        for view in views.iter().filter(|it| it.replaces_empty_drives) {
            let refused = self.replace_missing(view, &drives).await?;
            refusals.insert(view.node.clone(), refused);
        }
        self.refusals = refusals;
        Ok(Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        match self.probed_count {
            0 => "no storage node has a readiness probe".to_owned(),
            probed_count => format!(
                "{} of {probed_count} storage nodes are intact",
                self.intact_count
            ),
        }
    }
}
