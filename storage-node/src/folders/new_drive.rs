//! Formats a folder as a new drive, unless that could harm its contents or those of other drives.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_types::{ClusterId, Drive, DriveId, DriveState};

use super::{DRIVES, FoundDrive, disk_of};
use crate::identity::{FormatError, IdentityError, format_drive, read_identity};

/// A folder to format as a drive, and the store's existing drives to check it against.
#[derive(Debug, Clone)]
pub struct NewDrive {
    /// The folder.
    pub folder: PathBuf,
    /// The store's data folder; a storage node of a cluster has none.
    pub data: Option<PathBuf>,
    /// The store's cluster.
    pub cluster: ClusterId,
    /// Every drive that the store has.
    pub known: BTreeSet<DriveId>,
    /// Drives that were removed from the store.
    pub removed: BTreeSet<DriveId>,
    /// Drives whose folders and disks are already in use.
    pub others: Vec<Drive>,
    /// Whether it may be on the file system of the data folder, or on the disk of another drive.
    pub may_share_disk: bool,
    /// Whether to accept a drive of this store that holds data but is not in the metadata. That
    /// happens when the metadata was restored from a backup older than the drive.
    pub may_adopt: bool,
}

/// Why a folder was not added as a drive. The folder is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum NewDriveError {
    /// The path is not absolute.
    #[error("{} is not an absolute path", folder.display())]
    NotAbsolute {
        /// The requested path.
        folder: PathBuf,
    },
    /// The folder must be created or mounted first.
    #[error("{}: {source}: mount the drive or create the folder first", folder.display())]
    NoFolder {
        /// The requested path.
        folder: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The folder contains, or is inside, another drive or the data folder.
    #[error(
        "{} and {} overlap: create an empty folder that is neither inside the second nor above it, and name that",
        folder.display(),
        with.display()
    )]
    Overlap {
        /// The folder.
        folder: PathBuf,
        /// Another drive, or the data folder.
        with: PathBuf,
    },
    /// The folder shares a disk with another drive or the data folder, so both would fail together.
    #[error(
        "{} is on the same disk as {}, and would be lost with it: mount the drive first, \
         or pass --shared-disk",
        folder.display(),
        with.display()
    )]
    SharedDisk {
        /// The folder.
        folder: PathBuf,
        /// Another drive, or the data folder.
        with: PathBuf,
    },
    /// The folder is a drive of another store.
    #[error("{} is a drive of another cluster, {cluster}: it was not changed", folder.display())]
    OtherCluster {
        /// The folder.
        folder: PathBuf,
        /// The cluster that owns the drive.
        cluster: ClusterId,
    },
    /// The folder is a drive of this cluster that holds fragments but is not in the metadata.
    #[error(
        "{} is drive {drive} of this cluster and holds data, but is not in the metadata: it was \
         not changed",
        folder.display()
    )]
    Unknown {
        /// The folder.
        folder: PathBuf,
        /// The drive's id.
        drive: DriveId,
    },
    /// The drive was removed from the store and cannot be added again.
    #[error(
        "{} is drive {drive}, which was removed from this store: empty the folder to use it as a \
         new drive",
        folder.display()
    )]
    Removed {
        /// The folder.
        folder: PathBuf,
        /// The drive's id.
        drive: DriveId,
    },
    /// The folder is already a drive of this store.
    #[error("{} is already drive {drive} of this store", folder.display())]
    Known {
        /// The folder.
        folder: PathBuf,
        /// The drive's id.
        drive: DriveId,
    },
    /// The folder's identity can't be determined.
    #[error(transparent)]
    Identity(IdentityError),
    /// The folder is not empty, or its disk failed.
    #[error(transparent)]
    Format(FormatError),
}

impl NewDrive {
    /// Formats the folder as a drive, or adopts it if it was formatted earlier but never recorded.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// See [`NewDriveError`].
    pub fn make(&self) -> Result<FoundDrive, NewDriveError> {
        let requested = &self.folder;
        if !requested.is_absolute() {
            let folder = requested.clone();
            return Err(NewDriveError::NotAbsolute { folder });
        }
        let path = std::fs::canonicalize(requested).map_err(|source| NewDriveError::NoFolder {
            folder: requested.clone(),
            source,
        })?;
        let data = self.data.as_deref();
        refuse_nested(&path, data, &self.others)?;
        if !self.may_share_disk {
            refuse_shared(&path, data, &self.others)?;
        }
        let id = match read_identity(&path) {
            Ok(identity) if identity.cluster != self.cluster => {
                return Err(NewDriveError::OtherCluster {
                    folder: path,
                    cluster: identity.cluster,
                });
            }
            Ok(identity) => {
                self.refuse_used(&path, identity.drive)?;
                identity.drive
            }
            Err(IdentityError::NotFormatted { .. }) => {
                let id = DriveId::generate();
                format_drive(&path, self.cluster, id).map_err(NewDriveError::Format)?;
                id
            }
            Err(error) => return Err(NewDriveError::Identity(error)),
        };
        Ok(FoundDrive { id, path })
    }

