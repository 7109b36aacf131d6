//! Opens a drive: checks its presence and identity, and recovers its contents.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{ClusterId, DriveState};
use parking_lot::{Mutex, RwLock};

use super::index::IndexOwner;
use super::log::Log;
use super::recover::recover;
use super::scan::Unusable;
use super::seek_time::SeekTime;
use super::watched::WatchedDisk;
use super::{Core, FRAGMENTS, LocalDrive, OpenDrive, SEGMENTS};
use crate::disk::{Disk as _, Volume};
use crate::failure::{Context, Failure, Op};
use crate::format::checkpoint;
use crate::identity::{self, DriveIdentity, IDENTITY, IdentityError};
use crate::staged::{STAGING, Tree};
use crate::store::DriveConfig;

/// Why a drive can't be used now.
pub(super) struct Absent {
    pub(super) state: DriveState,
    pub(super) reason: String,
    /// Whether the failed attempt scanned the drive. If so, it is not retried every second.
    pub(super) scanned: bool,
}

impl Absent {
    fn faulty(reason: impl ToString) -> Self {
        let (state, reason) = (DriveState::Faulty, reason.to_string());
        Self {
            state,
            reason,
            scanned: false,
        }
    }
}

impl From<IdentityError> for Absent {
    fn from(error: IdentityError) -> Self {
        let state = match error {
            IdentityError::NoFolder { .. } | IdentityError::NotFormatted { .. } => {
                DriveState::Missing
            }
            _ => DriveState::Faulty,
        };
        Self {
            state,
            reason: error.to_string(),
            scanned: false,
        }
    }
}

/// Opens the drive and brings its index up to date. Blocks on the disk.
pub(super) fn open(
    disk: &WatchedDisk,
    cluster: ClusterId,
    config: &DriveConfig,
    drive: &LocalDrive,
) -> Result<OpenDrive, Absent> {
    let location = disk.location();
    let volume = identity::attach(disk, &location)?;
    check_identity(
        &*volume,
        &location,
        DriveIdentity {
            cluster,
            drive: config.id,
        },
    )?;
    if let Some(reason) = drive.health.failing() {
        return Err(Absent::faulty(reason));
    }
    let lock = volume.lock(IDENTITY).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            Absent::faulty(format!("{location} is in use by another process"))
        }
        _ => Absent::faulty(format!(
            "{location}: its identity file can't be locked: {error}"
        )),
    })?;
    let stamp = volume.stamp(IDENTITY).map_err(|error| {
        Absent::faulty(format!("{location}: can't use its identity file: {error}"))
    })?;
    let tree = Arc::new(Tree::new(volume, Arc::clone(&drive.counters)));
    // A drive that can't be written can still be read.
    let cleanup_result =
        clean_up(&tree).inspect_err(|failure| drive.health.record(failure, &drive.counters));
    let is_writable = cleanup_result.is_ok() && !drive.health.has_write_failure();
    let owner = IndexOwner {
        tree: Arc::clone(&tree),
        drive: config.id,
        inode: stamp.inode,
        config: drive.store.clone(),
    };
    let recovered = recover(&owner, &drive.health, is_writable).map_err(|unusable| {
        let reason = match unusable {
            Unusable::Failed(failure) => {
                drive.health.record(&failure, &drive.counters);
                format!("{location} can't be read: {failure}")
            }
            Unusable::Newer { name, version } => format!(
                "{location}: segment {name} has format version {version}, which is newer than this \
                 program"
            ),
        };
        Absent {
            scanned: true,
            ..Absent::faulty(reason)
        }
    })?;
    let core = Arc::new(Core {
        id: config.id,
        tree,
        handles: Arc::clone(&disk.handles),
        index: Arc::clone(recovered.writer.index()),
        health: Arc::clone(&drive.health),
        counters: Arc::clone(&drive.counters),
        config: drive.store.clone(),
        stamp,
        free_bytes: AtomicU64::new(0),
        usable_inodes: AtomicU64::new(0),
        retired: RwLock::new(false),
        lock: Mutex::new(Some(lock)),
        removals: Default::default(),
        file_checks: Default::default(),
        large_writers: AtomicU64::new(0),
        seek_time: SeekTime::default(),
    });
    let log = Log::start(Arc::clone(&core), recovered).map_err(|error| {
        Absent::faulty(format!("{location}: can't start its log thread: {error}"))
    })?;
    Ok(OpenDrive { core, log })
}

fn check_identity(
    volume: &dyn Volume,
    location: &str,
    expected: DriveIdentity,
) -> Result<(), Absent> {
    let found = identity::read_from(volume, location)?;
    if found == expected || mutant::active(Mutant::SkipIdentity) {
        return Ok(());
    }
    let mismatch = if found.cluster == expected.cluster {
        format!("is drive {}, not {}", found.drive, expected.drive)
    } else {
        format!(
            "belongs to cluster {}, not to cluster {}",
            found.cluster, expected.cluster
        )
    };
    Err(Absent::faulty(format!("foreign: {location} {mismatch}")))
}

/// Removes unpublished files from the staging folder, except the index's checkpoints, and makes
/// published files durable.
fn clean_up(tree: &Tree) -> Result<(), Failure> {
    for folder in [STAGING, FRAGMENTS, SEGMENTS] {
        tree.ensure_folder(folder)?;
    }
    for leftover in tree.list(STAGING)? {
        if checkpoint::parse_file_name(&leftover).is_some() {
            continue;
        }
        let path = format!("{STAGING}/{leftover}");
        tree.volume.unlink(&path).during(Op::Unlink, &path)?;
    }
    // The previous process may have been killed between a rename or removal and the folder's sync.
    // Sync now, so that the visible state also survives a power cut.
    for folder in tree.list(FRAGMENTS)? {
        tree.sync_folder(&format!("{FRAGMENTS}/{folder}"))?;
    }
    tree.sync_folder(SEGMENTS)
}
