//! The *first start* of a server, which creates a store in an empty folder, and later starts, which
//! create nothing. Here even a single server's store is called a *cluster*, and has a cluster id.
//! After a crash at any point, the next start either completes the first start or fails with a
//! clear message.
//!
//! Each step is durable before the next begins:
//! 1. the listed folders are linked, and one setting in the metadata fixes the cluster id, region,
//!    layout and number of drives;
//! 2. the folders without an identity are formatted as drives of that cluster;
//! 3. all drives are recorded in the metadata, in one transaction.
//!
//! Only step 3 ends the first start. Until then no write has been acknowledged, so an empty folder
//! may be formatted. After it, nothing is ever formatted: an empty folder is a missing drive. If
//! the database does not know the drives' cluster, the start fails before anything is written. In
//! that case the real database was lost, and a new one would make the drives' data unreadable for
//! good.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::Policy;
pub(crate) use holdfast_storage_node::folders::FoundDrive;
use holdfast_storage_node::folders::{LastServed, find, identities, reject_duplicates};
use holdfast_storage_node::{
    DriveIdentity, IdentityError, StoreConfig, format_drive, read_identity,
};
use holdfast_types::{
    ClusterId, Drive, DriveClass, DriveId, DriveState, FailureDomain, Layout, Region, SizeRule,
};
use serde::{Deserialize, Serialize};

use super::data_folder::{DataFolder, has_store, original};
use super::drives::adoption::{self, Adoption};
use super::settings::RequestedSettings;
use crate::config::{
    DEFAULT_DRIVES, MAX_DRIVES, check_drives, default_region, layout_for, layout_text,
};
use crate::start::drives::{folders, links};

/// The settings that the first start fixes permanently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FixedSettings {
    pub(crate) cluster: ClusterId,
    pub(crate) region: Region,
    #[serde(with = "layout_text")]
    pub(crate) layout: Layout,
    pub(crate) drives: u16,
}

/// The setting's key in the metadata.
pub(crate) const SETTING: &str = "cluster";

/// Rejects an invalid first start in the data folder `root`, before anything is created. An
/// existing store always passes, even if only its listed drives are left.
pub(crate) fn check_plan(root: &Path, requested: &RequestedSettings) -> anyhow::Result<()> {
    if is_new(root, requested) {
        plan_store(root, requested)?;
    }
    Ok(())
}

pub(super) fn is_new(root: &Path, requested: &RequestedSettings) -> bool {
    let is_drive = |folder: &PathBuf| read_identity(folder).is_ok();
    !has_store(root) && !requested.folders.iter().any(is_drive)
}

/// The settings that a first start of `serve` in the data folder `root` would fix.
fn plan_store(root: &Path, requested: &RequestedSettings) -> anyhow::Result<FixedSettings> {
    plan(&RequestedSettings {
        drives: Some(folders::check(root, requested)?),
        ..requested.clone()
    })
}

fn plan(requested: &RequestedSettings) -> anyhow::Result<FixedSettings> {
    let drives = requested.drives.unwrap_or(DEFAULT_DRIVES);
    let layout = requested.layout.unwrap_or(layout_for(drives));
    check_drives(drives, layout).map_err(anyhow::Error::msg)?;
    Ok(FixedSettings {
        cluster: ClusterId::generate(),
        region: planned_region(requested),
        layout,
        drives,
    })
}

/// The region that a first start would fix.
pub(super) fn planned_region(requested: &RequestedSettings) -> Region {
    let named = requested
        .region
        .as_ref()
        .or(requested.region_variable.as_ref());
    named.cloned().unwrap_or_else(default_region)
}

/// Returns the settings that the first start of a cluster would fix. A cluster's drives are added
/// with its nodes.
pub(crate) fn plan_cluster(requested: &RequestedSettings) -> anyhow::Result<FixedSettings> {
    if requested.drives.is_some() {
        bail!(
            "cluster.drives is for `holdfast serve`: remove it, and list each node's folders in storage_node.drives"
        );
    }
    Ok(FixedSettings {
        drives: ON_STORAGE_NODES,
        ..plan(&RequestedSettings {
            drives: Some(MAX_DRIVES),
            ..requested.clone()
        })?
    })
}

