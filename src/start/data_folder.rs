//! The layout of the data folder, and the lock that gives one process exclusive use of it.
//!
//! ```text
//! DATA/.gitignore       keeps the keys out of an enclosing Git repository
//! DATA/lock             held while a process serves
//! DATA/running          left behind by a crash; lists the recent crashes
//! DATA/store            identifies the store; written when the first start finishes
//! DATA/root-key.env     the root key, if it was generated here; mode 0600
//! DATA/master-keys      the master keys for encryption; mode 0600
//! DATA/alerts.json      the alerts that were posted, if there is a webhook
//! DATA/leader-position  the log position that a PostgreSQL standby must reach before a gateway
//! starts from it
//! DATA/metadata/        the metadata database, unless it is in PostgreSQL
//! DATA/drives/01, 02... the drives; each may be a mount point or a link to one
//! DATA/drives/link-01...  links to the folders that `--drive` lists
//! ```

pub(crate) mod marker;
pub(crate) mod original;

use std::fs::{self, File};
use std::io;
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_runtime::durable;
use holdfast_storage_node::folders::DRIVES;
use holdfast_storage_node::read_identity;
use rustix::fs::{FlockOperation, flock};

use marker::Marker;

/// A data folder that this process has locked exclusively.
#[derive(Debug)]
pub(crate) struct DataFolder {
    root: PathBuf,
    /// The lock file. The kernel releases the lock when the process exits for any reason.
    lock: File,
}

impl Drop for DataFolder {
    /// Unlocks explicitly. Closing the file is not enough, because a child process that is being
    /// spawned also has it open.
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock a moment later.
        let _ignored = flock(&self.lock, FlockOperation::Unlock);
    }
}

impl DataFolder {
    /// Locks the folder, creating it if necessary.
    pub(crate) fn lock(root: &Path) -> anyhow::Result<Self> {
        create_private_folder(root)
            .with_context(|| format!("can't create the data folder {}", root.display()))?;
        let root = fs::canonicalize(root)
            .with_context(|| format!("can't open the data folder {}", root.display()))?;
        let lock = lock(&root)?;
        if !has_store(&root) {
            ignore_in_git(&root);
        }
        Ok(Self { root, lock })
    }

    /// The folder itself.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn lock_metadata(&self) -> io::Result<fs::Metadata> {
        self.lock.metadata()
    }

    /// The folder of the drives.
    pub(crate) fn drives(&self) -> PathBuf {
        self.root.join(DRIVES)
    }

    /// The folder of drive `number`, counted from 1.
    #[cfg(test)]
    pub(crate) fn drive(&self, number: u16) -> PathBuf {
        drive_folder(&self.root, number)
    }

    /// The path of the metadata database.
    pub(crate) fn database(&self) -> PathBuf {
        database_file(&self.root)
    }

    /// Creates the database's folder.
    pub(crate) fn create_database_folder(&self) -> anyhow::Result<()> {
        let folder = self.root.join("metadata");
        create_private_folder(&folder).with_context(|| format!("can't create {}", folder.display()))
    }

    /// Returns the marker file `DATA/store`, which exists once the store has been created
    /// completely.
    pub(crate) fn marker(&self) -> Marker {
        Marker::in_folder(&self.root)
    }

    /// The file of the master keys.
    pub(crate) fn master_keys(&self) -> PathBuf {
        self.root.join("master-keys")
    }

    /// The file of the root key.
    pub(crate) fn root_key(&self) -> PathBuf {
        root_key_file(&self.root)
    }
}

/// Whether this folder has a store: a database, a marker file, or drives from which to rebuild the
/// database.
pub(crate) fn has_store(root: &Path) -> bool {
    let entries = fs::read_dir(root.join(DRIVES)).into_iter().flatten();
    let mut drives = entries.flatten().map(|entry| entry.path());
    database_file(root).exists()
        || Marker::in_folder(root).path().is_file()
        || drives.any(|path| read_identity(&path).is_ok())
}

/// The default folder of drive `number`, counted from 1.
pub(super) fn drive_folder(root: &Path, number: u16) -> PathBuf {
    root.join(DRIVES).join(format!("{number:02}"))
}

/// The path of the metadata database in a data folder, for callers that don't hold the lock.
pub(crate) fn database_file(root: &Path) -> PathBuf {
    root.join("metadata").join("holdfast.db")
}

/// The path of the root key file in a data folder, for callers that don't hold the lock.
pub(crate) fn root_key_file(root: &Path) -> PathBuf {
    root.join("root-key.env")
}

/// Writes a `.gitignore`, so that `git add` skips the keys in a new folder. An existing file is
/// kept. A failure is only logged, because nothing else needs the file.
pub(crate) fn ignore_in_git(folder: &Path) {
    let file = folder.join(".gitignore");
    let text = "# Written by Holdfast: this folder has secret keys.\n*\n";
    if !file.exists()
        && let Err(error) = durable::replace(&file, text.as_bytes(), 0o600)
    {
        tracing::warn!("can't write {}: {error}", file.display());
    }
}

/// Durably creates a folder that only its owner may enter, because it holds keys and users' data.
fn create_private_folder(folder: &Path) -> io::Result<()> {
    durable::create_folders(folder, 0o700)
}

fn lock(root: &Path) -> anyhow::Result<File> {
    let path = root.join("lock");
    let mut file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .with_context(|| format!("can't open {}", path.display()))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The holder's process id is optional. If the file is unreadable, the message omits it.
            let _unreadable = file.read_to_string(&mut holder);
            bail!(
                "the data folder {} is in use by another holdfast process{}",
                root.display(),
                holder_description(&holder)
            );
        }
        Err(error) => {
            return Err(error).with_context(|| format!("can't lock {}", path.display()));
        }
    }
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}

fn holder_description(holder: &str) -> String {
    match holder.trim().parse::<u32>() {
        Ok(pid) => format!(" (process {pid})"),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_folder_is_accessible_only_to_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/b");
        let data = DataFolder::lock(&path).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert_eq!(
            data.drive(7),
            fs::canonicalize(&path).unwrap().join("drives/07")
        );
    }

    #[test]
    fn a_second_lock_fails_until_the_first_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let first = DataFolder::lock(folder.path()).unwrap();
        let message = DataFolder::lock(folder.path()).unwrap_err().to_string();
        assert!(
            message.contains("is in use by another holdfast process"),
            "{message}"
        );
        assert!(
            message.contains(&format!("(process {})", std::process::id())),
            "{message}"
        );
        // A forked child holds such a duplicate until it executes its own program.
        let _inherited = first.lock.try_clone().unwrap();
        drop(first);
        DataFolder::lock(folder.path()).unwrap();
    }

    #[test]
    fn locking_fails_if_the_path_is_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "x").unwrap();
        assert!(DataFolder::lock(&path).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"x");
    }
}
