//! Identifies the drives in a node's configured folders, and formats new folders as drives.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use holdfast_storage_node::folders::{FoundDrive, NewDrive, NewDriveError, look};
use holdfast_storage_node::{DriveIdentity, IdentityError, read_identity};
use holdfast_types::{ClusterId, Drive};

use super::node::{NodeError, unusable_folder};
use crate::message::UnopenedDrive;

/// A folder that has a drive.
pub(super) struct DriveFolder {
    pub(super) path: PathBuf,
    pub(super) identity: DriveIdentity,
}

impl DriveFolder {
    pub(super) fn unopened(&self) -> UnopenedDrive {
        UnopenedDrive {
            path: self.path.display().to_string(),
            cluster: self.identity.cluster,
            drive: self.identity.drive,
        }
    }
}

/// Returns the drive in a folder, or `None` if the folder is new or its disk is not mounted. `look`
/// reads the folder with a timeout, in case its disk hangs.
pub(super) async fn find(folder: &Path) -> Result<Option<DriveFolder>, NodeError> {
    let path = folder.to_owned();
    let probed = path.clone();
    let read = move || look(&probed.clone(), move || read_identity(&probed));
    let result = tokio::task::spawn_blocking(read).await;
    match result.map_err(unusable_folder)?.map_err(unusable_folder)? {
        Ok(identity) => Ok(Some(DriveFolder { path, identity })),
        Err(IdentityError::NotFormatted { .. }) => Ok(None),
        Err(error) => Err(unusable_folder(error)),
    }
}

/// Returns the cluster of a node that starts with these drives: the one with the most drives, so
/// that a foreign disk does not keep the others from being served. Returns `None` on a tie.
pub(super) fn cluster_of(drives: &[DriveFolder]) -> Option<ClusterId> {
    let mut counts: BTreeMap<ClusterId, usize> = BTreeMap::new();
    for drive in drives {
        *counts.entry(drive.identity.cluster).or_default() += 1;
    }
    let max_count = counts.values().max();
    let mut largest = counts.iter().filter(|(_, count)| Some(*count) == max_count);
    let (cluster, _) = largest.next()?;
    largest.next().is_none().then_some(*cluster)
}

/// Formats a new folder as a drive. The drive keeps the configured path, without resolving symbolic
/// links. `others` are the node's other drives.
pub(super) async fn format_folder(
    folder: &Path,
    cluster: ClusterId,
    others: Vec<Drive>,
    may_share_disk: bool,
) -> Result<FoundDrive, NodeError> {
    let new = NewDrive {
        folder: folder.to_owned(),
        data: None,
        cluster,
        known: BTreeSet::new(),
        removed: BTreeSet::new(),
        others,
        may_share_disk,
        may_adopt: false,
    };
    let result = tokio::task::spawn_blocking(move || new.make()).await;
    match result.map_err(unusable_folder)? {
        Ok(FoundDrive { id, .. }) => Ok(FoundDrive {
            id,
            path: folder.to_owned(),
        }),
        Err(NewDriveError::SharedDisk { with, .. }) => Err(unusable_folder(format!(
            "{} is on the same disk as {}, and would be lost with it: mount its disk first, or set \
             storage_node.shared_disk = true on the node",
            folder.display(),
            with.display()
        ))),
        Err(error) => Err(unusable_folder(error)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::DriveId;

    use super::*;

    #[test]
    fn a_node_belongs_to_the_cluster_of_most_of_its_drives() {
        let [ours, theirs] = [1, 2].map(|_| ClusterId::generate());
        let drives = |clusters: &[ClusterId]| -> Vec<DriveFolder> {
            let drive = |(at, cluster): (usize, &ClusterId)| DriveFolder {
                path: format!("/{at}").into(),
                identity: DriveIdentity {
                    cluster: *cluster,
                    drive: DriveId::generate(),
                },
            };
            clusters.iter().enumerate().map(drive).collect()
        };
        assert_eq!(cluster_of(&[]), None);
        assert_eq!(cluster_of(&drives(&[theirs, ours, ours])), Some(ours));
        assert_eq!(cluster_of(&drives(&[theirs, ours])), None);
    }
}
