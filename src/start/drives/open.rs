//! Opens the drives of `serve`, and starts the metadata's journal on them.
//!
//! With SQLite, the *journal* is a log of all commits on the drives, from which a lost database is
//! rebuilt. If the metadata has moved to PostgreSQL, any such journal is marked as ended, so that
//! it is never restored.

use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_storage_node::{DriveConfig, LocalStore, StoreConfig};
use holdfast_types::Region;

use crate::start::first_start::FixedSettings;
use crate::start::journal;

/// Opens the drives. With an embedded database, also starts its journal on them.
pub(crate) async fn open(
    metadata: &Metadata,
    fixed: &FixedSettings,
    drives: &[FoundDrive],
    config: &StoreConfig,
) -> anyhow::Result<Arc<LocalStore>> {
    if let Some(region) = config.region.as_ref().filter(|it| **it != fixed.region) {
        bail!(
            "storage_node.region is {region}, but this store's region is {}: correct or remove the setting",
            fixed.region
        );
    }
    let drives = drives
        .iter()
        .map(|drive| drive_config(drive, &fixed.region, config));
    let store = LocalStore::open(fixed.cluster, drives.collect(), config.clone()).await;
    let store = Arc::new(store.context("can't open the drives")?);
    read_classes(metadata, &store).await?;
    store.start_timeout_clock();
    if metadata.is_embedded() {
        journal::start(metadata, &store, fixed.cluster).await?;
    } else {
        journal::end(metadata, &store, fixed.cluster).await?;
    }
    Ok(store)
}

/// Describes a drive of this process, in the zone and on the node that `store` names.
pub(crate) fn drive_config(
    drive: &FoundDrive,
    region: &Region,
    store: &StoreConfig,
) -> DriveConfig {
    DriveConfig {
        id: drive.id,
        path: drive.path.clone(),
        region: region.clone(),
        zone: store.zone.clone(),
        node: store.node.clone(),
    }
}

/// Gives each drive the class (an operator's name for a kind of drive, such as `nvme`) that the
/// metadata has for it.
pub(crate) async fn read_classes(
    metadata: &Metadata,
    store: &LocalStore,
) -> Result<(), MetadataError> {
    for recorded in metadata.drives().await? {
        store.set_class(recorded.id, recorded.class);
    }
    Ok(())
}
