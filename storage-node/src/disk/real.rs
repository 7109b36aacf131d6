//! The disk implementation that uses the operating system's file system.
//!
//! Every operation is relative to the open directory. After an unmount or a swap, the volume
//! therefore still refers to the file system that was checked, and never writes to the directory
//! underneath the mount point.

use std::any::Any;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use holdfast_types::Buffer;
use rustix::fs::{
    Advice, AtFlags, Dir, FallocateFlags, FlockOperation, Mode, OFlags, RenameFlags, fadvise,
    fallocate, flock, fstat, fstatvfs, linkat, mkdirat, openat, renameat_with, unlinkat,
};
use rustix::io::{Errno, ReadWriteFlags, preadv, preadv2, retry_on_intr};
use rustix::pipe::{SpliceFlags, splice};

use super::spindle::Spindle;
use super::{Cache, Disk, DiskFile, FileStamp, NamePages, Volume, VolumeSpace, direct};

/// Names in one batch of a directory listing. A batch covers a few directory blocks, each of which
/// may cost a seek.
const NAMES_PER_PAGE: usize = 256;
/// Length of one `fadvise` request for a prefetch. Linux truncates a longer one to the device's
/// read-ahead or maximum request size. The block layer merges adjacent requests again.
const ADVICE_BYTES: u64 = 128 << 10;

/// A local directory.
#[derive(Debug, Clone)]
pub struct RealDisk {
    path: PathBuf,
}

impl RealDisk {
    /// Refers to the directory at `path`, which need not exist.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }
}

impl Disk for RealDisk {
    fn attach(&self) -> io::Result<Arc<dyn Volume>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(&self.path, flags, Mode::empty())?;
        Ok(Arc::new(RealVolume {
            path: self.path.clone(),
            spindle: Arc::new(Spindle::of_device(fstat(&root)?.st_dev)),
            root,
        }))
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }
}

struct RealVolume {
    path: PathBuf,
    root: OwnedFd,
    spindle: Arc<Spindle>,
}

impl RealVolume {
    fn open_with(&self, path: &str, flags: OFlags) -> io::Result<OwnedFd> {
        let path = if path.is_empty() { "." } else { path };
        Ok(openat(
            &self.root,
            path,
            flags | OFlags::CLOEXEC,
            Mode::RUSR | Mode::WUSR,
        )?)
    }

    fn open_folder(&self, path: &str) -> io::Result<OwnedFd> {
        self.open_with(path, OFlags::RDONLY | OFlags::DIRECTORY)
    }
}

impl Volume for RealVolume {
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.open_with(path, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        Ok(Arc::new(RealFile {
            file: file.into(),
            spindle: Some(Arc::clone(&self.spindle)),
        }))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.open_with(path, OFlags::RDONLY | OFlags::NOFOLLOW)?;
        Ok(Arc::new(RealFile {
            file: file.into(),
            spindle: None,
        }))
    }

    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()> {
        match renameat_with(&self.root, from, &self.root, to, RenameFlags::NOREPLACE) {
            // Some file systems lack RENAME_NOREPLACE. A hard link never replaces a file either. A
            // crash between link and unlink leaves the old name in a directory that is cleaned up
            // later.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                match linkat(&self.root, from, &self.root, to, AtFlags::empty()) {
                    Err(Errno::PERM | Errno::NOSYS | Errno::OPNOTSUPP) => Err(io::Error::other(
                        "its file system has neither hard links nor a rename that never replaces, as with exFAT: use ext4, XFS, btrfs or ZFS",
                    )),
                    linked => linked.map_err(Into::into).and_then(|()| self.unlink(from)),
                }
            }
            other => Ok(other?),
        }
    }

    fn unlink(&self, path: &str) -> io::Result<()> {
        Ok(unlinkat(&self.root, path, AtFlags::empty())?)
    }

    fn punch_hole(&self, path: &str, range: Range<u64>) {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if let Ok(file) = self.open_with(path, OFlags::WRONLY | OFlags::NOFOLLOW) {
            let _best_effort = fallocate(file, flags, range.start, range.end - range.start);
        }
    }

    fn make_folder(&self, path: &str) -> io::Result<()> {
        Ok(mkdirat(&self.root, path, Mode::RWXU)?)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for page in self.list_pages(path)? {
            names.extend(page?);
        }
        Ok(names)
    }

    fn list_pages(&self, path: &str) -> io::Result<NamePages> {
        let mut names = Dir::new(self.open_folder(path)?)?
            .map(|entry| io::Result::Ok(entry?.file_name().to_string_lossy().into_owned()))
            .filter(|name| !matches!(name.as_deref(), Ok("." | "..")))
            .fuse();
        Ok(Box::new(std::iter::from_fn(move || {
            let page: io::Result<Vec<String>> = names.by_ref().take(NAMES_PER_PAGE).collect();
            (!page.as_ref().is_ok_and(Vec::is_empty)).then_some(page)
        })))
    }

    fn sync_folder(&self, path: &str) -> io::Result<()> {
        Ok(rustix::fs::fsync(self.open_folder(path)?)?)
    }

    fn space(&self) -> io::Result<VolumeSpace> {
        let stats = fstatvfs(&self.root)?;
        Ok(VolumeSpace {
            capacity_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
            free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
            inodes: stats.f_files,
            free_inodes: stats.f_favail,
        })
    }

    fn stamp(&self, path: &str) -> io::Result<FileStamp> {
        let stats = std::fs::metadata(Path::new(&self.path).join(path))?;
        let changed_ns = i128::from(stats.ctime()) * 1_000_000_000 + i128::from(stats.ctime_nsec());
        Ok(FileStamp {
            device: stats.dev(),
            inode: stats.ino(),
            changed_ns,
        })
    }

    fn is_hard_disk(&self) -> bool {
        self.spindle.is_hard_disk()
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        let open = |access| self.open_with(path, access);
        Ok(Box::new(RealLock::take(open, |file, operation| {
            flock(file, operation)
        })?))
    }
}