/// The value of `drives` for a store whose drives are on storage nodes.
const ON_STORAGE_NODES: u16 = 0;

impl FixedSettings {
    /// Whether the drives are on storage nodes rather than in this process.
    pub(crate) const fn has_storage_nodes(&self) -> bool {
        self.drives == ON_STORAGE_NODES
    }

    /// Returns the same settings for a store whose drives are on storage nodes.
    pub(crate) fn with_storage_nodes(&self) -> Self {
        Self {
            drives: ON_STORAGE_NODES,
            ..self.clone()
        }
    }

    /// Reads the fixed settings from a database. Returns `None` if it is empty.
    pub(crate) async fn load(metadata: &Metadata) -> anyhow::Result<Option<Self>> {
        let text = metadata.setting(SETTING).await?;
        text.map(|text| Self::parse(&text)).transpose()
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        serde_json::from_str(text)
            .with_context(|| format!("the setting `{SETTING}` in the metadata can't be read"))
    }
}

/// Stores the settings of a new cluster, or returns those of an existing one. Fails if different
/// settings are requested, or if the database belongs to a single-process store.
pub(crate) async fn load_or_init_cluster_settings(
    metadata: &Metadata,
    planned: &FixedSettings,
    requested: &RequestedSettings,
) -> anyhow::Result<FixedSettings> {
    let text = serde_json::to_string(planned)?;
    let fixed = metadata.init_setting(SETTING, &text).await?;
    let fixed = FixedSettings::parse(&fixed)?;
    if !fixed.has_storage_nodes() {
        bail!(
            "this database belongs to a single-machine store (`holdfast serve`). Use another database \
             for the cluster, or stop that store and convert it with `holdfast admin \
             metadata move --into URL --node NAME --zone ZONE`"
        );
    }
    let requested = RequestedSettings {
        region: None,
        ..requested.clone()
    };
    refuse_changes(&fixed, &requested, Path::new("this cluster"))?;
    Ok(fixed)
}

/// Returns the region of a gateway or worker: the cluster's first region, unless it is configured
/// with one that was added.
pub(crate) async fn region(
    metadata: &Metadata,
    fixed: &FixedSettings,
    requested: &RequestedSettings,
) -> anyhow::Result<Region> {
    let added = metadata.regions().await?;
    let mut known = vec![fixed.region.clone()];
    known.extend(added.into_iter().map(|region| region.name));
    let unknown = |region: &Region| {
        let known: Vec<&str> = known.iter().map(Region::as_str).collect();
        bail!(
            "this cluster has no region {region}, only {}: correct cluster.region or HOLDFAST_REGION, or add \
             it with `holdfast admin region add {region}`",
            known.join(", ")
        )
    };
    match (&requested.region, &requested.region_variable) {
        (Some(region), _) if !known.contains(region) => unknown(region),
        (Some(region), _) => Ok(region.clone()),
        (None, Some(region)) if known.contains(region) => Ok(region.clone()),
        (None, Some(region)) if known.len() > 1 => unknown(region),
        (None, _) => Ok(fixed.region.clone()),
    }
}

/// Fails if the data folder has drives but no database. Also fails if it has only the marker file
/// (`DATA/store`) of a finished store, because a disk may then be unmounted. Must be called before
/// the database is opened, which would create an empty one.
pub(crate) fn refuse_lost_database(data: &DataFolder) -> anyhow::Result<()> {
    if data.database().exists() {
        return Ok(());
    }
    if let Some((path, identity)) = identities(data.root())?.into_iter().next() {
        return Err(lost_database_error(data, &path, identity));
    }
    let marker = data.marker();
    if marker.path().exists() {
        bail!(
            "there was a store in {}, and neither its database nor its drives are there: is everything \
             mounted? Nothing was created. For a new store use another --data folder, or remove {}",
            data.root().display(),
            marker.path().display()
        );
    }
    Ok(())
}

