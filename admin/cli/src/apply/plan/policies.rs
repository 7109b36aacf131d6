//! Plans changes to storage policies.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::storage::policies::{PolicyChange, PolicyRegionView, PolicyView, RuleView};
use holdfast_admin_api::{DEFAULT_POLICY, api};
use holdfast_model::policy::CommitMode;
use holdfast_model::regions::ObjectFilter;
use holdfast_types::{DriveClass, FailureDomain, Layout, SizeRule};

use super::{Change, Cluster, Notes, Plan, PlanOptions, Setting, Stage, change, regions};
use crate::apply::file::{ClusterFile, PolicyEntry};
use crate::storage::policies::copies::region_copy_text;
use crate::storage::policies::on_demand::rules_text;

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.policy {
        let name = entry.name();
        let what = format!("policy {name}");
        let policy_change = match cluster.policies.iter().find(|it| it.name == name) {
            Some(policy) => update(entry, policy, cluster, options, plan),
            None if !options.override_manual && cluster.was_applied(&note_name(name)) => {
                plan.keep_manual_change(what, "it was deleted by hand");
                continue;
            }
            None => {
                let description = format!("create {what}: {}", summary(entry));
                let body = PolicyChange {
                    force: options.force,
                    ..entry.to_change()
                };
                let request = api::CreateStoragePolicy.with(&body);
                Some(change(Stage::Policy, description, request))
            }
        };
        match regions::obstacle(file, entry, cluster) {
            Some(reason) if policy_change.is_some() => plan.add_problem(what, reason),
            _ => plan.changes.extend(policy_change),
        }
    }
    if options.prune && !file.policy.is_empty() {
        prune(file, cluster, options, plan);
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.policy {
        let mut policies = cluster.policies.iter();
        let Some(policy) = policies.find(|it| it.name == entry.name()) else {
            continue;
        };
        notes.insert(note_name(entry.name()), String::new());
        for setting in settings(entry, policy) {
            setting.note(cluster, notes);
        }
    }
}

fn note_name(policy: &str) -> String {
    format!("policy/{policy}")
}

fn summary(entry: &PolicyEntry) -> String {
    let mut description = format!("layout {}", entry.layout);
    if let Some(class) = &entry.drive_class {
        description += &format!(" on {class}");
    }
    if let Some(protect) = entry.protect {
        description += &format!(", protects a {}", domain(protect));
    }
    if let Some(copies) = entry.region_copies.as_ref().filter(|it| !it.is_empty()) {
        description += &format!(", copies in {}", region_list(copies));
    }
    if let Some(commit) = &entry.commit {
        description += &format!(", commit {commit}");
    }
    description
}

/// Formats the region copies in sorted order, because their order has no effect.
fn region_list(copies: &[PolicyRegionView]) -> String {
    let mut texts: Vec<String> = copies.iter().map(region_copy_text).collect();
    texts.sort();
    format!("[{}]", texts.join(", "))
}

fn domain(domain: FailureDomain) -> &'static str {
    match domain {
        FailureDomain::Drive => "drive",
        FailureDomain::Node => "node",
        FailureDomain::Zone => "zone",
    }
}

fn settings(entry: &PolicyEntry, policy: &PolicyView) -> Vec<Setting> {
    let layout = layout_settings(entry, policy).into_iter();
    let class = Setting {
        note: format!("{}/drive_class", note_name(&policy.name)),
        now: policy.drive_class.to_string(),
        wanted: entry.drive_class.as_ref().map(DriveClass::to_string),
        default_value: Some(DriveClass::DEFAULT.to_string()),
        words: None,
    };
    layout
        .chain([class])
        .chain(copy_settings(entry, policy))
        .collect()
}

fn copy_settings(entry: &PolicyEntry, policy: &PolicyView) -> [Setting; 5] {
    let setting = |name: &str, now, wanted, default_value| Setting {
        note: format!("{}/{name}", note_name(&policy.name)),
        now,
        wanted,
        default_value: Some(default_value),
        words: None,
    };
    let json = |filters: &[ObjectFilter]| serde_json::to_string(filters).expect("filters are JSON");
    let objective = |seconds: u64| match seconds {
        0 => "none".to_owned(),
        seconds => format!("{seconds} s"),
    };
    [
        setting(
            "region_copies",
            region_list(&policy.regions),
            entry.region_copies.as_deref().map(region_list),
            region_list(&[]),
        ),
        setting(
            "commit",
            policy.commit.clone(),
            entry.commit.clone(),
            CommitMode::Async.to_string(),
        ),
        setting(
            "copy_filters",
            json(&policy.filters),
            entry.copy_filters.as_deref().map(json),
            json(&[]),
        ),
        setting(
            "objective",
            objective(policy.objective_seconds.unwrap_or(0)),
            entry.objective.map(objective),
            objective(0),
        ),
        setting(
            "copies_on_demand",
            rules_text(&policy.on_demand),
            entry.copies_on_demand.as_deref().map(rules_text),
            rules_text(&[]),
        ),
    ]
}

