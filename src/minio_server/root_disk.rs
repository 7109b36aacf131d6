//! MinIO's rule against drives on the root file system, which is where the mount point of an
//! unmounted disk is.
//!
//! The rule is that of `getDiskInfo` in MinIO's `cmd/xl-storage.go`. It compares device numbers,
//! not pools or disks, so the volumes of a container pass.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use holdfast_admin_cli::text::units;
use holdfast_minio::Volume;

use super::variables::Variables;

const THRESHOLD_VARIABLES: [&str; 2] = [
    "MINIO_ROOTDRIVE_THRESHOLD_SIZE",
    "MINIO_ROOTDISK_THRESHOLD_SIZE",
];

/// Rejects a new store on several folders if one of them is on the root file system. A folder with
/// MinIO's files is exempt, because it is not an empty mount point.
pub(super) fn refuse(folders: &[PathBuf], variables: &Variables) -> anyhow::Result<()> {
    let is_ci = std::env::var_os("CI").is_some_and(|it| !it.is_empty());
    if folders.len() < 2 || is_ci || variables.get("MINIO_CI_CD").is_some() {
        return Ok(());
    }
    let threshold = threshold(variables)?;
    let root = Path::new("/").metadata()?.dev();
    for folder in folders.iter().filter(|it| !Volume::is_in(it)) {
        let folder = std::path::absolute(folder)?;
        let existing = folder.ancestors().find(|it| it.exists()).unwrap_or(&folder);
        let location = match threshold {
            None if existing.metadata()?.dev() == root => "the root file system".to_owned(),
            Some((name, bytes)) if size_of_file_system(existing)? <= bytes => {
                format!("a file system no larger than {name}")
            }
            _ => continue,
        };
        bail!(
            "{} is on {location}, so its disk is probably not mounted. No store was created. Mount the disks, and start \
             again. To put the drives there anyway, pass --shared-disk",
            folder.display()
        );
    }
    Ok(())
}

/// Returns the size up to which a file system counts as the root file system, with the name of the
/// variable that sets it.
fn threshold(variables: &Variables) -> anyhow::Result<Option<(&'static str, u64)>> {
    let mut given = THRESHOLD_VARIABLES.into_iter();
    let Some((name, text)) = given.find_map(|name| Some((name, variables.get(name)?))) else {
        return Ok(None);
    };
    // Convert to lower case: our parser rejects `Gb` because it may mean bits, but MinIO reads it
    // as bytes.
    let bytes = units::size(&text.to_lowercase()).map_err(|error| anyhow!("{name}: {error}"))?;
    Ok((bytes > 0).then_some((name, bytes)))
}

fn size_of_file_system(path: &Path) -> std::io::Result<u64> {
    let found = rustix::fs::statvfs(path)?;
    Ok(found.f_blocks.saturating_mul(found.f_frsize))
}
