//! A drive's identity file, which records its drive id, cluster and format version.
//!
//! The file is written once, as the last step of an explicit [`format_drive`]. A folder without it
//! is not a drive and is never written to. It is text, so that an operator can read it:
//!
//! ```text
//! holdfast-drive
//! version 1
//! cluster 6f0e…
//! drive 93b2…
//! checksum 8d4c…      (CRC-64/NVME of all lines above, in hexadecimal)
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_runtime::durable;
use holdfast_types::{ClusterId, DriveId, shell_word};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getgid, getuid};

use crate::checksum;
use crate::counters::Counters;
use crate::disk::{Cache, Disk, RealDisk, Volume};
use crate::drive::{FRAGMENTS, SEGMENTS};
use crate::failure::{Context, Failure, Op};
use crate::staged::{PublishError, STAGING, StagedFile, Tree};
use crate::timeouts;

/// The identity file's name.
pub(crate) const IDENTITY: &str = "holdfast-drive";
/// The format that this program writes.
const VERSION: u32 = 1;
/// Longer files are rejected. A valid identity file is under 200 bytes.
const MAX_LEN: usize = 4096;
const MAGIC: &str = "holdfast-drive";

/// The ids recorded in a drive's identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DriveIdentity {
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// The drive.
    pub drive: DriveId,
}

/// Why a folder's identity can't be read.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// There is no folder: the drive is missing.
    #[error("{location} does not exist")]
    NoFolder {
        /// The folder.
        location: String,
    },
    /// The folder has no identity file: the drive was wiped, never formatted, or is not mounted.
    #[error(
        "{location} has no `holdfast-drive` file: the drive is not mounted, was wiped or never formatted"
    )]
    NotFormatted {
        /// The folder.
        location: String,
    },
    /// A newer release wrote the identity file, so Holdfast must be upgraded.
    #[error("{location} has format version {version}; this program reads up to {VERSION}")]
    Newer {
        /// The folder.
        location: String,
        /// The version that was found.
        version: u32,
    },
    /// The identity file is damaged.
    #[error("{location} has a damaged identity file: {what}")]
    Damaged {
        /// The folder.
        location: String,
        /// The check that failed.
        what: &'static str,
    },
    /// The disk failed.
    #[error("{location}: {source}")]
    Io {
        /// The folder.
        location: String,
        /// The I/O error.
        source: io::Error,
    },
}

/// Why a folder was not formatted.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The folder is already a drive.
    #[error("{} is already drive {} of cluster {}", path.display(), identity.drive, identity.cluster)]
    AlreadyFormatted {
        /// The folder.
        path: PathBuf,
        /// Its existing identity.
        identity: DriveIdentity,
    },
    /// The folder has an unreadable identity file or other files, which an operator must inspect.
    #[error("{} is not empty: found `{found}`", path.display())]
    NotEmpty {
        /// The folder.
        path: PathBuf,
        /// The name of one existing entry.
        found: String,
    },
    /// The folder belongs to another user.
    #[error(
        "Holdfast can't write to {}, which belongs to another user, as a new file system does. On its \
         machine, run `sudo chown {user}:{group} {}`. Then repeat the command",
        path.display(),
        shell_word(&path.to_string_lossy())
    )]
    NotWritable {
        /// The folder.
        path: PathBuf,
        /// The id of this process's user.
        user: u32,
        /// The id of its group.
        group: u32,
    },
    /// The disk failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The folder.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

/// Durably formats the folder at `path` as drive `drive` of `cluster`, creating the folder if
/// necessary. An existing folder must be empty or left from an interrupted format.
///
/// # Errors
/// `AlreadyFormatted`, `NotEmpty`, `NotWritable`, `Io`.
pub fn format_drive(path: &Path, cluster: ClusterId, drive: DriveId) -> Result<(), FormatError> {
    durable::create_folders(path, 0o777).map_err(|source| FormatError::Io {
        path: path.to_owned(),
        source,
    })?;
    if access(path, Access::WRITE_OK) == Err(Errno::ACCESS) {
        return Err(FormatError::NotWritable {
            path: path.to_owned(),
            user: getuid().as_raw(),
            group: getgid().as_raw(),
        });
    }
    format_disk(&RealDisk::new(path), DriveIdentity { cluster, drive })
}

