//! Deletes MinIO's files of keys that are safely stored elsewhere, and finds the files that no
//! listing shows.
//!
//! Only the files of *accepted* versions, which enough drives have to be readable, are ever
//! deleted. *Remnants* (versions on too few drives), loose files and open uploads stay. Once all
//! buckets are moved, the volume is *retired*: MinIO's own folder is renamed, so that the drives no
//! longer count as MinIO's.

use std::fs;
use std::path::{Path, PathBuf};

use crate::drives::{Set, for_each_subfolder};
use crate::object::Summary;
use crate::votes::{self, FOLDER_SUFFIX};
use crate::{Error, Result, SYSTEM_FOLDER, Volume, bucket, is_absent, xl_meta};

/// The name of MinIO's own folder after [`Volume::retire`]. It is not hidden, and is not a valid
/// bucket name.
pub(crate) const RETIRED_FOLDER: &str = "_minio-released";
/// The name of a file that holds the id of the retired MinIO deployment. It remains if the operator
/// deletes the renamed folder.
const RETIRED_ID: &str = "_holdfast-released-minio";
const SAMPLE_LEN: usize = 20;
/// The unit in which file systems give out space.
const DISK_BLOCK_LEN: u64 = 4096;

/// A count of paths, with the first few as examples.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The total number of paths.
    pub count: u64,
    /// The first 20 paths at most.
    pub first: Vec<String>,
}

/// The data on the drives that no listing shows, and that an import therefore neither copies nor
/// verifies.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Leftovers {
    /// Files that belong to no object.
    pub loose_files: Sample,
    /// Keys with a version that too few drives have, or about which the drives disagree.
    pub remnants: Sample,
    /// Multipart uploads that were never completed.
    pub open_uploads: u64,
}

/// The files that [`Volume::remove_key`] would delete.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// A lower bound on the space that the files take in each of [`Volume::folders`].
    pub bytes: Vec<u64>,
    /// Number of the key's versions and delete markers.
    pub versions: usize,
    /// Number of drives that may be lost with every version still readable. `None` if the key has
    /// no object.
    pub parity: Option<usize>,
}

impl Sample {
    fn add(&mut self, path: &Path) {
        self.count += 1;
        if self.first.len() < SAMPLE_LEN {
            self.first.push(path.display().to_string());
        }
    }
}

fn ignore_absent(action: &str, path: &Path, result: std::io::Result<()>) -> Result<()> {
    match result {
        Err(error) if !is_absent(&error) => Err(Error::io(action, path, &error)),
        _ => Ok(()),
    }
}

