//! The API for a bucket's history.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read.

use holdfast_model::history::error::HistoryError;
use holdfast_model::history::settings::{HistorySettings, Schedule};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::status::CountView;

endpoints! {
    /// Lists the buckets that have history, 500 a page.
    ListHistories(; after, limit): GET "/admin/v1/history",
        () => HistoriesView;
    /// Shows a bucket's history settings, and the space that only history holds.
    GetHistory(bucket): GET "/admin/v1/buckets/{bucket}/history",
        () => HistoryView;
    /// Replaces all history settings. An omitted setting, a shorter window or a lower `keep` deletes history. Returns
    /// 409 if the current settings differ from the JSON in `if_settings`.
    SetHistory(bucket; if_settings): PUT "/admin/v1/buckets/{bucket}/history",
        HistorySettingsView => HistoryView, slow();
}

/// A page of the buckets that have history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HistoriesView {
    /// By bucket name.
    pub histories: Vec<HistoryView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// The history of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HistoryView {
    /// The bucket.
    pub bucket: String,
    /// Its settings.
    pub settings: HistorySettingsView,
    /// The first moment that can be read, in milliseconds since 1970; `null` without a window.
    pub window_from_ms: Option<u64>,
    /// When the bucket's state was last recorded, for the window or a snapshot.
    pub last_cut_ms: Option<u64>,
    /// How many snapshots it has.
    pub snapshots: u64,
    /// The versions that only history holds, a few seconds behind. Copies that share bytes count once each.
    pub kept: CountView,
    /// Whether history has reached its size limit, so that new objects are refused.
    pub is_full: bool,
    /// Whether the worker `history` has pending work that may free space.
    pub is_pruning: bool,
}

/// The settings of a bucket's history; `null` or left out: off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct HistorySettingsView {
    /// Every second of so long a time can be read.
    pub window_seconds: Option<u64>,
    /// Until then the window can't be shortened. This time can only be extended.
    pub window_locked_until_ms: Option<u64>,
    /// Up to 8 schedules with different intervals. A schedule that is removed leaves its snapshots.
    pub schedules: Vec<ScheduleView>,
    /// New objects are refused while history alone holds this many bytes.
    pub max_bytes: Option<u64>,
    /// How long the bucket's changes can be pulled; 7 days at most.
    pub feed_seconds: Option<u64>,
}

/// Takes a snapshot at each multiple of an interval since 1970, and deletes the oldest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleView {
    /// The interval.
    pub every_seconds: u64,
    /// How many of its snapshots stay, 1 to 1,000. So do locked ones, and for each region the newest complete one.
    pub keep: u32,
    /// How long each of its snapshots is locked.
    #[serde(default)]
    pub lock_seconds: Option<u64>,
    /// The regions that get all bytes of its snapshots.
    #[serde(default)]
    pub regions: Vec<String>,
}

impl From<HistorySettings> for HistorySettingsView {
    fn from(settings: HistorySettings) -> Self {
        let schedules = settings.schedules.iter().map(|it| ScheduleView {
            every_seconds: it.every_seconds,
            keep: it.keep,
            lock_seconds: it.lock_seconds,
            regions: it.regions.iter().map(Region::to_string).collect(),
        });
        Self {
            window_seconds: settings.window_seconds,
            window_locked_until_ms: settings.window_locked_until_ms,
            schedules: schedules.collect(),
            max_bytes: settings.max_bytes,
            feed_seconds: settings.feed_seconds,
        }
    }
}

impl HistorySettingsView {
    /// Validates and converts the settings. The regions of the schedules are left out, because only
    /// the server can check them.
    ///
    /// # Errors
    /// The rule that the settings violate.
    pub fn validate(&self) -> Result<HistorySettings, HistoryError> {
        let schedules = self.schedules.iter().map(|it| Schedule {
            every_seconds: it.every_seconds,
            keep: it.keep,
            lock_seconds: it.lock_seconds,
            regions: Vec::new(),
        });
        let settings = HistorySettings {
            window_seconds: self.window_seconds,
            window_locked_until_ms: self.window_locked_until_ms,
            schedules: schedules.collect(),
            max_bytes: self.max_bytes,
            feed_seconds: self.feed_seconds,
        };
        settings.validate()?;
        Ok(settings)
    }
}
