//! The folders of `holdfast server`.
//!
//! The store is in hidden subfolders, so that every other name is free for a bucket, and so that a container does not
//! have to own the mounted folder itself.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use holdfast_runtime::durable;
use holdfast_s3::name::BucketName;
use holdfast_storage_node::folders::paths_in;
use holdfast_storage_node::read_identity;

use super::variables;
use crate::config::MAX_DRIVES;
use crate::start::has_store;

const DATA: &str = ".holdfast";
const DRIVE: &str = ".holdfast-drive";

pub(super) struct Folders {
    given: Vec<PathBuf>,
    /// The data folder of `serve`.
    pub(super) data: PathBuf,
    /// Empty if only one folder was given.
    pub(super) drives: Vec<PathBuf>,
}

impl Folders {
    /// Changes nothing.
    pub(super) fn new(arguments: &[String]) -> anyhow::Result<Self> {
        let of_variable = variables::list(variables::VOLUMES);
        let mut given = Vec::new();
        for pattern in if arguments.is_empty() {
            &of_variable[..]
        } else {
            arguments
        } {
            ensure!(
                !pattern.contains("://"),
                "{pattern} is a URL, but `server` runs on one machine: for several, use `holdfast cluster init --minio-compat`"
            );
            expand(pattern, &mut given)?;
        }
        let first = given
            .first()
            .context("name a folder for the store, as in `holdfast server /data`")?;
        let existing = given.iter().find_map(|it| store_in(it));
        if existing.is_none() {
            given.iter().try_for_each(|it| refuse_minio_data(it))?;
        }
        Ok(Self {
            data: existing.unwrap_or_else(|| first.join(DATA)),
            drives: given
                .iter()
                .filter(|_| given.len() > 1)
                .map(|it| drive_in(it))
                .collect(),
            given,
        })
    }

    /// The drives of a first start. Later, a missing folder may be a disk that is not mounted.
    pub(super) fn new_drives(&self) -> &[PathBuf] {
        let exists =
            has_store(&self.data) || self.drives.iter().any(|it| read_identity(it).is_ok());
        if exists { &[] } else { &self.drives }
    }

    pub(super) fn create_drives(&self) -> anyhow::Result<()> {
        self.new_drives().iter().try_for_each(|it| {
            durable::create_folders(it, 0o700)
                .with_context(|| format!("can't create {}", it.display()))
        })
    }

    /// The names of the empty subfolders. Warns about the other subfolders.
    pub(super) fn buckets(&self) -> Vec<String> {
        let mut names = Vec::new();
        let parents = self.given.iter().filter(|it| !self.drives.contains(it));
        for path in parents.flat_map(|it| paths_in(it)) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_own = path.starts_with(&self.data) && matches!(&*name, "drives" | "metadata");
            if is_own || name.starts_with('.') || name == "lost+found" || !path.is_dir() {
                continue;
            }
            let reason = match fs::read_dir(&path).map(|mut it| it.next().is_none()) {
                Ok(true) if BucketName::parse(&name).is_ok() => {
                    names.push(name.into_owned());
                    continue;
                }
                Ok(true) => "its name is not a valid bucket name".to_owned(),
                Ok(false) => "it is not empty. Upload its files with a client".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::warn!("{} does not become a bucket: {reason}", path.display());
        }
        names.sort();
        names
    }
}

/// `drive replace` may have been given the folder itself.
fn drive_in(folder: &Path) -> PathBuf {
    read_identity(folder).map_or_else(|_| folder.join(DRIVE), |_| folder.to_owned())
}

/// The data folder of a store that `server` or `serve` has created in `folder`.
fn store_in(folder: &Path) -> Option<PathBuf> {
    [folder.join(DATA), folder.to_owned()]
        .into_iter()
        .find(|it| has_store(it))
}

/// Keeps `serve` from starting as an empty store on the data of MinIO or of `server`.
pub(crate) fn check_data_folder(data: &Path, drives: &[PathBuf]) -> anyhow::Result<()> {
    if has_store(data) {
        return Ok(());
    }
    if let Some(store) = store_in(data) {
        bail!(
            "{} has a store of `holdfast server`: use that command, or --data {}",
            data.display(),
            store.display()
        );
    }
    drives
        .iter()
        .map(PathBuf::as_path)
        .chain([data])
        .try_for_each(refuse_minio_data)
}

fn refuse_minio_data(folder: &Path) -> anyhow::Result<()> {
    ensure!(
        !folder.join(".minio.sys").exists(),
        "{} holds MinIO's data, which Holdfast can't read in place. Nothing was changed. Keep MinIO running on it, start \
         Holdfast on an empty folder, and run `holdfast admin import start --all --from http://MINIO:9000 --allow-private \
         --remote-access-key KEY --remote-secret-file FILE`. See migrate.md",
        folder.display()
    );
    Ok(())
}

/// Expands each `{1...4}` or `{01...12}`.
fn expand(pattern: &str, folders: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let Some((before, rest)) = pattern.split_once('{') else {
        ensure!(!pattern.is_empty(), "the name of a folder is empty");
        ensure!(
            folders.len() < usize::from(MAX_DRIVES),
            "a store has at most {MAX_DRIVES} drives: name fewer folders"
        );
        folders.push(pattern.into());
        return Ok(());
    };
    let range = rest.split_once('}').and_then(|(range, after)| {
        let (first, last) = range.split_once("...")?;
        let numbers = first.parse::<u32>().ok()?..=last.parse().ok()?;
        (!numbers.is_empty()).then_some((numbers, first.len(), after))
    });
    let (mut numbers, width, after) = range.with_context(|| {
        format!("can't expand {pattern}: write a range with three dots, such as {{1...4}}")
    })?;
    numbers.try_for_each(|number| expand(&format!("{before}{number:0width$}{after}"), folders))
}
