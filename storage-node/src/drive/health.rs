//! Derives a drive's state from its errors. A drive fault changes the state and never causes a
//! panic.
//!
//! If several conditions apply, the worst is reported. The state caused by a write or sync error
//! lasts until the process exits, because the disk's contents are unknown after a failed sync. A
//! drive that is full, absent or unresponsive (see `outstanding`) recovers when the cause ends.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use holdfast_types::{Drive, DriveId, DriveState, FragmentId, StoreError};
use parking_lot::Mutex;
use rustix::io::Errno;

use super::damage::Damage;
use super::handles::Closed;
use super::outstanding::CallTracker;
use crate::counters::Counters;
use crate::disk::VolumeSpace;
use crate::failure::{Failure, Op};

/// The amount that a read error adds to the error score. A successful read subtracts 1. Occasional
/// reads of one bad sector therefore do not make a drive faulty, but failing most reads does.
const READ_ERROR_WEIGHT: u32 = 16;
const READ_ERRORS_LIMIT: u32 = 16 * READ_ERROR_WEIGHT;

/// A drive warns below this percentage of free inodes, the same threshold as for free bytes.
const LOW_INODES_PERCENT: u128 = 10;

pub(crate) struct Health {
    drive: DriveId,
    conditions: Mutex<Conditions>,
    calls: Arc<CallTracker>,
}

#[derive(Default)]
struct Conditions {
    /// The drive is missing or has the wrong identity. Cleared when a refresh opens it.
    absent: Option<(DriveState, String)>,
    /// Too many reads failed. Never cleared.
    failing: Option<String>,
    /// A write or sync failed. Never cleared.
    write_failure: Option<String>,
    /// The drive is out of space. Cleared when space is free again.
    full: Option<String>,
    /// The percentage of free inodes, while it is low.
    low_inodes_percent: Option<u128>,
    read_errors: u32,
    damage: Damage,
    /// Cleared when the index is rebuilt.
    is_index_damaged: bool,
}

impl Health {
    /// Returns the health of a drive that has not been opened yet.
    pub(crate) fn new(drive: DriveId) -> Self {
        let absent = Some((DriveState::Missing, "not opened yet".to_owned()));
        Self {
            drive,
            conditions: Mutex::new(Conditions {
                absent,
                ..Conditions::default()
            }),
            calls: Arc::default(),
        }
    }

    /// Returns the tracker of outstanding disk calls.
    pub(super) const fn calls(&self) -> &Arc<CallTracker> {
        &self.calls
    }

