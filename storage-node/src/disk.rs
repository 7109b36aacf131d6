//! The seam between Holdfast and a disk: the few synchronous file operations that drives need.
//!
//! Two implementations: [`RealDisk`] (the operating system) and [`SimDisk`] (in memory, seeded,
//! with power cuts and every fault we could think of). A [`Disk`] is a *place* that may or may not
//! have a drive in it just now; a [`Volume`] is what was found there and stays bound to it, so that
//! a folder that was swapped or unmounted under us can never be written by mistake.
//!
//! All paths are relative to the drive's folder, with `/` between names, and are made by this crate
//! only: nothing that a client or peer says becomes a part of one.

mod direct;
mod look;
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

pub use look::LookDisk;
pub use real::RealDisk;
#[cfg(feature = "testing")]
pub use sim::{Fault, Hang, Hanging, SimDisk, SimOp, Survival, Transfers};

/// Pages are the unit in which a disk writes: nothing smaller is ever assumed to be untouched.
pub const PAGE: usize = 4096;

/// The names in a folder, a few at a time.
pub type NamePages = Box<dyn Iterator<Item = io::Result<Vec<String>>> + Send>;

/// A place where a drive may be.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Opens what is there now.
    ///
    /// # Errors
    /// `NotFound` where there is no folder; else what the operating system says.
    fn attach(&self) -> io::Result<Arc<dyn Volume>>;

    /// The place, for people.
    fn place(&self) -> String;
}

/// A drive's folder that was found and opened.
pub trait Volume: Send + Sync + 'static {
    /// Makes a new file, to write and read.
    ///
    /// # Errors
    /// `AlreadyExists`; else what the operating system says.
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file, to read.
    ///
    /// # Errors
    /// `NotFound`; else what the operating system says.
    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file, never over another.
    ///
    /// # Errors
    /// `AlreadyExists`, `NotFound`; else what the operating system says.
    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file's name.
    ///
    /// # Errors
    /// `NotFound`; else what the operating system says.
    fn unlink(&self, path: &str) -> io::Result<()>;

    /// Frees whole pages of a file, which then read as zeros. Only a hint: some file systems can't.
    fn punch_hole(&self, path: &str, range: Range<u64>);

    /// Makes one folder.
    ///
    /// # Errors
    /// `AlreadyExists`, `NotFound` (of its parent); else what the operating system says.
    fn make_folder(&self, path: &str) -> io::Result<()>;

    /// The names in a folder (`""` is the drive's own), in no order.
    ///
    /// # Errors
    /// `NotFound`; else what the operating system says.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// [`Volume::list`] for a folder of any size. Names that are added or removed meanwhile may be left out.
    ///
    /// # Errors
    /// The same.
    fn list_pages(&self, path: &str) -> io::Result<NamePages> {
        Ok(Box::new(std::iter::once(Ok(self.list(path)?))))
    }

    /// Makes a folder's names durable.
    ///
    /// # Errors
    /// What the operating system says. Must not be retried: see [`DiskFile::sync_data`].
    fn sync_folder(&self, path: &str) -> io::Result<()>;

    /// Room in the file system.
    ///
    /// # Errors
    /// What the operating system says.
    fn space(&self) -> io::Result<VolumeSpace>;

    /// Looks a file up **afresh from the drive's place** (not in the opened folder), so that a
    /// folder which vanished or was swapped gives another answer than before.
    ///
    /// # Errors
    /// `NotFound`; else what the operating system says.
    fn stamp(&self, path: &str) -> io::Result<Stamp>;

    /// Whether its writes should be arranged to save seeks. Never blocks.
    fn is_hard_disk(&self) -> bool {
        false
    }

    /// Takes the one lock on a file, until the returned guard is dropped or the process ends.
    ///
    /// # Errors
    /// `WouldBlock` where another has it; else what the operating system says.
    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>>;
}

