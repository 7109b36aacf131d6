//! The folders of `holdfast server`, which is given the same folders as MinIO.
//!
//! Holdfast's files are in subfolders whose names are invalid bucket names, so MinIO ignores them.
//! Using subfolders also means that a container does not have to own the mounted folder itself.
//! Stores from releases up to 0.20 use hidden subfolders, which a backup of `DIR/*` misses.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_minio::{Volume, expand};
use holdfast_runtime::durable;
use holdfast_s3::name::BucketName;
use holdfast_storage_node::folders::{disk_of, paths_in};
use holdfast_storage_node::read_identity;

use crate::config::MAX_DRIVES;
use crate::start::has_store;

pub(super) const DATA: &str = "_holdfast";
const DRIVE: &str = "_holdfast-drive";
const HIDDEN_DATA: &str = ".holdfast";
const HIDDEN_DRIVE: &str = ".holdfast-drive";

#[derive(Clone)]
pub(super) struct Folders {
    pub(super) given: Vec<PathBuf>,
    /// The data folder of `serve`.
    pub(super) data: PathBuf,
    /// The drive folders. Empty if only one folder was given.
    pub(super) drives: Vec<PathBuf>,
    /// Whether `serve` or a release up to 0.20 has created the store.
    pub(super) is_legacy: bool,
}

impl Folders {
    /// Resolves the folders without changing anything on disk. `data` overrides the data folder.
    pub(super) fn new(patterns: &[String], data: Option<&Path>) -> anyhow::Result<Self> {
        let mut given = Vec::new();
        for pattern in patterns {
            ensure!(
                !pattern.contains("://"),
                "{pattern} is a URL, but `server` runs on one machine: for several, use `holdfast cluster init --minio-compat`"
            );
            expand(pattern, &mut given)?;
        }
        ensure!(
            given.len() <= usize::from(MAX_DRIVES),
            "a store has at most {MAX_DRIVES} drives: name fewer folders"
        );
        let first = given
            .first()
            .context("name a folder for the store, as in `holdfast server /data`")?;
        let stores = given
            .iter()
            .map(|it| stores_in(it))
            .find(|it| !it.is_empty());
        if let (Some([one, other, ..]), None) = (stores.as_deref(), data) {
            bail!(
                "{} and {} are both stores, as after restoring a backup beside another one: move the one that you don't want away",
                one.display(),
                other.display()
            );
        }
        let existing = stores
            .and_then(|mut it| it.pop())
            .filter(|_| data.is_none());
        Ok(Self {
            is_legacy: existing.as_ref().is_some_and(|it| !it.ends_with(DATA)),
            data: existing
                .or(data.map(Path::to_owned))
                .unwrap_or_else(|| first.join(DATA)),
            drives: given
                .iter()
                .filter(|_| given.len() > 1)
                .map(|it| drive_in(it))
                .collect(),
            given,
        })
    }

    /// Whether neither the data folder nor a drive has a store.
    pub(super) fn is_new_store(&self) -> bool {
        !has_store(&self.data) && self.drives.iter().all(|it| read_identity(it).is_err())
    }

    /// Checks for unmounted disks when the store is created. The mount point of an unmounted disk
    /// is an empty folder on the parent's disk, and such a folder is rejected. Inside a container
    /// the parent's disk can't be seen. So if only some folders have MinIO's files, this returns a
    /// warning about the others.
    pub(super) fn check_mounts(&self) -> anyhow::Result<Option<Finding>> {
        let disk_under = |path: &Path| path.ancestors().find_map(|it| disk_of(it).ok());
        let paths = self.given.iter().map(std::path::absolute);
        let paths = paths.collect::<std::io::Result<Vec<_>>>()?;
        let disks = Vec::from_iter(paths.iter().map(|it| disk_under(it)));
        if disks.iter().all(|it| *it == disks[0]) {
            return Ok(None);
        }
        let parent = paths[0]
            .ancestors()
            .find(|parent| paths.iter().all(|it| it.starts_with(parent)));
        let root_and_parent_disks = [disk_under(Path::new("/")), parent.and_then(disk_under)];
        let mut without_minio_files = Vec::new();
        for (path, disk) in paths.iter().zip(&disks).filter(|it| !Volume::is_in(it.0)) {
            ensure!(
                !root_and_parent_disks.contains(disk),
                "no disk is mounted for {}, unlike for the other folders. Nothing was changed. Mount it, and start again. To put \
                 a drive on the disk that has this folder now, pass --shared-disk",
                path.display()
            );
            without_minio_files.push(path.display().to_string());
        }
        Ok((1..paths.len()).contains(&without_minio_files.len()).then(|| {
            Finding::new(
                Severity::Warning,
                Code::MinioVolume,
                format!("these folders got a drive, although they lack MinIO's files: {}", without_minio_files.join(", ")),
                "If a disk is not mounted there, its drive is on the system disk.",
                "Check the mounts. If a disk is missing, mount it, restart this server, and replace the drive that is then \
                 offline. This finding ends at the next start.",
            )
        }))
    }

