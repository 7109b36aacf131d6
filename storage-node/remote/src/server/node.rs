//! A storage node, which opens the drives in its configured folders as they appear.
//!
//! The folders' identity files record which folders are drives of which cluster. The node has no
//! other configuration state. A folder without an identity file is formatted only when the cluster
//! requests it by its path, because it may be the mount point of an absent disk.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_storage_node::folders::{FileSystems, FoundDrive};
use holdfast_storage_node::{DriveConfig, FileStoreFolder, LocalStore, OpenError, StoreConfig};
use holdfast_types::{
    Clock, ClusterId, Drive, DriveId, DriveState, FragmentStore, Region, SystemClock,
};
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fences::Fences;
use super::findings::Findings;
use super::folders::{self, DriveFolder};
use super::readiness::Readiness;
use super::spool::Spool;
use crate::message::{Failure, NodeView, PROTOCOL, UnopenedDrive};

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The program's version.
    pub version: &'static str,
    /// The node's region.
    pub region: Region,
    /// The folders that are drives, or may become drives.
    pub folders: Vec<PathBuf>,
    /// Whether several drives may share one disk.
    pub may_share_disk: bool,
    /// Whether a folder that is found empty is automatically made a new drive, in place of the
    /// drive that was there. This is safe only where an empty folder cannot be the mount point of
    /// an unmounted disk.
    pub replaces_empty_drives: bool,
    /// The node's name and zone, and the settings of its drives.
    pub store: StoreConfig,
}

/// Why a node can't start or can't fulfil a request.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// One process can't serve two clusters.
    #[error("{} is a drive of cluster {found}, and this node belongs to cluster {cluster}", folder.display())]
    OtherCluster {
        /// The folder.
        folder: PathBuf,
        /// The cluster that the folder belongs to.
        found: ClusterId,
        /// The cluster that the node's other drives belong to.
        cluster: ClusterId,
    },
    /// Another cluster has requested to format a folder.
    #[error(
        "this node belongs to cluster {cluster}, so it can't add a drive to cluster {requester}: use a node without drives"
    )]
    OtherRequester {
        /// The cluster that sent the request.
        requester: ClusterId,
        /// The cluster that the node's drives belong to.
        cluster: ClusterId,
    },
    /// The folder is not configured, or is already a drive.
    #[error("{0} is not an unused drive folder of this node")]
    NotNewFolder(String),
    /// The store could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The folder can't be a drive.
    #[error("{0}")]
    UnusableFolder(String),
}

