//! A simple file store on a drive, for files whose contents the drive does not interpret.
//!
//! All calls block on the disk. `storage-node` implements the traits for real and simulated disks.
//! The metadata keeps its journal in such a store.

use std::io;

use crate::id::DriveId;

/// The files kept for one purpose on one drive.
pub trait FileStore: Send + Sync + 'static {
    /// The drive.
    fn drive(&self) -> DriveId;

    /// Returns whether the drive currently accepts new files.
    fn is_writable(&self) -> bool;

    /// Lists the names of the files, in no particular order. The list is empty if none was ever
    /// created.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error of the disk.
    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>>;

    /// Creates a file that has no name yet.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    fn create(&self) -> io::Result<Box<dyn FileWriter>>;

    /// Removes a file durably. A missing file is not an error.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// An open file.
pub trait FileReader: Send + Sync {
    /// Reads into `buffer` from `offset`. The read is short only at the end of the file.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Returns the file's length.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    fn len_bytes(&self) -> io::Result<u64>;
}

/// A file that is being written sequentially.
pub trait FileWriter: Send {
    /// Appends bytes.
    ///
    /// # Errors
    /// Any I/O error of the disk. The file must not be used afterwards.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Makes the appended bytes durable.
    ///
    /// # Errors
    /// Any I/O error of the disk. The file must not be used afterwards, because a failed sync is
    /// never retried.
    fn sync(&mut self) -> io::Result<()>;

    /// Makes the appended bytes durable, and durably gives the file its name. Further appends are
    /// allowed.
    ///
    /// # Errors
    /// `AlreadyExists`, or any I/O error of the disk. The file must not be used afterwards.
    fn publish(&mut self, name: &str) -> io::Result<()>;
}
