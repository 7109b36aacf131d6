//! The worker that serves storage nodes under Kubernetes: it tells each whether it is [whole](super::safety), and lets
//! a new volume replace the drive that was at its mount point.
//!
//! Nodes ask for both in their descriptions of themselves, so other clusters pay nothing.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_admin_api::drives::AddDrive;
use holdfast_metadata::Metadata;
use holdfast_metadata::drives::DriveDuty;
use holdfast_remote::NodeView;
use holdfast_replication::{Marks, Progress, WorkError, Worker};
use holdfast_types::{Drive, DriveState, FragmentStore as _};

use super::set::{NodeSet, new_folders};
use crate::orders::NotDone;

const PAUSE: Duration = Duration::from_secs(2);

/// The worker `node-readiness`.
pub struct NodeReadiness {
    /// Only for the lease.
    metadata: Metadata,
    nodes: Arc<NodeSet>,
    marks: Option<Marks>,
    probed: usize,
    whole: usize,
}

impl NodeReadiness {
    /// For the nodes of this process's region.
    #[must_use]
    pub fn new(nodes: Arc<NodeSet>, marks: Option<Marks>) -> Self {
        Self {
            metadata: nodes.metadata.clone(),
            nodes,
            marks,
            probed: 0,
            whole: 0,
        }
    }

    async fn assess(&mut self) -> Result<(), WorkError> {
        let (survey, mut views) = self.nodes.survey(self.marks.as_ref()).await?;
        let unrepaired = survey.unrepaired(&self.nodes.metadata).await?;
        views.retain(|it| it.is_probed);
        let (store, mut whole) = (&self.nodes.store, 0);
        let reports = Vec::from_iter(views.iter().map(|view| {
            let problems = survey.problems(view, *unrepaired.get(&view.node).unwrap_or(&0));
            whole += usize::from(problems.is_empty());
            store.assess(view, problems)
        }));
        join_all(reports).await;
        (self.probed, self.whole) = (views.len(), whole);
        Ok(())
    }

    /// Also completes a replacement that was interrupted after the new drive was recorded.
    async fn replace_missing(&self, node: &NodeView, drives: &[Drive]) -> Result<(), WorkError> {
        let own = drives.iter().filter(|it| it.node == node.node);
        let missing = Vec::from_iter(own.clone().filter(|it| it.state == DriveState::Missing));
        if missing.is_empty() {
            return Ok(());
        }
        let (records, upkeep) = (
            self.nodes.metadata.drive_records().await?,
            &self.nodes.upkeep,
        );
        let is_in_use = |drive: &Drive| {
            let mut records = records.iter();
            records.any(|it| it.id == drive.id && it.duty == DriveDuty::InUse)
        };
        for old in missing.into_iter().filter(|it| is_in_use(it)) {
            let path = old.path.clone();
            let is_successor = |it: &Drive| it.path == path && it.state.readable() && is_in_use(it);
            let replaced: Result<(), NotDone> = if own.clone().any(is_successor) {
                upkeep.drain_drives(vec![old.id], true).await
            } else if new_folders(node, &records).contains(&path) {
                let new = AddDrive {
                    path,
                    node: Some(node.node.clone()),
                    shared_disk: false,
                    class: None,
                };
                upkeep.replace_drive(old.id, new).await.map(drop)
            } else {
                continue;
            };
            let what = format!("drive {} of node {}", old.path, old.node);
            replaced
                .map_err(|error| WorkError::Waiting(format!("can't replace {what}: {error}")))?;
            tracing::warn!(drive = %old.id, "an empty volume has replaced {what}");
        }
        Ok(())
    }
}

#[async_trait]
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
        let (drives, mut replaced) = (store.known_drives(), Ok(()));
        for view in views.iter().filter(|it| it.replaces_empty_drives) {
            replaced = replaced.and(self.replace_missing(view, &drives).await);
        }
        match views.iter().any(|it| it.is_probed) {
            true => self.assess().await?,
            false => (self.probed, self.whole) = (0, 0),
        }
        replaced.map(|()| Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        match self.probed {
            0 => "no storage node has a readiness probe".to_owned(),
            probed => format!("{} of {probed} storage nodes are whole", self.whole),
        }
    }
}
