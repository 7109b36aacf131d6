//! Finds a store's drives by their identity files, below DATA/drives and at their last known paths.
//!
//! A drive may be a link or a mount point, and several paths to one folder count as one drive. A
//! copy of a data folder may use only the drives that were copied with it. It must not use the
//! original's drives, because two stores on one drive delete each other's data.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_types::{ClusterId, Drive, DriveId};

use super::{DRIVES, FolderId, FoundDrive, folder_id, look, paths_in};
use crate::identity::{DriveIdentity, read_identity};

/// The data folder from which a store was last served, relative to its current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LastServed {
    /// The current folder, or the store was never served.
    Here,
    /// Another folder that no longer has a store, so the store was moved.
    Moved(PathBuf),
    /// Another folder that still has the store, so the current folder is a copy.
    CopyOf(PathBuf),
}

impl LastServed {
    /// Returns the expected path of a drive that was at `recorded`. Paths below the old data folder
    /// are mapped to `data`.
    fn expected(&self, data: &Path, recorded: &Path) -> PathBuf {
        let (Self::Moved(last) | Self::CopyOf(last)) = self else {
            return recorded.to_owned();
        };
        match recorded.strip_prefix(last.join(DRIVES)) {
            Ok(folder_entry) => data.join(DRIVES).join(folder_entry),
            Err(_) => recorded.to_owned(),
        }
    }
}

/// Why a store's drives can't be identified or must not be used.
#[derive(Debug, thiserror::Error)]
pub enum FindError {
    /// The folder of the drives can't be listed.
    #[error("can't read {}", folder.display())]
    Unreadable {
        /// The folder.
        folder: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The possible original is not responding, so it is unknown whether this folder is a copy.
    #[error(
        "this folder may be a copy of {original}, which is not responding. A copy must not use \
         the original's drives. If {original} no longer exists, unmount it",
        original = original.display()
    )]
    UnresponsiveOriginal {
        /// The data folder that it may be a copy of.
        original: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A copy would use drives of the original.
    #[error("{}", shared_drives_message(data, original, shared))]
    SharedDrives {
        /// The copy.
        data: PathBuf,
        /// The data folder that it is a copy of.
        original: PathBuf,
        /// The drives that were not copied.
        shared: Vec<PathBuf>,
    },
    /// A copy has its own drives but also links to the original's. If one of its own drives went
    /// offline, the original's would be used in its place.
    #[error("{}", links_message(data, original, links))]
    LinksToOriginal {
        /// The copy.
        data: PathBuf,
        /// The data folder that it is a copy of.
        original: PathBuf,
        /// The paths that lead to the original's drives.
        links: Vec<PathBuf>,
    },
    /// Two folders have the same drive identity.
    #[error(
        "{} and {} both identify as drive {drive}: move the copy out of the data folder, and \
         keep it until the store is healthy",
        one.display(),
        other.display()
    )]
    DuplicateIdentity {
        /// The drive.
        drive: DriveId,
        /// The first folder.
        one: PathBuf,
        /// The second folder.
        other: PathBuf,
    },
    /// Two drive paths given at the first start lead to the same folder.
    #[error(
        "{} and {} are the same folder, but each drive needs its own: check the links and mounts",
        one.display(),
        other.display()
    )]
    SameFolder {
        /// The first path.
        one: PathBuf,
        /// The second path.
        other: PathBuf,
    },
}

