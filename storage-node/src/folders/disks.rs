//! Finds the disks that a folder is on, so that folders that fail together are not counted as
//! separate drives.
//!
//! Folders share their space if they are on one file system, or in one btrfs or ZFS pool. Pools
//! need their own check, because every subvolume and dataset has its own device number. Folders
//! also fail together if one block device lies under both, as with partitions, logical volumes and
//! RAID arrays. Sysfs reveals those devices, except for a ZFS pool.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, major, minor};

use super::paths_in;

/// The storage under a folder. Equal for two folders that are on one file system or in one pool.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DiskId {
    file_system: Kind,
    /// The whole disks (not partitions) that the file system is on, as their folders in sysfs.
    devices: BTreeSet<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Kind {
    Device(u64),
    /// The device number of the superblock, which all subvolumes share, and one device of the pool.
    Btrfs(String, PathBuf),
    /// The name of the pool.
    Zfs(String),
}

impl DiskId {
    /// Returns whether one disk failure can affect both folders.
    pub fn shares_disk_with(&self, other: &Self) -> bool {
        self.file_system == other.file_system || !self.devices.is_disjoint(&other.devices)
    }
}

/// Counts the groups of folders that fail independently of each other.
pub(super) fn count_disks(mut rest: Vec<&DiskId>) -> usize {
    let mut count = 0;
    while let Some(first) = rest.pop() {
        let mut group = vec![first];
        while let Some(member) = group.pop() {
            group.extend(rest.extract_if(.., |it| it.shares_disk_with(member)));
        }
        count += 1;
    }
    count
}

/// Returns the storage that `path` is on. Follows symbolic links, and blocks on the disk.
///
/// # Errors
/// If `path` does not exist or can't be reached.
pub fn disk_of(path: &Path) -> io::Result<DiskId> {
    let device = fs::metadata(path)?.dev();
    let file_system = pool_of(path).unwrap_or(Kind::Device(device));
    let devices = match &file_system {
        Kind::Device(device) => whole_devices(&sysfs_path(*device)),
        Kind::Btrfs(_, source) => btrfs_devices(source),
        Kind::Zfs(_) => BTreeSet::new(),
    };
    Ok(DiskId {
        file_system,
        devices,
    })
}

fn sysfs_path(device: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(device), minor(device)).into()
}

/// Resolves a partition to its disk, and a mapped device or array to its members. Returns an empty
/// set if `folder` is not a block device.
fn whole_devices(folder: &Path) -> BTreeSet<PathBuf> {
    let Ok(mut folder) = fs::canonicalize(folder) else {
        return BTreeSet::new();
    };
    if folder.join("partition").exists() {
        folder.pop();
    }
    match &paths_in(&folder.join("slaves"))[..] {
        [] => BTreeSet::from([folder]),
        members => members.iter().flat_map(|it| whole_devices(it)).collect(),
    }
}

/// Returns the whole devices of the btrfs pool that includes `source`. If the device file is
/// missing, as in a container, it is looked up by name.
fn btrfs_devices(source: &Path) -> BTreeSet<PathBuf> {
    let by_name = Path::new("/sys/class/block").join(source.file_name().unwrap_or_default());
    let source = fs::metadata(source).map_or(by_name, |it| sysfs_path(it.rdev()));
    let source = fs::canonicalize(source).ok();
    let is_source = |it: &PathBuf| source.is_some() && fs::canonicalize(it).ok() == source;
    let pools = paths_in(Path::new("/sys/fs/btrfs")).into_iter();
    let mut pools = pools.map(|pool| paths_in(&pool.join("devices")));
    let members = pools.find(|members| members.iter().any(is_source));
    let members = members.iter().flatten();
    members.flat_map(|it| whole_devices(it)).collect()
}

