//! Detects that MinIO is running on the *volume* (its drive folders), or has run again. MinIO holds
//! no lock that would show this.
//!
//! Each start of MinIO recreates the folder `.minio.sys/tmp`, each write passes through that
//! folder, and an idle server tests its drives there every 15 seconds. So the modification times in
//! that folder show when MinIO last ran.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::{SYSTEM_FOLDER, Volume};

/// Two intervals of an idle server's drive tests, plus a margin.
const MIN_QUIET_TIME: Duration = Duration::from_secs(35);

/// A summary of MinIO's temporary folders, which shows when MinIO last ran.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activity {
    /// A hash of the names and modification times in MinIO's temporary folders. It changes whenever
    /// MinIO has run. It also changes if the volume is copied without its dates.
    pub stamp: String,
    newest: Option<SystemTime>,
}

impl Activity {
    /// Reads the activity of these folders. Also works on folders that MinIO has never used.
    pub fn of(folders: &[PathBuf]) -> Self {
        let (mut newest, mut sum) = (None, 0_u64);
        for folder in folders {
            let scratch = folder.join(SYSTEM_FOLDER).join("tmp");
            let entries = std::fs::read_dir(&scratch).into_iter().flatten().flatten();
            for path in entries.map(|it| it.path()).chain([scratch]) {
                let Ok(attributes) = path.metadata() else {
                    continue;
                };
                newest = newest.max(attributes.modified().ok());
                // Whole seconds, because tar keeps no more.
                let name = path.file_name().unwrap_or_default().as_encoded_bytes();
                sum = sum.wrapping_add(twox_hash::XxHash64::oneshot(
                    attributes.mtime().cast_unsigned(),
                    name,
                ));
            }
        }
        Self {
            stamp: format!("{sum:x}"),
            newest,
        }
    }

    /// Returns whether MinIO has run since `stamp` was read. False for folders that MinIO has never
    /// used.
    pub fn is_after(&self, stamp: &str) -> bool {
        self.newest.is_some() && self.stamp != stamp
    }

    /// Returns whether MinIO may still be running. A date that is far in the future does not count,
    /// because another machine's clock must have set it.
    pub fn is_recent(&self) -> bool {
        self.newest.is_some_and(|at| {
            at.elapsed().unwrap_or_else(|early| early.duration()) < MIN_QUIET_TIME
        })
    }
}

impl Volume {
    /// Reads the volume's current [`Activity`].
    pub fn activity(&self) -> Activity {
        Activity::of(&self.folders)
    }
}
