//! Moves a stopped store's metadata between its data folder and PostgreSQL, and converts the store
//! into a cluster.
//!
//! This implements `holdfast admin metadata move`. The *journal* is SQLite's log of commits on the
//! drives. It must be ended when the metadata leaves SQLite, or a later start could restore
//! outdated metadata from it.
//!
//! `DATA/store` records which of the two databases is the store's. It changes atomically, after the
//! copy is durable and before the old database is touched. After any interruption, exactly one of
//! the two can be served, and repeating the command resumes the move. Converting to a cluster takes
//! one more step: a transaction assigns the drives to a storage node, after which only gateways and
//! workers accept the database.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_admin::storage::journal_size;
use holdfast_metadata::cluster::StorageNode;
use holdfast_metadata::recovery::journal::{
    self as drives_journal, JournalState, Permission, newest_epoch, notice_quorum,
};
use holdfast_metadata::recovery::transfer::{self, Copied, Left, Rows, Transfer};
use holdfast_metadata::{Metadata, PostgresUrl, SoleServer};
use holdfast_remote::NodeAddress;
use holdfast_runtime::durable;
use holdfast_storage_node::folders::{FileSystems, FoundDrive};
use holdfast_storage_node::{FileStoreFolder, LocalStore, StoreConfig};
use holdfast_types::{Clock as _, Drive, Region, SystemClock};

use super::data_folder::{DataFolder, original};
use super::database::Database;
use super::drives::open::drive_config;
use super::first_start::{self, DriveChanges, FixedSettings, SETTING};
use super::journal;
use crate::config::default_region;

/// A step of a move. Each is reported once it is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// All rows are in the new database.
    Copied(Copied),
    /// The store has switched to the new database.
    Switched,
    /// The journal on the drives is marked as ended, except on the listed drives.
    JournalEnded(Vec<String>),
    /// The drives have the metadata's journal again.
    JournalStarted,
    /// The old database was moved aside under this name.
    SetAside(String),
}

/// A requested move.
pub(crate) struct Relocation<'a> {
    pub(crate) data: &'a DataFolder,
    /// The PostgreSQL database, which is the source or the destination.
    pub(crate) url: &'a PostgresUrl,
    pub(crate) rows: Rows,
    /// Called after each step. An error ends the move at that point.
    pub(crate) on_step: &'a (dyn Fn(Step) -> anyhow::Result<()> + Sync),
}

/// The storage node that will own the store's drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewNode {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) address: NodeAddress,
}

/// A store that has become a cluster, with the settings that its first storage node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewCluster {
    pub(crate) region: Region,
    pub(crate) node: StorageNode,
    pub(crate) drives: Vec<PathBuf>,
    pub(crate) shared_disk: bool,
}

impl NewCluster {
    async fn new(region: Region, node: StorageNode, found: &[FoundDrive]) -> Self {
        let mut drives: Vec<PathBuf> = found.iter().map(|drive| drive.path.clone()).collect();
        drives.sort();
        Self {
            region,
            node,
            drives,
            shared_disk: FileSystems::of(found).await.are_shared(),
        }
    }
}

