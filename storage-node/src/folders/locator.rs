//! Finds moved drives by their identity files. A drive that is missing from its folder may have
//! been swapped with another or mounted elsewhere.
//!
//! The search covers the numbered folders below DATA/drives (`DATA/drives/07`) and the current or
//! last paths of all drives. Folders with other names are assumed to have been set aside on
//! purpose.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use holdfast_types::{ClusterId, Drive, DriveId};

use super::folder_id;
use crate::identity::read_identity;

/// The folders to search for moved drives.
#[derive(Debug, Clone)]
pub struct DriveLocator {
    cluster: ClusterId,
    folder: PathBuf,
}

impl DriveLocator {
    /// Searches for drives of `cluster` below `folder` and at their last paths.
    pub const fn new(cluster: ClusterId, folder: PathBuf) -> Self {
        Self { cluster, folder }
    }

    /// Returns the unreadable drives that were found in another folder, with that folder. A drive
    /// found in two folders is omitted. Blocks on the disks.
    pub fn moved(&self, drives: &[Drive]) -> Vec<(DriveId, PathBuf)> {
        let offline: HashMap<DriveId, &Path> = drives
            .iter()
            .filter(|drive| !drive.state.readable())
            .map(|drive| (drive.id, Path::new(&drive.path)))
            .collect();
        if offline.is_empty() {
            return Vec::new();
        }
        let mut found: HashMap<DriveId, Vec<PathBuf>> = HashMap::new();
        for folder in self.folders(drives) {
            if let Ok(identity) = read_identity(&folder)
                && identity.cluster == self.cluster
                && offline.contains_key(&identity.drive)
            {
                let folders_found = found.entry(identity.drive).or_default();
                // A link to a drive is not a second drive.
                let id = folder_id(&folder);
                if !folders_found.iter().any(|place| folder_id(place) == id) {
                    folders_found.push(folder);
                }
            }
        }
        found
            .into_iter()
            .filter_map(|(drive, mut folders)| {
                let folder = folders.pop()?;
                let is_unique = folders.is_empty();
                (is_unique && offline.get(&drive) != Some(&folder.as_path()))
                    .then_some((drive, folder))
            })
            .collect()
    }

    fn folders(&self, drives: &[Drive]) -> BTreeSet<PathBuf> {
        let mut folders: BTreeSet<PathBuf> =
            drives.iter().map(|drive| (&drive.path).into()).collect();
        // If the folder can't be listed, search only the known paths.
        if let Ok(entries) = std::fs::read_dir(&self.folder) {
            let paths = entries.flatten().map(|entry| entry.path());
            folders.extend(paths.filter(|path| is_numbered(path)));
        }
        folders
    }
}

fn is_numbered(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use holdfast_types::{DriveClass, DriveState, Region};

    use super::*;
    use crate::format_drive;

    fn drive(id: DriveId, path: &Path, state: DriveState) -> Drive {
        Drive {
            id,
            region: Region::parse("here").unwrap(),
            zone: String::new(),
            node: String::new(),
            class: DriveClass::DEFAULT,
            state,
            reason: String::new(),
            path: path.display().to_string(),
            capacity_bytes: 0,
            free_bytes: 0,
            reserve_bytes: 0,
        }
    }

    #[test]
    fn moved_drives_are_found_only_in_numbered_or_known_folders() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let cluster = ClusterId::generate();
        let ids = [DriveId::generate(), DriveId::generate()];
        for (id, name) in ids.iter().zip(["01", "02"]) {
            format_drive(&at(name), cluster, *id).unwrap();
        }
        let both = |state| {
            vec![
                drive(ids[0], &at("01"), state),
                drive(ids[1], &at("02"), state),
            ]
        };
        let locator = DriveLocator::new(cluster, folder.path().to_owned());
        assert!(locator.moved(&both(DriveState::Online)).is_empty());
        assert!(
            locator.moved(&both(DriveState::Missing)).is_empty(),
            "they are in place"
        );

        fs::rename(at("01"), at("aside")).unwrap();
        assert!(locator.moved(&both(DriveState::Missing)).is_empty());
        fs::rename(at("02"), at("01")).unwrap();
        fs::rename(at("aside"), at("02")).unwrap();
        let mut moved = locator.moved(&both(DriveState::Faulty));
        moved.sort_by(|a, b| a.1.cmp(&b.1));
        assert_eq!(moved, [(ids[1], at("01")), (ids[0], at("02"))]);
        fs::rename(at("02"), at("07")).unwrap();
        let offline = vec![drive(ids[0], &at("02"), DriveState::Missing)];
        assert_eq!(locator.moved(&offline), [(ids[0], at("07"))]);
        std::os::unix::fs::symlink(at("07"), at("08")).unwrap();
        assert_eq!(
            locator.moved(&offline),
            [(ids[0], at("07"))],
            "a link to it is not a second drive"
        );
    }
}