/// Finds the `known` drives of `cluster` by their identity, for the store in the data folder
/// `data`. A drive that is not found keeps its last path unless another drive is there now, so that
/// its state reports the problem with that path.
///
/// # Errors
/// See [`FindError`].
pub fn find(
    data: &Path,
    cluster: ClusterId,
    known: &[Drive],
    last_served: &LastServed,
) -> Result<Vec<FoundDrive>, FindError> {
    let drives = data.join(DRIVES);
    let mut folders = DriveFolders::look(data, cluster, known)?;
    folders.warn_of_unknown(known);
    let paths_in_use: HashSet<PathBuf> = folders.paths().cloned().collect();
    let original_folder_ids = match last_served {
        LastServed::CopyOf(original) => {
            original_drive_folders(original, data, known).map_err(|source| {
                FindError::UnresponsiveOriginal {
                    original: original.clone(),
                    source,
                }
            })?
        }
        LastServed::Here | LastServed::Moved(_) => HashSet::new(),
    };
    let mut found = Vec::new();
    let mut shared = Vec::new();
    let mut links = Vec::new();
    for drive in known {
        let last_path = last_served.expected(data, Path::new(&drive.path));
        let candidates = folders.take(drive.id);
        let (original_folders, own_folders): (Vec<DriveFolder>, Vec<DriveFolder>) = candidates
            .into_iter()
            .partition(|folder_entry| original_folder_ids.contains(&folder_entry.folder));
        let is_copy = matches!(last_served, LastServed::CopyOf(_));
        let path = if !own_folders.is_empty() {
            let paths = original_folders
                .into_iter()
                .flat_map(|folder_entry| folder_entry.paths);
            links.extend(paths.filter(|path| path.starts_with(&drives)));
            choose(drive.id, own_folders, &last_path)?
        } else if let Some(folder_entry) = original_folders.into_iter().next() {
            shared.push(folder_entry.path(&last_path));
            continue;
        } else if is_copy && !last_path.starts_with(&drives) {
            // The drive is offline now, and both stores would use it when it returns.
            shared.push(last_path);
            continue;
        } else if paths_in_use.contains(&last_path) {
            drives.join(drive.id.to_string())
        } else {
            last_path
        };
        found.push(FoundDrive { id: drive.id, path });
    }
    if let LastServed::CopyOf(original) = last_served {
        let (data, original) = (data.to_owned(), original.clone());
        if !shared.is_empty() {
            return Err(FindError::SharedDrives {
                data,
                original,
                shared,
            });
        }
        if !links.is_empty() {
            return Err(FindError::LinksToOriginal {
                data,
                original,
                links,
            });
        }
        tracing::warn!(
            "{} is a copy of {}, which still exists: using the copy's own drives and not the \
             original's",
            data.display(),
            original.display()
        );
    }
    Ok(found)
}

fn shared_drives_message(data: &Path, original: &Path, shared: &[PathBuf]) -> String {
    let (root, original) = (data.display(), original.display());
    format!(
        "{root} is a copy of {original}, which still exists, and these drives were not copied \
         with it: {}. Both stores would write to them and delete from them, so the server did \
         not start. To continue with the original, use --data {original}. To create a second \
         store, stop the original and copy these drives too, each into its own folder in {}, \
         replacing any link. To relocate the store, move {original} instead of copying it",
        join_paths(shared),
        data.join(DRIVES).display()
    )
}

fn links_message(data: &Path, original: &Path, links: &[PathBuf]) -> String {
    format!(
        "{} is a copy of {} with its own drives, but these paths still lead to the original's \
         drives: {}. Remove each link or unmount the folder; this does not change the drive \
         itself",
        data.display(),
        original.display(),
        join_paths(links)
    )
}

fn join_paths(paths: &[PathBuf]) -> String {
    let paths: Vec<String> = paths
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    paths.join(", ")
}

/// Returns the original's drive folders: the folders below its `drives` folder, and the recorded
/// drive paths that are outside this data folder. `look` lists the original with a timeout.
fn original_drive_folders(
    original: &Path,
    data: &Path,
    known: &[Drive],
) -> io::Result<HashSet<FolderId>> {
    let drives = original.join(DRIVES);
    let below = look(original, move || paths_in(&drives))?.into_iter();
    let own_drives_folder = data.join(DRIVES);
    let recorded = known.iter().map(|drive| PathBuf::from(&drive.path));
    let outside = recorded.filter(|path| !path.starts_with(&own_drives_folder));
    let all = below.chain(outside);
    Ok(all.filter_map(|path| folder_id(&path)).collect())
}

/// A folder with a drive identity, and the paths that lead to it.
#[derive(Debug)]
struct DriveFolder {
    folder: FolderId,
    paths: Vec<PathBuf>,
}

impl DriveFolder {
    /// Returns `wanted` if it leads to this folder, or else the first path.
    fn path(mut self, wanted: &Path) -> PathBuf {
        let at = self.paths.iter().position(|path| path == wanted);
        self.paths.swap_remove(at.unwrap_or(0))
    }
}

/// The folders with a drive identity of one cluster, by drive id.
struct DriveFolders(BTreeMap<DriveId, Vec<DriveFolder>>);

