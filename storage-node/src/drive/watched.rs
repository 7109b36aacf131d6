//! A drive's disk, with every call registered while it is under way (`outstanding`).

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_types::Buffer;

use super::outstanding::Outstanding;
use crate::disk::{Cache, Disk, DiskFile, NamePages, Space, Stamp, Volume};

/// See the module.
pub(super) struct WatchedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) calls: Arc<Outstanding>,
}

struct WatchedVolume {
    volume: Arc<dyn Volume>,
    calls: Arc<Outstanding>,
}

struct WatchedFile {
    /// `None` only while it is dropped.
    file: Option<Arc<dyn DiskFile>>,
    calls: Arc<Outstanding>,
    unsynced_bytes: AtomicU64,
}

impl fmt::Debug for WatchedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.disk, f)
    }
}

impl Disk for WatchedDisk {
    fn attach(&self) -> io::Result<Arc<dyn Volume>> {
        let _call = self.calls.begin("opening its folder");
        Ok(Arc::new(WatchedVolume {
            volume: self.disk.attach()?,
            calls: Arc::clone(&self.calls),
        }))
    }

    fn place(&self) -> String {
        self.disk.place()
    }
}

impl WatchedVolume {
    fn watch(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(WatchedFile {
            file: Some(file),
            calls: Arc::clone(&self.calls),
            unsynced_bytes: AtomicU64::new(0),
        })
    }
}

impl Volume for WatchedVolume {
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let _call = self.calls.begin("creating a file");
        Ok(self.watch(self.volume.create_new(path)?))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let _call = self.calls.begin("opening a file");
        Ok(self.watch(self.volume.open(path)?))
    }

    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()> {
        let _call = self.calls.begin("renaming a file");
        self.volume.rename_no_replace(from, to)
    }

    fn unlink(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("removing a file");
        self.volume.unlink(path)
    }

    fn punch_hole(&self, path: &str, range: Range<u64>) {
        let _call = self.calls.begin("freeing pages");
        self.volume.punch_hole(path, range);
    }

    fn make_folder(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("creating a folder");
        self.volume.make_folder(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let _call = self.calls.begin("listing a folder");
        self.volume.list(path)
    }

    fn list_pages(&self, path: &str) -> io::Result<NamePages> {
        let _call = self.calls.begin("opening a folder");
        let (mut pages, calls) = (self.volume.list_pages(path)?, Arc::clone(&self.calls));
        Ok(Box::new(std::iter::from_fn(move || {
            let _call = calls.begin("listing a folder");
            pages.next()
        })))
    }

    fn sync_folder(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("syncing a folder");
        self.volume.sync_folder(path)
    }

    fn space(&self) -> io::Result<Space> {
        let _call = self.calls.begin("checking free space");
        self.volume.space()
    }

    fn stamp(&self, path: &str) -> io::Result<Stamp> {
        let _call = self.calls.begin("checking its identity file");
        self.volume.stamp(path)
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        let _call = self.calls.begin("locking its identity file");
        self.volume.lock(path)
    }
}

impl WatchedFile {
    fn add_unsynced(&self, len: usize) {
        self.unsynced_bytes.fetch_add(len as u64, Ordering::Relaxed);
        self.calls.add_unsynced(len as u64);
    }

    fn file(&self) -> &dyn DiskFile {
        let file = self.file.as_ref();
        &**file.expect("it is taken only when this is dropped")
    }
}

impl DiskFile for WatchedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.add_unsynced(bytes.len());
        let _call = self.calls.begin("writing");
        self.file().write_at(bytes, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let _call = self.calls.begin("reading");
        self.file().read_at(buffer, offset)
    }

    fn write_pieces(&self, pieces: &[Bytes], offset: u64, cache: Cache) -> io::Result<()> {
        self.add_unsynced(pieces.iter().map(Bytes::len).sum());
        let _call = self.calls.begin("writing");
        self.file().write_pieces(pieces, offset, cache)
    }

    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, cache: Cache) -> io::Result<usize> {
        let _call = self.calls.begin("reading");
        self.file().read_pieces(pieces, offset, cache)
    }

    fn splice(&self, pipe: &io::PipeWriter, offset: u64, len: usize) -> io::Result<()> {
        let _call = self.calls.begin("reading");
        self.file().splice(pipe, offset, len)
    }

    fn preallocate(&self, range: Range<u64>) {
        let _call = self.calls.begin("allocating space");
        self.file().preallocate(range);
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced_bytes = self.unsynced_bytes.load(Ordering::Relaxed);
        let synced = {
            let _call = self.calls.begin("syncing a file");
            self.file().sync_data()
        };
        // Failed or not: it is never synced again.
        let left = |unsynced: u64| Some(unsynced.saturating_sub(synced_bytes));
        let before = self
            .unsynced_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, left)
            .unwrap_or(0);
        self.calls.forget_unsynced(before.min(synced_bytes));
        synced
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _call = self.calls.begin("truncating a file");
        self.file().truncate(len)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        let _call = self.calls.begin("reading a file's length");
        self.file().len_bytes()
    }

    fn forget_cache(&self) {
        let _call = self.calls.begin("dropping cached pages");
        self.file().forget_cache();
    }
}

impl Drop for WatchedFile {
    fn drop(&mut self) {
        let unsynced = self.unsynced_bytes.load(Ordering::Relaxed);
        self.calls.forget_unsynced(unsynced);
        // Some file systems talk to a server when a file is closed.
        let _call = self.calls.begin("closing a file");
        drop(self.file.take());
    }
}