impl Volume {
    /// Fails unless this process may delete MinIO's files.
    pub fn check_removable(&self) -> Result<()> {
        let buckets = self.buckets()?;
        for drive in self.drives() {
            let names = buckets.iter().map(String::as_str).chain([SYSTEM_FOLDER]);
            let inside = names.map(|it| drive.root.join(it)).filter(|it| it.exists());
            for folder in inside.chain([drive.root.clone()]) {
                if let Err(error) = rustix::fs::access(&folder, rustix::fs::Access::WRITE_OK) {
                    return Err(Error::Volume(format!(
                        "can't delete files in {}: {error}. Mount it read-write, and as root run `chown -R {} {}`",
                        folder.display(),
                        rustix::process::geteuid().as_raw(),
                        drive.root.display()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the key's footprint from its metadata alone. It is empty if the metadata is
    /// unreadable.
    pub fn footprint(&self, bucket: &str, key: &str) -> Result<Footprint> {
        let decision = match votes::decide(&self.mounted_sets()?, bucket, key) {
            Err(Error::Object(_)) => votes::Decision::default(),
            decision => decision?,
        };
        let bytes_on_drive = |root: &PathBuf| {
            let root = root.join(bucket);
            let mut folders = decision.folders.iter();
            let (_, records) = folders
                .find(|it| it.0.starts_with(&root))
                .filter(|it| !decision.is_tied && decision.all_accepted(&it.1))?;
            let layouts = records.iter().flat_map(|it| &it.layout);
            let shards = layouts.flat_map(|layout| {
                let shard =
                    move |it: &xl_meta::Part| it.stored_len / layout.data_shards.max(1) as u64;
                layout.parts.iter().map(shard)
            });
            Some((shards.sum::<u64>() + 1).next_multiple_of(DISK_BLOCK_LEN))
        };
        let layouts = decision.versions.iter().flat_map(|it| &it.record.layout);
        Ok(Footprint {
            bytes: Vec::from_iter(
                self.folders
                    .iter()
                    .map(|it| bytes_on_drive(it).unwrap_or(0)),
            ),
            versions: decision.versions.len(),
            parity: layouts.map(|it| it.parity_shards).min(),
        })
    }

    /// Deletes a key's files, if its versions are still the `verified` ones. A drive that also has a remnant keeps its files.
    pub fn remove_key(&self, bucket: &str, key: &str, verified: &[Summary]) -> Result<()> {
        let mut decision = votes::decide(&self.mounted_sets()?, bucket, key)?;
        let mut folders = std::mem::take(&mut decision.folders);
        folders.retain(|(_, records)| !decision.is_tied && decision.all_accepted(records));
        let objects = self.objects(decision, (bucket, key));
        if !objects.iter().map(|it| &it.summary).eq(verified) {
            return Err(Error::Object(
                "MinIO has changed it since it was verified".to_owned(),
            ));
        }
        // Delete the metadata on all drives first, so that a crash leaves loose files, and never an
        // object without its bytes.
        for (folder, _) in &folders {
            let file = folder.join(xl_meta::FILE);
            ignore_absent("delete", &file, fs::remove_file(&file))?;
        }
        for (folder, records) in &folders {
            for layout in records.iter().flat_map(|it| &it.layout) {
                let data = folder.join(layout.data_folder.to_string());
                for part in &layout.parts {
                    let file = data.join(format!("part.{}", part.number));
                    ignore_absent("delete", &file, fs::remove_file(&file))?;
                }
                let _kept_unless_empty = fs::remove_dir(data);
            }
            let depth = key.trim_end_matches('/').split('/').count();
            let mut parents = folder.ancestors().take(depth);
            let _kept_unless_empty = parents.try_for_each(fs::remove_dir);
        }
        Ok(())
    }

    /// Scans every folder of the volume for data that no listing shows. `belongs_to_holdfast` selects the
    /// entries in a drive's top folder that belong to Holdfast, which are skipped.
    pub fn leftovers(&self, belongs_to_holdfast: impl Fn(&str) -> bool) -> Result<Leftovers> {
        let (sets, mut leftovers) = (self.mounted_sets()?, Leftovers::default());
        let roots: Vec<_> = sets
            .iter()
            .flat_map(|it| &it.drives)
            .map(|it| &*it.root)
            .collect();
        for (index, root) in roots.iter().enumerate() {
            for (path, is_folder) in entries(root)? {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                if [SYSTEM_FOLDER, RETIRED_FOLDER, "lost+found"].contains(&&*name)
                    || belongs_to_holdfast(&name)
                {
                    continue;
                }
                match is_folder && bucket::check_exists(&sets, &name).is_ok() {
                    true => {
                        let (sets, earlier) = (&sets[..], &roots[..index]);
                        LeftoverScan {
                            sets,
                            root,
                            earlier,
                            bucket: &name,
                            leftovers: &mut leftovers,
                        }
                        .folder(&path)?
                    }
                    false => leftovers.loose_files.add(&path),
                }
            }
            leftovers.open_uploads = leftovers.open_uploads.max(count_uploads(root));
        }
        Ok(leftovers)
    }

    /// Returns the drives that were absent when the other `folders` were retired, and so still have
    /// MinIO's system folder.
    pub fn unretired(folders: &[PathBuf]) -> Vec<&PathBuf> {
        let id_in = |folder: &Path| {
            let json: serde_json::Value =
                serde_json::from_slice(&fs::read(folder.join("format.json")).ok()?).ok()?;
            Some(json["id"].as_str()?.to_owned())
        };
        let inside = folders
            .iter()
            .flat_map(|it| entries(it).into_iter().flatten());
        let is_retired = |path: &PathBuf| {
            path.file_name()
                .is_some_and(|it| it.to_string_lossy().starts_with(RETIRED_FOLDER))
        };
        let retired = Vec::from_iter(
            inside
                .map(|it| it.0)
                .filter(is_retired)
                .filter_map(|it| id_in(&it))
                // Ignore the id file on a drive that also has MinIO's own folder again. That drive
                // has been restored from a backup of MinIO.
                .chain(
                    folders
                        .iter()
                        .filter(|it| !Self::is_in(it))
                        .filter_map(|it| fs::read_to_string(it.join(RETIRED_ID)).ok()),
                ),
        );
        let was_missed_by_retirement = |folder: &&PathBuf| {
            id_in(&folder.join(SYSTEM_FOLDER)).is_some_and(|id| retired.contains(&id))
        };
        folders.iter().filter(was_missed_by_retirement).collect()
    }

    /// Retires the volume: removes the empty folders of buckets, and renames MinIO's own folder.
    /// Returns its new paths.
    pub fn retire(&self) -> Result<Vec<PathBuf>> {
        let (buckets, mut renamed) = (self.buckets()?, Vec::new());
        for root in self.folders.iter().filter(|it| Self::is_in(it)) {
            buckets
                .iter()
                .for_each(|it| remove_empty_folders(&root.join(it)));
            let names = (1..).map(|number| match number {
                1 => root.join(RETIRED_FOLDER),
                _ => root.join(format!("{RETIRED_FOLDER}-{number}")),
            });
            let (from, mut unused_names) =
                (root.join(SYSTEM_FOLDER), names.filter(|it| !it.exists()));
            let to = unused_names.next().expect("the names never end");
            if self.folders.len() > 1 {
                let _only_needed_for_absent_drives = fs::write(root.join(RETIRED_ID), self.id());
            }
            ignore_absent("rename", &from, fs::rename(&from, &to))?;
            renamed.push(to);
        }
        Ok(renamed)
    }
}

/// Each entry's path, and whether it is a folder. Entries that can't be read are left out.
fn entries(folder: &Path) -> Result<impl Iterator<Item = (PathBuf, bool)> + use<>> {
    let entries = match fs::read_dir(folder) {
        // The folder may have been removed meanwhile, by the deletion of imported keys.
        Err(error) if is_absent(&error) => None,
        entries => Some(entries.map_err(|error| Error::io("list", folder, &error))?),
    };
    Ok(entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| (it.path(), it.file_type().is_ok_and(|it| it.is_dir()))))
}

fn remove_empty_folders(folder: &Path) {
    let subfolders = entries(folder).into_iter().flatten().filter(|it| it.1);
    subfolders.for_each(|it| remove_empty_folders(&it.0));
    let _kept_unless_empty = fs::remove_dir(folder);
}

fn count_uploads(root: &Path) -> u64 {
    let (uploads, mut count) = (root.join(SYSTEM_FOLDER).join("multipart"), 0);
    let _unreadable_folders_are_skipped = for_each_subfolder(&uploads, |key| {
        let _likewise = for_each_subfolder(&uploads.join(key), |_| count += 1);
    });
    count
}

/// The walk over one bucket on one drive.
struct LeftoverScan<'a> {
    sets: &'a [Set],
    root: &'a Path,
    /// The drives that were walked before. A key is checked on the first drive that has it.
    earlier: &'a [&'a Path],
    bucket: &'a str,
    leftovers: &'a mut Leftovers,
}

impl LeftoverScan<'_> {
    fn folder(&mut self, folder: &Path) -> Result<()> {
        let data_folders: std::collections::HashSet<_> = match xl_meta::read_records(folder) {
            Err(error) if is_absent(&error) => Default::default(),
            records => {
                self.key(folder);
                let layouts = records.into_iter().flatten().flat_map(|it| it.layout);
                layouts
                    .map(|it| folder.join(it.data_folder.to_string()))
                    .collect()
            }
        };
        for (path, is_folder) in entries(folder)? {
            match is_folder {
                true if data_folders.contains(&path) => {}
                true => self.folder(&path)?,
                false if path.ends_with(xl_meta::FILE) => {}
                false => self.leftovers.loose_files.add(&path),
            }
        }
        Ok(())
    }

    fn key(&mut self, folder: &Path) {
        let inside = folder.strip_prefix(self.root).unwrap_or(folder);
        if self
            .earlier
            .iter()
            .any(|it| it.join(inside).join(xl_meta::FILE).exists())
        {
            return;
        }
        let path = inside
            .strip_prefix(self.bucket)
            .unwrap_or(inside)
            .to_string_lossy();
        let key = path
            .strip_suffix(FOLDER_SUFFIX)
            .map_or(path.to_string(), |it| format!("{it}/"));
        let is_clean = votes::decide(self.sets, self.bucket, &key).is_ok_and(|it| {
            let is_covered = it.folders.iter().all(|folder| it.all_accepted(&folder.1));
            is_covered && !it.is_tied && !it.has_damage && !it.folders.is_empty()
        });
        if !is_clean {
            self.leftovers.remnants.add(folder);
        }
    }
}
