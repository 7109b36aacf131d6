//! Symbolic links from `DATA/drives` to the folders that `serve --drive` lists, or that `drive add` was given.
//!
//! Everything that works without the database (restoring it from the drives, recovering a backup) finds
//! drives by listing `DATA/drives`. The links put listed folders there, so those commands need no list. The
//! metadata records the folders themselves. Only entries named `link-N` are ever created or removed.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_runtime::durable;
use holdfast_storage_node::folders::{DRIVES, FoundDrive, identities, paths_in, same_folder};
use holdfast_storage_node::read_identity;

use crate::start::data_folder::DataFolder;

const PREFIX: &str = "link-";

/// The linked folders, in the order in which they were linked.
pub(crate) fn targets(data: &DataFolder) -> Vec<PathBuf> {
    links(data.root())
        .into_iter()
        .map(|(_, target)| target)
        .collect()
}

/// Replaces all links with links to these folders. Only for a store that has no recorded drives
/// yet.
pub(crate) fn replace(data: &DataFolder, folders: &[PathBuf]) -> anyhow::Result<()> {
    for (link, _) in links(data.root()) {
        fs::remove_file(&link).with_context(|| format!("can't remove {}", link.display()))?;
    }
    folders
        .iter()
        .try_for_each(|folder| add(data.root(), folder))
}

/// Links the listed folders that hold a drive of this store and are not yet reachable from
/// `DATA/drives`. These are drives that were added or remounted elsewhere, or all drives if the
/// data folder was lost.
pub(crate) fn add_listed(data: &DataFolder, listed: &[PathBuf]) -> anyhow::Result<()> {
    if listed.is_empty() {
        return Ok(());
    }
    let marker = data.marker().read()?;
    if marker.is_none() && !data.database().exists() {
        // Remove the links of an earlier start that failed, perhaps because of a wrong folder.
        replace(data, &[])?;
    }
    let present = identities(data.root())?;
    let cluster = marker.and_then(|store| store.cluster);
    let cluster = cluster.or(present.values().next().map(|identity| identity.cluster));
    let mut reachable: HashSet<_> = present.values().map(|identity| identity.drive).collect();
    for folder in listed {
        if let Ok(identity) = read_identity(folder)
            && cluster.is_none_or(|cluster| cluster == identity.cluster)
            && reachable.insert(identity.drive)
            && let Err(error) = add(data.root(), folder)
        {
            if marker.is_none() {
                return Err(error);
            }
            // An existing store must start on a full disk.
            tracing::warn!("{error:#}");
        }
    }
    Ok(())
}

/// Replaces the path of each drive that was found through a link with the link's target.
pub(crate) fn resolve(data: &DataFolder, mut drives: Vec<FoundDrive>) -> Vec<FoundDrive> {
    for (link, target) in links(data.root()) {
        if let Some(drive) = drives.iter_mut().find(|drive| drive.path == link) {
            drive.path = target;
        }
    }
    drives
}

/// Links the store's drives that are not yet reachable from `DATA/drives`. The next startup can
/// then compare the database with the metadata's journal (its commit log) on every drive.
pub(crate) fn add_known(data: &DataFolder, drives: &[FoundDrive]) {
    for drive in drives {
        add_drive(data.root(), drive);
    }
}

/// Links one drive of the store in the data folder `root`, if it is not yet reachable.
pub(crate) fn add_drive(root: &Path, drive: &FoundDrive) {
    if !drive.path.starts_with(root.join(DRIVES))
        && links(root).iter().all(|(_, target)| *target != drive.path)
        && read_identity(&drive.path).is_ok_and(|it| it.drive == drive.id)
        && let Err(error) = add(root, &drive.path)
    {
        // The store must work on a full disk.
        tracing::warn!("{error:#}");
    }
}

/// Removes the links to folders where the store no longer has a drive.
pub(crate) fn prune(data: &DataFolder, drives: &[FoundDrive]) {
    for (link, target) in links(data.root()) {
        if !drives.iter().any(|drive| drive.path == target)
            && let Err(error) = fs::remove_file(&link)
        {
            tracing::warn!("can't remove the unused link {}: {error}", link.display());
        }
    }
}

/// Returns the entry of `DATA/drives` that is `folder` or points to it, ignoring the `link-N`
/// entries.
pub(super) fn other_entry(root: &Path, folder: &Path) -> Option<PathBuf> {
    let mut entries = paths_in(&root.join(DRIVES)).into_iter();
    entries.find(|entry| !is_link_entry(entry) && same_folder(entry, folder))
}

fn is_link_entry(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let number = name.and_then(|name| name.strip_prefix(PREFIX));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn add(root: &Path, folder: &Path) -> anyhow::Result<()> {
    let drives = root.join(DRIVES);
    // Don't link a drive twice. Its copy of the metadata's journal would then be counted as two
    // copies.
    if other_entry(root, folder).is_some() {
        return Ok(());
    }
    let create = || -> io::Result<()> {
        durable::create_folders(&drives, 0o700)?;
        let taken = paths_in(&drives);
        let mut names = (1_u32..).map(|number| drives.join(format!("{PREFIX}{number:02}")));
        let link = names.find(|link| !taken.contains(link));
        symlink(folder, link.expect("a folder has fewer than 2^32 entries"))?;
        File::open(&drives)?.sync_all()
    };
    create().with_context(|| {
        format!(
            "can't link {} into {}, whose file system must have symbolic links",
            folder.display(),
            drives.display()
        )
    })
}

/// Each link with its target.
fn links(root: &Path) -> Vec<(PathBuf, PathBuf)> {
    let drives = root.join(DRIVES);
    let paths = paths_in(&drives)
        .into_iter()
        .filter(|path| is_link_entry(path));
    let with_target = |link: PathBuf| {
        let target = drives.join(fs::read_link(&link).ok()?);
        Some((link, target))
    };
    let mut links: Vec<_> = paths.filter_map(with_target).collect();
    links.sort();
    links
}
