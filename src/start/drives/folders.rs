//! The folders that become drives when `serve` creates a store (its *first start*), and the checks
//! before any is formatted.
//!
//! They are the listed folders (`--drive`), or else `DATA/drives/01`, `02` and so on. The usual
//! mistake is a disk that is not mounted: its mount point is then an empty folder on the system
//! disk. Once the store exists, the metadata says which drives it has, and a list that differs only
//! causes warnings.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_storage_node::folders::{
    DRIVES, DiskId, FoundDrive, disk_of, look, paths_in, same_folder,
};
use holdfast_storage_node::{FormatError, check_formattable};
use rustix::fs::Access;

use super::links;
use crate::config::DEFAULT_DRIVES;
use crate::start::data_folder::drive_folder;
use crate::start::settings::RequestedSettings;

const SHARING_ADVICE: &str = "pass --shared-disk (storage_node.shared_disk = true)";

/// Returns the absolute path with symbolic links resolved, as far as the path exists and its disk
/// responds. `look` runs the lookup with a timeout.
pub(crate) fn real_path(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let owned = absolute.clone();
    let resolve = move || {
        owned.ancestors().find_map(|ancestor| {
            let mut real = fs::canonicalize(ancestor).ok()?;
            real.extend(owned.strip_prefix(ancestor).ok()?);
            Some(real)
        })
    };
    look(&absolute, resolve).ok().flatten().unwrap_or(absolute)
}

/// Returns the real paths of the listed folders.
pub(crate) fn listed(requested: &RequestedSettings) -> Vec<PathBuf> {
    let folders = requested.folders.iter();
    folders.map(|folder| real_path(folder)).collect()
}

/// Checks the folders of a first start in the data folder `root`, and returns their number. Changes nothing.
pub(crate) fn check(root: &Path, requested: &RequestedSettings) -> anyhow::Result<u16> {
    let root = real_path(root);
    let mut folders = listed(requested);
    if folders.is_empty() {
        let count = requested
            .drives
            .unwrap_or_else(|| count_numbered(&root, requested));
        folders = numbered_folders(&root, count);
    } else {
        check_listed(&root, requested, &folders)?;
    }
    if !requested.shared_disk {
        let disks = folders.iter().map(|folder| disk_under(folder));
        let disks = disks.collect::<anyhow::Result<Vec<DiskId>>>()?;
        refuse_system_disk(&root, &folders, &disks)?;
        if !requested.folders.is_empty() {
            refuse_shared_disk(&folders, &disks)?;
        }
    }
    let mut existing = folders.iter().filter(|folder| folder.exists());
    existing.try_for_each(|folder| check_usable(folder))?;
    Ok(u16::try_from(folders.len()).unwrap_or(u16::MAX))
}

pub(crate) fn numbered_folders(root: &Path, count: u16) -> Vec<PathBuf> {
    let numbers = 1..=count;
    numbers.map(|number| drive_folder(root, number)).collect()
}

/// Returns the number of drives: six, unless disks are mounted on numbered folders. In that case
/// every numbered folder is meant to be a drive.
fn count_numbered(root: &Path, requested: &RequestedSettings) -> u16 {
    let drives = root.join(DRIVES);
    let number_of = |path: &PathBuf| {
        let number = path.file_name()?.to_str()?.parse().ok()?;
        (*path == drive_folder(root, number)).then_some(number)
    };
    let numbers: Vec<u16> = paths_in(&drives).iter().filter_map(number_of).collect();
    let parent_disk = disk_of(&drives).ok();
    let is_mounted = |&number: &u16| disk_of(&drive_folder(root, number)).ok() != parent_disk;
    match numbers.iter().max() {
        Some(_) if !numbers.iter().any(is_mounted) => DEFAULT_DRIVES,
        Some(&highest) if requested.shared_disk => highest.max(DEFAULT_DRIVES),
        Some(&highest) => highest,
        None => DEFAULT_DRIVES,
    }
}

fn check_listed(
    root: &Path,
    requested: &RequestedSettings,
    folders: &[PathBuf],
) -> anyhow::Result<()> {
    let count = u16::try_from(folders.len()).unwrap_or(u16::MAX);
    if let Some(drives) = requested.drives.filter(|drives| *drives != count) {
        bail!(
            "--drives (cluster.drives) is {drives}, but the list of drive folders has {count}: leave \
             the number out"
        );
    }
    // Listing the default folders is the same as not listing them.
    let defaults = numbered_folders(root, count);
    let is_default = |folder: &PathBuf| defaults.iter().any(|it| same_folder(it, folder));
    let are_defaults = folders.iter().all(is_default);
    for (index, (folder, typed)) in folders.iter().zip(&requested.folders).enumerate() {
        let name = typed.display();
        match fs::metadata(folder) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => {
                bail!("drive {name} is not a folder: mount its disk, and list the mount point")
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                bail!("drive folder {name} does not exist: create it, and mount its disk there")
            }
            Err(error) => bail!("can't open drive folder {name}: {error}"),
        }
        if root.starts_with(folder) || (folder.starts_with(root) && !are_defaults) {
            bail!(
                "drive folder {name} and the data folder {} overlap: choose a --data folder that is \
                 neither inside a drive folder nor above one",
                root.display()
            );
        }
        if let Some(entry) = links::other_entry(root, folder).filter(|_| !are_defaults) {
            bail!(
                "{} already leads to drive folder {name}: remove that link or mount",
                entry.display()
            );
        }
        for (earlier, typed) in folders[..index].iter().zip(&requested.folders) {
            let other = typed.display();
            if same_folder(earlier, folder) {
                bail!("{other} and {name} are the same folder: list each drive once");
            }
            if folder.starts_with(earlier) || earlier.starts_with(folder) {
                bail!("drive folders {other} and {name} overlap: one must not be inside another");
            }
        }
    }
    Ok(())
}

