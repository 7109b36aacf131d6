//! Copies of the key file on the drives, for a store whose data folder is lost together with one of them.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use holdfast_sealing::MasterKey;
use holdfast_storage_node::folders::{FoundDrive, look};
use holdfast_storage_node::read_identity;

use super::file::{read, write};
use super::keeper::MasterKeysError;

/// Adds the keys to `file` that only a copy has, if they are needed. The file may be missing, or older than a rotation.
pub(super) fn restore(
    file: &Path,
    drives: &[FoundDrive],
    is_needed: impl Fn(&MasterKey) -> bool,
) -> Result<(), MasterKeysError> {
    let copied =
        paths(drives).filter_map(|(drive, copy)| look(drive, move || read(&copy).ok()).ok()?);
    let copied: Vec<MasterKey> = copied.flatten().filter(is_needed).collect();
    if copied.is_empty() {
        return Ok(());
    }
    let mut keys = read(file)?;
    for key in copied {
        if keys.iter().all(|it| it.id() != key.id()) {
            tracing::warn!(id = %key.id(), "restoring a master key from a drive");
            keys.push(key);
            keys.sort_by_key(|it| Reverse(it.created_ms()));
            write(file, &keys).map_err(|error| MasterKeysError::Write(file.to_owned(), error))?;
        }
    }
    Ok(())
}

/// Copies `file` to the drives that are online. A failure is only logged: a store must start with a full or broken drive.
pub(super) fn update(file: &Path, drives: &[FoundDrive]) -> Result<(), MasterKeysError> {
    for (drive, copy) in paths(drives) {
        let keys = read(file)?;
        if let Err(error) = look(drive, move || write(&copy, &keys)).flatten() {
            tracing::warn!("can't copy the master keys to {}: {error}", drive.display());
        }
    }
    Ok(())
}

/// Each folder that still holds its drive, and the copy in it.
fn paths(drives: &[FoundDrive]) -> impl Iterator<Item = (&Path, PathBuf)> {
    drives
        .iter()
        .filter(|drive| read_identity(&drive.path).is_ok_and(|it| it.drive == drive.id))
        .map(|drive| (drive.path.as_path(), drive.path.join("master-keys")))
}
