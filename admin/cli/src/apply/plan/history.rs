//! Plans changes to the history settings of buckets. One request changes all history settings of a
//! bucket.
//!
//! A setting that the file omits is left unchanged. A change that destroys history needs `--yes`
//! even if the current value came from the file, so that an old or mistyped file can't erase a
//! bucket's history.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read. A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::snapshots::history::HistorySettingsView;
use holdfast_admin_api::snapshots::named::SnapshotView;

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::{BucketEntry, ClusterFile};
use crate::snapshots::settings::{exact, losses, replace, schedule};

/// The current history of a bucket for which the file has history settings.
#[derive(Debug, Clone, Default)]
pub(in crate::apply) struct BucketHistory {
    pub(in crate::apply) settings: HistorySettingsView,
    /// The bucket's snapshots. They are read only if the file adds a schedule.
    pub(in crate::apply) snapshots: Vec<SnapshotView>,
}

/// A history key of `[[bucket]]`.
struct Key {
    name: &'static str,
    is_given: fn(&BucketEntry) -> bool,
    /// Formats the value without rounding, which could hide a change.
    text: fn(&HistorySettingsView) -> String,
    /// Copies this key's value from the second argument to the first.
    copy: fn(&mut HistorySettingsView, &HistorySettingsView),
}

const KEYS: [Key; 4] = [
    Key {
        name: "history_window",
        is_given: |entry| entry.history_window.is_some(),
        text: |it| it.window_seconds.map_or_else(off, exact),
        copy: |to, from| {
            to.window_seconds = from.window_seconds;
            // A lock on the window can't exist without the window, so it is removed with it. The
            // server refuses that while the lock has not expired.
            to.window_locked_until_ms = from.window_seconds.and(to.window_locked_until_ms);
        },
    },
    Key {
        name: "history_max_size",
        is_given: |entry| entry.history_max_size.is_some(),
        text: |it| {
            it.max_bytes
                .map_or_else(off, |bytes| format!("{bytes} bytes"))
        },
        copy: |to, from| to.max_bytes = from.max_bytes,
    },
    Key {
        name: "change_feed",
        is_given: |entry| entry.change_feed.is_some(),
        text: |it| it.feed_seconds.map_or_else(off, exact),
        copy: |to, from| to.feed_seconds = from.feed_seconds,
    },
    Key {
        name: "snapshot_schedules",
        is_given: |entry| entry.snapshot_schedules.is_some(),
        text: |it| {
            format!(
                "[{}]",
                Vec::from_iter(it.schedules.iter().map(schedule)).join("; ")
            )
        },
        copy: |to, from| to.schedules.clone_from(&from.schedules),
    },
];

fn off() -> String {
    "off".to_owned()
}

/// Plans the history settings. It must run after the buckets are planned: see [`Plan::existing`].
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for (entry, now) in plan.existing(file, &cluster.histories) {
        update(entry, now, cluster, options, plan);
    }
}

fn update(
    entry: &BucketEntry,
    now: &BucketHistory,
    cluster: &Cluster,
    options: PlanOptions,
    plan: &mut Plan,
) {
    let what = format!("the history of bucket {}", entry.name());
    let (settings, wanted) = (settings(entry, &now.settings), entry.history(&now.settings));
    let changing = plan.changing(&what, &settings, cluster, options);
    let (mut new, mut differences) = (now.settings.clone(), Vec::new());
    for key in KEYS
        .iter()
        .filter(|key| changing.iter().any(|it| it.name() == key.name))
    {
        let mut next = new.clone();
        (key.copy)(&mut next, &wanted);
        let (before, after) = ((key.text)(&new), (key.text)(&next));
        let lost = losses(&new, &next, &now.snapshots);
        if !lost.is_empty() && !options.override_manual {
            let (name, lost) = (key.name, lost.join("; "));
            let reason = format!("with {name} = {after}, {lost} (confirm with --yes)");
            plan.add_problem(what.clone(), reason);
            continue;
        }
        differences.push(Difference::of_values(key.name, &before, &after).with_data_loss(lost));
        new = next;
    }
    if !differences.is_empty() {
        let request = replace(entry.name(), &now.settings, &new);
        plan.add_change(Stage::BucketSetting, format!("set {what}"), request)
            .add_differences(differences);
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bucket {
        let found = cluster.histories.get(entry.name());
        for setting in found
            .into_iter()
            .flat_map(|now| settings(entry, &now.settings))
        {
            setting.note(cluster, notes);
        }
    }
}

fn settings(entry: &BucketEntry, now: &HistorySettingsView) -> Vec<Setting> {
    let (wanted, default_value) = (entry.history(now), HistorySettingsView::default());
    let setting = |key: &Key| Setting {
        note: format!("bucket/{}/{}", entry.name(), key.name),
        now: (key.text)(now),
        wanted: Some((key.text)(&wanted)),
        default_value: Some((key.text)(&default_value)),
        words: None,
    };
    let given = KEYS.iter().filter(|key| (key.is_given)(entry));
    given.map(setting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: HistorySettingsView = HistorySettingsView {
        window_seconds: Some(7 * 86_400),
        window_locked_until_ms: Some(5),
        schedules: Vec::new(),
        max_bytes: None,
        feed_seconds: None,
    };

    /// Plans the TOML lines in `keys` for a bucket to which an earlier run gave a one-week window.
    fn planned(keys: &str, override_manual: bool) -> (Option<HistorySettingsView>, Plan) {
        let file = ClusterFile::parse(&format!("[[bucket]]\nname = \"films\"\n{keys}")).unwrap();
        let history = BucketHistory {
            settings: WEEK,
            snapshots: Vec::new(),
        };
        let cluster = Cluster {
            histories: [("films".to_owned(), history)].into(),
            applied: [("bucket/films/history_window".to_owned(), "7d".to_owned())].into(),
            ..Cluster::default()
        };
        let (options, mut result) = (
            PlanOptions {
                override_manual,
                prune: true,
                force: true,
            },
            Plan::default(),
        );
        plan(&file, &cluster, options, &mut result);
        let sent = result
            .changes
            .first()
            .map(|it| serde_json::from_slice(&it.request.body).unwrap());
        (sent, result)
    }

    #[test]
    fn omitted_settings_are_unchanged() {
        assert_eq!(planned("", true).0, None);
        assert_eq!(planned("history_window = \"168h\"", true).0, None);
        let expected = HistorySettingsView {
            max_bytes: Some(1024),
            ..WEEK
        };
        assert_eq!(
            planned("history_max_size = \"1KiB\"", true).0,
            Some(expected)
        );
    }

    #[test]
    fn shorter_window_needs_confirmation_but_other_changes_proceed() {
        let keys = "history_window = \"off\"\nchange_feed = \"1m\"";
        let (sent, plan) = planned(keys, false);
        assert_eq!(
            sent,
            Some(HistorySettingsView {
                feed_seconds: Some(60),
                ..WEEK
            })
        );
        assert_eq!(
            plan.problems[0].reason,
            "with history_window = off, the history window is deleted (confirm with --yes)"
        );
        let only_feed = HistorySettingsView {
            feed_seconds: Some(60),
            ..HistorySettingsView::default()
        };
        assert_eq!(planned(keys, true).0, Some(only_feed));
    }
}
