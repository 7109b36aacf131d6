//! Startup checks before anything is served: the data folder, the metadata, the drives and the keys
//! must exist and belong to the same store.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::KeyPair;
use holdfast_admin::settings::master_keys::{KeyLocations, MasterKeys};
use holdfast_metadata::recovery::journal::{Permission, Recovered};
use holdfast_metadata::{Metadata, MetadataConfig, SoleServer};
use holdfast_sealing::NoWrappingKey;
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::folders::{FoundDrive, identities};
use holdfast_types::{Clock, Region};
use tokio_util::task::AbortOnDropHandle;

use super::changes::StartupChanges;
use super::data_folder::DataFolder;
use super::database::Database;
use super::first_start::{self, FixedSettings};
use super::machine::clock::MachineClock;
use super::root_key::{self, RootKey};
use super::settings::Settings;
use super::{journal, lifecycle_day, relocation};
use crate::minio_server::variables::master_key_of;
use crate::start::drives::{folders, links, open};

/// An opened and validated store, ready to be served.
pub(crate) struct PreparedStore {
    pub(crate) data: DataFolder,
    pub(crate) metadata: Metadata,
    pub(crate) database: Database,
    /// The exclusive lock on the database, if other processes could also use it.
    pub(crate) database_lock: Option<SoleServer>,
    pub(crate) fixed: FixedSettings,
    pub(crate) drives: Vec<FoundDrive>,
    /// The opened drives.
    pub(crate) store: Arc<LocalStore>,
    pub(crate) root: RootKey,
    pub(crate) master_keys: Arc<MasterKeys>,
    /// If the store is read-only, the task that commits the startup changes later. See
    /// [`StartupChanges::apply`].
    pub(crate) deferred_changes: Option<AbortOnDropHandle<()>>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// Creates or opens the store: data folder, metadata, drives and root key. Any commit to an
/// existing store must be made in [`StartupChanges`], because the store may be read-only at this
/// point.
pub(crate) async fn prepare(
    settings: &Settings,
    environment_key: Option<KeyPair>,
) -> anyhow::Result<PreparedStore> {
    let clock: Arc<dyn Clock> = Arc::new(MachineClock::default());
    let data = DataFolder::lock(&settings.data)?;
    let database = Database::resolve(&data, settings.metadata_url.clone())?;
    let listed = folders::listed(&settings.requested);
    links::add_listed(&data, &listed)?;
    let recovered = match &database {
        Database::Embedded(_) => {
            data.create_database_folder()?;
            let recovered = journal::restore(&data, settings.restore).await?;
            first_start::refuse_lost_database(&data)?;
            recovered
        }
        Database::Postgres(_) if settings.restore == Permission::RestoreFromDrives => {
            bail!(
                "metadata in {database} is not restored at a start: use `holdfast admin metadata recover-backup` and `metadata restore`"
            )
        }
        Database::Postgres(_) => Recovered::Kept,
    };
    let region = first_start::planned_region(&settings.requested);
    let mut config = MetadataConfig::new(database.url());
    config.garbage_grace_seconds = settings.worker.garbage_grace_seconds;
    config.samples = settings.worker.sample_rule();
    config.lifecycle_day_seconds = lifecycle_day::announce(&settings.worker);
    config.failover = settings.metadata_failover;
    config.postgres_connections = settings.metadata_connections;
    config.reserve_bytes = METADATA_RESERVE;
    let mut metadata = open_metadata(&config, region.clone(), &clock, &database).await?;
    let fixed = first_start::load_or_init_settings(&metadata, &data, &settings.requested).await?;
    if fixed.region != region {
        // The region is stored in the metadata but must be given when opening it, so reopen.
        metadata.close().await;
        metadata = open_metadata(&config, fixed.region.clone(), &clock, &database).await?;
    }
    // Lock the database only now, because the lock belongs to the `metadata` handle, which may just
    // have been reopened. That is safe: so far only the fixed settings were written, and if several
    // servers start at once, the first one sets them.
    let database_lock = metadata.serve_exclusively().await?;
    relocation::finish_interrupted_move(&metadata, &data).await?;
    let (drives, drive_changes) = first_start::drives(&metadata, &data, &fixed).await?;
    links::prune(&data, &drives);
    links::add_known(&data, &drives);
    folders::warn_of_differences(&listed, &drives);
    first_start::default_policy(&metadata, &fixed).await?;
    let master_keys = master_keys(settings, &data, &fixed, &drives, &metadata, &clock).await?;
    let master_keys = Arc::new(master_keys);
    let environment_key =
        environment_key.filter(|_| root_key::environment_key_is_for(fixed.cluster));
    if matches!(recovered, Recovered::Restored { .. }) && environment_key.is_none() {
        root_key::restore(&metadata, &data.root_key(), fixed.cluster).await?;
    }
    let root = root_key::find_or_create(environment_key, &data.root_key(), fixed.cluster)?;
    let store = open::open(&metadata, &fixed, &drives, &settings.store).await?;
    let changes = StartupChanges {
        metadata: metadata.clone(),
        store: Arc::clone(&store),
        drives: drive_changes,
        data_folder: data.root().to_owned(),
        master_keys: Arc::clone(&master_keys),
        root: root_key::row(&root.pair, clock.now_ms()),
    };
    let deferred_changes = changes.apply().await?;
    let marker = data.marker();
    marker
        .write(fixed.cluster, !metadata.is_embedded())
        .with_context(|| format!("can't write {}", marker.path().display()))?;
    Ok(PreparedStore {
        data,
        metadata,
        database,
        database_lock,
        fixed,
        drives,
        store,
        root,
        master_keys,
        deferred_changes,
        clock,
    })
}

/// Returns this store's drives that are reachable from `DATA/drives`, whether or not the metadata
/// records them.
fn present_drives(data: &DataFolder, fixed: &FixedSettings) -> anyhow::Result<Vec<FoundDrive>> {
    let found = identities(data.root())?.into_iter();
    let in_cluster = found.filter(|(_, it)| it.cluster == fixed.cluster);
    let drives = in_cluster.map(|(path, it)| FoundDrive { id: it.drive, path });
    Ok(drives.collect())
}

async fn master_keys(
    settings: &Settings,
    data: &DataFolder,
    fixed: &FixedSettings,
    drives: &[FoundDrive],
    metadata: &Metadata,
    clock: &Arc<dyn Clock>,
) -> anyhow::Result<MasterKeys> {
    let mut unrecorded = present_drives(data, fixed)?;
    unrecorded.retain(|it| drives.iter().all(|recorded| recorded.id != it.id));
    let folders = settings.server_folders.iter();
    let locations = KeyLocations {
        cluster: fixed.cluster,
        file: data.master_keys(),
        drives: drives.to_vec(),
        unrecorded_drives: unrecorded,
        server_folders: folders.map(|it| folders::real_path(it)).collect(),
    };
    let derived = settings.minio_kms_key.as_ref().map(master_key_of);
    let keys = MasterKeys::open(locations, derived, metadata, clock).await?;
    if settings.s3.encrypts_all
        && matches!(
            keys.keyring().wrapping_key_for_objects(),
            Err(NoWrappingKey::Reserved(_))
        )
    {
        bail!(
            "MINIO_KMS_AUTO_ENCRYPTION is on, but this store has too few disks to split its master key, so a stolen \
             disk would reveal the objects: set MINIO_KMS_SECRET_KEY or HOLDFAST_MASTER_KEYS"
        );
    }
    Ok(keys)
}

/// Disk space that the metadata database reserves, so that objects can still be deleted when its
/// disk is full. It is enough for tens of thousands of deletes.
const METADATA_RESERVE: u64 = 32 << 20;

async fn open_metadata(
    config: &MetadataConfig,
    region: Region,
    clock: &Arc<dyn Clock>,
    database: &Database,
) -> anyhow::Result<Metadata> {
    Metadata::open(config, region, Arc::clone(clock))
        .await
        .map_err(|error| match error.to_string() {
            // SQLITE_IOERR_SHMMAP.
            text if text.contains("5386") => anyhow!(
                "{database}: its file system lacks shared memory mapping, which SQLite needs. With mergerfs, mount it with \
                 cache.files=auto-full; otherwise use a folder on ext4, XFS, btrfs or ZFS"
            ),
            text => anyhow!("{database}: {text}"),
        })
}
