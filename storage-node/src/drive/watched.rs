//! A disk wrapper that registers each running call (see `outstanding`) and each open file (see
//! `handles`).

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_types::Buffer;
use parking_lot::Mutex;

use super::handles::{Handle, Handles, Held};
use super::outstanding::CallTracker;
use crate::disk::{Cache, Disk, DiskFile, FileStamp, NamePages, Volume, VolumeSpace};

/// A disk whose calls and open files are tracked.
pub(super) struct WatchedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) calls: Arc<CallTracker>,
    pub(super) handles: Arc<Handles>,
}

struct WatchedVolume {
    volume: Held<dyn Volume>,
    calls: Arc<CallTracker>,
}

struct WatchedFile {
    file: Held<dyn DiskFile>,
    calls: Arc<CallTracker>,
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
            volume: self.handles.hold(self.disk.attach()?, Handle::Volume),
            calls: Arc::clone(&self.calls),
        }))
    }

    fn location(&self) -> String {
        self.disk.location()
    }
}

impl WatchedVolume {
    fn watch(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(WatchedFile {
            file: self.volume.handles().hold(file, Handle::File),
            calls: Arc::clone(&self.calls),
            unsynced_bytes: AtomicU64::new(0),
        })
    }
}

impl Volume for WatchedVolume {
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let _call = self.calls.begin("creating a file");
        Ok(self.watch(self.volume.get()?.create_new(path)?))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let _call = self.calls.begin("opening a file");
        Ok(self.watch(self.volume.get()?.open(path)?))
    }

    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()> {
        let _call = self.calls.begin("renaming a file");
        self.volume.get()?.rename_no_replace(from, to)
    }

    fn unlink(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("removing a file");
        self.volume.get()?.unlink(path)
    }

    fn punch_hole(&self, path: &str, range: Range<u64>) {
        let _call = self.calls.begin("freeing pages");
        if let Ok(volume) = self.volume.get() {
            volume.punch_hole(path, range);
        }
    }

    fn make_folder(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("creating a folder");
        self.volume.get()?.make_folder(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let _call = self.calls.begin("listing a folder");
        self.volume.get()?.list(path)
    }

    fn list_pages(&self, path: &str) -> io::Result<NamePages> {
        let _call = self.calls.begin("opening a folder");
        let pages = Arc::new(Mutex::new(self.volume.get()?.list_pages(path)?));
        let pages = self.volume.handles().hold(pages, Handle::Listing);
        let calls = Arc::clone(&self.calls);
        Ok(Box::new(std::iter::from_fn(move || {
            let _call = calls.begin("listing a folder");
            match pages.get() {
                Ok(pages) => pages.lock().next(),
                Err(closed) => Some(Err(closed)),
            }
        })))
    }

    fn sync_folder(&self, path: &str) -> io::Result<()> {
        let _call = self.calls.begin("syncing a folder");
        self.volume.get()?.sync_folder(path)
    }

    fn space(&self) -> io::Result<VolumeSpace> {
        let _call = self.calls.begin("checking free space");
        self.volume.get()?.space()
    }

    fn stamp(&self, path: &str) -> io::Result<FileStamp> {
        let _call = self.calls.begin("checking its identity file");
        self.volume.get()?.stamp(path)
    }

    fn is_hard_disk(&self) -> bool {
        self.volume.get().is_ok_and(|volume| volume.is_hard_disk())
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        let _call = self.calls.begin("locking its identity file");
        self.volume.get()?.lock(path)
    }
}

impl WatchedFile {
    fn add_unsynced(&self, len: usize) {
        self.unsynced_bytes.fetch_add(len as u64, Ordering::Relaxed);
        self.calls.add_unsynced(len as u64);
    }
}

impl DiskFile for WatchedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.add_unsynced(bytes.len());
        let _call = self.calls.begin("writing");
        self.file.get()?.write_at(bytes, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let _call = self.calls.begin("reading");
        self.file.get()?.read_at(buffer, offset)
    }

    fn write_pieces(&self, pieces: &[Bytes], offset: u64, cache: Cache) -> io::Result<()> {
        self.add_unsynced(pieces.iter().map(Bytes::len).sum());
        let _call = self.calls.begin("writing");
        self.file.get()?.write_pieces(pieces, offset, cache)
    }

    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, cache: Cache) -> io::Result<usize> {
        let _call = self.calls.begin("reading");
        self.file.get()?.read_pieces(pieces, offset, cache)
    }

    fn splice(&self, pipe: &io::PipeWriter, offset: u64, len: usize) -> io::Result<()> {
        let _call = self.calls.begin("reading");
        self.file.get()?.splice(pipe, offset, len)
    }

    fn preallocate(&self, range: Range<u64>) {
        let _call = self.calls.begin("allocating space");
        if let Ok(file) = self.file.get() {
            file.preallocate(range);
        }
    }

    fn prefetch(&self, range: Range<u64>) {
        let _call = self.calls.begin("reading ahead");
        if let Ok(file) = self.file.get() {
            file.prefetch(range);
        }
    }

    fn is_first_read(&self, offset: u64) -> bool {
        let _call = self.calls.begin("reading");
        self.file.get().is_ok_and(|file| file.is_first_read(offset))
    }

    fn write_back(&self, range: Range<u64>) {
        let _call = self.calls.begin("writing");
        if let Ok(file) = self.file.get() {
            file.write_back(range);
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced_bytes = self.unsynced_bytes.load(Ordering::Relaxed);
        let synced = {
            let _call = self.calls.begin("syncing a file");
            self.file.get().and_then(|file| file.sync_data())
        };
        // Stop counting these bytes even after a failure, because a sync is never retried.
        let subtract_synced = |unsynced: u64| Some(unsynced.saturating_sub(synced_bytes));
        let before = self
            .unsynced_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, subtract_synced)
            .unwrap_or(0);
        self.calls.subtract_unsynced(before.min(synced_bytes));
        synced
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _call = self.calls.begin("truncating a file");
        self.file.get()?.truncate(len)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        let _call = self.calls.begin("reading a file's length");
        self.file.get()?.len_bytes()
    }

    fn evict_cache(&self) {
        let _call = self.calls.begin("dropping cached pages");
        if let Ok(file) = self.file.get() {
            file.evict_cache();
        }
    }
}

impl Drop for WatchedFile {
    fn drop(&mut self) {
        let unsynced = self.unsynced_bytes.load(Ordering::Relaxed);
        self.calls.subtract_unsynced(unsynced);
        // Some file systems talk to a server when a file is closed.
        let _call = self.calls.begin("closing a file");
        self.file.close();
    }
}
