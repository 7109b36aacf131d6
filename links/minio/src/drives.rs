//! Finds which of MinIO's drive folders form which erasure sets, from each drive's `format.json`. A
//! *pool* is a group of sets that were added together, and the *volume* is all the folders.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::msgpack::{self, Fields};
use crate::{Error, ONLINE_IMPORT, Result, Volume, is_absent};

/// Maximum number of folders. No single machine has more drives.
const MAX_FOLDERS: usize = 1000;

/// The drives that share the shards of an object.
#[derive(Clone)]
pub(crate) struct Set {
    /// Identifies the set's pool, by the id of that pool's first drive.
    pool: String,
    /// Number of drives in the set, including missing ones.
    pub(crate) width: usize,
    pub(crate) drives: Vec<Drive>,
}

#[derive(Clone)]
pub(crate) struct Drive {
    pub(crate) root: PathBuf,
    /// MinIO was still rebuilding this replaced drive, so a file that is missing on it may exist on
    /// other drives.
    pub(crate) is_healing: bool,
}

struct Format {
    deployment: String,
    drive: String,
    sets: Vec<Vec<String>>,
}

impl Set {
    /// Returns whether this many drives could hold an acknowledged write that no other drive has.
    pub(crate) const fn is_majority(&self, drives: usize) -> bool {
        drives > self.width / 2
    }

    pub(crate) const fn missing(&self) -> usize {
        self.width - self.drives.len()
    }
}

fn format_file(folder: &Path, system: &str) -> PathBuf {
    folder.join(system).join("format.json")
}

/// Reads a drive's `format.json`. Returns `None` if the drive is empty or the file is damaged.
fn read_format(folder: &Path, system: &str) -> Result<Option<Format>> {
    let path = format_file(folder, system);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            return Err(Error::io("read", &path, &error));
        }
        bytes => bytes.unwrap_or_default(),
    };
    let json: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if let Some(other) = json["format"].as_str().filter(|it| !it.starts_with("xl")) {
        return Err(Error::Volume(format!(
            "{} has MinIO's format `{}`, which Holdfast can't read in place: start Holdfast on an empty folder, and {ONLINE_IMPORT}",
            folder.display(),
            other.escape_debug()
        )));
    }
    let parse = || {
        let format = Format {
            deployment: json["id"].as_str()?.to_owned(),
            drive: json["xl"]["this"].as_str()?.to_owned(),
            sets: serde_json::from_value(json["xl"]["sets"].clone()).ok()?,
        };
        let is_member = format.sets.iter().flatten().any(|it| *it == format.drive);
        (is_member && format.sets.iter().all(|it| !it.is_empty())).then_some(format)
    };
    Ok(parse())
}

/// Returns the deployment's id and its erasure sets. `system` is the name of MinIO's system folder,
/// normally `.minio.sys`.
pub(crate) fn find(folders: &[PathBuf], system: &str) -> Result<(String, Vec<Set>)> {
    let (mut deployment, mut sets) = (None, BTreeMap::<Vec<String>, Set>::new());
    let mut folder_by_drive = BTreeMap::new();
    for folder in folders {
        let Some(format) = read_format(folder, system)? else {
            continue;
        };
        let (id, first) = deployment.get_or_insert((format.deployment.clone(), folder));
        let clash = |other: &Path, cause: &str| {
            let (other, folder) = (other.display(), folder.display());
            Error::Volume(format!(
                "{other} and {folder} {cause}: name each drive of one MinIO once"
            ))
        };
        if *id != format.deployment {
            return Err(clash(first, "belong to different MinIO servers"));
        }
        if let Some(duplicate) = folder_by_drive.insert(format.drive.clone(), folder) {
            return Err(clash(duplicate, "are the same drive of MinIO"));
        }
        for members in &format.sets {
            let set = sets.entry(members.clone()).or_insert_with(|| Set {
                pool: format.sets[0][0].clone(),
                width: members.len(),
                drives: Vec::new(),
            });
            if members.contains(&format.drive) {
                let healing = folder.join(system).join("buckets/.healing.bin");
                set.drives.push(Drive {
                    root: folder.clone(),
                    is_healing: healing.exists(),
                });
            }
        }
    }
    let (id, _) = deployment.ok_or_else(|| {
        let names: Vec<_> = folders.iter().map(|it| it.to_string_lossy()).collect();
        Error::Volume(format!(
            "no readable {system}/format.json is in {}: name the folders of MinIO's command line, as this server sees them",
            names.join(", ")
        ))
    })?;
    let sets: Vec<_> = sets.into_values().collect();
    sets.iter().try_for_each(check_quorum)?;
    Ok((id, sets))
}