/// A running storage node and its drives.
pub struct Node {
    config: NodeConfig,
    opened: RwLock<Option<OpenStore>>,
    pub(crate) findings: Arc<Findings>,
    pub(super) fences: Arc<Fences>,
    pub(super) spool: Spool,
    pub(super) readiness: Readiness,
    file_systems: FileSystems,
    /// The last message logged for each folder, so that it is not repeated.
    logged_warnings: Mutex<BTreeMap<PathBuf, String>>,
    /// See [`NodeView::unopened`].
    unopened: Mutex<Vec<UnopenedDrive>>,
    /// See [`NodeView::unreadable_folders`].
    unreadable_folders: Mutex<BTreeMap<String, String>>,
    /// Serializes changes to the set of drives.
    drive_set_lock: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The drives, once the node belongs to a cluster.
#[derive(Clone)]
struct OpenStore {
    cluster: ClusterId,
    store: Arc<LocalStore>,
}

impl Node {
    /// Opens the existing drives and starts monitoring them.
    ///
    /// # Errors
    /// See [`NodeError`]. A drive's condition never causes an error.
    #[boxed]
    pub async fn start(mut config: NodeConfig) -> Result<Arc<Self>, NodeError> {
        // Normalize the paths, such as trailing slashes, so that each folder has one name.
        for folder in &mut config.folders {
            *folder = folder.components().collect();
        }
        let node = Arc::new(Self {
            config,
            opened: RwLock::new(None),
            findings: Arc::default(),
            fences: Arc::new(Fences::new(rand::random())),
            spool: Spool::new(),
            readiness: Readiness::default(),
            logged_warnings: Mutex::default(),
            unopened: Mutex::default(),
            unreadable_folders: Mutex::default(),
            file_systems: FileSystems::default(),
            drive_set_lock: tokio::sync::Mutex::new(()),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        node.open_new_drives().await?;
        node.refresh().await;
        let monitored_node = Arc::clone(&node);
        node.tasks.spawn(async move {
            let stop = monitored_node.stop.clone();
            stop.run_until_cancelled_owned(monitored_node.watch()).await;
        });
        Ok(node)
    }

    /// Stops monitoring the drives. They are closed when their last user is dropped.
    #[boxed]
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(STOP_DEADLINE, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!("a drive is not responding: shut down without waiting for it");
        }
    }

    /// Returns the node's current status.
    pub fn view(&self) -> NodeView {
        let opened = self.opened();
        let drives = self.drives();
        let (session, running_ms) = self.fences.clock();
        let unopened = self.unopened.lock().clone();
        let paths = drives.iter().map(|it| &it.path);
        let paths = paths.chain(unopened.iter().map(|it| &it.path));
        let paths: HashSet<&Path> = paths.map(Path::new).collect();
        let is_drive = |folder: &&PathBuf| paths.contains(folder.as_path());
        let new_folders = self.config.folders.iter().filter(|it| !is_drive(it));
        NodeView {
            protocol: PROTOCOL,
            version: self.config.version.to_owned(),
            node: self.config.store.node.clone(),
            zone: self.config.store.zone.clone(),
            region: self.config.region.clone(),
            cluster: opened.map(|it| it.cluster),
            session,
            running_ms,
            highest_generation: self.fences.highest(),
            certificate_seconds: None,
            certificate_lifetime_seconds: None,
            wants_renewal: false,
            space: self.file_systems.space(&drives),
            surplus_drives: self.file_systems.surplus_drives(&drives),
            new_folders: new_folders.map(|it| it.display().to_string()).collect(),
            drives,
            unopened,
            unreadable_folders: self.unreadable_folders.lock().clone(),
            is_probed: self.readiness.is_probed(),
            replaces_empty_drives: self.config.replaces_empty_drives,
            spool: Some(self.spool.usage()),
        }
    }

    /// Returns the current state of the node's drives.
    fn drives(&self) -> Vec<Drive> {
        let store = self.store();
        store.map_or_else(Vec::new, |store| store.drives())
    }

    /// Returns the node's store, for metrics.
    pub fn store(&self) -> Option<Arc<LocalStore>> {
        self.opened().map(|it| it.store)
    }

    pub(super) fn opened_store(&self) -> Result<Arc<LocalStore>, Failure> {
        match self.store() {
            Some(store) => Ok(store),
            None => Err(Failure::Unavailable {
                state: DriveState::Missing,
                reason: format!("node {} has no drives yet", self.config.store.node),
            }),
        }
    }

    /// Formats new folders, and folders whose drive has disappeared, as drives. Repeating the call
    /// returns the same drives.
    pub(super) async fn format_folders(
        &self,
        cluster: ClusterId,
        folders: Vec<String>,
    ) -> Result<Vec<Drive>, NodeError> {
        let _guard = self.drive_set_lock.lock().await;
        let has_drives = self.unopened.lock().iter().any(|it| it.cluster == cluster);
        if has_drives && self.opened().is_none() {
            self.open_store(cluster).await?;
            self.open_new_drives().await?;
        }
        let folders: Vec<PathBuf> = folders.into_iter().map(PathBuf::from).collect();
        for folder in &folders {
            if !self.config.folders.contains(folder) {
                return Err(NodeError::NotNewFolder(folder.display().to_string()));
            }
            if let Some(OpenStore {
                cluster: node_cluster,
                ..
            }) = self.opened()
                && node_cluster != cluster
            {
                return Err(NodeError::OtherRequester {
                    requester: cluster,
                    cluster: node_cluster,
                });
            }
            let previous_drive = self.drive_in(folder);
            if !is_in_place(previous_drive.as_ref()).await? {
                let mut others = self.drives();
                others.retain(|other| Path::new(&other.path) != folder);
                let may_share_disk = self.config.may_share_disk;
                let formatted =
                    folders::format_folder(folder, cluster, others, may_share_disk).await?;
                if let (Some(previous_drive), Some(store)) = (previous_drive, self.store()) {
                    store.remove(previous_drive.id).await;
                }
                self.add_drive(cluster, formatted).await?;
            }
        }
        let drives = self.drives().into_iter();
        Ok(drives
            .filter(|drive| folders.iter().any(|it| it == Path::new(&drive.path)))
            .collect())
    }

    /// Opens a drive that was just formatted.
    async fn add_drive(&self, cluster: ClusterId, found: FoundDrive) -> Result<(), NodeError> {
        let store = self.open_store(cluster).await?;
        let drive = self.drive_config(&found);
        store.add(drive).await.map_err(unusable_folder)?;
        self.start_drive_tasks(&store, &found);
        Ok(())
    }

    fn drive_config(&self, found: &FoundDrive) -> DriveConfig {
        DriveConfig {
            id: found.id,
            path: found.path.clone(),
            region: self.config.region.clone(),
            zone: self.config.store.zone.clone(),
            node: self.config.store.node.clone(),
        }
    }

    /// Returns the node's store, opening it if this is the first drive.
    async fn open_store(&self, cluster: ClusterId) -> Result<Arc<LocalStore>, NodeError> {
        if let Some(opened) = self.opened() {
            return Ok(opened.store);
        }
        let store = LocalStore::open(cluster, Vec::new(), self.config.store.clone()).await?;
        let store = Arc::new(store);
        store.start_timeout_clock();
        let opened = OpenStore {
            cluster,
            store: Arc::clone(&store),
        };
        *self.opened.write() = Some(opened);
        Ok(store)
    }

    fn start_drive_tasks(&self, store: &Arc<LocalStore>, found: &FoundDrive) {
        tracing::info!(drive = %found.id, path = %found.path.display(), "opened a drive");
        self.scrub(store, found.id);
        let mut file_stores = store.file_stores(FileStoreFolder::Fence).into_iter();
        if let Some(file_store) = file_stores.find(|file_store| file_store.drive() == found.id) {
            let fences = Arc::clone(&self.fences);
            // Load the drive's fence (the highest lease generation that wrote to it). If that fails
            // now, it is loaded at the drive's first delete.
            self.tasks
                .spawn(async move { fences.load(file_store).await.is_ok() });
        }
    }

    /// Opens the drives in configured folders that are not open yet: all of them at startup, and
    /// later those whose disks were mounted since. Drives of another cluster are left closed.
    async fn open_new_drives(&self) -> Result<(), NodeError> {
        let (mut found, mut unreadable) = (Vec::new(), BTreeMap::new());
        let open: HashSet<PathBuf> = self.drives().into_iter().map(|it| it.path.into()).collect();
        for folder in &self.config.folders {
            if open.contains(folder) {
                continue;
            }
            match folders::find(folder).await {
                Ok(drive) => found.extend(drive),
                Err(error) => {
                    self.warn_once(folder, &error);
                    unreadable.insert(folder.display().to_string(), error.to_string());
                }
            }
        }
        *self.unreadable_folders.lock() = unreadable;
        let cluster = match self.opened() {
            Some(opened) => Some(opened.cluster),
            None => folders::cluster_of(&found),
        };
        let drives = self.drives();
        let original = |copy: &DriveFolder| {
            let mut open = drives.iter().filter(|it| it.state.readable());
            open.find(|it| it.id == copy.identity.drive)
        };
        for copy in &found {
            if let Some(Drive { id, path, .. }) = original(copy) {
                let warning = format!(
                    "this is a copy of drive {id}, which is served from {path}: remove the older \
                     of the two from storage_node.drives and restart the node"
                );
                self.warn_once(&copy.path, &warning);
            }
        }
        let unopened = found
            .iter()
            .filter(|it| Some(it.identity.cluster) != cluster || original(it).is_some());
        *self.unopened.lock() = unopened.map(DriveFolder::unopened).collect();
        let Some(cluster) = cluster else {
            for folder in &found {
                self.warn_once(&folder.path, &AMBIGUOUS_CLUSTER);
            }
            return Ok(());
        };
        for DriveFolder { path, identity } in found {
            if identity.cluster != cluster {
                let foreign = NodeError::OtherCluster {
                    folder: path.clone(),
                    found: identity.cluster,
                    cluster,
                };
                self.warn_once(&path, &foreign);
                continue;
            }
            let found = FoundDrive {
                id: identity.drive,
                path,
            };
            let store = self.open_store(cluster).await?;
            if store.reattach(self.drive_config(&found)).await {
                self.start_drive_tasks(&store, &found);
            } else if store.move_to(found.id, &found.path) {
                tracing::info!(drive = %found.id, path = %found.path.display(), "found a drive at a new path");
            }
        }
        Ok(())
    }

    fn warn_once(&self, folder: &Path, message: &impl ToString) {
        let message = message.to_string();
        let mut logged = self.logged_warnings.lock();
        if logged.get(folder) != Some(&message) {
            tracing::warn!("{}: {message}", folder.display());
            logged.insert(folder.to_owned(), message);
        }
    }

    async fn watch(self: Arc<Self>) {
        let mut states: HashMap<DriveId, DriveState> = HashMap::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            {
                let _guard = self.drive_set_lock.lock().await;
                if let Err(error) = self.open_new_drives().await {
                    self.warn_once(Path::new("a folder is left alone"), &error);
                }
            }
            self.refresh().await;
            let drives = self.drives();
            self.spool.maintain(&drives);
            for drive in drives {
                let before = states.insert(drive.id, drive.state);
                if before.unwrap_or(DriveState::Online) != drive.state {
                    let Drive {
                        id,
                        path,
                        state,
                        reason,
                        ..
                    } = drive;
                    tracing::warn!(drive = %id, path, "drive is {state}: {reason}");
                }
            }
        }
    }