    /// Creates the drive folders, but only for a new store. Later, a missing folder may be an
    /// unmounted disk.
    pub(super) fn create_drives(&self) -> anyhow::Result<()> {
        let drives = if self.is_new_store() {
            &self.drives[..]
        } else {
            &[]
        };
        drives.iter().try_for_each(|it| {
            durable::create_folders(it, 0o700)
                .with_context(|| format!("can't create {}", it.display()))
        })
    }

    /// Returns the store's hidden folders, which a backup of `DIR/*` would miss.
    pub(super) fn hidden_folders(&self) -> Vec<&PathBuf> {
        let all = [&self.data].into_iter().chain(&self.drives);
        all.filter(|it| it.ends_with(HIDDEN_DATA) || it.ends_with(HIDDEN_DRIVE))
            .collect()
    }

    /// The subfolders that may be meant as buckets.
    pub(super) fn subfolders(&self) -> Vec<PathBuf> {
        let parents = self.given.iter().filter(|it| !self.drives.contains(it));
        let mut paths: Vec<_> = parents.flat_map(|it| paths_in(it)).collect();
        paths.retain(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_store_folder =
                path.starts_with(&self.data) && matches!(&*name, "drives" | "metadata");
            !is_store_folder
                && !name.starts_with(['.', '_'])
                && name != "lost+found"
                && path.is_dir()
        });
        paths.sort();
        paths
    }

    /// Like `subfolders`, for a running server. Skips the given folders that hold no drive at
    /// present, because `drive replace` may be creating a drive's own subfolders there.
    pub(super) fn subfolders_beside_drives(&self) -> Vec<PathBuf> {
        let pairs = self.given.iter().zip(&self.drives);
        let without_drive: Vec<_> = pairs.filter(|it| read_identity(it.1).is_err()).collect();
        let mut paths = self.subfolders();
        paths.retain(|path| !without_drive.iter().any(|it| path.starts_with(it.0)));
        paths
    }
}

/// Returns the name of the bucket to create for a folder, if the folder is empty and its name is
/// valid. Logs a warning for any other folder.
pub(super) fn bucket_for(path: &Path) -> Option<String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let reason = match fs::read_dir(path).map(|mut it| it.next().is_none()) {
        Ok(true) if BucketName::parse(&name).is_ok() => return Some(name.into_owned()),
        Ok(true) => "its name is not a valid bucket name".to_owned(),
        Ok(false) => "it is not empty. Upload its files with a client".to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!("{} does not become a bucket: {reason}", path.display());
    None
}

/// Returns the drive's path in a folder. It can be the folder itself, if that was given to
/// `drive replace`.
fn drive_in(folder: &Path) -> PathBuf {
    let mut existing = [folder.to_owned(), folder.join(HIDDEN_DRIVE)].into_iter();
    existing
        .find(|it| read_identity(it).is_ok())
        .unwrap_or_else(|| folder.join(DRIVE))
}

/// The data folders of the stores that `server` or `serve` has created in `folder`.
fn stores_in(folder: &Path) -> Vec<PathBuf> {
    let mut stores = Vec::from([DATA, HIDDEN_DATA].map(|it| folder.join(it)));
    stores.retain(|it| has_store(it));
    if stores.is_empty() && has_store(folder) {
        stores.push(folder.to_owned());
    }
    stores
}

/// Keeps `serve` from starting as an empty store on the data of MinIO or of `server`.
pub(crate) fn check_data_folder(data: &Path, drives: &[PathBuf]) -> anyhow::Result<()> {
    if has_store(data) {
        return Ok(());
    }
    if let Some(store) = stores_in(data).first() {
        bail!(
            "{} has a store of `holdfast server`: use that command, or --data {}",
            data.display(),
            store.display()
        );
    }
    match drives
        .iter()
        .map(PathBuf::as_path)
        .chain([data])
        .find(|it| Volume::is_in(it))
    {
        None => Ok(()),
        Some(folder) => bail!(
            "{} holds MinIO's data. Nothing was changed. Stop MinIO, and run `holdfast server` with its folders. Or use empty \
             folders, and run `holdfast admin import start --all --from FOLDERS`. See migrate.md",
            folder.display()
        ),
    }
}