fn check_quorum(set: &Set) -> Result<()> {
    match set.is_majority(set.missing()) {
        false => Ok(()),
        true => Err(Error::Volume(format!(
            "only {} of the {} drives of one of MinIO's erasure sets are there: mount them, and name all folders of MinIO's command line",
            set.drives.len(),
            set.width
        ))),
    }
}

impl Volume {
    /// Returns the sets without the drives that were unmounted since the volume was opened. Their
    /// mount points would look like empty drives.
    pub(crate) fn mounted_sets(&self) -> Result<Vec<Set>> {
        let mut sets = self.sets.clone();
        for set in &mut sets {
            set.drives
                .retain(|it| format_file(&it.root, self.system).exists());
            check_quorum(set)?;
        }
        Ok(sets)
    }

    /// Returns the number of drives of each erasure set, including missing drives, in the order of
    /// the folders.
    pub fn set_widths(&self) -> Vec<usize> {
        let position = |set: &&Set| {
            let first = set.drives.first();
            first.and_then(|drive| self.folders.iter().position(|it| *it == drive.root))
        };
        let mut sets = Vec::from_iter(&self.sets);
        sets.sort_by_key(position);
        sets.into_iter().map(|it| it.width).collect()
    }

    pub(crate) fn drives(&self) -> impl Iterator<Item = &Drive> {
        self.sets.iter().flat_map(|it| &it.drives)
    }

    /// Fails if a pool's folders are missing. A drive names only its own pool, so the objects of an
    /// omitted pool would otherwise look absent.
    pub(crate) fn check_pools(&self) -> Result<()> {
        let recorded = self
            .system_file("pool.bin")
            .ok()
            .flatten()
            .and_then(|file| {
                Some(
                    msgpack::read(&mut file.get(4..)?)?
                        .field("pls")
                        .items()
                        .len(),
                )
            });
        let given =
            std::collections::BTreeSet::from_iter(self.sets.iter().map(|it| &it.pool)).len();
        match recorded.filter(|it| *it > given) {
            None => Ok(()),
            Some(recorded) => Err(Error::Volume(format!(
                "MinIO has {recorded} pools, and these folders are of {given}: name all folders of its command line"
            ))),
        }
    }
}

/// Calls `visit` with the name of each subfolder. A folder that does not exist has no subfolders.
pub(crate) fn for_each_subfolder(path: &Path, mut visit: impl FnMut(&str)) -> std::io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if is_absent(&error) => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir()
            && let Some(name) = entry.file_name().to_str()
        {
            visit(name);
        }
    }
    Ok(())
}

/// Parses the address of an import's source into folders. The address is MinIO's command-line
/// arguments, with commas between them.
pub fn folders_of(address: &str) -> Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    address
        .split(',')
        .try_for_each(|it| expand(it.trim(), &mut folders))?;
    Ok(folders)
}

/// Adds the folders of one of MinIO's arguments, in which `{1...4}` and `{01...12}` are ranges.
pub fn expand(pattern: &str, folders: &mut Vec<PathBuf>) -> Result<()> {
    let refuse = |message: String| Err(Error::Volume(message));
    let Some((before, rest)) = pattern.split_once('{') else {
        if pattern.is_empty() {
            return refuse("the name of a folder is empty".to_owned());
        }
        if folders.len() >= MAX_FOLDERS {
            return refuse(format!(
                "these are more than {MAX_FOLDERS}: name fewer folders"
            ));
        }
        folders.push(pattern.into());
        return Ok(());
    };
    let range = rest.split_once('}').and_then(|(range, after)| {
        let (first, last) = range.split_once("...")?;
        let numbers = first.parse::<u32>().ok()?..=last.parse().ok()?;
        (!numbers.is_empty()).then_some((numbers, first.len(), after))
    });
    let Some((mut numbers, width, after)) = range else {
        return refuse(format!(
            "can't expand {pattern}: write a range with three dots, such as {{1...4}}"
        ));
    };
    numbers.try_for_each(|number| expand(&format!("{before}{number:0width$}{after}"), folders))
}
