//! The files in which drives keep the journal of a PostgreSQL database. The *journal* is a
//! continuous backup of the metadata, from which a lost database can be rebuilt.

use std::io;

use bytes::Bytes;
use holdfast_macros::boxed;

use crate::id::DriveId;

/// Small immutable files on each drive, which can be found without the metadata.
#[boxed]
pub trait JournalStore: Send + Sync + 'static {
    /// Lists the names of a drive's files, in no particular order.
    async fn list(&self, drive: DriveId) -> io::Result<Vec<String>>;

    /// Reads a whole file.
    async fn read(&self, drive: DriveId, name: &str) -> io::Result<Bytes>;

    /// Creates a file durably. `AlreadyExists` if the name is taken.
    async fn write(&self, drive: DriveId, name: &str, content: Bytes) -> io::Result<()>;

    /// Removes a file. A missing file is no error.
    async fn remove(&self, drive: DriveId, name: &str) -> io::Result<()>;
}
