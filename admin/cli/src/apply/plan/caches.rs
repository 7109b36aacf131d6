//! Plans the changes to caches. A *cache* is a read-only bucket that serves a bucket of a link.
//!
//! The bucket is first created like any other, so that it has the file's account and policy. A cache
//! is never removed, because that deletes its bucket.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::caches::{CacheFields, CacheView};

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, links};
use crate::apply::file::{CacheEntry, ClusterFile};

/// It must run after the buckets are planned: see [`Plan::existing`].
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for bucket in &file.bucket {
        let name = bucket.name();
        let is_ready = cluster.buckets.iter().any(|it| it.name == name)
            && !plan.has_problem(&format!("bucket {name}"));
        let Some(entry) = bucket.cache.as_ref().filter(|_| is_ready) else {
            continue;
        };
        let (what, wanted) = (format!("cache {name}"), source(name, entry));
        let mut fields = CacheFields {
            link: Some(entry.link.clone()),
            source_bucket: entry.bucket.clone(),
            budget_bytes: entry.budget,
            max_stale_seconds: Some(entry.max_stale),
        };
        let is_in_file = file.link.iter().any(|it| it.name() == entry.link);
        if !is_in_file && cluster.links.is_some() && links::find(cluster, &entry.link).is_none() {
            let reason = format!("there is no link {}: add a `[[link]]`", entry.link);
            plan.add_problem(what, reason);
            continue;
        }
        let Some(now) = find(cluster, name) else {
            let request = api::SetCache::new(name).with(&fields);
            plan.add_change(Stage::Cache, format!("make bucket {name} a cache"), request)
                .add_differences([Difference::of_values("cache", "none", &wanted)]);
            continue;
        };
        let actual = format!("{}/{}", now.link, now.source_bucket);
        if actual != wanted {
            let reason = format!(
                "its source is {actual}, not {wanted}: correct the file, or first run `holdfast admin cache remove {name}`"
            );
            plan.add_problem(what, reason);
            continue;
        }
        let settings = settings(entry, now);
        let changing = plan.changing(&what, &settings, cluster, options);
        if !changing.is_empty() {
            let has = |name: &str| changing.iter().any(|it| it.name() == name);
            fields.budget_bytes = fields.budget_bytes.filter(|_| has("budget"));
            fields.max_stale_seconds = fields.max_stale_seconds.filter(|_| has("max_stale"));
            let request = api::SetCache::new(name).with(&fields);
            plan.add_change(Stage::Cache, format!("update {what}"), request)
                .add_differences(changing.iter().map(|it| it.difference()));
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for bucket in &file.bucket {
        if let Some((entry, now)) = bucket.cache.as_ref().zip(find(cluster, bucket.name())) {
            for setting in settings(entry, now) {
                setting.note(cluster, notes);
            }
        }
    }
}

fn find<'c>(cluster: &'c Cluster, name: &str) -> Option<&'c CacheView> {
    cluster.caches.iter().find(|it| it.bucket == name)
}

fn source(name: &str, entry: &CacheEntry) -> String {
    format!("{}/{}", entry.link, entry.bucket.as_deref().unwrap_or(name))
}

fn settings(entry: &CacheEntry, cache: &CacheView) -> [Setting; 2] {
    let setting = |name: &str, unit: &str, now: u64, wanted: Option<u64>| Setting {
        note: format!("bucket/{}/cache/{name}", cache.bucket),
        now: format!("{now} {unit}"),
        wanted: wanted.map(|it| format!("{it} {unit}")),
        default_value: None,
        words: None,
    };
    let max_stale = Some(entry.max_stale);
    [
        setting("budget", "bytes", cache.budget_bytes, entry.budget),
        setting("max_stale", "seconds", cache.max_stale_seconds, max_stale),
    ]
}