impl Relocation<'_> {
    /// Moves the metadata into PostgreSQL. With a `node`, also converts the store into a cluster.
    pub(crate) async fn to_postgres(
        &self,
        node: Option<NewNode>,
    ) -> anyhow::Result<Option<NewCluster>> {
        let (target, _database_lock) = self.open_postgres().await?;
        let is_already_moved = self.is_in_postgres()?;
        if is_already_moved
            && let Some(fixed) = FixedSettings::load(&target).await?
            && fixed.has_storage_nodes()
        {
            let new_cluster = existing_cluster(&target, fixed.region, node.as_ref()).await;
            target.close().await;
            return new_cluster.map(Some);
        }
        let store = match is_already_moved {
            true => {
                let store = StoppedStore::open(&target, self.data).await?;
                store.start(&target, self.data).await?;
                store
            }
            false => self.copy_to_postgres(&target).await?,
        };
        target.activate_copy().await?;
        store.end_journal(&target, self.on_step).await?;
        let database = self.data.database();
        let old_database = tokio::task::spawn_blocking(move || set_database_aside(&database));
        if let Some(old_database) = old_database
            .await?
            .context("can't set the old database aside")?
        {
            (self.on_step)(Step::SetAside(old_database.display().to_string()))?;
        }
        let new_cluster = match node {
            None => None,
            Some(node) => Some(store.assign_to_node(&target, node).await?),
        };
        target.close().await;
        Ok(new_cluster)
    }

    /// Moves the metadata out of PostgreSQL, back into the data folder.
    pub(crate) async fn to_data_folder(&self) -> anyhow::Result<()> {
        self.data.create_database_folder()?;
        let moved = match self.is_in_postgres()? {
            true => Some(self.copy_to_embedded().await?),
            false => None,
        };
        let metadata = self.open_embedded().await?;
        let store = match moved {
            Some(store) => store,
            None => StoppedStore::open(&metadata, self.data).await?,
        };
        store.start(&metadata, self.data).await?;
        (self.on_step)(Step::JournalStarted)?;
        let epoch = metadata.epoch().await?;
        let setting = metadata.setting(SETTING).await?.unwrap_or_default();
        metadata.close().await;
        let old_tables = Left {
            setting: (SETTING, &setting),
            epoch,
        };
        let schema = match transfer::set_aside(self.url.secret(), old_tables).await {
            Err(transfer::TransferError::Database(error)) => bail!(
                "the store now uses the metadata in its data folder, but its old tables in PostgreSQL can't be moved \
                 to a new schema: {error}. Check that the user has the CREATE privilege on the database, then run this \
                 command again"
            ),
            moved => moved?,
        };
        if let Some(schema) = schema {
            (self.on_step)(Step::SetAside(format!("schema {schema} of {}", self.url)))?;
        }
        Ok(())
    }

    fn is_in_postgres(&self) -> anyhow::Result<bool> {
        let marker = self.data.marker();
        let marked = marker
            .read()
            .with_context(|| format!("can't read {}", marker.path().display()))?;
        Ok(marked.is_some_and(|store| store.in_postgres))
    }

    async fn open_postgres(&self) -> anyhow::Result<(Metadata, Option<SoleServer>)> {
        let metadata = open(&Database::Postgres(self.url.clone())).await?;
        let database_lock = metadata.serve_exclusively().await?;
        Ok((metadata, database_lock))
    }

    /// Opens the embedded database after updating it from the journal on the drives, as every start
    /// does.
    async fn open_embedded(&self) -> anyhow::Result<Metadata> {
        journal::restore(self.data, Permission::LosslessOnly).await?;
        first_start::refuse_lost_database(self.data)?;
        open(&Database::Embedded(self.data.database())).await
    }

    /// Copies the embedded database into PostgreSQL and switches to the copy.
    async fn copy_to_postgres(&self, target: &Metadata) -> anyhow::Result<StoppedStore> {
        let from = self.open_embedded().await?;
        let store = StoppedStore::open(&from, self.data).await?;
        store.require_journal_quorum()?;
        store.start(&from, self.data).await?;
        let transfer = self.transfer(&store).await?;
        let copied = transfer::into_postgres(&from, self.url.secret(), &transfer).await?;
        target.confirm_copy().await?;
        from.close().await;
        self.switch_database(&store, copied, true)?;
        Ok(store)
    }

    /// Copies the PostgreSQL database into the embedded one and switches to the copy.
    async fn copy_to_embedded(&self) -> anyhow::Result<StoppedStore> {
        let (from, database_lock) = self.open_postgres().await?;
        if FixedSettings::load(&from)
            .await?
            .is_some_and(|it| it.has_storage_nodes())
        {
            bail!(
                "this store is a cluster: its drives are on storage nodes, and its metadata must stay in \
                 PostgreSQL"
            );
        }
        let store = StoppedStore::open(&from, self.data).await?;
        store.require_journal_quorum()?;
        store.start(&from, self.data).await?;
        from.activate_copy().await?;
        let transfer = self.transfer(&store).await?;
        let copied = transfer::into_sqlite(&from, &self.data.database(), &transfer).await?;
        self.switch_database(&store, copied, false)?;
        from.close().await;
        drop(database_lock);
        Ok(store)
    }

    async fn transfer(&self, store: &StoppedStore) -> anyhow::Result<Transfer> {
        let file_stores = store.drives.file_stores(FileStoreFolder::Metadata);
        let drives_epoch = tokio::task::spawn_blocking(move || newest_epoch(&file_stores)).await?;
        Ok(Transfer {
            cluster: store.fixed.cluster,
            drives_epoch,
            rows: self.rows.clone(),
        })
    }

    /// The commit point of the move: switches the store's database.
    fn switch_database(
        &self,
        store: &StoppedStore,
        copied: Copied,
        in_postgres: bool,
    ) -> anyhow::Result<()> {
        (self.on_step)(Step::Copied(copied))?;
        let marker = self.data.marker();
        marker
            .write(store.fixed.cluster, in_postgres)
            .with_context(|| format!("can't write {}", marker.path().display()))?;
        (self.on_step)(Step::Switched)
    }
}

