//! Determines whether a data folder is the one that its store was last served from, that folder
//! after a move, or a copy of it.
//!
//! The metadata names drives by absolute paths, and `cp -a` copies those paths too. A copy that
//! used them would delete data from the original's drives. The metadata therefore also records the
//! data folder that it was last served from. If that is a different folder that still exists, this
//! one is a copy. Nothing in the other folder is written or opened, because it may be in use,
//! read-only or owned by another user.
//!
//! If the metadata is from a release that recorded no folder, the folder is derived from the
//! drives' paths in DATA/drives.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_metadata::Metadata;
use holdfast_storage_node::folders::{DRIVES, LastServed, look, paths_in, same_folder};
use holdfast_storage_node::read_identity;
use holdfast_types::{ClusterId, Drive};

use super::marker::Marker;
use super::{DataFolder, database_file};

/// The setting's key in the metadata.
pub(crate) const SETTING: &str = "data_folder";

/// Returns where the store of `cluster` in `data` was last served. `known` are its recorded drives.
pub(crate) async fn last_served(
    metadata: &Metadata,
    data: &DataFolder,
    cluster: ClusterId,
    known: &[Drive],
) -> anyhow::Result<LastServed> {
    let recorded = metadata.setting(SETTING).await?;
    let recorded = recorded.filter(|path| !path.is_empty()).map(PathBuf::from);
    let Some(last_folder) = recorded.or_else(|| derive_from_drives(data, known)) else {
        return Ok(LastServed::Here);
    };
    Ok(
        if last_folder == data.root() || same_folder(&last_folder, data.root()) {
            LastServed::Here
        } else if has_store(&last_folder, cluster, metadata.is_embedded()) {
            LastServed::CopyOf(last_folder)
        } else {
            LastServed::Moved(last_folder)
        },
    )
}

/// Records that the store is served from this folder. Call this only after the metadata has the
/// paths of the drives in use. Until then, a copied folder must still be recognized as a copy,
/// because its metadata names the original's drives.
pub(crate) async fn record_data_folder(
    metadata: &Metadata,
    data_folder: &Path,
) -> anyhow::Result<()> {
    // A path that is not UTF-8 can't be recorded. The drives' paths are used instead.
    let Some(root) = data_folder.to_str() else {
        return Ok(());
    };
    if metadata.setting(SETTING).await?.as_deref() != Some(root) {
        metadata.put_setting(SETTING, root).await?;
    }
    Ok(())
}

/// Derives the data folder from the recorded drives' paths. Returns `None` if it is this folder or
/// can't be determined.
fn derive_from_drives(data: &DataFolder, known: &[Drive]) -> Option<PathBuf> {
    let drives_folder = data.drives();
    let paths = || known.iter().map(|drive| Path::new(&drive.path));
    if paths().any(|path| path.starts_with(&drives_folder)) {
        return None;
    }
    paths()
        .filter_map(Path::parent)
        .filter(|folder| folder.ends_with(DRIVES))
        .filter_map(Path::parent)
        .find(|root| may_exist(root, database_file(root)))
        .map(Path::to_owned)
}

/// Whether `root` has a store of `cluster` that could be served.
fn has_store(root: &Path, cluster: ClusterId, is_embedded: bool) -> bool {
    let needed = if is_embedded {
        database_file(root)
    } else {
        Marker::in_folder(root).path().to_owned()
    };
    if !may_exist(root, needed) {
        return false;
    }
    // Another store may have been created at the old location. Unreadable drives are ignored, and
    // `look` gives up on a disk that hangs.
    let drives = root.join(DRIVES);
    let paths = look(root, move || paths_in(&drives)).unwrap_or_default();
    let identities = paths.iter().filter_map(|path| read_identity(path).ok());
    let clusters: Vec<ClusterId> = identities.map(|identity| identity.cluster).collect();
    clusters.is_empty() || clusters.contains(&cluster)
}

/// Returns false only if the file is certainly absent. A file in an inaccessible folder or on an
/// unresponsive disk counts as present. `look` runs the check with a timeout.
fn may_exist(root: &Path, file: PathBuf) -> bool {
    let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory];
    match look(root, move || fs::symlink_metadata(file)) {
        Ok(Err(error)) => !absent.contains(&error.kind()),
        Ok(Ok(_)) | Err(_) => true,
    }
}