struct RealLock(OwnedFd);

impl RealLock {
    /// Locks a file against every process that could write to its drive.
    ///
    /// The file is opened read-only first, because that works on a read-only mount and does not
    /// prevent a read-only remount. NFS then fails with EBADF, because it grants an exclusive lock
    /// only with write access (flock(2)). On a read-only NFS mount this process changes nothing, so
    /// a shared lock is enough.
    fn take(
        open: impl Fn(OFlags) -> io::Result<OwnedFd>,
        flock: impl Fn(&OwnedFd, FlockOperation) -> Result<(), Errno>,
    ) -> io::Result<Self> {
        let exclusive = FlockOperation::NonBlockingLockExclusive;
        let readable = open(OFlags::RDONLY)?;
        let (file, operation) = match flock(&readable, exclusive) {
            Ok(()) => return Ok(Self(readable)),
            Err(Errno::BADF) => match open(OFlags::RDWR) {
                Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                    (readable, FlockOperation::NonBlockingLockShared)
                }
                writable => (writable?, exclusive),
            },
            Err(error) => return Err(error.into()),
        };
        flock(&file, operation)?;
        Ok(Self(file))
    }
}

impl Drop for RealLock {
    /// Unlocks explicitly. Closing is not enough, because a child process shares the descriptor
    /// between fork and exec.
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock slightly later.
        let _ignored = flock(&self.0, FlockOperation::Unlock);
    }
}

struct RealFile {
    file: File,
    /// Records the durations of this file's syncs, to detect a hard disk, and limits concurrent
    /// write-backs on one. `None` if the file is open read-only.
    spindle: Option<Arc<Spindle>>,
}