fn layout_settings(entry: &PolicyEntry, policy: &PolicyView) -> [Setting; 6] {
    // The store creates the default policy itself, so it has no notes. If it was never changed
    // (generation 1), its current values count as defaults, which the file may override.
    let is_unchanged = policy.name == DEFAULT_POLICY && policy.generation == 1;
    let setting = |name: &str, now: String, wanted: Option<String>| Setting {
        note: format!("{}/{name}", note_name(&policy.name)),
        default_value: is_unchanged.then(|| now.clone()),
        words: None,
        now,
        wanted,
    };
    // The store keeps an inclusive size limit, but the file's limit is exclusive.
    let up_to = entry.small_objects_below.map(|it| it.saturating_sub(1));
    let small_layout = |copies: u8| -> Layout {
        let rule = SizeRule {
            layout: entry.layout,
            copies_up_to_bytes: up_to.unwrap_or(policy.copies_up_to_bytes),
            small_copies: (copies > 0).then_some(copies),
        };
        rule.layout_for(1)
    };
    let below = |up_to: u64| if up_to == 0 { 0 } else { up_to + 1 }.to_string();
    let quorum = |quorum: u8| match quorum {
        0 => "that of the layout".to_owned(),
        quorum => quorum.to_string(),
    };
    let json = |rules: &Vec<RuleView>| serde_json::to_string(rules).expect("rules are JSON");
    [
        setting(
            "layout",
            policy.layout.clone(),
            Some(entry.layout.to_string()),
        ),
        setting(
            "protect",
            domain(policy.protect).to_owned(),
            entry.protect.map(|it| domain(it).to_owned()),
        ),
        setting(
            "small_objects_below",
            below(policy.copies_up_to_bytes),
            up_to.map(below),
        ),
        setting(
            "small_copies",
            policy.small_layout.clone(),
            entry.small_copies.map(|it| small_layout(it).to_string()),
        ),
        setting(
            "quorum",
            quorum(policy.quorum.unwrap_or(0)),
            entry.quorum.map(quorum),
        ),
        setting("rules", json(&policy.rules), entry.rules.as_ref().map(json)),
    ]
}

fn update(
    entry: &PolicyEntry,
    policy: &PolicyView,
    cluster: &Cluster,
    options: PlanOptions,
    plan: &mut Plan,
) -> Option<Change> {
    let name = entry.name();
    let what = format!("policy {name}");
    let settings = settings(entry, policy);
    let changing = plan.changing(&what, &settings, cluster, options);
    if changing.is_empty() {
        return None;
    }
    let has = |name: &str| changing.iter().any(|it| it.name() == name);
    let all = entry.to_change();
    let body = PolicyChange {
        layout: all.layout.filter(|_| has("layout")),
        protect: all.protect.filter(|_| has("protect")),
        small_below_bytes: all.small_below_bytes.filter(|_| has("small_objects_below")),
        small_copies: all.small_copies.filter(|_| has("small_copies")),
        // Changing the layout resets the quorum, so the quorum is sent again.
        quorum: all.quorum.filter(|_| has("quorum") || has("layout")),
        drive_class: all.drive_class.filter(|_| has("drive_class")),
        rules: all.rules.filter(|_| has("rules")),
        regions: all.regions.filter(|_| has("region_copies")),
        commit: all.commit.filter(|_| has("commit")),
        filters: all.filters.filter(|_| has("copy_filters")),
        objective_seconds: all.objective_seconds.filter(|_| has("objective")),
        on_demand: all.on_demand.filter(|_| has("copies_on_demand")),
        force: options.force,
        name: None,
    };
    let request = api::UpdateStoragePolicy::new(name).with(&body);
    let mut change = change(Stage::Policy, format!("change {what}"), request);
    change.add_differences(changing.iter().map(|it| it.difference()));
    Some(change)
}

fn prune(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    let is_named = |policy: &PolicyView| file.policy.iter().any(|it| it.name() == policy.name);
    let others = cluster.policies.iter().filter(|it| !is_named(it));
    for policy in others.filter(|it| it.name != DEFAULT_POLICY) {
        let name = &policy.name;
        let what = format!("policy {name}");
        // Buckets that the file moves to another policy will have moved before pruning runs.
        let keeps_policy = |bucket: &&String| {
            let entry = file.bucket.iter().find(|it| it.name() == bucket.as_str());
            entry.is_none_or(|it| it.policy.as_ref().is_none_or(|it| it == name))
        };
        let buckets = cluster.buckets.iter().filter(|it| it.policy == *name);
        if let Some(bucket) = buckets.map(|it| &it.name).find(keeps_policy) {
            plan.leave_unchanged(what, format!("bucket {bucket} uses it"));
        } else if !options.override_manual && !cluster.was_applied(&note_name(name)) {
            plan.keep_manual_change(what, "it was created by hand");
        } else {
            let request = api::DeleteStoragePolicy::new(name).request();
            plan.add_change(Stage::Prune, format!("delete {what}"), request);
        }
    }
}
