//! The errors of master key management.
//!
//! A *master key* encrypts the data keys of objects and the secrets of access keys.

use std::io;
use std::path::PathBuf;

use holdfast_metadata::MetadataError;
use holdfast_sealing::{BadKeyring, MasterKeyId};

/// The environment variable with master keys, comma-separated and newest first.
pub(super) const MASTER_KEYS_VARIABLE: &str = "HOLDFAST_MASTER_KEYS";

/// The reason why the master keys can't be used.
#[derive(Debug, thiserror::Error)]
pub enum MasterKeysError {
    /// The environment variable contains an invalid key.
    #[error("a key in {MASTER_KEYS_VARIABLE}")]
    Variable(#[source] BadKeyring),
    /// The key file can't be read.
    #[error("can't read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// A line of the key file is not a valid key.
    #[error("{}, line {}", .0.display(), .1)]
    Line(PathBuf, usize, #[source] BadKeyring),
    /// The key file exists but contains no key.
    #[error(
        "{} holds no master key: restore it from a backup, or remove it if the drives have shares of \
         the keys or nothing was ever encrypted",
        .0.display()
    )]
    EmptyFile(PathBuf),
    /// The first key could not be saved.
    #[error("can't write a master key to {}", .0.display())]
    Create(PathBuf, #[source] io::Error),
    /// A change of the key file could not be saved.
    #[error("can't write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    /// Neither the file nor the drives have the keys that objects need.
    #[error(
        "{} is missing, the drives have no shares of it, and some objects can only be decrypted with its \
         master keys ({}): if they were in {MASTER_KEYS_VARIABLE}, set it again, or else restore the file from a backup. \
         If they are permanently lost, so are these objects; to start without them, set a new key in {MASTER_KEYS_VARIABLE}",
        .0.display(), .1
    )]
    Lost(PathBuf, String),
    /// The newest key is retired, so it must not wrap new data keys.
    #[error("master key {0} was retired and can't encrypt new data: put a new key before it")]
    Retired(MasterKeyId),
    /// The process is stopping.
    #[error("the work on the master keys was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
    /// A metadata query failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// Formats an error with its chain of causes.
pub(super) fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

/// The reason why a master key was not created or retired.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeyChangeError {
    /// A precondition is not met. The message names the step to take first.
    #[error("{0}")]
    Refused(String),
    /// There is no such key.
    #[error("there is no master key {0}")]
    NoSuchKey(MasterKeyId),
    /// The operation failed, and can be retried once the cause is fixed.
    #[error("{0}")]
    Failed(String),
}

pub(super) fn failed(error: &dyn std::fmt::Display) -> KeyChangeError {
    KeyChangeError::Failed(error.to_string())
}
