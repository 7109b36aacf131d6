//! The errors of keeping master keys.

use std::io;
use std::path::PathBuf;

use holdfast_metadata::MetadataError;
use holdfast_sealing::{BadKeyring, MasterKeyId};

/// The variable that gives master keys, newest first, with commas between them.
pub(super) const VARIABLE: &str = "HOLDFAST_MASTER_KEYS";

/// Why there are no master keys that can be used.
#[derive(Debug, thiserror::Error)]
pub enum MasterKeysError {
    /// The environment gives something that is no key.
    #[error("a key in {VARIABLE}")]
    Variable(#[source] BadKeyring),
    /// The file can't be read.
    #[error("can't read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// A line of the file is no key.
    #[error("{}, line {}", .0.display(), .1)]
    Line(PathBuf, usize, #[source] BadKeyring),
    /// The file is there and has none.
    #[error(
        "{} holds no master key: restore it from a backup, or remove it if the drives have shares of \
         the keys or nothing was ever encrypted",
        .0.display()
    )]
    EmptyFile(PathBuf),
    /// The first one could not be kept.
    #[error("can't write a master key to {}", .0.display())]
    Make(PathBuf, #[source] io::Error),
    /// A change could not be kept.
    #[error("can't write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    /// Neither the file nor the drives have the keys that objects need.
    #[error(
        "{} is missing, the drives have no shares of it, and some objects can only be decrypted with its \
         master keys ({}): if they were in {VARIABLE}, set it again, or else restore the file from a backup. \
         If they are permanently lost, so are these objects; to start without them, set a new key in {VARIABLE}",
        .0.display(), .1
    )]
    Lost(PathBuf, String),
    /// The newest one must not wrap any more.
    #[error("master key {0} was retired and can't encrypt new data: put a new key before it")]
    Retired(MasterKeyId),
    /// The process is stopping.
    #[error("the work on the master keys was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
    /// The metadata could not be asked.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// An error with its causes.
pub(super) fn whole(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Why a master key was not made or forgotten.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeeperError {
    /// Do something else first: the message says what.
    #[error("{0}")]
    Refused(String),
    /// There is no such key.
    #[error("there is no master key {0}")]
    NoSuchKey(MasterKeyId),
    /// It failed; try again when the reason is gone.
    #[error("{0}")]
    Failed(String),
}

pub(super) fn failed(error: &dyn std::fmt::Display) -> KeeperError {
    KeeperError::Failed(error.to_string())
}
