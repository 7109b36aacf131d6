//! File operations that survive a power cut. All of them block, and the umask applies to every mode.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Replaces or creates `path` atomically, through a file with the extension `new`.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut new = NewFile::create(path, path.with_extension("new"), mode)?;
    new.file.write_all(content)?;
    new.finish()
}

/// A temporary file that is renamed to its final path when it is complete and durable, and removed
/// otherwise. A path must have only one writer at a time.
pub struct NewFile {
    /// The temporary file, open for writing.
    pub file: File,
    path: PathBuf,
    staged: PathBuf,
    is_renamed: bool,
}

impl NewFile {
    /// Creates the temporary file `staged`, which must be in the folder of `path`. A leftover file
    /// is not reused, because other users may have it open.
    pub fn create(path: &Path, staged: PathBuf, mode: u32) -> io::Result<Self> {
        remove_if_exists(&staged)?;
        let mut options = File::options();
        options.write(true).create_new(true).mode(mode);
        Ok(Self {
            file: options.open(&staged)?,
            path: path.to_owned(),
            staged,
            is_renamed: false,
        })
    }

    /// Syncs the file, renames it and syncs its folder.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.staged, &self.path)?;
        self.is_renamed = true;
        sync_parent(&self.path)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.staged);
        }
    }
}

/// Creates a folder and its missing ancestors, each durable in its parent.
pub fn create_folders(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = parent(path) {
        create_folders(parent, mode)?;
    }
    match fs::DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists || !path.is_dir() => Err(error),
        _ => sync_parent(path),
    }
}

/// Removes a file. The removal is durable only after [`sync_parent`].
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path).unwrap_or(Path::new(".")))?.sync_all()
}

fn parent(path: &Path) -> Option<&Path> {
    path.parent().filter(|it| !it.as_os_str().is_empty())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn a_replacement_has_its_mode_and_does_not_write_through_a_leftover() {
        let folder = tempfile::tempdir().unwrap();
        let [path, staged, other] = ["key", "key.new", "other"].map(|it| folder.path().join(it));
        fs::write(&path, "old").unwrap();
        symlink(&other, &staged).unwrap();
        replace(&path, b"secret", 0o600).unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);

        drop(NewFile::create(&path, staged, 0o600).unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"secret");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn create_folders_sets_the_mode_of_ancestors_and_fails_on_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let [outer, inner, file] = ["a", "a/b", "a/b/c"].map(|it| folder.path().join(it));
        create_folders(&inner, 0o700).unwrap();
        assert_eq!(outer.metadata().unwrap().mode() & 0o777, 0o700);
        fs::write(&file, "").unwrap();
        assert!(create_folders(&file, 0o700).is_err());
        sync_parent(Path::new("bare-name")).unwrap();
    }
}
