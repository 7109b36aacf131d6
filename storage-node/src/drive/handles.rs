//! Tracks the open files and folders of a drive, so that all can be closed at once.
//!
//! A file system cannot be unmounted while one of its files is open, and some callers keep files
//! open for long: the journal of an idle store, or an upload whose client has paused. Callers
//! therefore hold only weak references. After [`Handles::close`] their calls fail with [`Closed`],
//! and a call in progress closes its file when it returns.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::disk::{DiskFile, NamePages, Volume};

/// Owns the open files and folders.
#[derive(Default)]
pub(super) struct Handles(Mutex<Table>);

#[derive(Default)]
struct Table {
    open: HashMap<u64, Handle>,
    next_key: u64,
    is_closed: bool,
}

#[expect(dead_code, reason = "the fields only keep their files open")]
pub(super) enum Handle {
    Volume(Arc<dyn Volume>),
    File(Arc<dyn DiskFile>),
    Listing(Arc<Mutex<NamePages>>),
}

/// A file or folder that is open until this is dropped or its [`Handles`] are closed.
pub(super) struct Held<T: ?Sized> {
    item: Weak<T>,
    key: u64,
    handles: Arc<Handles>,
}

/// The error of a call on a closed handle. It does not indicate a disk fault, and the drive may be
/// open again.
#[derive(Debug, thiserror::Error)]
#[error("the drive was closed")]
pub(super) struct Closed;

impl Handles {
    /// Takes ownership of `item`. `kind` is its variant of [`Handle`].
    pub(super) fn hold<T: ?Sized>(
        self: &Arc<Self>,
        item: Arc<T>,
        kind: fn(Arc<T>) -> Handle,
    ) -> Held<T> {
        let weak = Arc::downgrade(&item);
        let mut table = self.0.lock();
        let key = table.next_key;
        table.next_key += 1;
        if !table.is_closed {
            table.open.insert(key, kind(item));
        }
        Held {
            item: weak,
            key,
            handles: Arc::clone(self),
        }
    }

    /// Closes all handles, including any that are added later. May block on the disk.
    pub(super) fn close(&self) {
        let mut table = self.0.lock();
        table.is_closed = true;
        let open = std::mem::take(&mut table.open);
        drop(table);
        drop(open);
    }
}

impl<T: ?Sized> Held<T> {
    /// Returns the item. Keep the reference only for one call.
    pub(super) fn get(&self) -> io::Result<Arc<T>> {
        self.item.upgrade().ok_or_else(|| io::Error::other(Closed))
    }

    pub(super) const fn handles(&self) -> &Arc<Handles> {
        &self.handles
    }

    /// Closes the item now. May block on the disk, but not while the table is locked.
    pub(super) fn close(&self) {
        let handle = self.handles.0.lock().open.remove(&self.key);
        drop(handle);
    }
}

impl<T: ?Sized> Drop for Held<T> {
    fn drop(&mut self) {
        self.close();
    }
}
