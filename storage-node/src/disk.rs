//! The disk abstraction: the few synchronous file operations that drives need.
//!
//! There are two implementations: [`RealDisk`] (the operating system) and [`SimDisk`] (in memory,
//! seeded, with power cuts and fault injection). A [`Disk`] is a *location* that may or may not
//! hold a drive at the moment. A [`Volume`] is the directory that was opened there. It stays bound
//! to that directory, so that an unmount or a swap cannot redirect writes to another file system.
//!
//! All paths are relative to the drive's directory and use `/` as the separator. Only this crate
//! builds them, and they never contain input from a client or peer.

mod direct;
mod read_only;
mod real;
#[cfg(feature = "testing")]
mod sim;
mod spindle;

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::Buffer;
use serde::{Deserialize, Serialize};

pub use read_only::ReadOnlyDisk;
pub use real::RealDisk;
#[cfg(feature = "testing")]
pub use sim::{Fault, Hang, Hanging, SimDisk, SimOp, Survival, Transfers};

/// The unit of disk writes in bytes. A write that a power cut interrupts is assumed to be able to
/// damage the whole of every page that it touches.
pub const PAGE: usize = 4096;

/// An iterator over a directory's entry names, in batches.
pub type NamePages = Box<dyn Iterator<Item = io::Result<Vec<String>>> + Send>;

/// A location that may hold a drive.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Opens the directory that is currently at this location.
    ///
    /// # Errors
    /// `NotFound` if there is no directory, or another I/O error.
    fn attach(&self) -> io::Result<Arc<dyn Volume>>;

    /// Returns a human-readable description of the location.
    fn location(&self) -> String;
}

/// The open directory of a drive.
pub trait Volume: Send + Sync + 'static {
    /// Creates a file and opens it for reading and writing.
    ///
    /// # Errors
    /// `AlreadyExists`, or another I/O error.
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    /// `NotFound`, or another I/O error.
    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file without replacing an existing one.
    ///
    /// # Errors
    /// `AlreadyExists`, `NotFound`, or another I/O error.
    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()>;

    /// Unlinks a file.
    ///
    /// # Errors
    /// `NotFound`, or another I/O error.
    fn unlink(&self, path: &str) -> io::Result<()>;

    /// Frees whole pages of a file, which then read as zeros. Best effort: some file systems lack
    /// support.
    fn punch_hole(&self, path: &str, range: Range<u64>);

    /// Creates a directory, but not its parents.
    ///
    /// # Errors
    /// `AlreadyExists`, `NotFound` if the parent is missing, or another I/O error.
    fn make_folder(&self, path: &str) -> io::Result<()>;

    /// Returns the entry names of a directory in no particular order. `""` is the drive's root.
    ///
    /// # Errors
    /// `NotFound`, or another I/O error.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Like [`Volume::list`], but in batches, for a directory of any size. Names that are added or
    /// removed concurrently may be omitted.
    ///
    /// # Errors
    /// `NotFound`, or another I/O error.
    fn list_pages(&self, path: &str) -> io::Result<NamePages> {
        Ok(Box::new(std::iter::once(Ok(self.list(path)?))))
    }

    /// Makes a directory's entries durable.
    ///
    /// # Errors
    /// Any I/O error. The call must not be retried: see [`DiskFile::sync_data`].
    fn sync_folder(&self, path: &str) -> io::Result<()>;

    /// Returns the capacity and free space of the file system.
    ///
    /// # Errors
    /// Any I/O error.
    fn space(&self) -> io::Result<VolumeSpace>;

    /// Returns a file's identity. The path is resolved **from the drive's location**, not from the
    /// open directory, so the result changes if the directory was removed or swapped.
    ///
    /// # Errors
    /// `NotFound`, or another I/O error.
    fn stamp(&self, path: &str) -> io::Result<FileStamp>;

    /// Returns whether writes to this volume should be arranged to save seeks. Never blocks.
    fn is_hard_disk(&self) -> bool {
        false
    }

    /// Locks a file exclusively until the returned guard is dropped or the process exits.
    ///
    /// # Errors
    /// `WouldBlock` if the file is already locked, or another I/O error.
    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>>;
}