/// An open file.
pub trait DiskFile: Send + Sync + 'static {
    /// Writes all of `bytes` at `offset`.
    ///
    /// # Errors
    /// What the operating system says; any part may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Reads into `buffer` from `offset`; less than its length only at the end of the file.
    ///
    /// # Errors
    /// What the operating system says.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes `pieces` end to end from `offset`. Bypassing the cache makes nothing durable.
    ///
    /// # Errors
    /// As [`DiskFile::write_at`].
    fn write_pieces(&self, pieces: &[Bytes], mut offset: u64, _cache: Cache) -> io::Result<()> {
        for piece in pieces {
            self.write_at(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// [`DiskFile::read_at`] into `pieces`, end to end, as one read.
    ///
    /// # Errors
    /// The same.
    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, _cache: Cache) -> io::Result<usize> {
        read_joined(self, pieces, offset)
    }

    /// Puts `len` bytes from `offset` into an empty pipe, as references to the page cache.
    ///
    /// # Errors
    /// `Unsupported`; `UnexpectedEof`; `WouldBlock` if the pipe is too small; else what the operating system says.
    fn splice(&self, _pipe: &io::PipeWriter, _offset: u64, _len: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Asks for contiguous space for bytes that will be written. Only a hint.
    fn preallocate(&self, _range: Range<u64>) {}

    /// Starts to read a range into the page cache, as one request to the device. Only a hint.
    fn prefetch(&self, _range: Range<u64>) {}

    /// Whether the page at `offset` is known not to be in the page cache. It is then loaded, without waiting for it.
    fn is_first_read(&self, _offset: u64) -> bool {
        false
    }

    /// Starts to write a range from the page cache to the device. Only a hint: it makes nothing durable.
    fn write_back(&self, _range: Range<u64>) {}

    /// Makes the file's bytes and length durable.
    ///
    /// # Errors
    /// What the operating system says. It must never be retried: after a failure the kernel marks
    /// the pages clean, and the retry reports a success that is none (Rebello et al., ATC'20).
    fn sync_data(&self) -> io::Result<()>;

    /// Cuts the file to `len` bytes.
    ///
    /// # Errors
    /// What the operating system says.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// The file's length in bytes.
    ///
    /// # Errors
    /// What the operating system says.
    fn len_bytes(&self) -> io::Result<u64>;

    /// Asks that clean cached pages be read again from the device. Only a hint.
    fn forget_cache(&self);
}

fn read_joined(
    file: &(impl DiskFile + ?Sized),
    pieces: &mut [Buffer],
    offset: u64,
) -> io::Result<usize> {
    let mut whole = vec![0; pieces.iter().map(|piece| piece.len()).sum()];
    let len = file.read_at(&mut whole, offset)?;
    let mut rest = &whole[..];
    pieces
        .iter_mut()
        .try_for_each(|piece| io::Read::read_exact(&mut rest, piece))?;
    Ok(len)
}

/// Whether bytes go through the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    /// They do.
    Use,
    /// Direct I/O where the file system has it. Not on a file that another thread uses meanwhile.
    Bypass,
}

/// Room in a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Space {
    /// What it can hold.
    pub capacity_bytes: u64,
    /// What is free to us now.
    pub free_bytes: u64,
}

/// The bytes and inodes of one file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VolumeSpace {
    /// Its size.
    pub capacity_bytes: u64,
    /// The bytes that are free to this process.
    pub free_bytes: u64,
    /// The number of its inodes; 0 if that is not limited.
    pub inodes: u64,
    /// The inodes that are free to this process.
    pub free_inodes: u64,
}

impl VolumeSpace {
    /// The inodes that fragments may take. The reserve is for the metadata's journal, without which nothing can be deleted.
    pub(crate) fn usable_inodes(self) -> u64 {
        match self.inodes {
            0 => u64::MAX,
            all => self.free_inodes.saturating_sub((all / 200).clamp(24, 1024)),
        }
    }

    pub(crate) fn is_out_of_inodes(self) -> bool {
        self.usable_inodes() == 0
    }

    /// The bytes that new files can take.
    pub(crate) fn writable_bytes(self) -> u64 {
        match self.is_out_of_inodes() {
            true => 0,
            false => self.free_bytes,
        }
    }

    /// The share of the inodes that is free, rounded down.
    pub(crate) fn free_inodes_percent(self) -> Option<u128> {
        (u128::from(self.free_inodes) * 100).checked_div(self.inodes.into())
    }
}

/// What tells one file from another that took its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The file system.
    pub device: u64,
    /// The file in it.
    pub inode: u64,
    /// When the file last changed, in nanoseconds: inode numbers are used again.
    pub changed_ns: i128,
}