/// Finishes a move into PostgreSQL that was interrupted after the switch: the database is still
/// flagged as a copy, and this function clears the flag. Fails if the move was interrupted before
/// the switch. Must be called before the database is changed.
pub(super) async fn finish_interrupted_move(
    metadata: &Metadata,
    data: &DataFolder,
) -> anyhow::Result<()> {
    if metadata.is_embedded() || !metadata.is_copy().await? {
        return Ok(());
    }
    if !data.marker().read()?.is_some_and(|store| store.in_postgres) {
        bail!(
            "this database holds a copy of the metadata from an interrupted move, which may be out of date: \
             repeat `holdfast admin metadata move`"
        );
    }
    metadata.activate_copy().await?;
    Ok(())
}

/// Moves the embedded database aside, and deletes the file that reserved space for its deletes.
fn set_database_aside(database: &Path) -> std::io::Result<Option<PathBuf>> {
    durable::remove_if_exists(&database.with_added_extension("reserve"))?;
    drives_journal::set_aside(database)
}

async fn open(database: &Database) -> anyhow::Result<Metadata> {
    // The region matters only for queries about placements.
    database.open(default_region()).await
}

/// A stopped store and its drives, opened exclusively.
struct StoppedStore {
    fixed: FixedSettings,
    found: Vec<FoundDrive>,
    drives: Arc<LocalStore>,
    changes: DriveChanges,
    /// Number of drives whose journal must record a move.
    journal_quorum: usize,
}

impl StoppedStore {
    async fn open(metadata: &Metadata, data: &DataFolder) -> anyhow::Result<Self> {
        let (Some(fixed), false) = (
            FixedSettings::load(metadata).await?,
            metadata.drives().await?.is_empty(),
        ) else {
            bail!(
                "this is not the database of the store in {}, or its first start was never finished",
                data.root().display()
            );
        };
        let (found, changes) = first_start::drives(metadata, data, &fixed).await?;
        let config = StoreConfig::default();
        let described = found
            .iter()
            .map(|drive| drive_config(drive, &fixed.region, &config));
        let drives = LocalStore::open(fixed.cluster, described.collect(), config).await;
        let drives = Arc::new(drives.context("can't open the drives")?);
        let size = journal_size::required(metadata).await?;
        let file_stores = drives.file_stores(FileStoreFolder::Metadata);
        let journal_quorum =
            tokio::task::spawn_blocking(move || notice_quorum(&size, &file_stores));
        Ok(Self {
            fixed,
            found,
            drives,
            changes,
            journal_quorum: journal_quorum.await?,
        })
    }