impl DiskFile for RealFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_pieces(&self, pieces: &[Bytes], offset: u64, cache: Cache) -> io::Result<()> {
        let written = match cache {
            Cache::Use => 0,
            Cache::Bypass => direct::write(&self.file, pieces, offset)?,
        };
        let mut start = 0;
        for piece in pieces {
            let done = written.saturating_sub(start).min(piece.len());
            self.write_at(&piece[done..], offset + (start + done) as u64)?;
            start += piece.len();
        }
        Ok(())
    }

    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, cache: Cache) -> io::Result<usize> {
        let mut done = match cache {
            Cache::Use => {
                let mut slices: Vec<_> = pieces.iter_mut().map(|it| IoSliceMut::new(it)).collect();
                retry_on_intr(|| preadv(&self.file, &mut slices, offset))?
            }
            Cache::Bypass => direct::read(&self.file, pieces, offset)?,
        };
        let mut start = 0;
        for piece in pieces {
            // Skip the piece if the file ended before it.
            if let Some(rest) = done.checked_sub(start).and_then(|at| piece.get_mut(at..)) {
                done += self.read_at(rest, offset + done as u64)?;
            }
            start += piece.len();
        }
        Ok(done)
    }

    fn splice(&self, pipe: &io::PipeWriter, mut offset: u64, mut len: usize) -> io::Result<()> {
        while len > 0 {
            // The flag applies to the pipe only: the call waits for the disk.
            match splice(
                &self.file,
                Some(&mut offset),
                pipe,
                None,
                len,
                SpliceFlags::NONBLOCK,
            )? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                moved => len -= moved,
            }
        }
        Ok(())
    }

    fn preallocate(&self, range: Range<u64>) {
        // If the disk is full, the write reports the error.
        let _ = fallocate(
            &self.file,
            FallocateFlags::empty(),
            range.start,
            range.end - range.start,
        );
    }

    fn prefetch(&self, range: Range<u64>) {
        for start in range.clone().step_by(ADVICE_BYTES as usize) {
            let len = NonZeroU64::new(ADVICE_BYTES.min(range.end - start));
            let _only_a_hint = fadvise(&self.file, start, len, Advice::WillNeed);
        }
    }

    /// Probes the page cache with a one-byte `RWF_NOWAIT` read. ZFS and NFS refuse that flag, so on
    /// them the result is always `false`, and reads use their caches.
    fn is_first_read(&self, offset: u64) -> bool {
        let mut byte = [0];
        let slices = &mut [IoSliceMut::new(&mut byte)];
        let is_missing =
            preadv2(&self.file, slices, offset, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN);
        if is_missing {
            // Only some kernels start loading the page after a failed NOWAIT read.
            self.prefetch(offset..offset + 1);
        }
        is_missing
    }

    /// `POSIX_FADV_DONTNEED` starts the write-back of dirty pages, and does not wait for it. The
    /// next sync reports any write error.
    fn write_back(&self, range: Range<u64>) {
        let len = NonZeroU64::new(range.end - range.start);
        let _turn = self.spindle.as_deref().map(Spindle::write_back_turn);
        let _only_a_hint = fadvise(&self.file, range.start, len, Advice::DontNeed);
    }

    fn sync_data(&self) -> io::Result<()> {
        let began = Instant::now();
        self.file.sync_data()?;
        if let Some(spindle) = &self.spindle {
            spindle.record_sync(began.elapsed());
        }
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn evict_cache(&self) {
        // Only a hint, so it is harmless if the file system does not support it.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_the_guard_unlocks_despite_a_duplicated_descriptor() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("lock"), "").unwrap();
        let volume = RealDisk::new(folder.path()).attach().unwrap();
        let held = volume.lock("lock").unwrap();
        assert!(volume.lock("lock").is_err());
        // Simulates the descriptor that a child process holds between fork and exec.
        let held_file: &RealLock = held.downcast_ref().unwrap();
        let _inherited = held_file.0.try_clone().unwrap();
        drop(held);
        volume.lock("lock").unwrap();
    }

    /// Emulates `flock` on an NFS client.
    fn nfs_flock(file: &OwnedFd, operation: FlockOperation) -> Result<(), Errno> {
        let is_writable = rustix::fs::fcntl_getfl(file)?.contains(OFlags::RDWR);
        if operation == FlockOperation::NonBlockingLockExclusive && !is_writable {
            return Err(Errno::BADF);
        }
        flock(file, operation)
    }

    #[test]
    fn on_nfs_a_lock_excludes_writers_also_from_a_read_only_mount() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = |access| Ok(rustix::fs::open(file.path(), access, Mode::empty())?);
        let open_read_only = |access| match access == OFlags::RDONLY {
            true => open(access),
            false => Err(Errno::ROFS.into()),
        };
        let writer = || RealLock::take(open, nfs_flock).map_err(|error| error.kind());
        let reader = || RealLock::take(open_read_only, nfs_flock).map_err(|error| error.kind());
        let busy = Some(io::ErrorKind::WouldBlock);
        let held = writer().unwrap();
        assert_eq!([writer().err(), reader().err()], [busy; 2]);
        drop(held);
        let _held = reader().unwrap();
        assert_eq!(writer().err(), busy);
    }
}
