//! Reads from a drive's file store with a timeout.
//!
//! One thread reads the metadata journal from all drives in turn, so one hung disk would block the
//! whole startup. Each access therefore has a timeout (see [`crate::timeouts`]).

use std::io;
use std::sync::Arc;

use holdfast_types::FileReader;
use parking_lot::Mutex;

use super::OpenFile;
use crate::timeouts;

/// The read-ahead in bytes. The journal's reader makes many tiny reads of record headers, and each
/// disk access with a timeout starts a thread.
const WINDOW: usize = 256 << 10;

/// Runs a disk access, and fails if it times out.
pub(super) fn with_timeout<T: Send + 'static>(
    location: &str,
    access: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    timeouts::run_with_timeout(location, access)?
}

/// An open file that is read with a timeout. It may be appended to concurrently, but existing bytes
/// do not change.
pub(super) struct TimeoutReader {
    file: Arc<OpenFile>,
    location: String,
    window: Mutex<Window>,
}

/// The most recently read range.
#[derive(Default)]
struct Window {
    at: u64,
    bytes: Vec<u8>,
}

impl Window {
    /// Returns `len` bytes at `offset` if the window contains all of them.
    fn get(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let from = usize::try_from(offset.checked_sub(self.at)?).ok()?;
        self.bytes.get(from..from.checked_add(len)?)
    }
}

impl TimeoutReader {
    pub(super) fn new(file: OpenFile, location: String) -> Self {
        Self {
            file: Arc::new(file),
            location,
            window: Mutex::default(),
        }
    }

    fn fetch(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let file = Arc::clone(&self.file);
        with_timeout(&self.location, move || {
            let mut bytes = vec![0; len];
            let count = file.read_at(&mut bytes, offset)?;
            bytes.truncate(count);
            Ok(bytes)
        })
    }
}

impl FileReader for TimeoutReader {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut window = self.window.lock();
        if let Some(bytes) = window.get(offset, buffer.len()) {
            buffer.copy_from_slice(bytes);
            return Ok(buffer.len());
        }
        let bytes = match self.fetch(offset, buffer.len().max(WINDOW)) {
            // Retry without read-ahead, so that a nearby bad sector does not fail this read.
            Err(error) if error.kind() != io::ErrorKind::TimedOut && buffer.len() < WINDOW => {
                self.fetch(offset, buffer.len())?
            }
            other => other?,
        };
        let count = bytes.len().min(buffer.len());
        buffer[..count].copy_from_slice(&bytes[..count]);
        if buffer.len() < WINDOW {
            *window = Window { at: offset, bytes };
        }
        Ok(count)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        let file = Arc::clone(&self.file);
        with_timeout(&self.location, move || file.len_bytes())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{ClusterId, DriveId, FileStore as _};

    use super::*;
    use crate::{FileStoreFolder, ReadOnlyFileStore, format_drive};

    #[test]
    fn reads_of_any_length_give_the_files_bytes() {
        let folder = tempfile::tempdir().unwrap();
        format_drive(folder.path(), ClusterId::generate(), DriveId::generate()).unwrap();
        let bytes: Vec<u8> = (0..WINDOW * 2 + 777).map(|at| (at / 3) as u8).collect();
        let metadata_folder = folder.path().join("metadata");
        std::fs::create_dir(&metadata_folder).unwrap();
        std::fs::write(metadata_folder.join("file"), &bytes).unwrap();
        let file_store = ReadOnlyFileStore::at(folder.path(), FileStoreFolder::Metadata).unwrap();
        let file = file_store.open("file").unwrap();
        assert_eq!(file.len_bytes().unwrap(), bytes.len() as u64);
        let end = bytes.len();
        for (offset, len) in [
            (0, 10),
            (5, 4096),
            (WINDOW - 3, 6),
            (WINDOW - 3, 2 * WINDOW),
            (1, WINDOW),
            (end - 5, 5),
            (end - 5, 50),
            (end, 1),
            (end + 9, 1),
            (0, end),
        ] {
            let mut found = vec![0; len];
            let count = file.read_at(&mut found, offset as u64).unwrap();
            let expected = &bytes[offset.min(end)..(offset + len).min(end).max(offset.min(end))];
            assert!(found[..count] == *expected, "{len} bytes at {offset}");
        }
    }
}