impl DriveFolders {
    fn look(data: &Path, cluster: ClusterId, known: &[Drive]) -> Result<Self, FindError> {
        let mut identities = identities(data)?;
        // A drive that was added later may be at any path, and two drives may have been swapped.
        for path in known.iter().map(|drive| PathBuf::from(&drive.path)) {
            if let Ok(identity) = read_identity(&path) {
                identities.insert(path, identity);
            }
        }
        let mut folders: BTreeMap<DriveId, Vec<DriveFolder>> = BTreeMap::new();
        for (path, identity) in identities {
            let Some(folder) = folder_id(&path).filter(|_| identity.cluster == cluster) else {
                continue;
            };
            let drive_folders = folders.entry(identity.drive).or_default();
            match drive_folders
                .iter_mut()
                .find(|folder_entry| folder_entry.folder == folder)
            {
                Some(folder_entry) => folder_entry.paths.push(path),
                None => drive_folders.push(DriveFolder {
                    folder,
                    paths: vec![path],
                }),
            }
        }
        Ok(Self(folders))
    }

    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.0
            .values()
            .flatten()
            .flat_map(|folder_entry| &folder_entry.paths)
    }

    fn take(&mut self, drive: DriveId) -> Vec<DriveFolder> {
        self.0.remove(&drive).unwrap_or_default()
    }

    fn warn_of_unknown(&self, known: &[Drive]) {
        for (id, folders) in &self.0 {
            if !known.iter().any(|drive| drive.id == *id) {
                tracing::warn!(
                    "{} is drive {id} of this cluster, but is not in the metadata: ignoring it. After a restore, \
                     `holdfast admin drive add` adopts it",
                    folders[0].paths[0].display()
                );
            }
        }
    }
}

/// Chooses among folders with the same drive identity. If there are several, one must be at the
/// drive's last path.
fn choose(
    id: DriveId,
    mut folders: Vec<DriveFolder>,
    last_path: &Path,
) -> Result<PathBuf, FindError> {
    let is_last =
        |folder_entry: &DriveFolder| folder_entry.paths.iter().any(|path| path == last_path);
    let at = match folders.iter().position(is_last) {
        Some(at) => at,
        None if folders.len() == 1 => 0,
        None => {
            return Err(duplicate_identity(
                id,
                &folders[0].paths[0],
                &folders[1].paths[0],
            ));
        }
    };
    let path = folders.swap_remove(at).path(last_path);
    for copy in folders {
        tracing::warn!(
            "{} is a copy of drive {id}, which is at {}: ignoring the copy",
            copy.paths[0].display(),
            path.display()
        );
    }
    Ok(path)
}

fn duplicate_identity(drive: DriveId, one: &Path, other: &Path) -> FindError {
    FindError::DuplicateIdentity {
        drive,
        one: one.to_owned(),
        other: other.to_owned(),
    }
}

/// Rejects the drives of a first start if two have the same identity.
///
/// # Errors
/// `SameFolder`, `DuplicateIdentity`.
pub fn reject_duplicates(drives: &[FoundDrive]) -> Result<(), FindError> {
    let mut seen: HashMap<DriveId, &Path> = HashMap::new();
    for drive in drives {
        let Some(duplicate) = seen.insert(drive.id, &drive.path) else {
            continue;
        };
        if folder_id(duplicate).is_some_and(|folder| folder_id(&drive.path) == Some(folder)) {
            return Err(FindError::SameFolder {
                one: duplicate.to_owned(),
                other: drive.path.clone(),
            });
        }
        return Err(duplicate_identity(drive.id, duplicate, &drive.path));
    }
    Ok(())
}

/// Returns the identity of each drive folder below DATA/drives, where DATA is `data`. Skips folders
/// without a readable identity, which the drive's state reports later.
///
/// # Errors
/// `Unreadable`.
pub fn identities(data: &Path) -> Result<BTreeMap<PathBuf, DriveIdentity>, FindError> {
    let folder = data.join(DRIVES);
    let unreadable = |source| FindError::Unreadable {
        folder: folder.clone(),
        source,
    };
    let entries = match std::fs::read_dir(&folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(unreadable(error)),
    };
    let mut found = BTreeMap::new();
    for entry in entries {
        let path = entry.map_err(unreadable)?.path();
        if let Ok(identity) = read_identity(&path) {
            found.insert(path, identity);
        }
    }
    Ok(found)
}