fn lost_database_error(data: &DataFolder, path: &Path, identity: DriveIdentity) -> anyhow::Error {
    anyhow::anyhow!(
        "{} is a drive of cluster {}, but {} is missing or empty, and the objects can't be read \
         without it. Put the database back, or restore a backup (`holdfast admin metadata \
         recover-backup` lists those on the drives). For a new store, use another --data folder and \
         empty drive folders",
        folders::real_path(path).display(),
        identity.cluster,
        data.database().display()
    )
}

fn other_database_error(path: &Path, identity: DriveIdentity) -> anyhow::Error {
    anyhow::anyhow!(
        "{} is a drive of cluster {}, but the PostgreSQL database has no store: check its URL. If the \
         database was lost, rebuild it from the drives with `holdfast admin metadata recover-backup --to FILE` and \
         `holdfast admin metadata restore FILE --into URL`",
        folders::real_path(path).display(),
        identity.cluster
    )
}

/// Stores the settings of a new store, or returns those of an existing one. Fails if different
/// settings are requested.
pub(crate) async fn load_or_init_settings(
    metadata: &Metadata,
    data: &DataFolder,
    requested: &RequestedSettings,
) -> anyhow::Result<FixedSettings> {
    let fixed = match metadata.setting(SETTING).await? {
        Some(text) => text,
        None => {
            if let Some((path, identity)) = identities(data.root())?.into_iter().next() {
                return Err(if metadata.is_embedded() {
                    lost_database_error(data, &path, identity)
                } else {
                    other_database_error(&path, identity)
                });
            }
            let text = serde_json::to_string(&plan_store(data.root(), requested)?)?;
            links::replace(data, &folders::listed(requested))?;
            metadata.init_setting(SETTING, &text).await?
        }
    };
    let fixed = FixedSettings::parse(&fixed)?;
    if fixed.has_storage_nodes() {
        bail!(
            "this database belongs to a cluster, whose drives are on storage nodes: `holdfast \
             serve` needs a database of its own"
        );
    }
    refuse_changes(&fixed, requested, data.root())?;
    if metadata.drives().await?.is_empty() {
        recheck_folders(data, &fixed, requested)?;
    }
    if let Some(region) = &requested.region_variable
        && *region != fixed.region
    {
        tracing::warn!(
            "HOLDFAST_REGION says {region} and is ignored: this store's region was fixed as {} at its \
             first start, and clients must sign for that region",
            fixed.region
        );
    }
    Ok(fixed)
}

/// Checks the folders just before they are formatted. After an interrupted first start, disks may
/// have been unmounted, and the list of `--drive` folders may have been changed or omitted. If it
/// was omitted, the symbolic links in `DATA/drives` show which folders were meant.
fn recheck_folders(
    data: &DataFolder,
    fixed: &FixedSettings,
    requested: &RequestedSettings,
) -> anyhow::Result<()> {
    let mut requested = RequestedSettings {
        drives: Some(fixed.drives),
        ..requested.clone()
    };
    if requested.folders.is_empty() {
        requested.folders = links::targets(data);
    }
    let count = requested.folders.len();
    if count != 0 && count != usize::from(fixed.drives) {
        bail!(
            "the first start in {} began with {} drives and was interrupted, and the list now has \
             {count}: list as many as before. Nothing is stored yet",
            data.root().display(),
            fixed.drives
        );
    }
    folders::check(data.root(), &requested)?;
    links::replace(data, &folders::listed(&requested))
}

fn refuse_changes(
    fixed: &FixedSettings,
    requested: &RequestedSettings,
    root: &Path,
) -> anyhow::Result<()> {
    let refuse = |setting: &str, fixed: &dyn Display, requested: &dyn Display| {
        anyhow::anyhow!(
            "{} was set up with {setting} {fixed}, which is fixed at first start, so it can't \
             be {requested}: leave the setting out, or use another --data folder for a new store",
            root.display()
        )
    };
    if let Some(layout) = &requested.layout
        && *layout != fixed.layout
    {
        return Err(refuse("layout", &fixed.layout, layout));
    }
    if let Some(drives) = &requested.drives
        && *drives != fixed.drives
    {
        return Err(refuse("drives", &fixed.drives, drives));
    }
    if let Some(region) = &requested.region
        && *region != fixed.region
    {
        return Err(refuse("region", &fixed.region, region));
    }
    Ok(())
}

