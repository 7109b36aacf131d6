//! Free space on the embedded database's file system.
//!
//! A full file system damages nothing: existing data can be read, and writes continue once there is
//! free space. SQLite reports it as `SQLITE_FULL`, but also with other errors, for example when it
//! cannot create its shared memory file. A trial write therefore determines whether the file system
//! is really full.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The size of the trial write: as much as a group of ordinary commands appends to the log.
const TRIAL_WRITE_BYTES: usize = 1 << 20;

/// SQLite's primary result code for a full disk, or for a database at its maximum size.
const SQLITE_FULL: i64 = 13;

/// SQLite's code for a shared memory file that cannot be extended.
const SQLITE_IOERR_SHMSIZE: i64 = 4874;

/// PostgreSQL's code for a full disk.
const DISK_FULL: &str = "53100";

/// Returns whether an error means that the database has no free space.
pub(crate) fn is_disk_full(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| {
        code == DISK_FULL
            || code
                .parse::<i64>()
                .is_ok_and(|code| code & 0xff == SQLITE_FULL || code == SQLITE_IOERR_SHMSIZE)
    })
}

/// Returns a message for the operator if the file system of the database at `path` is full. Returns
/// `None` if there is free space, or if the trial write fails for another reason.
pub(crate) async fn lack(path: &Path) -> Option<String> {
    let path = path.to_owned();
    let trial_result = tokio::task::spawn_blocking(move || try_to_write(&path)).await;
    trial_result.ok().flatten()
}

fn try_to_write(database: &Path) -> Option<String> {
    let mut trial = database.as_os_str().to_owned();
    trial.push(".room");
    let written = File::create(&trial).and_then(|mut file| {
        file.write_all(&vec![0x5A; TRIAL_WRITE_BYTES])?;
        file.sync_all()
    });
    // A leftover file is truncated by the next trial.
    let _removed = std::fs::remove_file(&trial);
    let is_full = written.is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded
        )
    });
    is_full.then(|| full(database))
}

/// The length of the database's write-ahead log. Blocks.
pub(super) fn log_bytes(database: &Path) -> u64 {
    let mut log = database.as_os_str().to_owned();
    log.push("-wal");
    std::fs::metadata(log).map_or(0, |found| found.len())
}

/// Returns the operator's message that the database's file system is full.
pub(crate) fn full(database: &Path) -> String {
    format!(
        "the file system at {} is full; it holds {}",
        file_system_of(database).display(),
        database.display()
    )
}

/// Returns the mount point of the file system that holds `file`.
fn file_system_of(file: &Path) -> PathBuf {
    let folder = file
        .parent()
        .and_then(|folder| folder.canonicalize().ok())
        .unwrap_or_else(|| PathBuf::from("/"));
    let device = |folder: &Path| folder.metadata().ok().map(|found| found.dev());
    let mut found = folder.as_path();
    while let Some(parent) = found.parent()
        && device(parent) == device(found)
    {
        found = parent;
    }
    found.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_is_identified_by_its_mount_point() {
        assert_eq!(
            file_system_of(Path::new("/proc/self/db")),
            Path::new("/proc")
        );
        assert_eq!(file_system_of(Path::new("/none/db")), Path::new("/"));
    }

    #[test]
    fn a_writable_folder_is_not_reported_as_full() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(try_to_write(&folder.path().join("db")), None);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
        assert_eq!(try_to_write(Path::new("/none/db")), None, "not about room");
    }
}