    async fn refresh(&self) {
        if let Some(store) = self.store() {
            store.refresh().await;
            self.file_systems.sync_with_drives(&store.drives()).await;
        }
    }

    /// Scrubs a drive continuously until the node stops.
    fn scrub(&self, store: &Arc<LocalStore>, drive: DriveId) {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let Some(mut scrub) = store.scrub(drive, &clock) else {
            return;
        };
        let (stop, findings) = (self.stop.clone(), Arc::clone(&self.findings));
        self.tasks.spawn(async move {
            stop.run_until_cancelled_owned(async move {
                loop {
                    // If no worker took the findings, the next step finds them again.
                    let _ignored = scrub.step(&*findings).await;
                    tokio::time::sleep(scrub.pause()).await;
                }
            })
            .await
        });
    }

    fn drive_in(&self, folder: &Path) -> Option<Drive> {
        let mut drives = self.drives().into_iter();
        drives.find(|drive| Path::new(&drive.path) == folder)
    }

    fn opened(&self) -> Option<OpenStore> {
        let opened = self.opened.read();
        opened.clone()
    }
}

/// Whether the drive is readable and is still in its folder. The folder is read again because the
/// drive's state may be a second old, and a disk can be swapped in that time.
async fn is_in_place(drive: Option<&Drive>) -> Result<bool, NodeError> {
    let Some(drive) = drive.filter(|it| it.state.readable()) else {
        return Ok(false);
    };
    let found = folders::find(Path::new(&drive.path)).await?;
    Ok(found.is_some_and(|it| it.identity.drive == drive.id))
}

pub(super) fn unusable_folder(error: impl ToString) -> NodeError {
    NodeError::UnusableFolder(error.to_string())
}

const AMBIGUOUS_CLUSTER: &str = "this node has disks of several clusters: its own are opened when a gateway or \
                         worker connects";
/// Interval between drive checks, so a removed drive is detected within a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Shutdown timeout, because a check can hang on a hung drive.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