    /// Awaits `work` on this drive, but fails as soon as the drive is unresponsive.
    pub(super) async fn cancel_if_unresponsive<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let done = self.calls.cancel_if_unresponsive(work).await;
        done.ok_or_else(|| {
            let reason = self.calls.unresponsive_reason();
            let reason =
                reason.unwrap_or_else(|| "its disk has not responded for a long time".to_owned());
            self.unavailable((DriveState::NotResponding, reason))
        })
    }

    /// Returns the error for an I/O thread that exited without a result.
    pub(super) fn thread_exited_error(&self) -> StoreError {
        let source = io::Error::other("the drive's I/O thread exited");
        StoreError::Io {
            drive: self.drive,
            source: Arc::new(source),
        }
    }

    pub(crate) fn state(&self) -> (DriveState, String) {
        // Unresponsiveness takes precedence. The other conditions come from disk calls that
        // returned earlier, so they may be out of date.
        if let Some(reason) = self.calls.unresponsive_reason() {
            return (DriveState::NotResponding, reason);
        }
        let conditions = self.conditions.lock();
        if let Some(absent) = &conditions.absent {
            return absent.clone();
        }
        let reason = |text: &Option<String>, state| text.clone().map(|text| (state, text));
        reason(&conditions.failing, DriveState::Faulty)
            .or_else(|| reason(&conditions.write_failure, DriveState::ReadOnly))
            .or_else(|| reason(&conditions.full, DriveState::ReadOnly))
            .or_else(|| Some((DriveState::Online, conditions.damage.reason(Instant::now)?)))
            .or_else(|| {
                Some((
                    DriveState::Online,
                    low_inodes_warning(conditions.low_inodes_percent?),
                ))
            })
            .unwrap_or((DriveState::Online, String::new()))
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.conditions.lock().absent.is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.conditions.lock().full.is_some()
    }

    /// Returns the reason if read errors have made the drive faulty until the process exits.
    pub(super) fn failing(&self) -> Option<String> {
        self.conditions.lock().failing.clone()
    }

    /// Whether any write has failed, or a read has failed recently.
    pub(super) fn has_errors(&self) -> bool {
        let conditions = self.conditions.lock();
        conditions.write_failure.is_some() || conditions.read_errors > 0
    }

    /// Whether a write or sync has failed, so that this process never changes the drive again.
    pub(super) fn has_write_failure(&self) -> bool {
        self.conditions.lock().write_failure.is_some()
    }

    pub(super) fn is_index_damaged(&self) -> bool {
        self.conditions.lock().is_index_damaged
    }

    pub(super) fn set_index_damaged(&self, is_damaged: bool) {
        self.conditions.lock().is_index_damaged = is_damaged;
    }

    pub(super) fn unavailable(&self, (state, reason): (DriveState, String)) -> StoreError {
        StoreError::Unavailable {
            drive: self.drive,
            state,
            reason,
        }
    }

    pub(crate) fn check_readable(&self) -> Result<(), StoreError> {
        let state = self.state();
        if state.0.readable() {
            Ok(())
        } else {
            Err(self.unavailable(state))
        }
    }

    pub(crate) fn check_writable(&self) -> Result<(), StoreError> {
        let state = self.state();
        if state.0 == DriveState::Online {
            Ok(())
        } else {
            Err(self.unavailable(state))
        }
    }

    /// Checks that the drive accepts deletes. A full drive does, using its reserve, or it would
    /// stay full forever.
    pub(crate) fn check_deletable(&self) -> Result<(), StoreError> {
        let state = self.state();
        let only_full =
            state.0 == DriveState::ReadOnly && self.conditions.lock().write_failure.is_none();
        if state.0 == DriveState::Online || only_full {
            Ok(())
        } else {
            Err(self.unavailable(state))
        }
    }

    pub(crate) fn set_absent(&self, state: DriveState, reason: String) {
        let mut conditions = self.conditions.lock();
        if conditions
            .absent
            .as_ref()
            .is_none_or(|known| *known != (state, reason.clone()))
        {
            tracing::debug!(drive = %self.drive, %state, reason, "drive can't be used");
        }
        conditions.absent = Some((state, reason));
    }

    pub(crate) fn clear_absent(&self) {
        self.conditions.lock().absent = None;
    }

    pub(crate) fn set_full(&self, reason: String) {
        let mut conditions = self.conditions.lock();
        if conditions.full.is_none() {
            tracing::debug!(drive = %self.drive, reason, "drive is temporarily read-only");
        }
        conditions.full = Some(reason);
    }

    /// Updates the state from a space measurement. A drive without usable inodes is full. It stops
    /// being full once it has inodes and free bytes above its reserve.
    pub(super) fn record_space(&self, space: VolumeSpace, reserve_bytes: u64) {
        if space.is_out_of_inodes() {
            return self.set_full(Drive::NO_INODES.to_owned());
        }
        let mut conditions = self.conditions.lock();
        let percent = space.free_inodes_percent();
        conditions.low_inodes_percent = percent.filter(|it| *it < LOW_INODES_PERCENT);
        if space.free_bytes > reserve_bytes || conditions.full.as_deref() == Some(Drive::NO_INODES)
        {
            conditions.full = None;
        }
    }

    /// Counts a fragment that is corrupt or has disappeared.
    pub(super) fn record_damage(&self, id: &FragmentId) {
        self.conditions.lock().damage.record(id, Instant::now());
    }

    pub(crate) fn record_good_read(&self) {
        let mut conditions = self.conditions.lock();
        conditions.read_errors = conditions.read_errors.saturating_sub(1);
    }

    /// Updates the counters and the drive's state after a failed operation.
    pub(crate) fn record(&self, failure: &Failure, counters: &Counters) {
        if is_closed(&failure.source) {
            return;
        }
        match failure.op {
            Op::Sync | Op::SyncFolder => counters.sync_errors.one(),
            Op::Read | Op::Open | Op::List => counters.read_errors.one(),
            _ => counters.write_errors.one(),
        }
        match (failure.op, cause_of(&failure.source)) {
            (_, Cause::Process) => {
                tracing::warn!(drive = %self.drive, error = %failure, "drive I/O failed because the process is out of resources");
            }
            // After any sync error, the data that it covered may be lost.
            (Op::Sync | Op::SyncFolder, _) => self.set_write_failure(failure),
            (Op::Read | Op::Open | Op::List, cause) => {
                if cause == Cause::Disk {
                    self.record_read_error(failure);
                }
            }
            (_, Cause::NoSpace) => self.set_full(format!("{}{failure}", Drive::FULL)),
            (_, Cause::NoFolder) => self.set_absent(
                DriveState::Missing,
                format!("its folder disappeared or was replaced: {failure}"),
            ),
            (_, Cause::Disk) => self.set_write_failure(failure),
        }
    }

    fn set_write_failure(&self, failure: &Failure) {
        let mut conditions = self.conditions.lock();
        if conditions.write_failure.is_none() {
            tracing::error!(drive = %self.drive, error = %failure, "drive is now read-only");
            conditions.write_failure = Some(format!("no longer accepts writes: {failure}"));
        }
    }

    fn record_read_error(&self, failure: &Failure) {
        let mut conditions = self.conditions.lock();
        conditions.read_errors = conditions.read_errors.saturating_add(READ_ERROR_WEIGHT);
        tracing::warn!(drive = %self.drive, error = %failure, "read failed");
        if conditions.read_errors >= READ_ERRORS_LIMIT && conditions.failing.is_none() {
            tracing::error!(drive = %self.drive, error = %failure, "too many reads failed on a drive");
            conditions.failing = Some(format!("too many reads failed: {failure}"));
        }
    }
}

/// Formats the warning about few free inodes. It is rounded to whole percent, because each change
/// of a drive's reason text causes a write to the metadata.
fn low_inodes_warning(percent: u128) -> String {
    format!("{}less than {} % are free", Drive::LOW_INODES, percent + 1)
}

fn is_closed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Closed>())
}

/// Returns whether the disk failed, as opposed to this process lacking a resource or having closed
/// the drive.
pub(crate) fn is_disk_fault(failure: &Failure) -> bool {
    cause_of(&failure.source) != Cause::Process
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    NoSpace,
    NoFolder,
    Process,
    Disk,
}

fn cause_of(error: &io::Error) -> Cause {
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::NOSPC | Errno::DQUOT) => Cause::NoSpace,
        Some(Errno::NOENT | Errno::NOTDIR | Errno::STALE) => Cause::NoFolder,
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Cause::Process,
        Some(_) => Cause::Disk,
        None if is_closed(error) => Cause::Process,
        None => match error.kind() {
            io::ErrorKind::NotFound => Cause::NoFolder,
            io::ErrorKind::OutOfMemory => Cause::Process,
            _ => Cause::Disk,
        },
    }
}
