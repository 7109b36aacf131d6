//! Opens a stopped store for inspection. Nothing is created, formatted, deleted or repaired.
//!
//! The only change is the database's own recovery when it is opened, which replays the log that the
//! last process left.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_metadata::{Metadata, PostgresUrl, SoleServer};
use holdfast_storage_node::disk::{Disk, ReadOnlyDisk, RealDisk};
use holdfast_storage_node::{LocalStore, StoreConfig};
use holdfast_types::{Clock, ClusterId, Region, SystemClock};

use super::data_folder::marker::Marker;
use super::data_folder::{DataFolder, database_file};
use super::database::Database;
use super::drives::open::drive_config;
use super::first_start::{self, FoundDrive};
use crate::config::default_region;

/// A stopped store that this process has opened exclusively.
pub(crate) struct StoppedStore {
    /// The exclusive lock on the data folder.
    pub(crate) data: DataFolder,
    _database_lock: Option<SoleServer>,
    /// The metadata database.
    pub(crate) metadata: Metadata,
    /// The drives.
    pub(crate) store: Arc<LocalStore>,
    /// The store's region.
    pub(crate) region: Region,
    /// The source of the current time.
    pub(crate) clock: Arc<dyn Clock>,
}

/// Opens the store in a data folder. `url` is its PostgreSQL database, unless the metadata is
/// embedded.
pub(crate) async fn open(root: &Path, url: Option<PostgresUrl>) -> anyhow::Result<StoppedStore> {
    let (database, marker) = (database_file(root), Marker::in_folder(root));
    if !database.exists() && !marker.path().exists() {
        bail!(
            "there is no store in {}: {} is not there",
            root.display(),
            database.display()
        );
    }
    let data = DataFolder::lock(root).with_context(|| {
        format!(
            "can't open the store in {} (to verify a running store, use `holdfast admin verify`)",
            root.display()
        )
    })?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let database = Database::resolve(&data, url)?;
    if let Database::Embedded(file) = &database
        && !file.exists()
    {
        bail!("{} is not there", file.display());
    }
    let mut metadata = database.open(default_region()).await?;
    let (fixed, drives) = first_start::load_existing_store(&metadata, &data).await?;
    if fixed.region != default_region() {
        metadata.close().await;
        metadata = database.open(fixed.region.clone()).await?;
    }
    // Lock out any server, which would change the store during the inspection.
    let database_lock = metadata.serve_exclusively().await?;
    let store = open_store(fixed.cluster, &fixed.region, &drives).await?;
    Ok(StoppedStore {
        data,
        _database_lock: database_lock,
        metadata,
        store: Arc::new(store),
        region: fixed.region,
        clock,
    })
}

/// Opens the drives below a data folder, without any metadata. Each fragment records its own
/// region.
pub(crate) async fn open_drives(data: &DataFolder) -> anyhow::Result<LocalStore> {
    let Some((cluster, drives)) = first_start::present_drives(data)? else {
        bail!("there is no drive in {}", data.drives().display());
    };
    open_store(cluster, &default_region(), &drives).await
}

async fn open_store(
    cluster: ClusterId,
    region: &Region,
    drives: &[FoundDrive],
) -> anyhow::Result<LocalStore> {
    let config = StoreConfig::default();
    let disks = drives.iter().map(|drive| {
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new(RealDisk::new(&drive.path)));
        (drive_config(drive, region, &config), disk)
    });
    LocalStore::open_on(cluster, disks.collect(), config)
        .await
        .context("can't open the drives")
}