/// Like `format_drive`, but for any `Disk`. Its folder must exist.
///
/// # Errors
/// `AlreadyFormatted`, `NotEmpty`, `Io`.
pub fn format_disk(disk: &dyn Disk, identity: DriveIdentity) -> Result<(), FormatError> {
    let path = PathBuf::from(disk.location());
    match disk.attach() {
        Ok(volume) => format_volume(volume, &path, identity),
        Err(source) => Err(FormatError::Io { path, source }),
    }
}

/// Checks that [`format_drive`] would accept the existing folder at `path`. Changes nothing.
///
/// # Errors
/// `AlreadyFormatted`, `NotEmpty`, `Io`.
pub fn check_formattable(path: &Path) -> Result<(), FormatError> {
    let volume = RealDisk::new(path).attach();
    let volume = volume.map_err(|source| FormatError::Io {
        path: path.to_owned(),
        source,
    })?;
    refuse_unless_empty(&*volume, path)
}

/// Reads the identity of the drive at `path`. Fails with `Io` of kind `TimedOut` if the disk does
/// not respond.
///
/// # Errors
/// See [`IdentityError`].
pub fn read_identity(path: &Path) -> Result<DriveIdentity, IdentityError> {
    let disk = RealDisk::new(path);
    let location = disk.location();
    let read = {
        let location = location.clone();
        move || read_from(&*attach(&disk, &location)?, &location)
    };
    timeouts::run_with_timeout(&location, read)
        .unwrap_or_else(|source| Err(IdentityError::Io { location, source }))
}

/// Formats an empty volume as a drive. `path` is used only in error messages.
fn format_volume(
    volume: Arc<dyn Volume>,
    path: &Path,
    identity: DriveIdentity,
) -> Result<(), FormatError> {
    let io = |source| FormatError::Io {
        path: path.to_owned(),
        source,
    };
    let failed = |failure: Failure| io(io::Error::new(failure.kind(), failure));
    refuse_unless_empty(&*volume, path)?;
    let tree = Arc::new(Tree::new(volume, Arc::new(Counters::default())));
    for folder in [STAGING, FRAGMENTS, SEGMENTS] {
        tree.ensure_folder(folder).map_err(failed)?;
    }
    for leftover in tree.volume.list(STAGING).map_err(io)? {
        tree.remove(STAGING, &leftover).map_err(failed)?;
    }
    let staged = StagedFile::create(&tree, IDENTITY).map_err(failed)?;
    staged
        .write(encode(identity).as_bytes(), 0)
        .map_err(failed)?;
    match staged.publish("", IDENTITY) {
        Ok(_) => Ok(()),
        Err(PublishError::Failed(failure)) => Err(failed(failure)),
        Err(PublishError::Exists) => Err(FormatError::NotEmpty {
            path: path.to_owned(),
            found: IDENTITY.to_owned(),
        }),
    }
}

fn refuse_unless_empty(volume: &dyn Volume, path: &Path) -> Result<(), FormatError> {
    let io = |source| FormatError::Io {
        path: path.to_owned(),
        source,
    };
    let not_empty = |found: String| FormatError::NotEmpty {
        path: path.to_owned(),
        found,
    };
    for name in volume.list("").map_err(io)? {
        match name.as_str() {
            IDENTITY => {
                return Err(match read_from(volume, &path.display().to_string()) {
                    Ok(identity) => FormatError::AlreadyFormatted {
                        path: path.to_owned(),
                        identity,
                    },
                    Err(_) => not_empty(name),
                });
            }
            // Never format over fragments, even if the identity file is missing.
            FRAGMENTS | SEGMENTS => {
                if let Some(found) = volume.list(&name).map_err(io)?.first() {
                    return Err(not_empty(format!("{name}/{found}")));
                }
            }
            STAGING | "lost+found" => {}
            _ => return Err(not_empty(name)),
        }
    }
    Ok(())
}