/// An open file.
pub trait DiskFile: Send + Sync + 'static {
    /// Writes all of `bytes` at `offset`.
    ///
    /// # Errors
    /// Any I/O error. Any part of the bytes may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Reads into `buffer` from `offset` and returns the byte count, which is short only at end of
    /// file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes `pieces` consecutively from `offset`. Bypassing the cache does not make them durable.
    ///
    /// # Errors
    /// As for [`DiskFile::write_at`].
    fn write_pieces(&self, pieces: &[Bytes], mut offset: u64, _cache: Cache) -> io::Result<()> {
        for piece in pieces {
            self.write_at(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Like [`DiskFile::read_at`], but fills `pieces` consecutively in one read.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, _cache: Cache) -> io::Result<usize> {
        read_joined(self, pieces, offset)
    }

    /// Splices `len` bytes from `offset` into an empty pipe, as references to the page cache.
    ///
    /// # Errors
    /// `Unsupported`, `UnexpectedEof`, `WouldBlock` if the pipe is too small, or another I/O error.
    fn splice(&self, _pipe: &io::PipeWriter, _offset: u64, _len: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Requests contiguous space for bytes that will be written. Only a hint.
    fn preallocate(&self, _range: Range<u64>) {}

    /// Starts to read a range into the page cache, as one request to the device. Only a hint.
    fn prefetch(&self, _range: Range<u64>) {}

    /// Returns whether the page at `offset` is known to be missing from the page cache. If so,
    /// starts loading it in the background.
    fn is_first_read(&self, _offset: u64) -> bool {
        false
    }

    /// Starts writing a range from the page cache to the device. Only a hint: it is not a sync.
    fn write_back(&self, _range: Range<u64>) {}

    /// Makes the file's bytes and length durable.
    ///
    /// # Errors
    /// Any I/O error. The call must never be retried: after a failure the kernel marks the pages
    /// clean, so the retry falsely reports success (Rebello et al., ATC'20).
    fn sync_data(&self) -> io::Result<()>;

    /// Truncates the file to `len` bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Returns the file's length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len_bytes(&self) -> io::Result<u64>;

    /// Evicts the file's clean cached pages, so that they are read from the device again. Only a
    /// hint.
    fn evict_cache(&self);
}

fn read_joined(
    file: &(impl DiskFile + ?Sized),
    pieces: &mut [Buffer],
    offset: u64,
) -> io::Result<usize> {
    let mut joined = vec![0; pieces.iter().map(|piece| piece.len()).sum()];
    let len = file.read_at(&mut joined, offset)?;
    let mut rest = &joined[..];
    pieces
        .iter_mut()
        .try_for_each(|piece| io::Read::read_exact(&mut rest, piece))?;
    Ok(len)
}

/// Whether bytes go through the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    /// Buffered I/O through the page cache.
    Use,
    /// Direct I/O if the file system supports it. No other thread may use the file concurrently.
    Bypass,
}

/// The capacity and free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Space {
    /// Total size in bytes.
    pub capacity_bytes: u64,
    /// Bytes available to this process.
    pub free_bytes: u64,
}

/// The bytes and inodes of one file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VolumeSpace {
    /// Total size in bytes.
    pub capacity_bytes: u64,
    /// Bytes available to this process.
    pub free_bytes: u64,
    /// Total number of inodes, or 0 if unlimited.
    pub inodes: u64,
    /// Number of inodes available to this process.
    pub free_inodes: u64,
}

impl VolumeSpace {
    /// Returns the number of inodes available to fragments. Some are reserved for the files of the
    /// metadata journal. Deleting an object needs a journal write, so without them a drive that has
    /// run out of inodes could never free any.
    pub(crate) fn usable_inodes(self) -> u64 {
        match self.inodes {
            0 => u64::MAX,
            all => self.free_inodes.saturating_sub((all / 200).clamp(24, 1024)),
        }
    }

    pub(crate) fn is_out_of_inodes(self) -> bool {
        self.usable_inodes() == 0
    }

    /// Returns the number of bytes available to new files.
    pub(crate) fn writable_bytes(self) -> u64 {
        match self.is_out_of_inodes() {
            true => 0,
            false => self.free_bytes,
        }
    }

    /// Returns the percentage of inodes that are free, rounded down.
    pub(crate) fn free_inodes_percent(self) -> Option<u128> {
        (u128::from(self.free_inodes) * 100).checked_div(self.inodes.into())
    }
}

/// A file's identity, which distinguishes it from a replacement at the same path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStamp {
    /// The file system's device number.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
    /// The file's change time in nanoseconds. Needed because inode numbers are reused.
    pub changed_ns: i128,
}
