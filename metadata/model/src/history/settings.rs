//! The settings of a bucket's history.
//!
//! A bucket's *history* is its readable past states: snapshots, and a *window* of recent time in
//! which the state at any second can be read.

use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::error::HistoryError;
use super::point::SnapshotName;

const DAY_SECONDS: u64 = 24 * 3600;

/// A bucket's history settings. By default, only manually created snapshots are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistorySettings {
    /// The length of the history window, within which the state at any second can be read.
    pub window_seconds: Option<u64>,
    /// The time until which the window can't be shortened. It can only be extended.
    pub window_locked_until_ms: Option<u64>,
    /// The snapshot schedules, at most one per interval.
    pub schedules: Vec<Schedule>,
    /// The size limit. New objects are rejected while this many bytes belong only to past states,
    /// and to no current object. Without it, the byte quotas of the bucket and its account apply.
    pub max_bytes: Option<u64>,
    /// How long changes stay available in the bucket's change feed.
    pub feed_seconds: Option<u64>,
}

/// A schedule that takes a snapshot at each multiple of an interval since 1970, and deletes the
/// oldest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The interval.
    pub every_seconds: u64,
    /// Number of snapshots to keep. Locked snapshots are kept in addition, and so is, for each of
    /// `regions`, the newest snapshot that was fully copied there.
    pub keep: u32,
    /// How long each snapshot is locked.
    #[serde(default)]
    pub lock_seconds: Option<u64>,
    /// The regions that get a full copy of each snapshot.
    #[serde(default)]
    pub regions: Vec<Region>,
}

impl HistorySettings {
    /// Maximum duration of a window, interval or lock. The limit exists because a mistyped lock
    /// can't be undone.
    pub const MAX_SECONDS: u64 = 100 * 365 * DAY_SECONDS;
    /// Maximum retention of a change feed. The change log is never kept longer.
    pub const MAX_FEED_SECONDS: u64 = 7 * DAY_SECONDS;
    /// Maximum number of schedules per bucket.
    pub const MAX_SCHEDULES: usize = 8;
    /// Maximum number of snapshots that a schedule keeps.
    pub const MAX_KEEP: u32 = 1000;

    /// Validates the settings.
    ///
    /// # Errors
    /// `Invalid`, with the rule that is broken.
    pub fn validate(&self) -> Result<(), HistoryError> {
        let is_duration = |seconds: u64| (1..=Self::MAX_SECONDS).contains(&seconds);
        let schedules = || self.schedules.iter();
        let is_repeated = |one: &Schedule| {
            schedules()
                .filter(|it| it.every_seconds == one.every_seconds)
                .count()
                > 1
        };
        let broken = if !self.window_seconds.is_none_or(is_duration) {
            "a window is 1 second to 100 years"
        } else if self.window_locked_until_ms.is_some() && self.window_seconds.is_none() {
            "a window lock needs a window"
        } else if !self
            .feed_seconds
            .is_none_or(|it| (1..=Self::MAX_FEED_SECONDS).contains(&it))
        {
            "a change feed is kept for 1 second to 7 days"
        } else if self
            .max_bytes
            .is_some_and(|it| it == 0 || it > i64::MAX as u64)
        {
            "the size limit of history is 1 byte to 8 EiB"
        } else if self.schedules.len() > Self::MAX_SCHEDULES {
            "a bucket has at most 8 schedules"
        } else if schedules().any(is_repeated) {
            "two schedules have the same interval"
        } else if !schedules()
            .all(|it| is_duration(it.every_seconds) && it.lock_seconds.is_none_or(is_duration))
        {
            "the interval and the lock of a schedule are 1 second to 100 years"
        } else if !schedules().all(|it| (1..=Self::MAX_KEEP).contains(&it.keep)) {
            "a schedule keeps 1 to 1,000 snapshots"
        } else {
            return Ok(());
        };
        Err(HistoryError::Invalid(broken.to_owned()))
    }
}

/// Rejects a lock that ends in the past or too far in the future.
pub fn check_lock_end(until_ms: u64, now_ms: u64) -> Result<(), HistoryError> {
    if until_ms > now_ms && (until_ms - now_ms) / 1000 <= HistorySettings::MAX_SECONDS {
        return Ok(());
    }
    Err(HistoryError::Invalid(
        "a lock must end in the future, and within 100 years".to_owned(),
    ))
}

impl Schedule {
    /// Returns the start and end of the interval that contains `now_ms`.
    pub const fn interval_ms(&self, now_ms: u64) -> (u64, u64) {
        let every_ms = self.every_seconds * 1000;
        let start_ms = now_ms - now_ms % every_ms;
        (start_ms, start_ms + every_ms)
    }

    /// Returns the name of the snapshot that is taken at `now_ms`.
    pub fn name_at(&self, now_ms: u64) -> SnapshotName {
        let units = [(DAY_SECONDS, 'd'), (3600, 'h'), (60, 'm')].into_iter();
        let mut units = units.filter(|(seconds, _)| self.every_seconds.is_multiple_of(*seconds));
        let (seconds, unit) = units.next().unwrap_or((1, 's'));
        SnapshotName::timed(&format!("{}{unit}", self.every_seconds / seconds), now_ms)
    }
}
