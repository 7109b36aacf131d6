//! Plans changes to a bucket's versioning, object lock and lifecycle rules. One request changes all
//! three.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::retention::{
    LifecycleRuleView, ObjectLockView, RetentionChange, RetentionView,
};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::units::count;

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{BucketEntry, ClusterFile};
use crate::buckets::words::{self, on_off};

/// Plans the retention settings. It must run after the buckets are planned: see [`Plan::existing`].
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for (entry, now) in plan.existing(file, &cluster.retention) {
        let what = format!("bucket {}", entry.name());
        if entry.object_lock == Some(None) && now.object_lock.is_some() {
            let reason = "its object lock can't be turned off. `object_lock = true` removes the default retention";
            plan.add_problem(what, reason);
            continue;
        }
        let settings = settings(entry, now);
        let changing = plan.changing(&what, &settings, cluster, options);
        let mut request = RetentionChange::default();
        for setting in &changing {
            match setting.name() {
                "versioning" => request.versioning = entry.versioning(),
                "object_lock" => request.object_lock = entry.object_lock.flatten(),
                _ => request.lifecycle.clone_from(&entry.lifecycle),
            }
        }
        if !changing.is_empty() {
            let request = api::ChangeBucketRetention::new(entry.name()).with(&request);
            plan.add_change(
                Stage::BucketSetting,
                format!("set the retention of {what}"),
                request,
            )
            .add_differences(changing.iter().map(|it| it.difference()));
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bucket {
        let found = cluster.retention.get(entry.name());
        for setting in found.into_iter().flat_map(|now| settings(entry, now)) {
            setting.note(cluster, notes);
        }
    }
}

fn settings(entry: &BucketEntry, now: &RetentionView) -> Vec<Setting> {
    let setting = |words: Difference, [now, wanted, default_value]: [String; 3]| Setting {
        note: format!("bucket/{}/{}", entry.name(), words.setting),
        now,
        wanted: Some(wanted),
        default_value: Some(default_value),
        words: Some(words),
    };
    let versioning = entry.versioning().map(|wanted| {
        let loss = "objects that are written from now on are destroyed when they are overwritten or deleted";
        let words = Difference::of_values("versioning", on_off(now.versioning), on_off(wanted));
        let values = [now.versioning, wanted, false].map(|it| it.to_string());
        setting(words.with_data_loss((!wanted).then_some(loss)), values)
    });
    let object_lock = entry.object_lock.map(|wanted| {
        let (before, after) = (
            words::object_lock(now.object_lock),
            words::object_lock(wanted),
        );
        let words = Difference::new("object_lock", before, after);
        setting(words, [now.object_lock, wanted, None].map(lock))
    });
    let lifecycle = entry.lifecycle.as_deref().map(|wanted| {
        let stored = match now.has_other_rules {
            true => "rules that only S3 can show".to_owned(),
            false => rules(&now.lifecycle),
        };
        let before = words::lifecycle(&now.lifecycle, now.has_other_rules);
        let words = Difference::new("lifecycle", before, words::lifecycle(wanted, false));
        let losses = wanted.iter().flat_map(|it| losses(it, &now.lifecycle));
        setting(
            words.with_data_loss(losses),
            [stored, rules(wanted), rules(&[])],
        )
    });
    [versioning, object_lock, lifecycle]
        .into_iter()
        .flatten()
        .collect()
}

/// Describes the data that `rule` deletes and that no `old` rule deletes as early.
fn losses(rule: &LifecycleRuleView, old: &[LifecycleRuleView]) -> Vec<String> {
    /// Returns the age in days at which a rule deletes one kind of data, and the number of versions
    /// that the rule keeps.
    type Deletion = fn(&LifecycleRuleView) -> Option<(u32, Option<u32>)>;
    let kinds: [(&str, Deletion); 3] = [
        ("deletes", |it| Some((it.expire_days?, None))),
        ("destroys the old versions of", |it| {
            Some((it.noncurrent_days?, it.keep_noncurrent))
        }),
        ("destroys the unfinished uploads of", |it| {
            Some((it.abort_upload_days?, None))
        }),
    ];
    let covers_rule = |old: &&LifecycleRuleView| {
        let has_tag = |(key, value)| rule.tags.get::<String>(key) == Some(value);
        rule.prefix.starts_with(&old.prefix) && old.tags.iter().all(has_tag)
    };
    let loss = |(verb, deletion): (&str, Deletion)| {
        let (age, kept_versions) = deletion(rule)?;
        let mut earlier = old.iter().filter(covers_rule).filter_map(deletion);
        let (scope, days) = (words::lifecycle_scope(rule), words::days(age));
        (!earlier.any(|it| it.0 <= age && it.1 <= kept_versions))
            .then(|| format!("this {verb} {scope} after {days}, existing ones too"))
    };
    kinds.into_iter().filter_map(loss).collect()
}

/// Formats the object lock setting in the file's syntax.
fn lock(lock: Option<ObjectLockView>) -> String {
    crate::apply::export::object_lock(lock).map_or_else(|| false.to_string(), |it| it.to_string())
}

fn rules(rules: &[LifecycleRuleView]) -> String {
    let text = serde_json::to_string(rules).expect("rules are maps with text keys");
    match rules.len() as u64 {
        0 => "no rules".to_owned(),
        len => format!("{} ({})", count(len, "rule"), digest(&text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_loss_is_reported_only_if_a_rule_deletes_more_or_sooner() {
        let rule =
            |text: &str| toml::from_str::<LifecycleRuleView>(&text.replace(", ", "\n")).unwrap();
        for (old, new, is_marked) in [
            ("noncurrent_days = 30", "expire_days = 30", true),
            ("expire_days = 30", "expire_days = 29", true),
            ("expire_days = 30", "expire_days = 31", false),
            ("expire_days = 30", "expire_days = 30, prefix = 'a'", false),
            (
                "expire_days = 30, prefix = 'ab'",
                "expire_days = 30, prefix = 'a'",
                true,
            ),
            ("expire_days = 30, tags.a = 'b'", "expire_days = 30", true),
            (
                "expire_days = 30, tags.a = 'b'",
                "expire_days = 30, tags.a = 'c'",
                true,
            ),
            ("expire_days = 30", "expire_days = 30, tags.a = 'b'", false),
            (
                "noncurrent_days = 1, keep_noncurrent = 3",
                "noncurrent_days = 9",
                true,
            ),
            (
                "noncurrent_days = 1",
                "noncurrent_days = 1, keep_noncurrent = 3",
                false,
            ),
            ("expire_days = 1", "abort_upload_days = 7", true),
            (
                "expire_days = 1",
                "expire_markers = true, transition_days.GLACIER = 1",
                false,
            ),
        ] {
            let lost = losses(&rule(new), &[rule(old)]);
            assert_eq!(!lost.is_empty(), is_marked, "{old} -> {new}: {lost:?}");
        }
    }
}