/// Returns the btrfs or ZFS pool of `path`. Uses the mount id of an open file, which is correct
/// even where mounts hide each other.
fn pool_of(path: &Path) -> Option<Kind> {
    let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let mount_id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?;
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    pool_in(&String::from_utf8_lossy(&mounts), mount_id.trim())
}

/// Returns the btrfs or ZFS pool of the mount `mount_id`. A line of `mountinfo` is `ID PARENT
/// MAJOR:MINOR ROOT MOUNT_POINT OPTIONS [TAGS] - TYPE SOURCE OPTIONS`, with spaces in names escaped
/// (proc(5)).
fn pool_in(mountinfo: &str, mount_id: &str) -> Option<Kind> {
    let mut lines = mountinfo.lines();
    let line = lines.find(|line| line.split(' ').next() == Some(mount_id))?;
    let (mount, file_system) = line.split_once(" - ")?;
    let mut file_system = file_system.split(' ');
    match (file_system.next()?, file_system.next()?) {
        ("btrfs", source) => Some(Kind::Btrfs(mount.split(' ').nth(2)?.into(), source.into())),
        ("zfs", dataset) => Some(Kind::Zfs(dataset.split('/').next()?.to_owned())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTINFO: &str = "\
3 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 3 0:41 /one /srv/a\\040-\\040b rw shared:7 - btrfs /dev/sdb rw,subvolid=256,subvol=/one
31 3 0:41 /two /srv/2 rw - btrfs /dev/sdb rw,subvolid=257,subvol=/two
32 3 0:44 / /srv/3 rw - btrfs /dev/sdc rw,subvolid=5,subvol=/
40 3 0:50 / /tank rw shared:9 master:2 - zfs tank rw,xattr
41 40 0:51 / /tank/s3/a rw - zfs tank/s3/a rw,xattr
42 3 0:52 / /tank2 rw - zfs tank2/a rw,xattr
";

    #[test]
    fn subvolumes_and_datasets_of_one_pool_are_one_disk() {
        let pool = |id| pool_in(MOUNTINFO, id).unwrap();
        assert_eq!(pool("30"), pool("31"));
        assert_ne!(pool("30"), pool("32"));
        assert_eq!(pool("40"), pool("41"));
        assert_ne!(pool("40"), pool("42"));
        assert_eq!(pool_in(MOUNTINFO, "3"), None);
        assert_eq!(pool_in(MOUNTINFO, "4"), None);
    }

    #[test]
    fn partitions_volumes_and_arrays_resolve_to_their_disks() {
        let sysfs = tempfile::tempdir().unwrap();
        let at = |name: &str| sysfs.path().join(name);
        for partition in ["sda/sda1", "sda/sda2", "sdb/sdb1", "sdc/sdc1", "md0/md0p1"] {
            fs::create_dir_all(at(partition)).unwrap();
            fs::write(at(partition).join("partition"), "1").unwrap();
        }
        for (number, (device, member)) in [
            ("volume", "sda/sda2"),
            ("encrypted", "volume"),
            ("md0", "sda/sda1"),
            ("md0", "sdb/sdb1"),
        ]
        .into_iter()
        .enumerate()
        {
            let members = at(device).join("slaves");
            fs::create_dir_all(&members).unwrap();
            std::os::unix::fs::symlink(at(member), members.join(number.to_string())).unwrap();
        }
        let count = |names: &[&str]| {
            let disks = Vec::from_iter((0..).zip(names).map(|(number, name)| DiskId {
                file_system: Kind::Device(number),
                devices: whole_devices(&at(name)),
            }));
            count_disks(disks.iter().collect())
        };
        assert_eq!(count(&["sda/sda1", "sda/sda2", "volume", "encrypted"]), 1);
        assert_eq!(count(&["encrypted", "sdb/sdb1", "sdc/sdc1"]), 3);
        assert_eq!(count(&["encrypted", "md0/md0p1", "sdc", "sdb/sdb1"]), 2);
        assert_eq!(count(&["tmpfs", "nfs"]), 2);
    }
}
