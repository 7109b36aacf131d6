//! Whether a data folder is the one that its store was served from last, that one moved, or a copy
//! of it.
//!
//! The metadata names drives by absolute paths, and `cp -a` copies those too: a copy that went by
//! them would delete from the original's drives. So the metadata also has the data folder that it was
//! served from last. If that is another folder, and still there, this one is a copy. Nothing in the
//! other folder is written or opened: it may be served, read-only or another user's.
//!
//! Metadata of a release that recorded no folder has drives in DATA/drives, whose paths say it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_metadata::Metadata;
use holdfast_storage_node::folders::{DRIVES, LastServed, look, paths_in, same_folder};
use holdfast_storage_node::read_identity;
use holdfast_types::{ClusterId, Drive};

use super::data_folder::{DataFolder, database_file};
use super::marker::Marker;

/// The setting's key in the metadata.
pub(super) const SETTING: &str = "data_folder";

/// Where the store of `cluster` in `data` was served last; `known` are its drives.
pub(crate) async fn last_served(
    metadata: &Metadata,
    data: &DataFolder,
    cluster: ClusterId,
    known: &[Drive],
) -> anyhow::Result<LastServed> {
    let recorded = metadata.setting(SETTING).await?;
    let recorded = recorded.filter(|path| !path.is_empty()).map(PathBuf::from);
    let Some(last) = recorded.or_else(|| told_by_drives(data, known)) else {
        return Ok(LastServed::Here);
    };
    Ok(if last == data.root() || same_folder(&last, data.root()) {
        LastServed::Here
    } else if has_store(&last, cluster, metadata.is_embedded()) {
        LastServed::CopyOf(last)
    } else {
        LastServed::Moved(last)
    })
}

/// Records that the store is served from this folder. To be called when the metadata has the paths
/// of the drives that are used: until then it is still the copy that it was.
pub(crate) async fn remember(metadata: &Metadata, data_folder: &Path) -> anyhow::Result<()> {
    // A path that is no text can't be recorded; the drives' paths are as good.
    let Some(root) = data_folder.to_str() else {
        return Ok(());
    };
    if metadata.setting(SETTING).await?.as_deref() != Some(root) {
        metadata.put_setting(SETTING, root).await?;
    }
    Ok(())
}

/// The data folder whose drives are recorded; `None` if that is this one, or can't be told.
fn told_by_drives(data: &DataFolder, known: &[Drive]) -> Option<PathBuf> {
    let own = data.drives();
    let paths = || known.iter().map(|drive| Path::new(&drive.path));
    if paths().any(|path| path.starts_with(&own)) {
        return None;
    }
    paths()
        .filter_map(Path::parent)
        .filter(|folder| folder.ends_with(DRIVES))
        .filter_map(Path::parent)
        .find(|root| is_there(root, database_file(root)))
        .map(Path::to_owned)
}

/// Whether `root` has a store of `cluster` that could be served.
fn has_store(root: &Path, cluster: ClusterId, is_embedded: bool) -> bool {
    let needed = if is_embedded {
        database_file(root)
    } else {
        Marker::of(root).path().to_owned()
    };
    if !is_there(root, needed) {
        return false;
    }
    // Another store may have been made where this one was. Drives that can't be read say nothing.
    let drives = root.join(DRIVES);
    let paths = look(root, move || paths_in(&drives)).unwrap_or_default();
    let identities = paths.iter().filter_map(|path| read_identity(path).ok());
    let clusters: Vec<ClusterId> = identities.map(|identity| identity.cluster).collect();
    clusters.is_empty() || clusters.contains(&cluster)
}

/// Only what is certainly not there is not there: a folder that may not be entered is, and one whose
/// disk gives no answer.
fn is_there(root: &Path, file: PathBuf) -> bool {
    let gone = [ErrorKind::NotFound, ErrorKind::NotADirectory];
    match look(root, move || fs::symlink_metadata(file)) {
        Ok(Err(error)) => !gone.contains(&error.kind()),
        Ok(Ok(_)) | Err(_) => true,
    }
}