pub(crate) fn attach(disk: &dyn Disk, location: &str) -> Result<Arc<dyn Volume>, IdentityError> {
    disk.attach().map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => IdentityError::NoFolder {
            location: location.to_owned(),
        },
        _ => IdentityError::Io {
            location: location.to_owned(),
            source,
        },
    })
}

pub(crate) fn read_from(
    volume: &dyn Volume,
    location: &str,
) -> Result<DriveIdentity, IdentityError> {
    let bytes = read_file(volume).map_err(|failure| match failure.kind() {
        io::ErrorKind::NotFound => IdentityError::NotFormatted {
            location: location.to_owned(),
        },
        _ => IdentityError::Io {
            location: location.to_owned(),
            source: io::Error::new(failure.kind(), failure),
        },
    })?;
    decode(&bytes).map_err(|bad| match bad {
        DecodeError::Newer(version) => IdentityError::Newer {
            location: location.to_owned(),
            version,
        },
        DecodeError::Damaged(what) => IdentityError::Damaged {
            location: location.to_owned(),
            what,
        },
    })
}

/// Reads the identity file to see whether the disk still works. [`Cache::Bypass`] drops its cached page first.
pub(crate) fn probe(volume: &dyn Volume, cache: Cache) -> Result<(), Failure> {
    let file = volume.open(IDENTITY).during(Op::Open, IDENTITY)?;
    if cache == Cache::Bypass {
        file.evict_cache();
    }
    let read = file.read_at(&mut [0], 0);
    read.map(drop).during(Op::Read, IDENTITY)
}

fn read_file(volume: &dyn Volume) -> Result<Vec<u8>, Failure> {
    let file = volume.open(IDENTITY).during(Op::Open, IDENTITY)?;
    let mut bytes = vec![0; MAX_LEN + 1];
    let count = file.read_at(&mut bytes, 0).during(Op::Read, IDENTITY)?;
    bytes.truncate(count);
    Ok(bytes)
}

fn encode(identity: DriveIdentity) -> String {
    let body = format!(
        "{MAGIC}\nversion {VERSION}\ncluster {}\ndrive {}\n",
        identity.cluster, identity.drive
    );
    format!("{body}checksum {:016x}\n", checksum::of(body.as_bytes()))
}

#[derive(Debug, PartialEq, Eq)]
enum DecodeError {
    Newer(u32),
    Damaged(&'static str),
}

fn decode(bytes: &[u8]) -> Result<DriveIdentity, DecodeError> {
    let text = std::str::from_utf8(bytes).map_err(|_| DecodeError::Damaged("it is not text"))?;
    // The checksum is last in every version and is checked first, so that a damaged version number
    // is never reported as a newer format.
    let (body, checksum) = text
        .rsplit_once("checksum ")
        .ok_or(DecodeError::Damaged("it has no checksum"))?;
    if checksum != format!("{:016x}\n", checksum::of(body.as_bytes())) {
        return Err(DecodeError::Damaged("its checksum does not match"));
    }
    let mut lines = body.lines();
    if lines.next() != Some(MAGIC) {
        return Err(DecodeError::Damaged(
            "it does not begin with `holdfast-drive`",
        ));
    }
    let version = field(&mut lines, "version ")?;
    match version.parse() {
        Ok(VERSION) => v1::decode(&mut lines),
        Ok(newer) if newer > VERSION => Err(DecodeError::Newer(newer)),
        _ => Err(DecodeError::Damaged("its version is invalid")),
    }
}

fn field<'t>(lines: &mut std::str::Lines<'t>, name: &str) -> Result<&'t str, DecodeError> {
    lines
        .next()
        .and_then(|line| line.strip_prefix(name))
        .ok_or(DecodeError::Damaged("a line is missing or out of order"))
}