/// Returns this cluster's drives. If the first start is unfinished, formats and records them.
/// Otherwise finds each at its current location below DATA/drives.
pub(super) async fn drives(
    metadata: &Metadata,
    data: &DataFolder,
    fixed: &FixedSettings,
) -> anyhow::Result<(Vec<FoundDrive>, DriveChanges)> {
    let known = metadata.drives().await?;
    if !known.is_empty() {
        let last_served = original::last_served(metadata, data, fixed.cluster, &known).await?;
        if !metadata.is_embedded() {
            refuse_shared_metadata(data, fixed.cluster, &last_served)?;
        }
        let unknown = adoption::unknown_drives(metadata, data, fixed.cluster, &known).await?;
        let all = [&known[..], &unknown].concat();
        let found = find(data.root(), fixed.cluster, &all, &last_served)?;
        let found = links::resolve(data, found);
        let changes = DriveChanges {
            adoption: Adoption::new(unknown, &known, &found),
            moved: match last_served {
                LastServed::Here => Vec::new(),
                _ => moved_drives(known, &found),
            },
        };
        return Ok((found, changes));
    }
    let mut folders = links::targets(data);
    if folders.is_empty() {
        folders = folders::numbered_folders(data.root(), fixed.drives);
    }
    let formatted = folders
        .iter()
        .map(|folder| format_or_reuse(folder, fixed.cluster))
        .collect::<anyhow::Result<Vec<FoundDrive>>>()?;
    reject_duplicates(&formatted)?;
    record(metadata, fixed, &formatted).await?;
    original::record_data_folder(metadata, data.root()).await?;
    Ok((formatted, DriveChanges::default()))
}

/// Fails unless the data folder is the one whose drives the PostgreSQL database records. Copying a
/// folder with an embedded database gives two independent stores. With PostgreSQL, the copy and the
/// original would share one database, and delete each other's objects.
fn refuse_shared_metadata(
    data: &DataFolder,
    cluster: ClusterId,
    last_served: &LastServed,
) -> anyhow::Result<()> {
    let root = data.root().display();
    let marker_cluster = data.marker().read()?.and_then(|store| store.cluster);
    let is_ours = match marker_cluster {
        Some(marker_cluster) => marker_cluster == cluster,
        None => identities(data.root())?
            .values()
            .any(|identity| identity.cluster == cluster),
    };
    if !is_ours {
        bail!(
            "the PostgreSQL database belongs to cluster {cluster}, and {root} is not its data folder: \
             give that folder with --data, or use another database for a new store"
        );
    }
    if let LastServed::CopyOf(original) = last_served {
        let original = original.display();
        bail!(
            "{root} is a copy of {original}, which is still there. Both use the same PostgreSQL \
             database, so each would delete the other's objects. Serve {original}, or move it away \
             permanently first"
        );
    }
    Ok(())
}

/// Changes to the drives of an existing store, found at a start and not yet committed.
#[derive(Default)]
pub(super) struct DriveChanges {
    adoption: Adoption,
    /// The drives whose paths changed because the data folder was copied or moved. Once they are
    /// recorded, the server no longer looks for them in the old data folder.
    moved: Vec<Drive>,
}

impl DriveChanges {
    /// Commits the changes, and records that the store is now served from `data_folder`.
    pub(super) async fn record(
        &self,
        metadata: &Metadata,
        data_folder: &Path,
    ) -> anyhow::Result<()> {
        self.adoption.record(metadata).await?;
        if !self.moved.is_empty() {
            metadata.upsert_drives(self.moved.clone()).await?;
        }
        original::record_data_folder(metadata, data_folder).await
    }
}

fn moved_drives(known: Vec<Drive>, found: &[FoundDrive]) -> Vec<Drive> {
    let paths: BTreeMap<DriveId, String> = found
        .iter()
        .map(|drive| (drive.id, drive.path.display().to_string()))
        .collect();
    let moved = known.into_iter().filter_map(|drive| {
        let path = paths.get(&drive.id).filter(|path| **path != drive.path)?;
        Some(Drive {
            path: path.clone(),
            ..drive
        })
    });
    moved.collect()
}

