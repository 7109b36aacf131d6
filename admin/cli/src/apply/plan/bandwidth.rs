//! Plans changes to the bandwidth limits between regions.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::bandwidth::{BandwidthLimitView, SetBandwidthLimit};

use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::{BandwidthEntry, ClusterFile};

const NONE: &str = "no limit";

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.bandwidth_limit {
        let (what, settings) = (describe(&entry.key()), [setting(entry, cluster)]);
        for setting in plan.changing(&what, &settings, cluster, options) {
            let [from, to, during] = entry.key();
            let limit = SetBandwidthLimit {
                bytes_per_second: entry.bytes_per_second,
                during: Some(during),
            };
            let request = api::SetBandwidthLimit::new(from, to).with(&limit);
            plan.add_change(Stage::Policy, format!("set the {what}"), request)
                .add_differences([setting.difference()]);
        }
    }
    if options.prune {
        prune(file, cluster, options, plan);
    }
}

fn prune(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for key in cluster.bandwidth_limits.iter().flatten().map(key_of) {
        let (what, note) = (describe(&key), note_name(&key));
        if is_named(file, &note) {
            continue;
        }
        if !options.override_manual && !cluster.was_applied(&note) {
            plan.keep_manual_change(what, "it was set by hand");
            continue;
        }
        let [from, to, during] = key;
        let remove = api::RemoveBandwidthLimit::new(from, to).during(Some(during));
        let description = format!("remove the {what}");
        plan.add_change(Stage::Prune, description, remove.request());
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bandwidth_limit {
        setting(entry, cluster).note(cluster, notes);
    }
}

pub(super) fn is_named(file: &ClusterFile, note: &str) -> bool {
    let mut entries = file.bandwidth_limit.iter();
    entries.any(|entry| note_name(&entry.key()) == note)
}

/// Returns whether the limit that `note` refers to exists. Also returns true if the limits were not
/// read.
pub(super) fn may_exist(cluster: &Cluster, note: &str) -> bool {
    let limits = cluster.bandwidth_limits.as_ref();
    limits.is_none_or(|all| all.iter().any(|limit| note_name(&key_of(limit)) == note))
}

fn setting(entry: &BandwidthEntry, cluster: &Cluster) -> Setting {
    let rate = |bytes: u64| format!("{bytes} bytes a second");
    let mut limits = cluster.bandwidth_limits.iter().flatten();
    let found = limits.find(|limit| key_of(limit) == entry.key());
    Setting {
        note: note_name(&entry.key()),
        now: found.map_or_else(|| NONE.to_owned(), |it| rate(it.bytes_per_second)),
        wanted: Some(rate(entry.bytes_per_second)),
        default_value: Some(NONE.to_owned()),
        words: None,
    }
}

fn key_of(limit: &BandwidthLimitView) -> [String; 3] {
    [&limit.from, &limit.to, &limit.during].map(String::clone)
}

fn note_name([from, to, during]: &[String; 3]) -> String {
    format!("bandwidth/{from}/{to}/{during}/bytes_per_second")
}

fn describe([from, to, during]: &[String; 3]) -> String {
    format!("bandwidth limit from {from} to {to} during {during}")
}
