//! Keeps the index consistent with the fragment files across a crash, without listing their
//! folders.
//!
//! Once the index has a *checkpoint* (a saved state from which the log is replayed), an intent
//! record (a *note*) is made durable in the log before a file is created or removed. A second note
//! with the outcome is written with the log's next batch. After a crash, only the files without an
//! outcome are looked up.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use holdfast_types::FragmentId;

use super::{Index, Inner, Slot};
use crate::format::segment::FileNote;

/// A file creation or removal in progress. Dropping it records that the file did not change.
pub(in crate::drive) struct FileChange {
    index: Arc<Index>,
    /// `None` once the change has ended.
    id: Option<FragmentId>,
    /// Whether the log must have a note before the file changes.
    pub(in crate::drive) needs_note: bool,
}

impl Index {
    pub(in crate::drive) fn begin_change(self: &Arc<Self>, id: &FragmentId) -> FileChange {
        let mut inner = self.inner.write();
        *inner.changing.entry(id.clone()).or_default() += 1;
        FileChange {
            index: Arc::clone(self),
            id: Some(id.clone()),
            needs_note: inner.is_logging,
        }
    }

    pub(in crate::drive) fn is_changing(&self, id: &FragmentId) -> bool {
        self.inner.read().changing.contains_key(id)
    }

    /// Records that a fragment's file was created (`is_present`) or removed. The index must not
    /// have this state yet.
    pub(in crate::drive) fn set_file(&self, id: FragmentId, is_present: bool) {
        self.inner.write().set_file(id, is_present);
    }

    /// Takes the outcome notes that are not logged yet. They must precede all other records of a
    /// batch.
    pub(in crate::drive) fn take_notes(&self) -> Vec<FileNote> {
        std::mem::take(&mut self.inner.write().notes)
    }

    /// Requeues the notes of a failed batch.
    pub(in crate::drive) fn return_notes(&self, notes: Vec<FileNote>) {
        self.inner.write().notes.splice(..0, notes);
    }
}

impl Inner {
    fn set_file(&mut self, id: FragmentId, is_present: bool) {
        self.files = match is_present {
            true => self.files + 1,
            false => self.files.saturating_sub(1),
        };
        if self.is_logging {
            self.notes.push(FileNote {
                is_changing: self.changing.contains_key(&id),
                id: id.clone(),
                is_present: Some(is_present),
                files: self.files,
            });
        }
        self.set(id, is_present.then_some(Slot::File));
    }

    fn end_change(&mut self, id: FragmentId) {
        if let Entry::Occupied(mut count) = self.changing.entry(id) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

impl FileChange {
    /// Records that the file was durably created or removed.
    pub(in crate::drive) fn finish(mut self, is_present: bool) {
        if let Some(id) = self.id.take() {
            let mut inner = self.index.inner.write();
            inner.end_change(id.clone());
            inner.set_file(id, is_present);
        }
    }

    /// Ends a change whose outcome is unknown after a disk error. The file counts as changing until
    /// the drive is reopened.
    pub(in crate::drive) fn abandon(mut self) {
        self.id = None;
    }
}

impl Drop for FileChange {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            self.index.inner.write().end_change(id);
        }
    }
}