/// Returns the settings and drives of a store whose first start has finished. Creates nothing.
pub(crate) async fn load_existing_store(
    metadata: &Metadata,
    data: &DataFolder,
) -> anyhow::Result<(FixedSettings, Vec<FoundDrive>)> {
    let known = metadata.drives().await?;
    let (Some(text), false) = (metadata.setting(SETTING).await?, known.is_empty()) else {
        bail!(
            "the first start of the store in {} was never finished: nothing is stored",
            data.root().display()
        );
    };
    let fixed = FixedSettings::parse(&text)?;
    let last_served = original::last_served(metadata, data, fixed.cluster, &known).await?;
    let drives = find(data.root(), fixed.cluster, &known, &last_served)?;
    Ok((fixed, links::resolve(data, drives)))
}

/// Creates the default policy for buckets, unless it exists.
pub(crate) async fn default_policy(
    metadata: &Metadata,
    fixed: &FixedSettings,
) -> anyhow::Result<()> {
    if metadata.policy(DEFAULT_POLICY).await?.is_some() {
        return Ok(());
    }
    let policy = Policy::new(
        DEFAULT_POLICY.to_owned(),
        SizeRule::new(fixed.layout),
        FailureDomain::Drive,
    );
    metadata.put_policy(policy).await?;
    Ok(())
}

/// Formats a folder as a drive, or reuses the drive that an unfinished earlier start created there.
fn format_or_reuse(path: &Path, cluster: ClusterId) -> anyhow::Result<FoundDrive> {
    let found = |id| FoundDrive {
        id,
        path: path.to_owned(),
    };
    match read_identity(path) {
        Ok(identity) if identity.cluster == cluster => Ok(found(identity.drive)),
        Ok(identity) => bail!(
            "{} is a drive of another cluster, {}: remove it from there, or use another --data \
             folder",
            path.display(),
            identity.cluster
        ),
        Err(IdentityError::NoFolder { .. } | IdentityError::NotFormatted { .. }) => {
            let id = DriveId::generate();
            format_drive(path, cluster, id)
                .with_context(|| format!("can't format {} as a drive", path.display()))?;
            Ok(found(id))
        }
        Err(error) => {
            Err(error).with_context(|| format!("can't format {} as a drive", path.display()))
        }
    }
}

async fn record(
    metadata: &Metadata,
    fixed: &FixedSettings,
    formatted: &[FoundDrive],
) -> anyhow::Result<()> {
    let rows = formatted
        .iter()
        // The drive's real state, node and zone are recorded when it is first checked.
        .map(|drive| Drive {
            id: drive.id,
            region: fixed.region.clone(),
            zone: StoreConfig::LOCAL.to_owned(),
            node: StoreConfig::LOCAL.to_owned(),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: drive.path.display().to_string(),
            capacity_bytes: 0,
            free_bytes: 0,
            reserve_bytes: 0,
        })
        .collect();
    metadata.upsert_drives(rows).await?;
    Ok(())
}

/// Returns the drives below a data folder and their cluster, or `None` if there are no drives.
pub(crate) fn present_drives(
    data: &DataFolder,
) -> anyhow::Result<Option<(ClusterId, Vec<FoundDrive>)>> {
    let found = identities(data.root())?;
    let Some(cluster) = found.values().next().map(|identity| identity.cluster) else {
        return Ok(None);
    };
    let mut drives: BTreeMap<DriveId, PathBuf> = BTreeMap::new();
    for (path, identity) in found {
        if identity.cluster != cluster {
            bail!(
                "{} is a drive of cluster {}, and others are of cluster {cluster}",
                path.display(),
                identity.cluster
            );
        }
        // If several folders have the same drive id, use only the first.
        drives.entry(identity.drive).or_insert(path);
    }
    let drives = drives.into_iter();
    let drives = drives.map(|(id, path)| FoundDrive { id, path }).collect();
    Ok(Some((cluster, drives)))
}

/// Returns the cluster of a data folder's drives, if it has any.
pub(crate) fn cluster_of(data: &DataFolder) -> anyhow::Result<Option<ClusterId>> {
    let mut found = identities(data.root())?.into_values();
    Ok(found.next().map(|identity| identity.cluster))
}

#[cfg(test)]
mod tests;