    /// Runs the steps that a server runs before its first request. An embedded database is known to
    /// be up to date only once its journal runs, so this fails if too few drives are online for
    /// that.
    async fn start(&self, metadata: &Metadata, data: &DataFolder) -> anyhow::Result<()> {
        if metadata.is_embedded() {
            journal::start(metadata, &self.drives, self.fixed.cluster).await?;
        }
        let journal = metadata.journal_status();
        if let Some(stopped) = journal.filter(|it| it.state == JournalState::Stopped) {
            bail!(
                "{}: bring the offline drives back, and repeat the command",
                stopped.reason
            );
        }
        self.changes.record(metadata, data.root()).await
    }

    /// Fails if too few drives are online to record the move in the journal. Otherwise a later
    /// start could find only drives that missed it, and restore outdated metadata from them.
    fn require_journal_quorum(&self) -> anyhow::Result<()> {
        let file_stores = self.drives.file_stores(FileStoreFolder::Metadata);
        let writable = file_stores
            .iter()
            .filter(|file_store| file_store.is_writable())
            .count();
        let needed = self.journal_quorum;
        if writable < needed {
            bail!(
                "{writable} drives take writes, but the move must update the metadata journal on {needed}: \
                 bring the offline drives back first"
            );
        }
        Ok(())
    }

    async fn end_journal(
        &self,
        target: &Metadata,
        on_step: &(dyn Fn(Step) -> anyhow::Result<()> + Sync),
    ) -> anyhow::Result<()> {
        let file_stores = self.drives.file_stores(FileStoreFolder::Metadata);
        let (count, epoch) = (file_stores.len(), target.epoch().await?);
        let failures = drives_journal::end(file_stores, self.fixed.cluster, epoch).await;
        if count - failures.len() < self.journal_quorum {
            bail!(
                "the metadata has moved, but too few drives recorded the move: {}. Repeat the command",
                failures.join("; ")
            );
        }
        on_step(Step::JournalEnded(failures))
    }

    /// Assigns the drives to a storage node, which converts the store into a cluster.
    async fn assign_to_node(&self, target: &Metadata, node: NewNode) -> anyhow::Result<NewCluster> {
        let drives = target.drives().await?.into_iter().map(|drive| Drive {
            node: node.name.clone(),
            zone: node.zone.clone(),
            ..drive
        });
        let drives: Vec<Drive> = drives.collect();
        let settings = vec![
            (
                SETTING,
                serde_json::to_string(&self.fixed.with_storage_nodes())?,
            ),
            (original::SETTING, String::new()),
        ];
        let node = StorageNode {
            name: node.name,
            address: node.address.to_string(),
            zone: node.zone,
            added_ms: SystemClock.now_ms(),
        };
        target
            .assign_drives_to_node(node.clone(), drives, settings)
            .await?;
        Ok(NewCluster::new(self.fixed.region.clone(), node, &self.found).await)
    }
}

/// Returns the result of an earlier move that assigned the drives to `node`.
async fn existing_cluster(
    metadata: &Metadata,
    region: Region,
    node: Option<&NewNode>,
) -> anyhow::Result<NewCluster> {
    let mut nodes = metadata.nodes().await?.into_iter();
    let Some(node) = nodes.find(|known| node.is_none_or(|node| node.name == known.name)) else {
        bail!("this store is already a cluster: add storage nodes with `holdfast admin node add`");
    };
    let drives = metadata.drives().await?.into_iter();
    let drives = drives.filter(|drive| drive.node == node.name);
    let found: Vec<FoundDrive> = drives
        .map(|drive| FoundDrive {
            id: drive.id,
            path: drive.path.into(),
        })
        .collect();
    Ok(NewCluster::new(region, node, &found).await)
}

#[cfg(test)]
mod tests;
