//! Plans changes to webhooks. A webhook changes in place, so it keeps its pending events.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::webhooks::{CreateWebhook, WebhookView};

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{ClusterFile, WebhookEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.webhook {
        let what = format!("webhook {}", entry.name());
        match find(cluster, entry.name()) {
            Some(webhook) => update(entry, webhook, cluster, options, plan),
            None if !options.override_manual && cluster.was_applied(&note_name(entry.name())) => {
                plan.keep_manual_change(what, "it was deleted by hand");
            }
            None => {
                let mut body = entry.request();
                body.token.take_if(|it| it.is_empty());
                let request = api::CreateWebhook.with(&body);
                plan.add_change(Stage::Policy, format!("create {what}"), request)
                    .add_differences([Difference::of_values("url", "none", &address(&body))]);
            }
        }
    }
    if options.prune {
        prune(file, cluster, options, plan);
    }
}

fn update(
    entry: &WebhookEntry,
    webhook: &WebhookView,
    cluster: &Cluster,
    options: PlanOptions,
    plan: &mut Plan,
) {
    let (what, setting) = (format!("webhook {}", webhook.name), setting(entry, webhook));
    let mut differences = Vec::new();
    if plan.needs_change(&what, &setting, cluster, options) {
        differences.push(setting.difference());
    } else if !setting.matches_file() {
        // The file's token must not be sent to an address that was set by hand.
        return;
    }
    if cluster.outdated_tokens.contains(&webhook.name) {
        let before = if webhook.has_token {
            "another token"
        } else {
            "none"
        };
        differences.push(match entry.request().client_secret_key {
            Some(_) => Difference::of_values("secrets", "others", "as in their files"),
            None => Difference::of_values("token", before, "as in `token_file`"),
        });
    }
    if !differences.is_empty() {
        let request = api::UpdateWebhook::new(&webhook.name).with(&entry.request());
        plan.add_change(Stage::Policy, format!("update {what}"), request)
            .add_differences(differences);
    }
}

fn prune(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for webhook in prunable(file, cluster) {
        let what = format!("webhook {}", webhook.name);
        if let Some(bucket) = bucket_still_using(&webhook.name, file, cluster, plan) {
            plan.leave_unchanged(what, format!("bucket {bucket} uses it"));
            continue;
        }
        if !options.override_manual && !cluster.was_applied(&note_name(&webhook.name)) {
            plan.keep_manual_change(what, "it was created by hand");
            continue;
        }
        let removal = Difference::of_values("url", &address(&webhook.request()), "none");
        let request = api::DeleteWebhook::new(&webhook.name).request();
        plan.add_change(Stage::Prune, format!("delete {what}"), request)
            .add_differences([removal.with_data_loss(["its undelivered events are dropped"])]);
    }
}

/// Returns the webhooks that are not in the file. A file without webhooks prunes none.
pub(in crate::apply) fn prunable<'c>(
    file: &ClusterFile,
    cluster: &'c Cluster,
) -> Vec<&'c WebhookView> {
    let all = cluster.webhooks.iter().flatten();
    all.filter(|it| !file.webhook.is_empty() && !is_named(file, &it.name))
        .collect()
}

/// Returns a bucket that still sends events to `webhook` after the changes in `plan`.
fn bucket_still_using<'c>(
    webhook: &str,
    file: &ClusterFile,
    cluster: &'c Cluster,
    plan: &Plan,
) -> Option<&'c str> {
    cluster.configurations.iter().find_map(|(bucket, now)| {
        let change = format!("set the events of bucket {bucket}");
        let is_changing = plan.changes.iter().any(|it| it.description == change);
        let events = match file.bucket.iter().find(|it| it.name() == bucket.as_str()) {
            Some(entry) if is_changing => &entry.events,
            _ => &now.events,
        };
        let is_user = events.iter().flatten().any(|it| it.webhook == webhook);
        is_user.then_some(bucket.as_str())
    })
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.webhook {
        if let Some(webhook) = find(cluster, entry.name()) {
            setting(entry, webhook).note(cluster, notes);
        }
    }
}

pub(in crate::apply) fn find<'c>(cluster: &'c Cluster, name: &str) -> Option<&'c WebhookView> {
    cluster.webhooks.iter().flatten().find(|it| it.name == name)
}

pub(super) fn is_named(file: &ClusterFile, name: &str) -> bool {
    file.webhook.iter().any(|it| it.name() == name)
}

fn note_name(webhook: &str) -> String {
    format!("webhook/{webhook}/url")
}

fn setting(entry: &WebhookEntry, webhook: &WebhookView) -> Setting {
    let (now, wanted) = (address(&webhook.request()), address(&entry.request()));
    // The note holds a hash, because the path of a URL may be a secret.
    Setting {
        note: note_name(&webhook.name),
        now: digest(&now),
        wanted: Some(digest(&wanted)),
        default_value: None,
        words: Some(Difference::of_values("url", &now, &wanted)),
    }
}

/// Formats the URL with the address ranges that are allowed for it, and its options.
fn address(webhook: &CreateWebhook) -> String {
    let ranges = [
        webhook.allow_private.then_some(", allow_private"),
        webhook.allow_loopback.then_some(", allow_loopback"),
        webhook.allow_link_local.then_some(", allow_link_local"),
    ];
    let mut text = webhook.url.clone() + &String::from_iter(ranges.into_iter().flatten());
    for (name, value) in crate::webhook::option_values(&webhook.options) {
        text += &match name {
            "ca" | "client_cert" => format!(", {name} {:.12}", digest(value.trim())),
            _ => format!(", {name} {value}"),
        };
    }
    text
}
