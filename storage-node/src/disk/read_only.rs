//! A read-only disk wrapper that rejects every modification, like a read-only mount.
//!
//! Verification uses it. A store on such disks can open, list and read, but changes no byte and
//! does not clean up after a crash.

use std::any::Any;
use std::io;
use std::sync::Arc;

use rustix::io::Errno;

use super::{Disk, DiskFile, FileStamp, Volume, VolumeSpace};

/// A read-only view of a disk.
#[derive(Debug)]
pub struct ReadOnlyDisk<D>(D);

impl<D: Disk> ReadOnlyDisk<D> {
    /// Wraps `disk` so that it cannot be modified.
    pub const fn new(disk: D) -> Self {
        Self(disk)
    }
}

fn read_only_error() -> io::Error {
    Errno::ROFS.into()
}

impl<D: Disk> Disk for ReadOnlyDisk<D> {
    fn attach(&self) -> io::Result<Arc<dyn Volume>> {
        Ok(Arc::new(ReadOnlyVolume(self.0.attach()?)))
    }

    fn location(&self) -> String {
        self.0.location()
    }
}

struct ReadOnlyVolume(Arc<dyn Volume>);

impl Volume for ReadOnlyVolume {
    fn create_new(&self, _path: &str) -> io::Result<Arc<dyn DiskFile>> {
        Err(read_only_error())
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(ReadOnlyFile(self.0.open(path)?)))
    }

    fn rename_no_replace(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn unlink(&self, _path: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn punch_hole(&self, _path: &str, _range: std::ops::Range<u64>) {}

    fn make_folder(&self, _path: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn sync_folder(&self, _path: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn space(&self) -> io::Result<VolumeSpace> {
        self.0.space()
    }

    fn stamp(&self, path: &str) -> io::Result<FileStamp> {
        self.0.stamp(path)
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        self.0.lock(path)
    }
}

struct ReadOnlyFile(Arc<dyn DiskFile>);

impl DiskFile for ReadOnlyFile {
    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    /// Does nothing, because this handle cannot write.
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, _len: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn len_bytes(&self) -> io::Result<u64> {
        self.0.len_bytes()
    }

    fn evict_cache(&self) {
        self.0.evict_cache();
    }
}
