//! Plans the `grants` of webhooks and links: the accounts that may name them in their rules.
//!
//! All grants of one webhook or link are one setting, and change in one request. So a refused
//! withdrawal leaves no partial state, which the next run would take for a manual change.

use std::collections::BTreeSet;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::grants::{GrantChange, GrantView};

use super::{
    Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, digest, links, webhooks,
};
use crate::apply::file::ClusterFile;

/// The grants of one `[[webhook]]` or `[[link]]`.
struct Grants<'a> {
    kind: &'static str,
    name: &'a str,
    /// `None` if the webhook or link does not exist.
    now: Option<&'a [GrantView]>,
    /// `None` if the entry omits `grants`.
    wanted: Option<Vec<GrantView>>,
}

/// Must run after the webhooks and links are planned.
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for grants in all(file, cluster) {
        let what = format!("{} {}", grants.kind, grants.name);
        let creations = [format!("create {what}"), format!("add {what}")];
        let mut changes = plan.changes.iter();
        if grants.now.is_none() && !changes.any(|it| creations.contains(&it.description)) {
            continue;
        }
        let (setting, change) = grants.compare(cluster);
        let request = match grants.kind {
            "webhook" => api::ChangeWebhookGrants::new(grants.name).with(&change),
            _ => api::ChangeLinkGrants::new(grants.name).with(&change),
        };
        let settings = [(setting, request.untyped())];
        plan.set_each(Stage::AccountGrant, &what, settings, cluster, options);
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for grants in all(file, cluster).iter().filter(|it| it.now.is_some()) {
        grants.compare(cluster).0.note(cluster, notes);
    }
}

fn all<'a>(file: &'a ClusterFile, cluster: &'a Cluster) -> Vec<Grants<'a>> {
    let of_webhooks = file.webhook.iter().map(|entry| Grants {
        kind: "webhook",
        name: entry.name(),
        now: webhooks::find(cluster, entry.name()).map(|it| it.grants.as_slice()),
        wanted: entry.grants(),
    });
    let of_links = file.link.iter().map(|entry| Grants {
        kind: "link",
        name: entry.name(),
        now: links::find(cluster, entry.name()).map(|it| it.grants.as_slice()),
        wanted: entry.grants(),
    });
    of_webhooks.chain(of_links).collect()
}

impl Grants<'_> {
    /// Returns the setting, and the change that gives it the file's value.
    fn compare(&self, cluster: &Cluster) -> (Setting, GrantChange) {
        // The file may give an account's id, or its name in another letter case.
        let with_stored_name = |grant: &GrantView| {
            let mut grant = grant.clone();
            if let Some(account) = cluster.account(&grant.account) {
                grant.account.clone_from(&account.name);
            }
            grant
        };
        let now: BTreeSet<GrantView> = self.now.unwrap_or_default().iter().cloned().collect();
        let wanted: BTreeSet<GrantView> = match &self.wanted {
            Some(grants) => grants.iter().map(with_stored_name).collect(),
            None => now.clone(),
        };
        let hash = |grants: &BTreeSet<GrantView>| digest(&lines(grants).join("\n"));
        let setting = Setting {
            note: format!("{}/{}/grants", self.kind, self.name),
            now: hash(&now),
            wanted: self.wanted.is_some().then(|| hash(&wanted)),
            default_value: Some(hash(&BTreeSet::new())),
            words: Some(Difference::new("grants", lines(&now), lines(&wanted))),
        };
        let change = GrantChange {
            withdraw: now.difference(&wanted).cloned().collect(),
            add: wanted.difference(&now).cloned().collect(),
        };
        (setting, change)
    }
}

fn lines(grants: &BTreeSet<GrantView>) -> Vec<String> {
    match grants.is_empty() {
        true => vec!["none".to_owned()],
        false => grants.iter().map(ToString::to_string).collect(),
    }
}