    /// Rejects a drive of this cluster that is in use, was removed, or holds data and may not be
    /// adopted.
    fn refuse_used(&self, path: &Path, drive: DriveId) -> Result<(), NewDriveError> {
        let folder = path.to_owned();
        if self.removed.contains(&drive) {
            return Err(NewDriveError::Removed { folder, drive });
        }
        if self.known.contains(&drive) {
            return Err(NewDriveError::Known { folder, drive });
        }
        if !self.may_adopt && !has_no_fragments(path) {
            return Err(NewDriveError::Unknown { folder, drive });
        }
        Ok(())
    }
}

/// Whether a formatted folder has no fragment, packed or not.
fn has_no_fragments(path: &Path) -> bool {
    ["fragments", "segments"].iter().all(|folder| {
        std::fs::read_dir(path.join(folder)).is_ok_and(|mut entries| entries.next().is_none())
    })
}

/// Rejects nested folders, because each drive could delete the other's files.
fn refuse_nested(path: &Path, data: Option<&Path>, others: &[Drive]) -> Result<(), NewDriveError> {
    let refused = |with: &Path| NewDriveError::Overlap {
        folder: path.to_owned(),
        with: with.to_owned(),
    };
    if let Some(data) = data
        && (data.starts_with(path)
            || path.starts_with(data) && !path.starts_with(data.join(DRIVES)))
    {
        return Err(refused(data));
    }
    for other in others {
        let other = Path::new(&other.path);
        if path.starts_with(other) || other.starts_with(path) {
            return Err(refused(other));
        }
    }
    Ok(())
}

/// Rejects a folder on the disk of another drive, because both would fail together. Such a folder,
/// or one on the data folder's file system, usually means that the new disk is not mounted yet.
fn refuse_shared(path: &Path, data: Option<&Path>, others: &[Drive]) -> Result<(), NewDriveError> {
    let Ok(new_disk) = disk_of(path) else {
        return Ok(());
    };
    // Skip unresponsive drives, which would block. The new drive responded, so it is not on their
    // disks.
    let mut others = others
        .iter()
        .filter(|other| other.state != DriveState::NotResponding)
        .map(|other| (Path::new(&other.path), other.state.readable()));
    // The path of an offline drive may be an empty mount point on the system's file system. Another
    // partition of the system's disk can still be a valid new drive. So for an offline drive,
    // reject only the same file system, not the same disk.
    let is_shared = |&(other, is_mounted): &(&Path, bool)| {
        disk_of(other)
            .is_ok_and(|it| it == new_disk || is_mounted && it.shares_disk_with(&new_disk))
    };
    let data = data.filter(|data| disk_of(data).is_ok_and(|it| it == new_disk));
    let with = data.or_else(|| Some(others.find(is_shared)?.0));
    match with {
        None => Ok(()),
        Some(with) => Err(NewDriveError::SharedDisk {
            folder: path.to_owned(),
            with: with.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;

    #[test]
    fn unsafe_folders_are_rejected_as_new_drives() {
        let store = tempfile::tempdir().unwrap();
        let data = fs::canonicalize(store.path()).unwrap();
        let folder = data.join(DRIVES).join("07");
        let new = NewDrive {
            folder: folder.clone(),
            data: Some(data.clone()),
            cluster: ClusterId::generate(),
            known: BTreeSet::new(),
            removed: BTreeSet::new(),
            others: Vec::new(),
            may_share_disk: true,
            may_adopt: false,
        };
        let refused = |new: NewDrive| new.make().unwrap_err();
        assert_matches!(refused(new.clone()), NewDriveError::NoFolder { .. });
        fs::create_dir_all(&folder).unwrap();
        let shared = refused(NewDrive {
            may_share_disk: false,
            ..new.clone()
        });
        assert_matches!(shared, NewDriveError::SharedDisk { with, .. } if with == data);
        for (requested, reason) in [
            ("drives/07".into(), "not an absolute path"),
            (data.clone(), "overlap"),
        ] {
            let error = refused(NewDrive {
                folder: requested,
                ..new.clone()
            });
            assert!(error.to_string().contains(reason), "{error}");
        }

        let made = new.make().unwrap();
        assert_eq!(made.path, folder);
        assert_eq!(new.make().unwrap(), made, "it was never recorded");
        let ids = BTreeSet::from([made.id]);
        let known = refused(NewDrive {
            known: ids.clone(),
            ..new.clone()
        });
        assert!(matches!(known, NewDriveError::Known { .. }), "{known}");
        let removed = refused(NewDrive {
            known: ids.clone(),
            removed: ids,
            ..new.clone()
        });
        assert!(
            matches!(removed, NewDriveError::Removed { .. }),
            "{removed}"
        );
        let other = refused(NewDrive {
            cluster: ClusterId::generate(),
            ..new.clone()
        });
        assert_matches!(
            other,
            NewDriveError::OtherCluster { cluster, .. } if cluster == new.cluster
        );
        fs::write(folder.join("fragments").join("one"), "bytes").unwrap();
        assert_matches!(refused(new.clone()), NewDriveError::Unknown { .. });
        let adopted = NewDrive {
            may_adopt: true,
            ..new
        };
        assert_eq!(adopted.make().unwrap(), made);
    }
}
