//! The [`DriveHost`] of a cluster, whose drives are on storage nodes. Changes are recorded in the
//! metadata, from which every process reloads its list of drives.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_admin_api::storage::drives::AddDrive;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_remote::{Member, RemoteStore};
use holdfast_storage_node::disk::Space;
use holdfast_storage_node::{DriveStats, FileStoreFolder, ScrubProgress};
use holdfast_types::{ClusterId, Drive, DriveClass, DriveId, FileStore, FragmentStore as _};
use holdfast_workers::read_members;

use super::host::{DriveHost, ExistingDrives};
use crate::maintenance::orders::CommandError;
use crate::storage::nodes::ownership::{MoveConfirmation, moved_drives};

/// The host of the drives on storage nodes.
pub struct NodeDrives {
    /// The metadata, which lists the drives.
    pub metadata: Metadata,
    /// The client of the storage nodes.
    pub store: RemoteStore,
    /// The cluster that the drives belong to.
    pub cluster: ClusterId,
}

impl NodeDrives {
    fn member(&self, name: &str) -> Result<Member, CommandError> {
        let mut nodes = self.store.nodes().into_iter();
        let found = nodes.find(|(member, _)| member.name == name);
        let (member, _) =
            found.ok_or_else(|| CommandError::NotFound(format!("there is no node {name}")))?;
        Ok(member)
    }
}

#[boxed]
impl DriveHost for NodeDrives {
    async fn reload(&self) {
        if let Err(error) = read_members(&self.metadata, &self.store).await {
            tracing::debug!("can't reload the drive list now, will retry: {error}");
        }
        self.store.poll_new_members().await;
    }

    fn drives(&self) -> Vec<Drive> {
        self.store.drives()
    }

    fn surplus_drives(&self, drives: &[Drive]) -> usize {
        let nodes = self.store.nodes().into_iter();
        let hosting = nodes.filter(|(member, _)| drives.iter().any(|it| it.node == member.name));
        let views = hosting.filter_map(|(_, view)| view.ok());
        views.map(|view| view.surplus_drives).sum()
    }

    /// Sums the space that the nodes report. Each node knows which of its drives share a file
    /// system.
    fn space(&self, _: &[Drive]) -> Space {
        let nodes = self.store.nodes().into_iter();
        let spaces = nodes.filter_map(|(_, view)| Some(view.ok()?.space));
        spaces.fold(Space::default(), |all, space| Space {
            capacity_bytes: all.capacity_bytes + space.capacity_bytes,
            free_bytes: all.free_bytes + space.free_bytes,
        })
    }

    fn free_by_node(&self) -> BTreeMap<String, u64> {
        let nodes = self.store.nodes().into_iter();
        nodes
            .filter_map(|(member, view)| Some((member.name, view.ok()?.space.free_bytes)))
            .collect()
    }

    async fn make(&self, new: &AddDrive, existing: ExistingDrives) -> Result<Drive, CommandError> {
        let Some(node) = &new.node else {
            return Err(CommandError::Invalid(
                "name the storage node that has the folder with --node".to_owned(),
            ));
        };
        let member = self.member(node)?;
        // Remove a trailing slash, to match the path that the node reports.
        let path: PathBuf = PathBuf::from(&new.path).components().collect();
        let path = path.display().to_string();
        // Refuse the folder of a known drive. Its disk may merely be unmounted, and a new drive at
        // the mount point would be on the wrong disk.
        let mut others = existing.others.iter();
        let has_same_folder = |other: &&Drive| other.node == *node && other.path == path;
        if let Some(other) = others.find(has_same_folder) {
            let state = if other.state.readable() {
                "is in use".to_owned()
            } else {
                format!(
                    "is offline: is its disk mounted? If it is lost, replace it with `holdfast \
                     admin drive replace {} {path} --node {node}`",
                    other.id
                )
            };
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} is the folder of drive {}, which {state}",
                other.id
            )));
        }
        let view = self.store.ask(&member).await;
        let view = view.map_err(|error| CommandError::Conflict(error.to_string()))?;
        let here = self.metadata.region();
        if view.region != *here {
            return Err(CommandError::Conflict(format!(
                "node {node} is in region {}, but this worker is in {here}: send the request to \
                 a worker there, or correct the node's storage_node.region",
                view.region
            )));
        }
        let formatted = self
            .store
            .format_folders(&member, self.cluster, vec![path.clone()]);
        let formatted = formatted
            .await
            .map_err(|error| CommandError::Conflict(error.to_string()))?;
        let formatted = formatted.into_iter().find(|drive| drive.path == path);
        let drive = formatted.ok_or_else(|| {
            CommandError::Failed(format!(
                "node {node} did not create a drive in {path}: try again"
            ))
        })?;
        if existing.removed.contains(&drive.id) {
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} is drive {}, which was removed from this store: empty the \
                 folder and restart the node to use it as a new drive",
                drive.id
            )));
        }
        if existing.replaced == Some(drive.id) {
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} still holds drive {}, which can't replace itself: mount the \
                 new disk there, and repeat the command. Nothing was changed",
                drive.id
            )));
        }
        // Naming the folder of a recorded drive confirms that its disk was moved to this node.
        let reported = std::slice::from_ref(&drive);
        moved_drives(
            &self.metadata,
            &self.store,
            reported,
            MoveConfirmation::Confirmed,
        )
        .await?;
        Ok(drive)
    }

    async fn open(&self, _: &Drive) -> Result<(), CommandError> {
        self.reload().await;
        Ok(())
    }

    async fn close(&self, _: DriveId) {
        self.reload().await;
    }

    async fn request_scrub(&self) -> Result<(), CommandError> {
        self.reload().await;
        let errors = self.store.request_scrub().await;
        if errors.is_empty() {
            return Ok(());
        }
        Err(CommandError::Conflict(format!(
            "the scrub started on all nodes except these: {}. Repeat the command when they are \
             online",
            errors.join("; ")
        )))
    }

    async fn stats(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)> {
        self.store.drive_stats().await
    }

    async fn set_class(&self, _: DriveId, _: DriveClass) {
        self.reload().await;
    }

    /// Returns the nodes' stores for backup manifests (small files that locate a metadata backup).
    /// Nodes store no other small files for other processes.
    fn file_stores(&self, folder: FileStoreFolder) -> Vec<Arc<dyn FileStore>> {
        match folder {
            FileStoreFolder::Backups => self.store.manifest_stores(),
            FileStoreFolder::Metadata | FileStoreFolder::Fence | FileStoreFolder::Journal => {
                Vec::new()
            }
        }
    }

    /// Reloads the drive list immediately. Every process reads the draining state from the
    /// metadata.
    fn set_draining(&self, _: DriveId, _: bool) {
        let (metadata, store) = (self.metadata.clone(), self.store.clone());
        tokio::spawn(async move {
            if let Err(error) = read_members(&metadata, &store).await {
                tracing::debug!("can't reload the drive list now, will retry: {error}");
            }
        });
    }
}
