//! Parses the history settings of a `[[bucket]]` in a cluster file. *History* is the past states
//! that a bucket keeps: its snapshots, and a window in which every second can be read.
//!
//! In each value, the outer `Option` says whether the file has the key, and [`OrOff`] is a number
//! or "off".

use holdfast_admin_api::snapshots::history::{HistorySettingsView, ScheduleView};
use holdfast_types::Region;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::BucketEntry;
use super::values::Quantity;
use crate::snapshots::{OrOff, seconds};

impl BucketEntry {
    pub(in crate::apply) const fn has_history(&self) -> bool {
        self.history_window.is_some()
            || self.history_max_size.is_some()
            || self.change_feed.is_some()
            || self.snapshot_schedules.is_some()
    }

    /// Returns `current`, overridden by the settings that the file has.
    pub(in crate::apply) fn history(&self, current: &HistorySettingsView) -> HistorySettingsView {
        let schedules = self.snapshot_schedules.as_ref();
        HistorySettingsView {
            window_seconds: OrOff::or_keep(self.history_window, current.window_seconds),
            window_locked_until_ms: current.window_locked_until_ms,
            schedules: schedules.unwrap_or(&current.schedules).clone(),
            max_bytes: OrOff::or_keep(self.history_max_size, current.max_bytes),
            feed_seconds: OrOff::or_keep(self.change_feed, current.feed_seconds),
        }
    }
}

pub(super) fn period<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<OrOff>, D::Error> {
    let text = String::deserialize(deserializer)?;
    OrOff::seconds(&text).map(Some).map_err(D::Error::custom)
}

pub(super) fn max_size<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<OrOff>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    if value.as_str().is_some_and(OrOff::is_off) {
        return Ok(Some(OrOff(None)));
    }
    let size = value.deserialize_any(Quantity {
        expected: "a size like \"500GiB\", or \"off\"",
        parse: |text| Ok(crate::text::units::size(text)?),
    });
    let size = size.map_err(|error| D::Error::custom(error.message()))?;
    Ok(Some(OrOff(Some(size))))
}

/// Parses the snapshot schedules, and sorts them in the order that the admin API reports.
pub(super) fn schedules<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<ScheduleView>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields, expecting = "{ every = \"1h\", keep = 48 }")]
    struct Schedule {
        every: String,
        keep: u32,
        #[serde(default, deserialize_with = "period")]
        lock: Option<OrOff>,
        #[serde(default)]
        regions: std::collections::BTreeSet<Region>,
    }
    let mut schedules = Vec::new();
    for schedule in Vec::<Schedule>::deserialize(deserializer)? {
        schedules.push(ScheduleView {
            every_seconds: seconds(&schedule.every).map_err(D::Error::custom)?,
            keep: schedule.keep,
            lock_seconds: OrOff::or_keep(schedule.lock, None),
            regions: schedule.regions.iter().map(Region::to_string).collect(),
        });
    }
    schedules.sort_by_key(|it| it.every_seconds);
    Ok(Some(schedules))
}
