//! The [`DriveHost`] of a single server, which accesses its drives directly. It formats, opens and
//! closes them, and runs one *scrub* per drive, which reads all blocks to check their checksums.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::storage::drives::AddDrive;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_storage_node::disk::Space;
use holdfast_storage_node::folders::{FileSystems, FoundDrive, NewDrive, NewDriveError};
use holdfast_storage_node::{DriveConfig, DriveStats, FileStoreFolder, LocalStore, ScrubProgress};
use holdfast_types::{
    Clock, ClusterId, Drive, DriveClass, DriveId, DriveState, FileStore, FragmentStore as _, Region,
};
use holdfast_workers::{DriveScrub, Workers};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::host::{DriveHost, ExistingDrives};
use crate::maintenance::orders::{CommandError, SCRUB};

/// The host of the drives that this process accesses directly.
pub struct LocalDrives {
    /// The metadata, in which scrubs record damage.
    pub metadata: Metadata,
    /// The fragment store that holds the drives.
    pub store: Arc<LocalStore>,
    /// The background workers, which include one scrub per drive.
    pub workers: Workers,
    /// The record of which drives share a file system.
    pub file_systems: Arc<FileSystems>,
    /// The scrubs' clock.
    pub clock: Arc<dyn Clock>,
    /// The cluster that the drives belong to.
    pub cluster: ClusterId,
    /// The region of new drives.
    pub region: Region,
    /// The zone of new drives.
    pub zone: String,
    /// The node of new drives.
    pub node: String,
    /// The data folder. A drive's folder must not contain it.
    pub data: PathBuf,
    /// Creates a link to a new drive in the data folder, so that the server finds the drive at
    /// startup even if the metadata does not know it. Blocks on disk I/O.
    pub link: fn(&Path, &FoundDrive),
    /// The token that cancels each drive's scrub.
    pub scrubs: Mutex<HashMap<DriveId, CancellationToken>>,
}

impl LocalDrives {
    /// Starts the continuous scrub of one of the store's drives.
    pub fn start_scrub(&self, drive: DriveId) {
        let Some(scrub) = self.store.scrub(drive, &self.clock) else {
            return;
        };
        let scrub = DriveScrub::new(scrub, &self.metadata, &self.clock);
        let cancel_token = self.workers.start(scrub);
        self.scrubs.lock().insert(drive, cancel_token);
    }
}

#[boxed]
impl DriveHost for LocalDrives {
    async fn check_drives(&self) {
        self.store.refresh().await;
    }

    fn surplus_drives(&self, drives: &[Drive]) -> usize {
        self.file_systems.surplus_drives(drives)
    }

    fn drives(&self) -> Vec<Drive> {
        self.store.drives()
    }

    fn space(&self, drives: &[Drive]) -> Space {
        self.file_systems.space(drives)
    }

    fn free_by_node(&self) -> BTreeMap<String, u64> {
        let space = self.file_systems.space(&self.store.drives());
        BTreeMap::from([(self.node.clone(), space.free_bytes)])
    }

    async fn make(&self, new: &AddDrive, existing: ExistingDrives) -> Result<Drive, CommandError> {
        if let Some(node) = new.node.as_ref().filter(|node| **node != self.node) {
            return Err(CommandError::NotFound(format!("there is no node {node}")));
        }
        let path = PathBuf::from(&new.path);
        let new = NewDrive {
            folder: path.clone(),
            data: Some(self.data.clone()),
            cluster: self.cluster,
            known: existing.known,
            removed: existing.removed,
            others: existing.others,
            may_share_disk: new.shared_disk,
            may_adopt: existing.is_incomplete,
        };
        let formatted = tokio::task::spawn_blocking(move || new.make());
        // If formatting finishes after the timeout, the next attempt reuses the folder.
        let formatted = tokio::time::timeout(CREATE_TIMEOUT, formatted).await;
        let FoundDrive { id, path } = formatted
            .map_err(|_| CommandError::Failed(format!("{} is not responding", path.display())))?
            .map_err(|_| CommandError::Failed("can't inspect the folder".to_owned()))?
            .map_err(command_error)?;
        Ok(Drive {
            id,
            region: self.region.clone(),
            zone: self.zone.clone(),
            node: self.node.clone(),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: path.display().to_string(),
            capacity_bytes: 0,
            free_bytes: 0,
            reserve_bytes: 0,
        })
    }

    async fn open(&self, drive: &Drive) -> Result<(), CommandError> {
        let config = DriveConfig {
            id: drive.id,
            path: PathBuf::from(&drive.path),
            region: drive.region.clone(),
            zone: drive.zone.clone(),
            node: drive.node.clone(),
        };
        self.store.set_class(drive.id, drive.class.clone());
        let opened = self.store.add(config.clone()).await;
        opened.map_err(|error| CommandError::Failed(error.to_string()))?;
        self.file_systems.add(drive.id, &config.path);
        self.start_scrub(drive.id);
        let (link, data, id, path) = (self.link, self.data.clone(), config.id, config.path);
        let linked = tokio::task::spawn_blocking(move || link(&data, &FoundDrive { id, path }));
        // If this times out, the link is created when the server next starts.
        let _in_time = tokio::time::timeout(LINK_WAIT, linked).await;
        Ok(())
    }

    async fn close(&self, drive: DriveId) {
        if let Some(scrub) = self.scrubs.lock().remove(&drive) {
            scrub.cancel();
        }
        self.store.remove(drive).await;
    }

    fn set_draining(&self, drive: DriveId, is_draining: bool) {
        self.store.set_draining(drive, is_draining);
    }

    async fn set_class(&self, drive: DriveId, class: DriveClass) {
        self.store.set_class(drive, class);
    }

    async fn request_scrub(&self) -> Result<(), CommandError> {
        if self.workers.table().orders(SCRUB).paused {
            return Err(CommandError::Conflict(
                "the scrub is paused: run `holdfast admin worker resume scrub` first".to_owned(),
            ));
        }
        self.store.request_scrub();
        Ok(())
    }

    async fn stats(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)> {
        self.store.stats_and_scrubs()
    }

    fn file_stores(&self, folder: FileStoreFolder) -> Vec<Arc<dyn FileStore>> {
        self.store.file_stores(folder)
    }
}

/// Timeout for formatting a folder as a drive.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for creating the data folder's link to a drive, so that a hanging disk does not block
/// the command.
const LINK_WAIT: Duration = Duration::from_secs(2);

fn command_error(error: NewDriveError) -> CommandError {
    match error {
        NewDriveError::NotAbsolute { .. } | NewDriveError::NoFolder { .. } => {
            CommandError::Invalid(error.to_string())
        }
        _ => CommandError::Conflict(error.to_string()),
    }
}
