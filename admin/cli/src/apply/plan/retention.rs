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

use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{BucketEntry, ClusterFile};

/// Plans the retention settings. It must run after the buckets are planned, because it skips a
/// bucket that has a problem or will not be created.
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.bucket {
        let (name, new) = (entry.name(), RetentionView::default());
        let what = format!("bucket {name}");
        let is_not_created = plan.left.iter().any(|it| it.what == what);
        let now = match cluster.retention.get(name) {
            // Skip a bucket with a problem, because it may belong to another account.
            _ if plan.has_problem(&what) => continue,
            Some(now) => now,
            None if is_not_created => continue,
            None => &new,
        };
        if entry.object_lock == Some(None) && now.object_lock.is_some() {
            let reason = "its object lock can't be turned off. `object_lock = true` removes the default retention";
            plan.add_problem(what, reason);
            continue;
        }
        let settings = settings(entry, now);
        let (mut request, mut description) = (RetentionChange::default(), Vec::new());
        for setting in plan.changing(&what, &settings, cluster, options) {
            description.push(format!("{} = {}", setting.name(), setting.wanted()));
            match setting.name() {
                "versioning" => request.versioning = entry.versioning(),
                "object_lock" => request.object_lock = entry.object_lock.flatten(),
                _ => request.lifecycle.clone_from(&entry.lifecycle),
            }
        }
        if !description.is_empty() {
            let description = format!("set the retention of {what}: {}", description.join(", "));
            let request = api::ChangeBucketRetention::new(name).with(&request);
            plan.add_change(Stage::BucketSetting, description, request);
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
    let setting = |name: &str, now: String, wanted: Option<String>, default_value: String| {
        wanted.map(|wanted| Setting {
            note: format!("bucket/{}/{name}", entry.name()),
            now,
            wanted: Some(wanted),
            default_value: Some(default_value),
        })
    };
    let versioning = entry.versioning().map(|it| it.to_string());
    let stored_rules = match now.has_other_rules {
        true => "rules that only S3 can show".to_owned(),
        false => rules(&now.lifecycle),
    };
    let settings = [
        setting(
            "versioning",
            now.versioning.to_string(),
            versioning,
            false.to_string(),
        ),
        setting(
            "object_lock",
            lock(now.object_lock),
            entry.object_lock.map(lock),
            lock(None),
        ),
        setting(
            "lifecycle",
            stored_rules,
            entry.lifecycle.as_deref().map(rules),
            rules(&[]),
        ),
    ];
    settings.into_iter().flatten().collect()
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