/// The disk that `path` is on, or would be created on.
fn disk_under(path: &Path) -> anyhow::Result<DiskId> {
    let disk = path.ancestors().find_map(|folder| disk_of(folder).ok());
    disk.with_context(|| format!("can't tell which disk {} is on", path.display()))
}

/// Whether the data folder `root` is on the disk of some `drives`, but not of all. The system disk does not count: it holds the
/// server's secrets in any case.
pub(crate) fn shares_disk_with_some_drives(root: &Path, drives: &[PathBuf]) -> bool {
    let disk_of = |path: &Path| disk_under(&real_path(path)).ok();
    let Some(data_disk) = disk_of(root) else {
        return false;
    };
    let is_on_same_disk =
        |path: &Path| disk_of(path).is_some_and(|it| it.shares_disk_with(&data_disk));
    let on_same_disk = drives.iter().filter(|it| is_on_same_disk(it)).count();
    (1..drives.len()).contains(&on_same_disk) && !is_on_same_disk(Path::new("/"))
}

/// Rejects a mix of drives on the system disk and drives on other disks. Having all drives on one
/// disk is allowed for trying Holdfast out, and the startup banner warns about it. The data
/// folder's disk is treated like the system disk, because in a container it is the host's system
/// disk.
fn refuse_system_disk(root: &Path, folders: &[PathBuf], disks: &[DiskId]) -> anyhow::Result<()> {
    if disks.iter().all(|disk| *disk == disks[0]) {
        return Ok(());
    }
    for (path, name) in [
        (PathBuf::from("/"), "the system disk"),
        (root.join(DRIVES), "the disk of the data folder"),
    ] {
        let refused = disk_under(&path)?;
        let affected = folders.iter().zip(disks).filter(|it| *it.1 == refused);
        let affected: Vec<&PathBuf> = affected.map(|(folder, _)| folder).collect();
        if !affected.is_empty() {
            bail!(
                "{} would be on {name}, unlike the other drives. Mount a disk there, or use fewer \
                 drives. To put a drive on {name} anyway, {SHARING_ADVICE}",
                path_list(affected)
            );
        }
    }
    Ok(())
}

fn refuse_shared_disk(folders: &[PathBuf], disks: &[DiskId]) -> anyhow::Result<()> {
    for (index, disk) in disks.iter().enumerate() {
        if let Some(earlier) = disks[..index]
            .iter()
            .position(|it| it.shares_disk_with(disk))
        {
            bail!(
                "{} and {} are on the same disk (as folders, partitions or volumes of it) and would \
                 fail together. Mount a separate disk on each, or list only one of them. To use both \
                 anyway, {SHARING_ADVICE}",
                folders[earlier].display(),
                folders[index].display()
            );
        }
    }
    Ok(())
}

fn check_usable(folder: &Path) -> anyhow::Result<()> {
    let name = folder.display();
    let needed = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    if let Err(error) = rustix::fs::access(folder, needed) {
        bail!(
            "can't write to drive folder {name}: {error}. Mount it read-write, and give it to the user \
             that runs Holdfast (chown)"
        );
    }
    match check_formattable(folder) {
        // An already formatted folder passes. Either an interrupted first start formatted it, or it
        // belongs to another store and is rejected later with a better message.
        Ok(()) | Err(FormatError::AlreadyFormatted { .. }) => Ok(()),
        Err(FormatError::NotEmpty { found, .. }) => bail!(
            "drive folder {name} is not empty (it contains `{found}`): use an empty folder, such as a \
             new subfolder of it"
        ),
        Err(error) => Err(error.into()),
    }
}

/// Warns about each difference between the `listed` folders (`--drive`) and the store's `drives`.
pub(crate) fn warn_of_differences(listed: &[PathBuf], drives: &[FoundDrive]) {
    if listed.is_empty() {
        return;
    }
    let used: Vec<PathBuf> = drives.iter().map(|drive| real_path(&drive.path)).collect();
    let unused: Vec<&PathBuf> = listed.iter().filter(|it| !used.contains(it)).collect();
    if !unused.is_empty() {
        tracing::warn!(
            "not using {}: listed, but not among this store's drives. The list creates drives only at \
             the first start. Add each with `holdfast admin drive add FOLDER`, or remove it from the list. For a \
             new store on these folders, use another --data folder",
            path_list(unused)
        );
    }
    let unlisted: Vec<&PathBuf> = used.iter().filter(|it| !listed.contains(it)).collect();
    if !unlisted.is_empty() {
        tracing::warn!(
            "still using {}: among this store's drives, but not listed. Add each to the list, or move its \
             data off with `holdfast admin drive drain FOLDER` and then remove the drive",
            path_list(unlisted)
        );
    }
}

fn path_list(mut paths: Vec<&PathBuf>) -> String {
    paths.sort();
    let names: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    names.join(", ")
}
