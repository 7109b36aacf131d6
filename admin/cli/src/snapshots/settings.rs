//! Describes a bucket's history settings, and the history that a change of the settings would
//! destroy.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read. The *change feed* is a log of the bucket's written and deleted keys.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::snapshots::history::{HistorySettingsView, HistoryView, ScheduleView};
use holdfast_admin_api::snapshots::named::SnapshotView;
use holdfast_admin_api::units::count;

pub(crate) use super::text::exact;

/// Formats a schedule, such as `every 1h, keep 48, lock 1d, copy to west`.
pub(crate) fn schedule(schedule: &ScheduleView) -> String {
    let mut text = format!(
        "every {}, keep {}",
        exact(schedule.every_seconds),
        schedule.keep
    );
    if let Some(seconds) = schedule.lock_seconds {
        text += &format!(", lock {}", exact(seconds));
    }
    if !schedule.regions.is_empty() {
        text += &format!(", copy to {}", schedule.regions.join(" and "));
    }
    text
}

/// Builds a request that replaces the settings with `new`. The server refuses it if another client
/// has changed the settings since `old` was read.
pub(crate) fn replace(
    bucket: &str,
    old: &HistorySettingsView,
    new: &HistorySettingsView,
) -> ApiRequest<HistoryView> {
    let old = serde_json::json!(old).to_string();
    api::SetHistory::new(bucket)
        .if_settings(Some(old))
        .with(new)
}

/// Returns the schedule with this interval.
pub(crate) fn find(settings: &HistorySettingsView, every_seconds: u64) -> Option<&ScheduleView> {
    settings
        .schedules
        .iter()
        .find(|it| it.every_seconds == every_seconds)
}

/// Describes the history that a change from `old` to `new` destroys, with one clause for each
/// setting.
///
/// `snapshots` are the bucket's snapshots. They matter because a new schedule adopts the snapshots
/// left by a removed schedule with the same interval.
pub(crate) fn losses(
    old: &HistorySettingsView,
    new: &HistorySettingsView,
    snapshots: &[SnapshotView],
) -> Vec<String> {
    let mut losses = Vec::new();
    if new.window_seconds < old.window_seconds {
        losses.push(match new.window_seconds.map(exact) {
            Some(window) => format!("history older than {window} is deleted, except snapshots"),
            None => "the history window is deleted".to_owned(),
        });
    }
    if new.feed_seconds < old.feed_seconds {
        losses.push(match new.feed_seconds.map(exact) {
            Some(feed) => format!("changes older than {feed} are deleted from the feed"),
            None => "the change feed is deleted, and its cursors become invalid".to_owned(),
        });
    }
    for schedule in &new.schedules {
        let every = schedule.every_seconds;
        let kept_so_far = match find(old, every) {
            Some(before) => before.keep as usize,
            None => snapshots
                .iter()
                .filter(|it| it.every_seconds == Some(every))
                .count(),
        };
        if kept_so_far > schedule.keep as usize {
            losses.push(format!(
                "the schedule every {} deletes all but its newest {}",
                exact(every),
                count(schedule.keep.into(), "snapshot")
            ));
        }
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(window_seconds: Option<u64>, keep: Option<u32>) -> HistorySettingsView {
        let schedule = keep.map(|keep| ScheduleView {
            every_seconds: 3600,
            keep,
            lock_seconds: None,
            regions: Vec::new(),
        });
        HistorySettingsView {
            window_seconds,
            schedules: Vec::from_iter(schedule),
            ..HistorySettingsView::default()
        }
    }

    #[test]
    fn only_a_shorter_window_or_a_lower_keep_destroys_history() {
        let old = settings(Some(60), Some(5));
        for (new, expected) in [
            (settings(Some(60), Some(5)), 0),
            (settings(Some(61), Some(6)), 0),
            (settings(Some(60), None), 0),
            (settings(Some(59), Some(5)), 1),
            (settings(None, Some(4)), 2),
        ] {
            assert_eq!(losses(&old, &new, &[]).len(), expected, "{new:?}");
        }
    }

    #[test]
    fn a_new_schedule_expires_the_snapshots_of_a_removed_one() {
        let left = SnapshotView {
            bucket: "films".to_owned(),
            name: "1h".to_owned(),
            alias: String::new(),
            taken_ms: 0,
            locked_until_ms: None,
            every_seconds: Some(3600),
            copies: Vec::new(),
        };
        let (old, left) = (settings(None, None), [left.clone(), left]);
        assert!(losses(&old, &settings(None, Some(2)), &left).is_empty());
        assert_eq!(
            losses(&old, &settings(None, Some(1)), &left),
            ["the schedule every 1h deletes all but its newest 1 snapshot"]
        );
    }
}