mod v1 {
    //! The first format: `cluster` and `drive`, one line each.

    use super::{DecodeError, DriveIdentity, field};

    pub(super) fn decode(lines: &mut std::str::Lines<'_>) -> Result<DriveIdentity, DecodeError> {
        let id = |_| DecodeError::Damaged("it contains an invalid id");
        let cluster = field(lines, "cluster ")?.parse().map_err(id)?;
        let drive = field(lines, "drive ")?.parse().map_err(id)?;
        match lines.next() {
            None => Ok(DriveIdentity { cluster, drive }),
            Some(_) => Err(DecodeError::Damaged("it has an extra line")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn identity() -> DriveIdentity {
        DriveIdentity {
            cluster: ClusterId::generate(),
            drive: DriveId::generate(),
        }
    }

    #[test]
    fn an_identity_reads_back_and_each_damaged_byte_is_noticed() {
        let identity = identity();
        let text = encode(identity);
        assert_eq!(decode(text.as_bytes()), Ok(identity));
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            assert!(
                matches!(decode(&damaged), Err(DecodeError::Damaged(_))),
                "byte {at}"
            );
            assert!(decode(&text.as_bytes()[..at]).is_err(), "cut at {at}");
        }
    }

    /// The version 1 encoding must not change, because such drives exist in deployed stores.
    #[test]
    fn version_1_is_frozen() {
        let cluster = ClusterId::from_bytes([0xAB; 16]);
        let drive = DriveId::from_bytes([0xCD; 16]);
        let expected = "holdfast-drive\nversion 1\n\
            cluster abababababababababababababababab\n\
            drive cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd\n\
            checksum 609a47bc4833de04\n";
        assert_eq!(encode(DriveIdentity { cluster, drive }), expected);
    }

    #[test]
    fn a_newer_format_version_is_reported() {
        let body = "holdfast-drive\nversion 2\nsomething new\n";
        let text = format!("{body}checksum {:016x}\n", checksum::of(body.as_bytes()));
        assert_eq!(decode(text.as_bytes()), Err(DecodeError::Newer(2)));
    }

    #[test]
    fn formatting_is_explicit_and_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/drive");
        assert_matches!(read_identity(&path), Err(IdentityError::NoFolder { .. }));
        let wanted = identity();
        format_drive(&path, wanted.cluster, wanted.drive).unwrap();
        assert_eq!(read_identity(&path).unwrap(), wanted);
        let again = format_drive(&path, wanted.cluster, DriveId::generate());
        assert_matches!(
            again,
            Err(FormatError::AlreadyFormatted { identity, .. }) if identity == wanted
        );
        assert_eq!(read_identity(&path).unwrap(), wanted);
    }

    #[test]
    fn a_non_empty_folder_is_not_formatted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        std::fs::create_dir(path.join(FRAGMENTS)).unwrap();
        std::fs::write(path.join(FRAGMENTS).join("a"), "x").unwrap();
        assert_matches!(read_identity(path), Err(IdentityError::NotFormatted { .. }));
        let refused = format_drive(path, ClusterId::generate(), DriveId::generate());
        assert_matches!(
            refused,
            Err(FormatError::NotEmpty { found, .. }) if found == "fragments/a"
        );
        std::fs::remove_file(path.join(FRAGMENTS).join("a")).unwrap();
        std::fs::write(path.join("notes.txt"), "x").unwrap();
        let refused = format_drive(path, ClusterId::generate(), DriveId::generate());
        assert_matches!(refused, Err(FormatError::NotEmpty { found, .. }) if found == "notes.txt");
    }
}
