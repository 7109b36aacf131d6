//! Decides whether a node may take over a drive that the metadata records on another node.
//!
//! A copy of a disk has the identity of the original, so a clone and a moved disk look alike. While
//! the recorded node can still read the drive, the other disk is a copy. Otherwise only the
//! operator can tell.

use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_remote::{Member, RemoteStore};
use holdfast_types::Drive;

use crate::maintenance::orders::CommandError;
use crate::storage::drives::set::failed;

/// Whether the operator has confirmed that the disks were moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveConfirmation {
    Confirmed,
    Unconfirmed,
}

/// Returns the drives in `reported` that are recorded on another node and may be reassigned to the
/// node that reports them.
///
/// # Errors
/// `Conflict` if a drive belongs to another region, is a copy, or may be a copy.
pub(crate) async fn moved_drives(
    metadata: &Metadata,
    store: &RemoteStore,
    reported: &[Drive],
    confirmation: MoveConfirmation,
) -> Result<Vec<Drive>, CommandError> {
    let mut records = metadata.drive_records().await.map_err(failed)?;
    records.retain(|record| record.duty != DriveDuty::Removed);
    let mut moved = Vec::new();
    for drive in reported {
        let record = records.iter().find(|record| record.id == drive.id);
        let Some(recorded) = record.and_then(|record| record.drive.as_ref()) else {
            continue;
        };
        let Drive { id, node, path, .. } = drive;
        let (owner, region) = (&recorded.node, &recorded.region);
        if *region != drive.region {
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} is drive {id} of region {region}, and the node is in region {}: \
                 a drive can't change its region; correct storage_node.region on the node",
                drive.region
            )));
        }
        // Skip a drive that is recorded on this node. Also skip an unreadable drive of a node that
        // is already a member: that node only still lists a disk that was pulled out of it.
        if owner == node || !drive.state.readable() && member(store, node).is_some() {
            continue;
        }
        if is_readable_on_its_node(store, recorded).await {
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} is a copy of drive {id}, which node {owner} has: give node {node} \
                 empty disks and restart it"
            )));
        }
        if confirmation == MoveConfirmation::Unconfirmed {
            return Err(CommandError::Conflict(format!(
                "{path} on node {node} is drive {id} of node {owner}, or a copy of it: if node {node} is \
                 a clone, give it empty disks and restart it; if the disks were moved to it, add --moved"
            )));
        }
        moved.push(drive.clone());
    }
    Ok(moved)
}

fn member(store: &RemoteStore, node: &str) -> Option<Member> {
    store.members().into_iter().find(|it| it.name == node)
}

/// Returns whether the recorded node can read the drive. It queries the node now, because the disk
/// may have been pulled or put back since the last poll.
async fn is_readable_on_its_node(store: &RemoteStore, recorded: &Drive) -> bool {
    let Some(owner) = member(store, &recorded.node) else {
        return false;
    };
    let is_recorded_drive = |drive: &Drive| drive.id == recorded.id && drive.state.readable();
    let view = store.ask(&owner).await;
    view.is_ok_and(|view| view.drives.iter().any(is_recorded_drive))
}
